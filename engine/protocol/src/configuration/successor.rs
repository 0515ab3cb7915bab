//! The definition of the next epoch: other members, keys, f or fault model (protocol.md section 9).

use serde::{Deserialize, Serialize};
use twostep_crypto::{Context, PublicIdentity, digest_unscoped};

use super::Configuration;
use super::admission::Admission;
use super::limits::Limits;
use super::member::{Member, Roles};
use super::renewal::Renewal;
use crate::clients::Admins;
use crate::quorum::FaultModel;
use crate::types::{Decree, Digest, NODES_MAX, NodeId, NodeSet, Timestamp};

/// What an admin proposes, and what follows when this epoch has ended. Clients stay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Successor {
    /// The fault model.
    pub model: FaultModel,
    /// The number of faulty nodes that each role tolerates.
    pub f: usize,
    /// How clients prove their requests.
    pub admission: Admission,
    /// All members, by [`NodeId`]. A node that stays has its present number and keys here.
    pub members: Vec<Member>,
    /// The keys that nodes who stay use from then on. A node that offered none keeps its keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub renewals: Vec<Renewal>,
    /// Where each of them listens, by [`NodeId`].
    pub addresses: Vec<String>,
    /// Leads the first regency: the present leader, if it stays.
    pub first_leader: NodeId,
    /// Who may change the cluster from then on. None if that does not change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admins: Option<Admins>,
    /// All limits from then on. None if they do not change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<Limits>,
    /// The protocol version from then on. None if it does not change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u32>,
    /// The release of the application from then on. None if it does not change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<u32>,
}

/// The encoding of a successor whose epoch begins with an earlier agreed time.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SetBack {
    time_ns: u64,
    successor: Successor,
}

impl Successor {
    /// The same cluster again. `leader`: the present one.
    pub fn of(now: &Configuration, addresses: Vec<String>, leader: NodeId) -> Successor {
        Successor {
            model: now.model(),
            f: now.f(),
            admission: now.admission(),
            members: now.members().to_vec(),
            renewals: Vec::new(),
            addresses,
            first_leader: leader,
            admins: None,
            limits: None,
            version: None,
            release: None,
        }
    }

    /// Adds a node to `nodes`, at the first free place. [`assign_roles`](Successor::assign_roles) gives it something to
    /// do.
    pub fn add(&mut self, nodes: &mut NodeSet, public: PublicIdentity, address: String) {
        let member = Member {
            roles: Roles::default(),
            public,
        };
        let known = |place: &usize| self.members[*place].public == public;
        let id = |place: usize| NodeId(u16::try_from(place).unwrap_or(u16::MAX));
        let free = |place: &usize| !nodes.contains(id(*place));
        let places = 0..self.members.len();
        let place = places.clone().find(known).or(places.clone().find(free));
        let place = place.unwrap_or_else(|| {
            self.members.push(member.clone());
            self.addresses.push(String::new());
            self.members.len() - 1
        });
        (self.members[place], self.addresses[place]) = (member, address);
        nodes.insert(id(place));
    }

    /// Puts new keys in the place of a node. If it leads, another node begins.
    pub fn replace(&mut self, node: NodeId, public: PublicIdentity, address: String) {
        let place = usize::from(node.0);
        (self.members[place].public, self.addresses[place]) = (public, address);
        if self.first_leader == node {
            let mut members = self.members.iter().enumerate();
            let other = members.find(|(other, member)| *other != place && member.roles.proposer);
            let other = other.and_then(|(other, _)| u16::try_from(other).ok());
            self.first_leader = other.map_or(node, NodeId);
        }
    }

    /// The present nodes that are members of the next epoch, too.
    pub fn staying(&self, now: &Configuration) -> NodeSet {
        let stays = |node: &NodeId| {
            now.member(*node)
                .is_some_and(|one| self.find(&one.public) == Some(*node))
        };
        now.nodes().iter().filter(stays).collect()
    }

    /// Gives the members their renewed keys. The error names keys that cannot be used.
    pub(super) fn renew_keys(&mut self, now: &Configuration) -> Result<(), String> {
        if self.members.len() > NODES_MAX {
            return Err(format!("a cluster has at most {NODES_MAX} nodes"));
        }
        let (scope, stay) = (now.scope(), self.staying(now));
        for (node, member) in (0..=u16::MAX).map(NodeId).zip(&mut self.members) {
            let renewal = self.renewals.iter().find(|renewal| renewal.node == node);
            match renewal {
                Some(renewal)
                    if stay.contains(node) && renewal.is_valid(&scope, &member.public) =>
                {
                    member.public = renewal.public;
                }
                Some(_) => {
                    return Err(format!(
                        "node {node} did not offer these keys in this epoch; make the change again"
                    ));
                }
                None if stay.contains(node) || member.public.can_agree() => {}
                None => {
                    return Err(format!(
                        "the keys of node {node} are unusable; copy them again from `twostep keygen`"
                    ));
                }
            }
        }
        Ok(())
    }

