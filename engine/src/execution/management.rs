//! Executes a [`ClusterRequest`] on the list of clients and on the other replicated tables.

use super::cluster_request::{ClusterAnswer, ClusterChange, ClusterRefusal, ClusterRequest, Edit};
use super::recent::SharedDecrees;
use super::registry::Registry;
use super::retention::setting::AdminSignature;
use super::settings::REPAIR_BYTES_PER_S_MIN;
use crate::clients::{ClientDirectory, ClientEntry};
use crate::message::admin::ChangeRefused;
use crate::types::ClientId;

/// The most clients in one answer. A decree may hold many requests for a list.
const PAGE_CLIENTS: usize = 256;

/// Executes an ordered request of `sender`.
pub(super) fn execute(
    registry: &mut Registry,
    tables: &SharedDecrees,
    sender: ClientId,
    request: &[u8],
) -> ClusterAnswer {
    match ClusterRequest::parse(request) {
        Some(ClusterRequest::Change { change, signatures }) if is_admin(registry, sender) => {
            apply(registry, tables, &change, &signatures)
                .map_or_else(ClusterAnswer::Refused, |()| ClusterAnswer::Done)
        }
        _ => read(registry, tables, sender, request),
    }
}

/// Answers a question, and refuses a request that would change something.
pub(super) fn read(
    registry: &Registry,
    tables: &SharedDecrees,
    sender: ClientId,
    request: &[u8],
) -> ClusterAnswer {
    let usage = tables.usage();
    match ClusterRequest::parse(request) {
        Some(ClusterRequest::ShowSettings) => ClusterAnswer::Settings(*tables.settings()),
        Some(ClusterRequest::IsQuotaFull) => ClusterAnswer::IsQuotaFull(
            usage.room(sender) == Some(0) && !registry.makes_blocks(sender),
        ),
        Some(_) if !is_admin(registry, sender) => ClusterAnswer::Refused(ClusterRefusal::NotAdmin),
        Some(ClusterRequest::ListUsage { after }) => {
            // Before the first decree of version 5, each learner still has figures of its own.
            let len = if usage.is_replicated() {
                PAGE_CLIENTS
            } else {
                0
            };
            ClusterAnswer::Usage(usage.usages_after(ClientId(after)).take(len).collect())
        }
        Some(ClusterRequest::Change { .. }) | None => {
            ClusterAnswer::Refused(ClusterRefusal::Malformed)
        }
    }
}

fn is_admin(registry: &Registry, client: ClientId) -> bool {
    registry.configuration().admins().get(client).is_some()
}

fn apply(
    registry: &mut Registry,
    tables: &SharedDecrees,
    change: &ClusterChange,
    signatures: &[AdminSignature],
) -> Result<(), ClusterRefusal> {
    let next = registry.clients().changes() + 1;
    if change.number != next {
        return Err(ClusterRefusal::Number { next });
    }
    if !AdminSignature::suffice(signatures, change, registry.configuration()) {
        return Err(ClusterRefusal::TooFewSignatures);
    }
    let mut clients = registry.clients().clone();
    for edit in &change.edits {
        stage(registry, &mut clients, edit)?;
    }
    registry.replace_clients(clients).map_err(|why| match why {
        ChangeRefused::Full { max } => ClusterRefusal::Full { max },
        _ => ClusterRefusal::Malformed,
    })?;
    // Nothing can fail from here on.
    for edit in &change.edits {
        match *edit {
            Edit::SetClient { .. } => {}
            Edit::SetQuota { client, bytes } => tables.usage().set_quota(ClientId(client), bytes),
            Edit::SetRepairRate { bytes_per_s } => {
                tables.settings().repair_bytes_per_s = bytes_per_s;
            }
        }
    }
    Ok(())
}

/// Checks an edit, and makes it in a copy of the list.
fn stage(
    registry: &Registry,
    clients: &mut ClientDirectory,
    edit: &Edit,
) -> Result<(), ClusterRefusal> {
    let restricted = match *edit {
        Edit::SetClient {
            ref entry,
            reads_order,
        } => {
            let entry = entry[..].try_into().ok().and_then(ClientEntry::read);
            let entry = entry.ok_or(ClusterRefusal::Malformed)?;
            if reads_order {
                clients.set(entry);
            } else {
                clients.set_without_order(entry);
            }
            entry.read_only.then(|| entry.public.client_id())
        }
        Edit::SetQuota { bytes: Some(0), .. }
        | Edit::SetRepairRate {
            bytes_per_s: Some(..REPAIR_BYTES_PER_S_MIN),
        } => return Err(ClusterRefusal::Malformed),
        Edit::SetRepairRate { .. } => None,
        Edit::SetQuota { client, bytes } => {
            let client = ClientId(client);
            clients.get(client).ok_or(ClusterRefusal::UnknownClient)?;
            bytes.map(|_| client)
        }
    };
    if restricted.is_some_and(|client| registry.makes_blocks(client)) {
        return Err(ClusterRefusal::Learner);
    }
    Ok(())
}
