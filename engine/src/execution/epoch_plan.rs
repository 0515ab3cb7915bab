//! What the order says about the next epoch (protocol.md section 9).
//!
//! | an ordered request | then |
//! |---|---|
//! | admins name the next epoch | its new nodes become clients, so they can connect |
//! | each new node says that it is ready | the epoch ends at the least multiple of K ≥ d + W |
//! | admins withdraw the change | the epoch goes on |
//!
//! So a node that does not run cannot stop the cluster: without it the epoch does not end.

use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError, RwLock};
use twostep_protocol::__private::Rule;

use crate::clients::{ClientDirectory, ClientEntry};
use crate::configuration::{Configuration, Member, Successor};
use crate::message::NextEpoch;
use crate::message::admin::{AdminReply, ChangeRefused};
use crate::types::{ClientId, Decree};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EpochPlan {
    successor: Arc<[u8]>,
    /// New nodes that are not ready, by the client ids of their keys.
    absent: BTreeSet<ClientId>,
    /// None until all are ready.
    next: Option<NextEpoch>,
}

/// The encoded successor that the order names at present. The executor writes it, and the node's
/// other threads read it.
#[derive(Clone, Debug, Default)]
pub struct PlannedSuccessor(Arc<RwLock<Option<Arc<[u8]>>>>);

impl PlannedSuccessor {
    pub fn get(&self) -> Option<Arc<[u8]>> {
        let shared = self.0.read().unwrap_or_else(PoisonError::into_inner);
        shared.clone()
    }

    pub(super) fn set(&self, plan: Option<&EpochPlan>) {
        let mut shared = self.0.write().unwrap_or_else(PoisonError::into_inner);
        *shared = plan.map(|plan| Arc::clone(&plan.successor));
    }
}

impl EpochPlan {
    /// The error says what is wrong with the successor.
    pub fn new(now: &Configuration, successor: &[u8]) -> Result<EpochPlan, ChangeRefused> {
        let plan = Successor::parse(successor).map_err(|_| ChangeRefused::Successor)?;
        let (stay, needed) = plan.staying_learners(now);
        if stay.len() < needed {
            return Err(ChangeRefused::Learners {
                needed: needed as u64,
            });
        }
        let known = |member: &ClientId| {
            let nodes = now.nodes();
            let mut keys = nodes.iter().filter_map(|node| now.member(node));
            keys.any(|known| known.public.client_id() == *member)
        };
        let present = plan.members.iter().filter(|member| member.is_present());
        let all = present.map(|member| member.public.client_id());
        Ok(EpochPlan {
            successor: successor.into(),
            absent: all.filter(|member| !known(member)).collect(),
            next: None,
        })
    }

    pub fn successor(&self) -> &[u8] {
        &self.successor
    }

    pub fn next(&self) -> Option<&NextEpoch> {
        self.next.as_ref()
    }

    /// Says what is planned, in at most `bytes_max`.
    pub fn show(plan: Option<&EpochPlan>, bytes_max: usize) -> AdminReply {
        let fits =
            |plan: &&EpochPlan| 1 + 4 + plan.successor.len() + 16 * plan.absent.len() <= bytes_max;
        let plan = plan.filter(fits);
        AdminReply::Next {
            successor: plan.map_or_else(Vec::new, |plan| plan.successor.to_vec()),
            absent: plan.map_or_else(Vec::new, |plan| plan.absent.iter().copied().collect()),
        }
    }

    /// Lets the new nodes connect.
    pub fn admit(&self, clients: &mut ClientDirectory) {
        let Ok(successor) = Successor::parse(&self.successor) else {
            return;
        };
        for member in successor.members {
            let client = member.public.client_id();
            if self.absent.contains(&client) && clients.get(client).is_none() {
                clients.set(ClientEntry::new(member.public));
            }
        }
    }

    /// The plan is given up: its new nodes are clients no more.
    pub fn dismiss(&self, now: &Configuration, clients: &mut ClientDirectory) {
        let Ok(successor) = Successor::parse(&self.successor) else {
            return;
        };
        // A free place keeps the keys of its last node. In version 1 they count as those of a member.
        let counts =
            |member: &&Member| member.is_present() || !Rule::FreePlaces.holds_in(now.version());
        // A node may have been given the keys of an admin by mistake.
        let known = |member: &Member| {
            let admin = now.admins().get(member.public.client_id()).is_some();
            let mut members = now.members().iter().filter(counts);
            admin || members.any(|one| one.public == member.public)
        };
        let members = successor.members.iter().filter(counts);
        for member in members.filter(|member| !known(member)) {
            clients.revoke(member.public.client_id());
        }
    }

