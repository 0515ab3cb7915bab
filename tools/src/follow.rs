//! `twostep client follow`: prints the order as a stream, or writes a proof of it.

use std::fs::{File, Permissions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;
use futures_util::future::{Either, select};
use tokio::time::{sleep, timeout};
use twostep_engine::__private::order::newest_decree;
use twostep_engine::__private::{ProofForm, write_proof};
use twostep_engine::node::program::start_log;
use twostep_engine::{Client, Cursor, Decree, OrderedOperation, StreamStart};

use crate::connection::Connection;
use crate::exit::{Failure, Status};

#[derive(Args)]
pub struct FollowArgs {
    /// Where to start: `oldest`, `newest`, a decree number, or a cursor from --json. With a cursor,
    /// reading starts after it [default: newest; with --proof: oldest]
    #[arg(long, value_name = "START", value_parser = start)]
    from: Option<Start>,
    /// Exit after this decree [default: never; with --proof: the newest]
    #[arg(long, value_name = "DECREE")]
    until: Option<u64>,
    /// Print one line of JSON per operation, with its bytes in hexadecimal
    #[arg(long)]
    json: bool,
    /// Write the decrees to this file as a proof that `twostep check` can verify offline
    #[arg(long, value_name = "FILE", conflicts_with = "json")]
    proof: Option<PathBuf>,
    /// Omit the marks that show which requests were not executed. Use it if release 0.2.0 must
    /// verify the proof
    #[arg(long, requires = "proof")]
    no_marks: bool,
}

#[derive(Clone, Copy)]
enum Start {
    At(StreamStart),
    After(Cursor),
}

fn start(text: &str) -> Result<Start, &'static str> {
    match (text, text.parse(), text.parse()) {
        ("oldest", ..) => Ok(Start::At(StreamStart::Oldest)),
        ("newest", ..) => Ok(Start::At(StreamStart::Newest)),
        (_, Ok(decree), _) => Ok(Start::At(StreamStart::At(Decree(decree)))),
        (_, _, Ok(cursor)) => Ok(Start::After(cursor)),
        _ => Err(
            "expected oldest, newest, the number of a decree, or a cursor such as 5f3a09c1-17.0",
        ),
    }
}

/// Runs until a signal, or until the reader has ended.
pub fn run(args: &FollowArgs, connection: &Connection) -> Result<ExitCode> {
    let (log, _) = start_log("warn")?;
    let ended = connection.with_client(async |client| match &args.proof {
        Some(path) => prove(args, (client, connection), path).await,
        None => print(args, client).await,
    });
    log.flush();
    ended.map(|()| ExitCode::SUCCESS)
}

async fn print(args: &FollowArgs, client: &Client) -> Result<()> {
    let mut follower = match args.from.unwrap_or(Start::At(StreamStart::Newest)) {
        Start::At(start) => client.follow(start).await?,
        Start::After(cursor) => client.follow_after(cursor).await?,
    };
    let (mut has_ended, mut lines) = (false, Vec::new());
    while !has_ended {
        let operations = match args.until {
            None => follower.next().await?,
            Some(until) => {
                let decrees = follower.next_decrees().await?;
                has_ended = decrees.iter().any(|one| one.decree.0 >= until);
                let wanted = decrees.into_iter().filter(|one| one.decree.0 <= until);
                wanted.flat_map(|one| one.operations).collect()
            }
        };
        lines.clear();
        for one in &operations {
            write_line(client, one, args.json, &mut lines)?;
        }
        match io::stdout().write_all(&lines) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => break,
            written => written.context("cannot write the output")?,
        }
    }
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

/// Replaces the file only by a whole proof.
async fn prove(
    args: &FollowArgs,
    (client, connection): (&Client, &Connection),
    path: &Path,
) -> Result<()> {
    let start = match args.from.unwrap_or(Start::At(StreamStart::Oldest)) {
        Start::At(start) => start,
        Start::After(cursor) => {
            client.follow_after(cursor).await?;
            StreamStart::At(twostep_engine::__private::order::check_cursor(client, cursor)?.decree)
        }
    };
    let (folder, cannot) = (connection.folder()?, || {
        format!("cannot write {}", path.display())
    });
    let is_other =
        path.metadata().is_ok_and(|about| about.len() > 0) && !crate::check::is_proof(path);
    anyhow::ensure!(
        !is_other,
        "{}: exists and is no proof; choose another file",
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
        args.until.map(Decree),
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

fn write_line(
    through: &Client,
    one: &OrderedOperation,
    is_json: bool,
    out: &mut Vec<u8>,
) -> io::Result<()> {
    let (decree, index, client, time) = (one.decree.0, one.index, one.client, one.time.0);
    if is_json {
        let (operation, cursor) = (
            hex::encode(&one.operation),
            through.cursor(one.decree, index),
        );
        return writeln!(
            out,
            r#"{{"client":"{client}","cursor":"{cursor}","decree":{decree},"index":{index},"operation":"{operation}","time_ns":{time}}}"#
        );
    }
    one.write_text(out);
    writeln!(out)
}
