//! `client follow --proof`: writes a part of the order to a file that anybody can verify.

use std::fs::{File, Permissions};
use std::io::{self, BufWriter};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures_util::future::{Either, select};
use tokio::time::{sleep, timeout};
use twostep_engine::__private::order::{check_cursor, newest_decree};
use twostep_engine::__private::streams::is_at_end;
use twostep_engine::__private::{ProofForm, write_proof};
use twostep_engine::{Client, Decree, StreamStart};

use super::{FollowArgs, Start, Until};
use crate::connection::Connection;
use crate::exit::{Failure, Status};

/// Replaces the file only by a whole proof.
pub async fn write(
    args: &FollowArgs,
    (client, connection): (&Client, &Connection),
    path: &Path,
) -> Result<()> {
    let start = match args.from.unwrap_or(Start::At(StreamStart::Oldest)) {
        Start::At(start) => start,
        Start::After(cursor) => {
            client.follow_after(cursor).await?;
            StreamStart::At(check_cursor(client, cursor)?.decree)
        }
        Start::Offset(offset) => {
            let before = client.cursor_before(offset).await?;
            StreamStart::At(Decree(before.decree.0 + u64::from(is_at_end(before))))
        }
    };
    let (folder, cannot) = (connection.folder()?, || {
        format!("cannot write {}", path.display())
    });
    let is_other =
        path.metadata().is_ok_and(|about| about.len() > 0) && !crate::check::is_proof(path);
    anyhow::ensure!(
        !is_other,
        "{}: exists and is not a proof; choose another file",
        path.display()
    );
    let beside = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    // Others will read a proof, so only the umask limits its permissions.
    let file = tempfile::Builder::new()
        .permissions(Permissions::from_mode(0o666))
        .tempfile_in(beside.unwrap_or(Path::new(".")))
        .map_err(|error| io::Error::from(error.kind()));
    let mut file = BufWriter::new(file.with_context(cannot)?);
    let stall = stall(
        client,
        file.get_ref().as_file().try_clone()?,
        connection.timeout,
    );
    let form = if args.no_marks {
        ProofForm::Unmarked
    } else {
        ProofForm::Marked
    };
    let write = write_proof(
        client,
        &folder,
        start,
        args.until.and_then(Until::decree),
        form,
        &mut file,
    );
    match select(pin!(write), pin!(stall)).await {
        Either::Left((written, _)) => drop(written?),
        Either::Right((failure, _)) => bail!(failure),
    }
    let file = file.into_inner().map_err(io::IntoInnerError::into_error);
    file.and_then(|file| Ok(file.persist(path)?))
        .with_context(cannot)?;
    let id = folder.cluster.configuration.shared_scope().cluster();
    print_notice!(
        "wrote {}; `twostep check {} --id {id}` verifies it",
        path.display(),
        crate::output::quoted(path)
    );
    Ok(())
}

/// Ends once the cluster has been silent for `patience`, and `file` has not grown meanwhile.
async fn stall(client: &Client, file: File, patience: Duration) -> Failure {
    let length = || file.metadata().ok().map(|about| about.len());
    loop {
        let before = length();
        if timeout(patience, newest_decree(client)).await.is_err() && length() == before {
            let why = "the cluster has not answered within --timeout, so no proof was written";
            return Failure(Status::Busy, why.to_owned());
        }
        sleep(Duration::from_secs(1)).await;
    }
}
