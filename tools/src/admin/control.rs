//! Says in words who can change a cluster, and whether one member has too much of it.

use std::collections::BTreeMap;

use twostep_crypto::{ClientId, PublicIdentity};
use twostep_engine::configuration::Configuration;

use super::ownership::Ownership;

/// Who must sign, and each admin. `own` is marked among them.
pub fn who_controls(
    epoch: &Configuration,
    ownership: &Ownership,
    own: Option<ClientId>,
) -> Vec<String> {
    let (all, needed) = (epoch.admins().identities.len(), epoch.admins().needed);
    let may =
        "replace nodes, add and revoke clients, and delete the order by shortening the retention";
    let mut lines = vec![match (needed, all) {
        (_, 0) => "This cluster has no admin, so nobody can change it.".to_owned(),
        (1, 1) => format!("ONE admin alone controls this cluster. It can {may}:"),
        (1, _) => format!("ANY ONE of {all} admins alone can {may}:"),
        _ => format!("{needed} of {all} admins must sign each change. Together they can {may}:"),
    }];
    for admin in admins(epoch) {
        let mark = if Some(admin) == own {
            ", this directory"
        } else {
            ""
        };
        lines.push(format!("  admin {}{mark}", ownership.in_words(admin)));
    }
    lines
}

/// One line for each member that could stop, fork or change the cluster alone.
pub fn warnings(epoch: &Configuration, ownership: &Ownership) -> Vec<String> {
    let (f, needed) = (epoch.f(), epoch.admins().needed);
    let mut lines = Vec::new();
    let nodes = epoch
        .nodes()
        .iter()
        .filter_map(|node| ownership.member_of_node(node));
    for (member, nodes) in counted(nodes).into_iter().filter(|(_, nodes)| *nodes > f) {
        lines.push(format!(
            "WARNING: {member} has {nodes} nodes, and the cluster tolerates {f} faulty. So {member} alone can break its guarantees"
        ));
    }
    let signers = admins(epoch).filter_map(|admin| ownership.member_of(admin));
    for (member, admins) in counted(signers)
        .into_iter()
        .filter(|(_, admins)| *admins >= needed)
    {
        lines.push(format!(
            "WARNING: {member} has {admins} of the admins, and {needed} must sign. So {member} alone can change the cluster"
        ));
    }
    lines
}

pub fn warn(epoch: &Configuration, ownership: &Ownership) {
    for line in warnings(epoch, ownership) {
        print_notice!("  {line}");
    }
}

fn admins(epoch: &Configuration) -> impl Iterator<Item = ClientId> {
    epoch
        .admins()
        .identities
        .iter()
        .map(PublicIdentity::client_id)
}

fn counted<'a>(members: impl Iterator<Item = &'a str>) -> BTreeMap<&'a str, usize> {
    let mut counts = BTreeMap::new();
    for member in members {
        *counts.entry(member).or_default() += 1;
    }
    counts
}