    /// How many learners must stay, so that enough correct ones have the state: f′+1 certify it, and the liars of
    /// the present epoch may be among them.
    pub fn holders(&self, now: &Configuration) -> usize {
        now.model().liars(now.f()) + self.f + 1
    }

    /// Of the present learners, those that stay, and how many of them need the state. One may always be replaced: it may
    /// be the faulty one.
    pub fn staying_learners(&self, now: &Configuration) -> (NodeSet, usize) {
        let stays = |node: &NodeId| {
            let place = now
                .member(*node)
                .and_then(|member| self.find(&member.public));
            place.is_some_and(|place| self.members[usize::from(place.0)].roles.learner)
        };
        let (learners, needed) = (now.learners(), self.holders(now));
        let stay = learners.iter().filter(stays).collect();
        (stay, needed.min(learners.len() - 1))
    }

    /// Gives each role to as many nodes as the fault model needs. Nodes keep their roles as far as that is possible.
    /// New ones become learners, as far as enough others know the state, and acceptors if some are missing. `nodes`: all
    /// that take part. The others leave.
    pub fn assign_roles(&mut self, now: &Configuration, nodes: NodeSet) {
        let (model, f) = (self.model, self.f);
        let before: Vec<Roles> = self.members.iter().map(|member| member.roles).collect();
        let had = |role: fn(&Roles) -> bool| {
            let all = nodes.iter();
            all.filter(|node| role(&before[usize::from(node.0)]))
                .collect::<NodeSet>()
        };
        let first = |count: usize, preferred: &[NodeSet]| {
            let mut chosen = NodeSet::EMPTY;
            for class in preferred {
                for node in class.minus(chosen).iter() {
                    if chosen.len() < count {
                        chosen.insert(node);
                    }
                }
            }
            chosen
        };
        let acceptors = first(model.acceptors(f), &[had(|roles| roles.acceptor), nodes]);
        let proposers = match model {
            FaultModel::Crash => nodes,
            _ => {
                let proposed = had(|roles| roles.proposer).minus(nodes.minus(acceptors));
                first(model.proposers(f), &[proposed, acceptors])
            }
        };
        let learned = had(|roles| roles.learner);
        // 2f+1 learners are a choice of those who made the cluster.
        let few = now.learners().len() < now.model().learners(now.f());
        let count = if few {
            model.learners_min(f)
        } else {
            model.learners(f)
        };
        let idle = nodes.minus(acceptors);
        let kept = first(self.holders(now), &[learned]);
        let learners = first(count, &[kept, idle, learned, nodes]);
        for (place, member) in self.members.iter_mut().enumerate() {
            let node = NodeId(u16::try_from(place).unwrap_or(u16::MAX));
            member.roles = Roles {
                proposer: proposers.contains(node),
                acceptor: acceptors.contains(node),
                learner: learners.contains(node),
            };
        }
        while self.members.last().is_some_and(|last| !last.is_present()) {
            self.members.pop();
            self.addresses.pop();
        }
        if !proposers.contains(self.first_leader) {
            self.first_leader = proposers.iter().next().unwrap_or(NodeId(0));
        }
        self.admission = match self.admission.check(model) {
            Ok(()) => self.admission,
            Err(_) => Admission::cheapest(model),
        };
    }

    /// The encoded definition. Its digest is part of the next cluster id.
    pub fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a definition has a form in JSON")
    }

    /// The same for an epoch that sets the agreed time back to `time`, if it is later (protocol.md
    /// section 11). The present epoch needs protocol version 2.
    pub fn to_bytes_setting_back(&self, time: Timestamp) -> Vec<u8> {
        let (time_ns, successor) = (time.0, self.clone());
        let set_back = SetBack { time_ns, successor };
        serde_json::to_vec(&set_back).expect("a definition has a form in JSON")
    }

    /// Decodes a definition. The error says what is wrong, in words.
    pub fn parse(bytes: &[u8]) -> Result<Successor, String> {
        match serde_json::from_slice::<SetBack>(bytes) {
            Ok(set_back) => Ok(set_back.successor),
            Err(_) => serde_json::from_slice(bytes).map_err(|error| error.to_string()),
        }
    }

    /// The time to which an encoded definition sets the agreed time back, if it does.
    pub fn time_set_back(bytes: &[u8]) -> Option<Timestamp> {
        let set_back = serde_json::from_slice::<SetBack>(bytes);
        set_back.ok().map(|set_back| Timestamp(set_back.time_ns))
    }

    /// The digest of an encoded definition.
    pub fn digest(bytes: &[u8]) -> Digest {
        digest_unscoped(Context::Configuration, bytes)
    }

    /// The node with these keys.
    pub fn find(&self, public: &PublicIdentity) -> Option<NodeId> {
        let found = |member: &Member| member.public == *public && member.is_present();
        let place = self.members.iter().position(found);
        place.and_then(|place| Some(NodeId(u16::try_from(place).ok()?)))
    }
}

/// Where an epoch begins: what the one before it certified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The last decree of the epoch before.
    pub decree: Decree,
    /// The running digest of the order up to there.
    pub chain: Digest,
}
