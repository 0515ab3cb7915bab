//! `twostep cluster clients add --quota`. One signed change sets a client's rights and its quota.

use std::io::{self, IsTerminal};
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Error, Result, bail, ensure};
use twostep_engine::__private::Rule;
use twostep_engine::__private::consumers::read_state;
use twostep_engine::__private::quotas::{ClusterAnswer, ClusterRefusal, call_cluster};
use twostep_engine::__private::retention::{Retention, RetentionRequest};
use twostep_engine::client::{AdminError, Client, Session};
use twostep_engine::clients::ClientEntry;
use twostep_engine::message::admin::ChangeRefused;
use twostep_engine::node::program::explained;

use super::change_file::{check_is_admin, lacks_signatures};
use super::how::How;
use super::members::{confirm, show_change};
use super::ordering::{has_rights, page};
use super::quota_file::{ClientWithQuota, Quota, SignedQuota};
use super::shared_size::warn_of_shared_size;
use super::usage::usage_of;
use crate::connection::Connection;
use crate::exit::{Failure, Status};
use crate::numbers::grouped;

const FLAG: &str = "--quota";

pub fn propose(connection: &Connection, wanted: ClientWithQuota, how: &How) -> Result<ExitCode> {
    check_cluster(connection, FLAG)?;
    show(connection, &wanted)?;
    warn_of_retention(connection, &wanted)?;
    how.ask_at_terminal()?;
    let folder = connection.folder()?;
    connection.with_session(async |client, session| {
        // Read first: the cluster refuses the next number if another change comes in between.
        let (changes, _) = page(session, wanted.id()).await?;
        if holds(client, session, &wanted).await? {
            return Ok(ExitCode::SUCCESS);
        }
        let mut signed = SignedQuota {
            number: changes + 1,
            wanted,
            signatures: Vec::new(),
        };
        signed.sign(&folder);
        if let Some(path) = &how.out {
            return signed.write(path, &folder);
        }
        order(client, session, &signed).await
    })
}

pub fn sign(connection: &Connection, path: &Path, mut signed: SignedQuota) -> Result<ExitCode> {
    print_notice!("you sign change {}:", signed.number);
    show(connection, &signed.wanted)?;
    match check_cluster(connection, FLAG)
        .and_then(|()| warn_of_retention(connection, &signed.wanted))
    {
        // The key of an admin may be on a machine without a network.
        Err(error) if Status::of(&error) == Some(Status::Busy) => print_notice!(
            "the cluster does not answer, so the folder may not know its last changes: {}",
            explained(&error)
        ),
        checked => checked?,
    }
    if io::stdin().is_terminal() {
        confirm()?;
    }
    let folder = connection.folder()?;
    signed.sign(&folder);
    signed.write(path, &folder)
}

pub fn submit(connection: &Connection, path: &Path, signed: &SignedQuota) -> Result<ExitCode> {
    check_cluster(connection, FLAG)?;
    let found = signed.signatures.len();
    let needed = connection.configuration()?.admins().needed;
    ensure!(
        found >= needed,
        refused(&lacks_signatures(path, found, needed))
    );
    warn_of_retention(connection, &signed.wanted)?;
    connection.with_session(async |client, session| {
        let (changes, _) = page(session, signed.wanted.id()).await?;
        if signed.number <= changes && holds(client, session, &signed.wanted).await? {
            return Ok(ExitCode::SUCCESS);
        }
        order(client, session, signed).await
    })
}

/// Refuses `what` before protocol version 5. Also brings the admin's directory to the present epoch.
pub fn check_cluster(connection: &Connection, what: &str) -> Result<()> {
    connection.follow()?;
    let version = connection.configuration()?.version();
    let needed = Rule::Quotas.since();
    ensure!(
        Rule::Quotas.holds_in(version),
        refused(&format!(
            "{what} needs protocol version {needed}, and the cluster has version {version}; switch with `twostep cluster set version={needed}`"
        ))
    );
    check_is_admin(&connection.folder()?).map_err(|why| refused(&why.to_string()).into())
}

fn show(connection: &Connection, wanted: &ClientWithQuota) -> Result<()> {
    show_change(&connection.folder()?.cluster, &wanted.rights())?;
    match wanted.quota {
        Quota(None) => print_notice!("  it has no quota"),
        quota => print_notice!("  it may append {quota} within the retention"),
    }
    Ok(())
}

