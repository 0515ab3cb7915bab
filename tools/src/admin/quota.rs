//! `twostep cluster clients add --quota`. One signed change sets a client's rights and its quota.

use std::fmt;
use std::str::FromStr;

use anyhow::Result;
use twostep_engine::__private::Rule;
use twostep_engine::__private::consumers::read_state;
use twostep_engine::__private::quotas::{ClientUsage, Edit};
use twostep_engine::__private::retention::{Retention, RetentionRequest};
use twostep_engine::client::Session;
use twostep_engine::clients::ClientEntry;
use twostep_engine::node::units;

use super::ownership::ask_names;
use super::shared_size::{Writer, warn_of_shared_size};
use super::usage::usage_of;
use crate::connection::Connection;
use crate::numbers::grouped;

/// In bytes. Its text is a size, or `none`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Quota(pub Option<u64>);

impl FromStr for Quota {
    type Err = String;

    fn from_str(text: &str) -> Result<Quota, String> {
        match units::size(text) {
            _ if text == "none" => Ok(Quota(None)),
            Ok(0) => Err(
                "this quota would allow nothing; use `none` to remove a quota, or --read-only to forbid appends"
                    .to_owned(),
            ),
            Ok(bytes) => Ok(Quota(Some(bytes))),
            Err(_) => Err(format!(
                "expected a size such as 500MB or 10GiB, or `none`, found {text:?}"
            )),
        }
    }
}

impl fmt::Display for Quota {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(bytes) => Retention::Bytes(bytes).fmt(f),
            None => f.write_str("none"),
        }
    }
}

pub fn edits(entry: &ClientEntry, reads_order: bool, quota: Quota) -> Vec<Edit> {
    let (client, bytes) = (entry.public.client_id(), quota.0);
    vec![
        Edit::set_client(entry, reads_order),
        Edit::SetQuota { client, bytes },
    ]
}

/// The inverse of [`edits`].
fn writer_in(edits: &[Edit]) -> Option<Writer> {
    let [Edit::SetClient(rights), Edit::SetQuota { bytes, .. }] = edits else {
        return None;
    };
    Some(Writer {
        entry: rights.entry()?,
        quota_bytes: *bytes,
    })
}

fn present_retention(connection: &Connection) -> Result<Option<Retention>> {
    let state =
        connection.with_pool(async |pool| Ok(read_state(pool, &RetentionRequest::Show).await?))?;
    Ok(state.setting.map(|setting| setting.retention))
}

async fn usage_with_keys(session: &Session, entry: &ClientEntry) -> Result<ClientUsage> {
    let names = ask_names(session).await?;
    usage_of(session, names.client_of(entry.public.client_id())).await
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
        let quota_bytes = usage_with_keys(session, &entry).await?.quota_bytes;
        warn_of_shared_size(client, session, size, Some(&Writer { entry, quota_bytes })).await
    })
}

/// Warns if the retention does not fit the quota that these edits set, or a writer that they add.
pub fn warn_of_retention(connection: &Connection, edits: &[Edit]) -> Result<()> {
    let Some(writer) = writer_in(edits) else {
        let added = edits.iter().rev().find_map(|edit| match edit {
            Edit::SetClient(rights) => rights.entry(),
            _ => None,
        });
        return added.map_or(Ok(()), |entry| warn_of_new_writer(connection, entry));
    };
    let retention = present_retention(connection)?;
    if let Some(size) = retention.and_then(Retention::bytes) {
        connection.with_session(async |client, session| {
            warn_of_shared_size(client, session, size, Some(&writer)).await
        })?;
    }
    let why = match retention {
        _ if writer.quota_bytes.is_none() => return Ok(()),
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

/// What to say after these edits, if they set a quota that is full already.
pub async fn remark_if_full(session: &Session, edits: &[Edit]) -> Result<Option<String>> {
    let Some(Writer {
        entry,
        quota_bytes: Some(quota),
    }) = writer_in(edits)
    else {
        return Ok(None);
    };
    let used = usage_with_keys(session, &entry).await?.appended_bytes;
    Ok((quota <= used).then(|| format!(
        "the client has already appended {} bytes, so its appends are refused for now. Nothing is deleted",
        grouped(used)
    )))
}
