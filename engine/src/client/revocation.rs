//! How a client learns that admins have revoked or replaced its keys.
//!
//! A node says so when it ends or refuses a link. That it merely does not list the client proves nothing,
//! because it may lag. The client keeps dialling, so it works again once admins add it again.
//!
//! A revocation decides no outcome. It only ends calls early: as *never* if no copy has left the
//! client, and otherwise as *unknown*.

use std::fmt;

use crate::types::{NodeId, NodeSet};

/// Stands for the words of a node in a list of missing links. Those never begin like this.
const REASON: &str = "this client is revoked (unknown-party)";

/// More nodes than may lie say that the client's keys are revoked, and the others cannot serve it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Revocation {
    witnesses: NodeSet,
}

impl Revocation {
    /// `is_reachable`: whether the client has enough links for a call. It may have been added
    /// again, which a slow node does not know yet.
    pub(super) fn of(witnesses: NodeSet, f: usize, is_reachable: bool) -> Option<Revocation> {
        (witnesses.len() > f && !is_reachable).then_some(Revocation { witnesses })
    }

    /// Puts itself into the reasons for missing links, because `ConnectError` cannot get a variant.
    pub(super) fn mark(self, missing: &mut Vec<(NodeId, String)>) {
        missing.retain(|(node, _)| !self.witnesses.contains(*node));
        missing.extend(self.witnesses.iter().map(|node| (node, REASON.to_owned())));
    }

    /// The revocation in the list of a `ConnectError::Unreachable`.
    pub fn among(missing: &[(NodeId, String)]) -> Option<Revocation> {
        let marked = missing.iter().filter(|(_, why)| why == REASON);
        let witnesses: NodeSet = marked.map(|(node, _)| *node).collect();
        (!witnesses.is_empty()).then_some(Revocation { witnesses })
    }
}

impl fmt::Display for Revocation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.witnesses.len() {
            1 => write!(out, "1 node does")?,
            count => write!(out, "{count} nodes do")?,
        }
        out.write_str(
            " not list this client's keys, because admins have revoked or replaced them; use the new keys, or an admin has to add this client again",
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(count: u16) -> NodeSet {
        (0..count).map(NodeId).collect()
    }

    #[test]
    fn f_liars_revoke_nobody_not_even_with_a_slow_node() {
        assert_eq!(Revocation::of(nodes(2), 2, false), None);
        assert_eq!(Revocation::of(nodes(3), 2, true), None);
        assert!(Revocation::of(nodes(3), 2, false).is_some());
    }

    #[test]
    fn only_the_client_marks_a_list_of_missing_links() {
        let words = format!("it refused us: {REASON}");
        let mut missing = Vec::from_iter(nodes(4).iter().map(|node| (node, words.clone())));
        assert_eq!(Revocation::among(&missing), None);
        let revocation = Revocation::of(nodes(2), 1, false).unwrap();
        revocation.mark(&mut missing);
        assert_eq!(Revocation::among(&missing), Some(revocation));
        assert_eq!(missing.len(), 4);
    }
}
