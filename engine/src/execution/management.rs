//! Executes a [`ClusterRequest`] on the list of clients and on the other replicated tables.

use std::sync::Arc;
use std::time::Duration;

use super::cluster_request::{ClusterAnswer, ClusterChange, ClusterRefusal, ClusterRequest};
use super::edits::{Edit, NewKeys};
use super::history::{Entry, Item, Named};
use super::members::Members;
use super::recent::SharedDecrees;
use super::registry::Registry;
use super::retention::setting::AdminSignature;
use super::staging::{Copies, Staged};
use super::state_machine::Context;
use crate::types::ClientId;

/// The most clients in one answer. A decree may hold many requests for a list.
const PAGE_CLIENTS: usize = 256;
const PAGE_ENTRIES: usize = 32;

/// Executes an ordered request. Also returns the clients that have got new keys.
pub(super) fn execute(
    registry: &mut Registry,
    tables: &SharedDecrees,
    context: &Context,
    request: &[u8],
    is_external: bool,
) -> (ClusterAnswer, Vec<ClientId>) {
    let sender = context.client;
    let done = match ClusterRequest::parse(request).filter(|_| registry.is_admin(sender)) {
        Some(ClusterRequest::Change { change, .. })
            if is_external && change.edits.contains(&Edit::SetCompression { is_on: true }) =>
        {
            Err(ClusterRefusal::ExternalMachine)
        }
        Some(ClusterRequest::Change { change, signatures }) => {
            apply(registry, tables, context, &change, &signatures)
        }
        Some(ClusterRequest::Rekey {
            number,
            client,
            new,
        }) => rekey_alone(registry, tables, context, number, client, new),
        _ => return (read(registry, tables, sender, request), Vec::new()),
    };
    match done {
        Ok(rekeyed) => (ClusterAnswer::Done, rekeyed),
        Err(refusal) => (ClusterAnswer::Refused(refusal), Vec::new()),
    }
}

/// Answers a question, and refuses a request that would change something.
pub(super) fn read(
    registry: &Registry,
    tables: &SharedDecrees,
    sender: ClientId,
    request: &[u8],
) -> ClusterAnswer {
    let members = registry.members();
    match ClusterRequest::parse(request) {
        Some(ClusterRequest::ShowSettings) => ClusterAnswer::Settings(*tables.settings()),
        Some(ClusterRequest::IsQuotaFull) => ClusterAnswer::IsQuotaFull(
            tables.usage().room(sender) == Some(0) && !registry.makes_blocks(sender),
        ),
        Some(ClusterRequest::ListMembers { after }) => {
            let later = members.all().iter().filter(|(name, _)| **name > after);
            ClusterAnswer::Members(later.map(|(name, it)| (name.clone(), it.clone())).collect())
        }
        Some(ClusterRequest::ListNames { .. } | ClusterRequest::ListHistory { .. })
            if registry.roster().is_order_withheld(sender) && !registry.is_admin(sender) =>
        {
            ClusterAnswer::Refused(ClusterRefusal::Withheld)
        }
        Some(ClusterRequest::ListNames { after }) => {
            ClusterAnswer::Names(members.names_after(after, PAGE_CLIENTS))
        }
        Some(ClusterRequest::ListHistory { after }) => {
            let history = tables.history();
            let entries = history.after(after).take(PAGE_ENTRIES);
            ClusterAnswer::History(entries.map(|it| (**it).clone()).collect())
        }
        Some(_) if !registry.is_admin(sender) => ClusterAnswer::Refused(ClusterRefusal::NotAdmin),
        Some(ClusterRequest::ListUsage { after }) => {
            let usage = tables.usage();
            // Before the first decree of version 5, each learner still has figures of its own.
            let len = if usage.is_replicated() {
                PAGE_CLIENTS
            } else {
                0
            };
            ClusterAnswer::Usage(usage.usages_after(ClientId(after)).take(len).collect())
        }
        Some(ClusterRequest::Change { .. } | ClusterRequest::Rekey { .. }) | None => {
            ClusterAnswer::Refused(ClusterRefusal::Malformed)
        }
    }
}

