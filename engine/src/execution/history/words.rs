//! The history as people read it, in `cluster history` and in the log of each learner.

use std::fmt::{self, Display, Formatter};

use super::{Entry, EpochSummary, Happening, Item, Named, NamedNode};
use crate::execution::edits::{Edit, Rights};
use crate::execution::retention::setting::Retention;

impl Display for Named {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.owner {
            Some(owner) => write!(f, "{} ({owner})", self.client),
            None => self.client.fmt(f),
        }
    }
}

impl Display for NamedNode {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.member {
            Some(member) => write!(f, "{} ({member})", self.node),
            None => self.node.fmt(f),
        }
    }
}

impl Entry {
    /// One clause for each item.
    pub fn changes(&self) -> Vec<String> {
        let more = (self.omitted > 0).then(|| format!("{} more edits", self.omitted));
        self.items.iter().map(Item::to_string).chain(more).collect()
    }

    pub fn authors(&self) -> String {
        let how = if self.is_signed {
            "signed by"
        } else {
            "made alone by"
        };
        format!("{how} {}", list(&self.signers))
    }
}

impl Display for Item {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if let Some(whom) = &self.whom {
            write!(f, "client {whom} ")?;
        }
        match &self.what {
            Happening::Edited(edit) => write_edit(edit, f),
            Happening::Revoked => f.write_str("is revoked"),
            Happening::Planned(summary) => summary.fmt(f),
            Happening::Withdrawn => f.write_str("the planned epoch is withdrawn"),
            Happening::Retention(setting) => write!(
                f,
                "the retention is {}, and the hold {} bytes",
                setting.retention.in_words(),
                setting.consumer_hold
            ),
            Happening::ConsumerDeleted { name, at_once } => {
                let backlog = if *at_once { " with its backlog" } else { "" };
                write!(f, "loses the consumer {name:?}{backlog}")
            }
        }
    }
}

/// Learners have checked all names, and all keys.
fn write_edit(edit: &Edit, f: &mut Formatter<'_>) -> fmt::Result {
    match edit {
        Edit::SetClient(rights) => write_rights(rights, f),
        Edit::SetQuota { bytes: None, .. } => f.write_str("has no quota"),
        Edit::SetQuota {
            bytes: Some(bytes), ..
        } => {
            write!(f, "has a quota of {}", Retention::Bytes(*bytes))
        }
        Edit::SetRepairRate { bytes_per_s: None } => f.write_str("repairs have no bound"),
        Edit::SetRepairRate {
            bytes_per_s: Some(bytes),
        } => {
            write!(
                f,
                "a repair may fetch {} a second",
                Retention::Bytes(*bytes)
            )
        }
        Edit::SetCompression { is_on: true } => f.write_str("compression is on"),
        Edit::SetCompression { is_on: false } => f.write_str("compression is off"),
        Edit::SetOperationLimit { bytes: None } => f.write_str("operations have the usual limits"),
        Edit::SetOperationLimit { bytes: Some(bytes) } => {
            write!(f, "an operation has at most {}", Retention::Bytes(*bytes))
        }
        Edit::AddMember { name } => write!(f, "{name} is a member"),
        Edit::AssignClient { owner, .. } => write!(f, "belongs to {}", owner.member),
        Edit::AssignNode { node, member } => write!(f, "node {node} belongs to {member}"),
        Edit::NextEpoch { .. } => f.write_str("an epoch is planned"),
        Edit::Expel { member } => write!(f, "{member} is expelled"),
        Edit::Rekey { new, .. } => write!(f, "gets the keys {}", new.keys),
        Edit::Release { consumer: None, .. } => {
            f.write_str("loses all consumers with their backlog")
        }
        Edit::Release {
            consumer: Some(name),
            ..
        } => {
            write!(f, "loses the consumer {name:?} with its backlog")
        }
    }
}

fn write_rights(rights: &Rights, f: &mut Formatter<'_>) -> fmt::Result {
    f.write_str(if rights.read_only {
        "may only read"
    } else {
        "may read and write"
    })?;
    if rights.no_order {
        f.write_str(", but may not read the order")?;
    }
    if let Some(sessions) = rights.sessions {
        write!(f, ", in {sessions} sessions")?;
    }
    if rights.trusted {
        f.write_str(", and is trusted")?;
    }
    Ok(())
}

impl Display for EpochSummary {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let nodes = |nodes: &[NamedNode], verb| {
            Vec::from_iter(nodes.iter().map(|it| format!("node {it} {verb}")))
        };
        let admins = |admins: &[Named], verb| {
            Vec::from_iter(admins.iter().map(|it| format!("admin {it} {verb}")))
        };
        let settings = self
            .settings
            .iter()
            .map(|(name, it)| format!("{name} = {it}"));
        let all = [
            nodes(&self.leaving, "leaves"),
            nodes(&self.joining, "joins"),
            admins(&self.leaving_admins, "leaves"),
            admins(&self.new_admins, "joins"),
            settings.collect(),
        ]
        .concat();
        write!(f, "epoch {} is planned", self.epoch)?;
        if all.is_empty() {
            // The replicated state has no addresses to compare.
            return f.write_str(": only the addresses, roles or keys of nodes change");
        }
        write!(f, ": {}", list(&all))
    }
}

fn list(all: &[impl Display]) -> String {
    Vec::from_iter(all.iter().map(ToString::to_string)).join(", ")
}
