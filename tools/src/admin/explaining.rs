//! Says what a change gives, takes and deletes, before an admin signs it.

use anyhow::{Context, Result, ensure};
use twostep_crypto::ClientId;
use twostep_engine::__private::members::{GRACE_PERIOD, NAME_RULE, is_valid_name};
use twostep_engine::__private::quotas::Edit;
use twostep_engine::__private::retention::Retention;
use twostep_engine::clients::ClientEntry;
use twostep_engine::message::admin::Change;
use twostep_engine::node::{ClientFolder, ClusterFile};
use twostep_engine::types::NodeId;

use super::agreed::Agreed;
use super::ownership::Ownership;
use super::quota::Quota;
use super::{control, epochs};

pub fn show_change(file: &ClusterFile, change: &Change, ownership: &Ownership) -> Result<()> {
    match change {
        Change::SetClient(entry) => show_rights(None, entry, true, ownership),
        Change::SetClientWithoutOrder(entry) => show_rights(None, entry, false, ownership),
        Change::RevokeClient(client) => {
            print_notice!(
                "  client {} may no longer use the cluster",
                ownership.in_words(*client)
            );
            show_losses(ownership);
        }
        Change::Withdraw => {
            print_notice!("  the pending membership change is withdrawn");
        }
        Change::NextEpoch(bytes) => {
            control::warn(&epochs::show_next(file, bytes, ownership)?, ownership);
        }
    }
    Ok(())
}

pub fn show_edits(folder: &ClientFolder, edits: &[Edit], before: &Ownership) -> Result<()> {
    let (file, own) = (&folder.cluster, folder.identity.public().client_id());
    edits.iter().try_for_each(check_texts)?;
    let after = before.after(edits);
    let mut next = None;
    for edit in edits {
        match edit {
            Edit::SetClient(rights) => {
                let entry = rights
                    .entry()
                    .context("the change has malformed rights; do not sign it")?;
                show_rights(rights.client, &entry, !rights.no_order, &after);
            }
            Edit::SetQuota { client, bytes } => {
                let client = after.in_words(*client);
                match Quota(*bytes) {
                    Quota(None) => print_notice!("  client {client} has no quota"),
                    quota => {
                        print_notice!("  client {client} may append {quota} within the retention");
                    }
                }
            }
            Edit::SetRepairRate { .. }
            | Edit::SetCompression { .. }
            | Edit::SetOperationLimit { .. } => {
                Agreed::set_by(edit).into_iter().for_each(Agreed::explain);
            }
            Edit::AddMember { name }
                if !before.members.is_empty() && !before.members.contains_key(name) =>
            {
                print_notice!("  {name} is a member, a NEW one");
            }
            Edit::AddMember { name } => print_notice!("  {name} is a member"),
            Edit::AssignClient { client, owner } => {
                let is_admin = next
                    .as_ref()
                    .unwrap_or(&*file.configuration)
                    .admins()
                    .get(*client)
                    .is_some();
                let (role, power) = match is_admin {
                    true => (
                        "admin",
                        "and alone can replace the keys and delete the consumers of its clients",
                    ),
                    false => ("client", "whose admin alone can replace its keys"),
                };
                let mark = if *client == own {
                    ", this directory,"
                } else {
                    ""
                };
                print_notice!(
                    "  {role} {}{mark} belongs to {owner}, {power}",
                    before.in_words(*client)
                );
            }
            Edit::AssignNode { node, member } => {
                let loser = before
                    .member_of_node(NodeId(*node))
                    .filter(|it| it != member);
                let loss = loser.map_or_else(String::new, |it| format!(", and no longer to {it}"));
                print_notice!("  node {node} belongs to {member}{loss}");
            }
            Edit::NextEpoch { successor } => {
                next = Some(epochs::show_next(file, successor.as_bytes(), &after)?);
            }
            Edit::Expel { member } => show_expulsion(member, &after),
            Edit::Rekey { client, new } => {
                let keys = new
                    .public()
                    .context("the change has malformed keys; do not sign it")?;
                show_rekey(*client, &keys.to_string(), before);
            }
            Edit::Release { client, consumer } => {
                let which = consumer.as_ref().map_or("all consumers".to_owned(), |it| {
                    format!("the consumer {it:?}")
                });
                print_notice!(
                    "  this deletes {which} of client {}. Operations beyond the retention that no other consumer needs are deleted at once, for good",
                    before.in_words(*client)
                );
            }
        }
    }
    let shifts_control =
        |edit: &Edit| matches!(edit, Edit::AssignClient { .. } | Edit::AssignNode { .. });
    if next.is_some() || edits.iter().any(shifts_control) {
        control::warn(next.as_ref().unwrap_or(&*file.configuration), &after);
    }
    Ok(())
}

/// Another admin wrote them. Hidden characters in one could change what this admin seems to sign.
fn check_texts(edit: &Edit) -> Result<()> {
    let texts = match edit {
        Edit::AddMember { name: member }
        | Edit::AssignNode { member, .. }
        | Edit::Expel { member } => [Some(member), None],
        Edit::AssignClient { owner, .. } => [Some(&owner.member), owner.label.as_ref()],
        _ => [None, None],
    };
    for text in texts.into_iter().flatten() {
        ensure!(
            is_valid_name(text),
            "{NAME_RULE}, found \"{}\"; do not sign this change",
            text.escape_default()
        );
    }
    Ok(())
}

fn show_rights(
    client: Option<ClientId>,
    entry: &ClientEntry,
    reads_order: bool,
    ownership: &Ownership,
) {
    let (keys, id) = (entry.public, entry.public.client_id());
    let client = ownership.names.client_of(client.unwrap_or(id));
    print_notice!(
        "  client {} with the keys {keys} may use the cluster",
        ownership.in_words(client)
    );
    if ownership.names.keys_of(client) != id {
        print_notice!(
            "  WARNING: these are not known as its current keys. While the client is listed, its \
             current keys get these rights. Otherwise these keys count again, even if they have \
             leaked"
        );
    }
    if entry.trusted {
        print_notice!("  the nodes trust it: if it lies, it can stop the order");
    }
    if entry.read_only {
        print_notice!("  it may only read");
    }
    if !reads_order {
        print_notice!("  it may not read the order");
    }
    if let Some(sessions) = entry.sessions_max {
        print_notice!("  it may have {sessions} sessions");
    }
}

pub fn show_rekey(client: ClientId, keys: &str, ownership: &Ownership) {
    print_notice!(
        "  client {} gets the keys {keys}\n  their holder can act in its name, with its producers, \
         consumers and quota. Its current keys stop working",
        ownership.in_words(client)
    );
}

fn show_expulsion(member: &str, ownership: &Ownership) {
    print_notice!("  {member} is expelled, and all its clients are revoked");
    for client in ownership.clients_of(member) {
        print_notice!("    client {}", ownership.in_words(client));
    }
    show_losses(ownership);
}

fn show_losses(ownership: &Ownership) {
    let backlog = match ownership.members.is_empty() {
        true => "What only its consumers hold beyond the retention is deleted, too".to_owned(),
        false => format!(
            "The backlog of its consumers stays for {}, within the hold",
            grace_in_words()
        ),
    };
    print_notice!(
        "  a revoked client loses its producers, consumers and quota, but what it has appended stays. {backlog}"
    );
}

pub fn grace_in_words() -> String {
    Retention::Seconds(GRACE_PERIOD.as_secs()).in_words()
}
