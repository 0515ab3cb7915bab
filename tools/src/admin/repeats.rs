//! Tells from the epochs of a cluster whether a command repeats a change that is done.

use anyhow::{Context, Result};
use twostep_crypto::PublicIdentity;
use twostep_engine::client::Cluster;
use twostep_engine::node::{ClientFolder, ClusterFile};
use twostep_engine::types::NodeId;
use twostep_net::Address;

use super::epochs::{Edit, NewNode};

/// Whether the present epoch is as `edit` wants it, and an earlier one was not. An edit that was
/// never needed repeats nothing: it gives the nodes new keys, or names a node that never existed.
pub fn is_done(folder: &ClientFolder, edit: &Edit) -> Result<bool> {
    let epochs = all_epochs(folder)?;
    let was_needed = (1..epochs.len()).any(|count| !holds(&epochs[..count], edit));
    Ok(was_needed && holds(&epochs, edit))
}

/// The present node that has or had these keys.
pub fn node_with(folder: &ClientFolder, keys: &PublicIdentity) -> Result<Option<NodeId>> {
    Ok(find(&all_epochs(folder)?, keys))
}

fn all_epochs(folder: &ClientFolder) -> Result<Vec<Cluster>> {
    let first = ClusterFile::load(&folder.cluster.path)?;
    let mut epochs = vec![Cluster::new(&first.configuration, &first.nodes())];
    for birth in folder.births() {
        let next = epochs.last().and_then(|last| last.succeed(birth));
        epochs.push(next.context("an epoch in the admin's directory is damaged")?);
    }
    Ok(epochs)
}

/// Whether the last of these epochs is as `edit` wants it.
fn holds(epochs: &[Cluster], edit: &Edit) -> bool {
    let cluster = epochs.last().expect("there is the first epoch");
    let now = &cluster.configuration;
    let is_at = |node: NodeId, address: &Address| {
        now.nodes().contains(node) && cluster.nodes.contains(&(node, address.clone()))
    };
    let has_joined =
        |new: &NewNode| find(epochs, &new.keys).is_some_and(|node| is_at(node, &new.address));
    match edit {
        Edit::Add(nodes) => nodes.iter().all(has_joined),
        Edit::Remove(gone) => gone.iter().all(|node| {
            let had = |epoch: &Cluster| epoch.configuration.nodes().contains(node);
            !had(cluster) && epochs.iter().any(had)
        }),
        Edit::Replace(node, new) => find(epochs, &new.keys) == Some(*node) && has_joined(new),
        Edit::Rekey(node, keys) => find(epochs, keys) == Some(*node),
        Edit::Move(node, address) => is_at(*node, address),
        Edit::Admins {
            add,
            remove,
            needed,
        } => {
            let has_left = |admin: &_| {
                let had = |epoch: &Cluster| epoch.configuration.admins().get(*admin).is_some();
                !had(cluster) && epochs.iter().any(had)
            };
            add.iter()
                .all(|keys| now.admins().identities.contains(keys))
                && remove.iter().all(has_left)
                && needed.is_none_or(|needed| needed == now.admins().needed)
        }
        // The members show whether it is done.
        Edit::Member { .. } => false,
        Edit::Set(settings, nodes) => {
            settings.iter().all(|setting| setting.holds(now)) && nodes.iter().all(has_joined)
        }
    }
}

/// The present member that has or had these keys. Each epoch renews the keys of those that stay.
fn find(epochs: &[Cluster], keys: &PublicIdentity) -> Option<NodeId> {
    epochs.iter().fold(None, |found, epoch| {
        let stayed = found.filter(|node| epoch.configuration.stayed().contains(*node));
        stayed.or_else(|| epoch.configuration.find(keys))
    })
}