fn present_retention(connection: &Connection) -> Result<Option<Retention>> {
    let state =
        connection.with_pool(async |pool| Ok(read_state(pool, &RetentionRequest::Show).await?))?;
    Ok(state.setting.map(|setting| setting.retention))
}

/// Warns if a client that is added without `--quota` could push others out of a retention by size. It
/// keeps the quota that it has.
pub fn warn_of_new_writer(connection: &Connection, entry: ClientEntry) -> Result<()> {
    if entry.read_only || !Rule::Quotas.holds_in(connection.configuration()?.version()) {
        return Ok(());
    }
    let Some(size) = present_retention(connection)?.and_then(Retention::bytes) else {
        return Ok(());
    };
    connection.with_session(async |client, session| {
        let usage = usage_of(session, entry.public.client_id()).await?;
        let wanted = ClientWithQuota {
            entry,
            reads_order: true,
            quota: Quota(usage.quota_bytes),
        };
        warn_of_shared_size(client, session, size, Some(&wanted)).await
    })
}

fn warn_of_retention(connection: &Connection, wanted: &ClientWithQuota) -> Result<()> {
    let retention = present_retention(connection)?;
    if let Some(size) = retention.and_then(Retention::bytes) {
        connection.with_session(async |client, session| {
            warn_of_shared_size(client, session, size, Some(wanted)).await
        })?;
    }
    let why = match retention {
        _ if wanted.quota.0.is_none() => return Ok(()),
        Some(Retention::Seconds(_) | Retention::Both { .. }) => return Ok(()),
        Some(Retention::Bytes(_)) => "only the appends of other clients push old operations out",
        Some(Retention::Forever) => "it keeps all operations",
        None => "the cluster has not agreed on one",
    };
    print_notice!(
        "  WARNING: the retention has no age, so a full quota may never free: {why}. To give it an age, run `twostep cluster set retention=7d`"
    );
    Ok(())
}

/// Whether the cluster is as this change wants it. Says so if it is.
async fn holds(client: &Client, session: &Session, wanted: &ClientWithQuota) -> Result<bool> {
    let holds = has_rights(client, session, &wanted.entry, wanted.reads_order).await?
        && usage_of(session, wanted.id()).await?.quota_bytes == wanted.quota.0;
    if holds {
        print_notice!("the client has these rights and this quota already");
    }
    Ok(holds)
}

async fn order(client: &Client, session: &Session, signed: &SignedQuota) -> Result<ExitCode> {
    let used = usage_of(session, signed.wanted.id()).await?.appended_bytes;
    let refusal = match call_cluster(session, &signed.request()).await? {
        ClusterAnswer::Done => {
            print_notice!(
                "change {} is done: it holds for the next request",
                signed.number
            );
            if signed.wanted.quota.0.is_some_and(|quota| quota <= used) {
                print_notice!(
                    "the client has already appended {} bytes, so its appends are refused for now. Nothing is deleted",
                    grouped(used)
                );
            }
            return Ok(ExitCode::SUCCESS);
        }
        ClusterAnswer::Refused(refusal) => refusal,
        other => bail!("the cluster answered {other:?} to the change"),
    };
    Err(refusal_as_error(client, refusal, signed.signatures.len()))
}

/// `signatures`: how many the refused change had.
pub fn refusal_as_error(client: &Client, refusal: ClusterRefusal, signatures: usize) -> Error {
    let needed = client.configuration().admins().needed;
    Error::from(AdminError::Refused(match refusal {
        ClusterRefusal::TooFewSignatures if signatures < needed => ChangeRefused::Signatures {
            needed: needed as u64,
        },
        ClusterRefusal::TooFewSignatures => ChangeRefused::BadSignature,
        ClusterRefusal::Malformed => ChangeRefused::Malformed,
        ClusterRefusal::NotAdmin => ChangeRefused::NotAdmin,
        ClusterRefusal::Number { next } => ChangeRefused::Number { next },
        ClusterRefusal::Full { max } => ChangeRefused::Full { max },
        ClusterRefusal::UnknownClient => ChangeRefused::UnknownClient,
        ClusterRefusal::Learner => {
            return Error::from(refused(
                "a learner of an ABCI chain must stay able to order blocks, so it can neither have a quota nor be read-only",
            ));
        }
    }))
}

pub fn refused(why: &str) -> Failure {
    Failure(Status::Refused, format!("nothing changed: {why}"))
}