/// An entry of the history for the request of `context`. Without `signers`, its sender has acted alone.
pub(super) fn entry(
    context: &Context,
    signers: Option<&[ClientId]>,
    items: Vec<Item>,
    members: &Members,
) -> Entry {
    let alone = [context.client];
    let authors = signers.unwrap_or(&alone).iter();
    Entry {
        position: 0,
        decree: context.decree.0,
        time: context.time.0,
        is_signed: signers.is_some(),
        signers: authors.map(|it| Named::of(*it, members)).collect(),
        items,
        omitted: 0,
    }
}

fn apply(
    registry: &mut Registry,
    tables: &SharedDecrees,
    context: &Context,
    change: &ClusterChange,
    signatures: &[AdminSignature],
) -> Result<Vec<ClientId>, ClusterRefusal> {
    let next = registry.signed_changes() + 1;
    if change.number != next {
        return Err(ClusterRefusal::Number { next });
    }
    if Duration::from_nanos(context.time.0).as_secs() > change.expires {
        return Err(ClusterRefusal::Expired);
    }
    let signers = AdminSignature::enough_signers(signatures, change, registry.configuration());
    let signers = signers.ok_or(ClusterRefusal::TooFewSignatures)?;
    let mut staged = Staged::new(registry, context.decree);
    let items = change.edits.iter().map(|edit| staged.edit(edit));
    let items = items.collect::<Result<Vec<_>, _>>()?;
    let Copies {
        clients,
        members,
        plan,
    } = staged.copies;
    // A change may give its signers their first names, or expel them.
    let mut entry = entry(context, Some(&signers), items, registry.members());
    for signer in entry.signers.iter_mut().filter(|it| it.owner.is_none()) {
        *signer = Named::of(signer.client, &members);
    }
    registry.replace(context.decree, clients, members, plan)?;
    // Nothing can fail from here on.
    let client_of = |id: &ClientId| registry.members().keys.client_of(*id);
    let mut rekeyed = Vec::new();
    for edit in &change.edits {
        match edit {
            Edit::SetQuota { client, bytes } => tables.usage().set_quota(client_of(client), *bytes),
            Edit::SetRepairRate { bytes_per_s } => {
                tables.settings().repair_bytes_per_s = *bytes_per_s;
            }
            Edit::SetCompression { is_on } => tables.settings().has_compression = *is_on,
            Edit::SetOperationLimit { bytes } => tables.settings().operation_bytes_max = *bytes,
            Edit::Release { client, consumer } => {
                tables
                    .retention()
                    .release(client_of(client), consumer.as_deref());
            }
            Edit::Rekey { client, .. } => rekeyed.push(client_of(client)),
            _ => {}
        }
    }
    tables.history().push(entry, registry.members());
    Ok(rekeyed)
}

fn rekey_alone(
    registry: &mut Registry,
    tables: &SharedDecrees,
    context: &Context,
    number: u64,
    client: ClientId,
    new: NewKeys,
) -> Result<Vec<ClientId>, ClusterRefusal> {
    let known = Arc::clone(registry.members());
    let name = known.member_of(context.client);
    let name = name.filter(|name| known.member_of(client) == Some(name));
    let name = name.ok_or(ClusterRefusal::NotOwner)?;
    let mut member = known.all()[name].clone();
    let next = member.changes + 1;
    if number != next {
        return Err(ClusterRefusal::Number { next });
    }
    if !member.count_attempt(context.time) {
        return Err(ClusterRefusal::TooOften);
    }
    // A refusal costs as much as a change, so it counts, too.
    registry.set_member(name, member);
    // Otherwise it could take keys that a signed change is about to add, and so void that change.
    if new.proof.is_none() {
        return Err(ClusterRefusal::KeysUnproved);
    }
    let mut staged = Staged::new(registry, context.decree);
    known.make_room(name, &mut staged.copies.clients);
    let item = staged.edit(&Edit::Rekey { client, new })?;
    let Copies {
        clients,
        mut members,
        ..
    } = staged.copies;
    if registry.takes_reserved_room(&clients) {
        return Err(ClusterRefusal::HalfFull);
    }
    members.get_mut(name).expect("it owns the client").changes = number;
    members.unsigned_changes += 1;
    let entry = entry(context, None, vec![item], &members);
    registry.replace(context.decree, clients, members, None)?;
    tables.history().push(entry, registry.members());
    Ok(vec![client])
}