    /// A new node is ready. Returns whether the plan names it.
    pub fn ready(&mut self, node: ClientId) -> bool {
        self.absent.remove(&node)
    }

    /// If all new nodes are ready, the epoch ends so late that no acceptor can have voted beyond the end.
    pub fn decide(&mut self, decree: Decree, now: &Configuration) -> bool {
        let decides = self.absent.is_empty() && self.next.is_none();
        if decides {
            let end = now.limits().end_of_epoch(decree);
            let successor = Arc::clone(&self.successor);
            self.next = Some(NextEpoch::new(end, successor, decree));
        }
        decides
    }

    /// `since u64 | end u64 | count u32 | absent node [16] … | length u32 | successor`. The first two are zero until the
    /// end is decided. Without a plan, everything is zero.
    pub fn write(plan: Option<&EpochPlan>, bytes: &mut Vec<u8>) {
        let next = plan.and_then(EpochPlan::next);
        let (since, end) = next.map_or((0, 0), |next| (next.since.0, next.ending.end.0));
        let absent = plan.map(|plan| &plan.absent).into_iter().flatten();
        let count = u32::try_from(absent.clone().count()).expect("at most NODES_MAX");
        let successor = plan.map_or(&[][..], |plan| &plan.successor);
        let len = u32::try_from(successor.len()).expect("it fits a request");
        bytes.extend_from_slice(&since.to_le_bytes());
        bytes.extend_from_slice(&end.to_le_bytes());
        bytes.extend_from_slice(&count.to_le_bytes());
        absent.for_each(|node| bytes.extend_from_slice(&node.0));
        bytes.extend_from_slice(&len.to_le_bytes());
        bytes.extend_from_slice(successor);
    }

    /// Returns the plan and the bytes after it. None if the bytes do not begin with one.
    pub fn split(bytes: &[u8]) -> Option<(Option<EpochPlan>, &[u8])> {
        let (since, rest) = bytes.split_first_chunk()?;
        let (end, rest) = rest.split_first_chunk()?;
        let (count, rest) = rest.split_first_chunk()?;
        let count = (u32::from_le_bytes(*count) as usize).checked_mul(16)?;
        let (absent, rest) = rest.split_at_checked(count)?;
        let (len, rest) = rest.split_first_chunk()?;
        let (successor, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
        let (since, end) = (u64::from_le_bytes(*since), u64::from_le_bytes(*end));
        let successor: Arc<[u8]> = successor.into();
        let next = NextEpoch::new(Decree(end), Arc::clone(&successor), Decree(since));
        let absent = absent.as_chunks::<16>().0.iter().copied().map(ClientId);
        let plan = EpochPlan {
            absent: absent.collect(),
            next: (since > 0).then_some(next),
            successor,
        };
        Some(((!plan.successor.is_empty()).then_some(plan), rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::testing::{cluster, identity};
    use crate::configuration::{Admission, Limits, Origin, Roles};
    use crate::quorum::FaultModel;
    use crate::types::{Decree, Digest, NodeId};

    #[test]
    fn from_version_2_on_a_dismissed_node_with_the_keys_of_a_free_place_is_not_a_client() {
        let free = Member {
            roles: Roles::default(),
            public: identity(3).public(),
        };
        let addresses = vec!["127.0.0.1:1".to_owned(); 4];
        for version in [1, 2] {
            let first = cluster(FaultModel::Crash, 1, Admission::Link, Limits::default())
                .with_version(version);
            let mut second = Successor::of(&first, addresses.clone(), NodeId(0));
            second.members.push(free.clone());
            let origin = Origin {
                decree: Decree(256),
                chain: Digest::ZERO,
            };
            let now = first
                .succeed(&second.to_bytes(), origin, Arc::clone(first.clients()))
                .unwrap();
            let mut next = Successor::of(&now, addresses.clone(), NodeId(0));
            (next.members[2].roles, next.members[3].roles) = (Roles::default(), Roles::ALL);
            let plan = EpochPlan::new(&now, &next.to_bytes()).unwrap();
            let (mut clients, new) = (ClientDirectory::new([]), free.public.client_id());
            plan.admit(&mut clients);
            assert!(clients.get(new).is_some());
            plan.dismiss(&now, &mut clients);
            assert_eq!(clients.has_revoked(new), version == 2);
        }
    }
}
