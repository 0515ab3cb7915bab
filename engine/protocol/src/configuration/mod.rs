//! The shared definition of a cluster: fault model, f, members with their keys, and limits.
//!
//! The digest of the first [`Configuration`] is the cluster id. Nodes that differ in any part of it refuse
//! each other at the first packet (protocol.md section 1). Later epochs derive their ids from it (section 9). Each node chooses its own [`Tuning`].

#![deny(missing_docs)]

mod admission;
pub(crate) mod ancestry;
mod leaders;
mod limits;
mod member;
mod renewal;
mod successor;
mod tuning;
pub(crate) mod version;

use std::collections::BTreeSet;
use std::sync::Arc;

use thiserror::Error;
use twostep_crypto::{Context, PublicIdentity, Scope, digest_unscoped};

pub use self::admission::Admission;
use self::ancestry::Ancestry;
pub use self::leaders::Leaders;
pub use self::limits::Limits;
pub use self::member::{Member, Roles};
pub use self::renewal::Renewal;
pub use self::successor::{Origin, Successor};
pub use self::tuning::{LeaderLimits, READ_LEASE, Tuning};
use self::version::Rule;
pub use self::version::{DATED_VERSION, FIRST_VERSION};
pub use self::version::{Outdated, PROTOCOL_VERSION};
use crate::clients::{Admins, ClientDirectory, ClientEntry};
use crate::quorum::{FaultModel, QuorumError, Quorums};
use crate::types::{ClusterId, Decree, Epoch, NODES_MAX, NodeId, NodeSet, Regency, Timestamp};

/// The shared definition of a cluster. Only consistent definitions can be constructed.
#[derive(Clone, Debug)]
pub struct Configuration {
    model: FaultModel,
    f: usize,
    epoch: Epoch,
    version: u32,
    release: u32,
    time_set_back: Option<Timestamp>,
    origin: Option<Origin>,
    ancestry: Option<Arc<Ancestry>>,
    /// The scope of the links, which stay from epoch to epoch.
    shared_scope: Option<Scope>,
    members: Vec<Member>,
    limits: Limits,
    admission: Admission,
    nonce: [u8; 16],
    clients: Arc<ClientDirectory>,
    admins: Arc<Admins>,
    quorums: Quorums,
    cluster: ClusterId,
    nodes: NodeSet,
    stayed: NodeSet,
    state_holders: (NodeSet, usize),
    acceptors: NodeSet,
    learners: NodeSet,
    proposers: Vec<NodeId>,
    leaders: Leaders,
    voting: Vec<NodeId>,
}

/// Why a configuration is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub enum ConfigurationError {
    #[error(transparent)]
    Quorum(#[from] QuorumError),
    #[error("{0} members are more than the {NODES_MAX} that one configuration can have")]
    Members(usize),
    #[error("member {node}: {what}")]
    Member { node: usize, what: &'static str },
    #[error("the next epoch: {0}")]
    Successor(String),
    #[error("{0}")]
    Limits(String),
    #[error(
        "{needed} of {all} admins must sign a change: expected at least one, and no more than there are"
    )]
    Admins { needed: usize, all: usize },
    #[error(
        "{0} clients are more than body_bytes_max has room for; raise it, or put a gateway in front of several"
    )]
    Clients(usize),
}

impl Configuration {
    /// Checks a definition. `nonce` distinguishes clusters that have the same members. The
    /// cluster begins with protocol version 1, unless [`with_version`](Self::with_version) names another.
    pub fn new(
        model: FaultModel,
        f: usize,
        members: Vec<Member>,
        limits: Limits,
        admission: Admission,
        nonce: [u8; 16],
    ) -> Result<Configuration, ConfigurationError> {
        if let Some(node) = members.iter().position(|member| !member.is_present()) {
            let what = "has no role; give it at least one of proposer, acceptor, learner";
            return Err(ConfigurationError::Member { node, what });
        }
        Configuration::check(model, f, members, limits, admission, nonce)
    }

    /// Members without a role are places that removed nodes have left.
    fn check(
        model: FaultModel,
        f: usize,
        members: Vec<Member>,
        limits: Limits,
        admission: Admission,
        nonce: [u8; 16],
    ) -> Result<Configuration, ConfigurationError> {
        if members.len() > NODES_MAX {
            return Err(ConfigurationError::Members(members.len()));
        }
        for (node, member) in members.iter().enumerate() {
            let what = if members[..node]
                .iter()
                .any(|other| other.public == member.public)
            {
                "has the keys of an earlier member; every node needs an identity of its own"
            } else if model == FaultModel::Lean && member.roles.proposer && !member.roles.acceptor {
                "proposes but does not accept; in mode lean each proposer is an acceptor too"
            } else {
                continue;
            };
            return Err(ConfigurationError::Member { node, what });
        }
        let limited = limits
            .check()
            .and_then(|()| admission.check(model).map_err(str::to_owned));
        limited.map_err(ConfigurationError::Limits)?;
        let with = |role: fn(&Roles) -> bool| {
            let ids = members
                .iter()
                .enumerate()
                .filter(move |(_, member)| role(&member.roles));
            ids.map(|(node, _)| NodeId(u16::try_from(node).expect("at most NODES_MAX members")))
        };
        let nodes = with(|roles| *roles != Roles::default()).collect();
        let acceptors: NodeSet = with(|roles| roles.acceptor).collect();
        let learners: NodeSet = with(|roles| roles.learner).collect();
        let proposers: Vec<NodeId> = with(|roles| roles.proposer).collect();
        let voting = with(|roles| roles.acceptor || roles.proposer).collect();
        let quorums = Quorums::new(model, f, acceptors.len(), learners.len(), proposers.len())?;
        let leaders = Leaders::new(&proposers, proposers[0]).expect("the first one leads");
        let mut configuration = Configuration {
            model,
            f,
            epoch: Epoch(0),
            version: FIRST_VERSION,
            release: 0,
            time_set_back: None,
            origin: None,
            ancestry: None,
            shared_scope: None,
            members,
            limits,
            admission,
            nonce,
            clients: Arc::default(),
            admins: Arc::default(),
            quorums,
            cluster: ClusterId([0; 32]),
            nodes,
            stayed: NodeSet::EMPTY,
            state_holders: (NodeSet::EMPTY, 0),
            acceptors,
            learners,
            proposers,
            leaders,
            voting,
        };
        configuration.cluster = configuration.digest();
        Ok(configuration)
    }

    /// The same cluster with these first clients and these admins, who are clients, too.
    pub fn with_clients(
        mut self,
        mut clients: ClientDirectory,
        admins: Admins,
    ) -> Result<Configuration, ConfigurationError> {
        check_admins(&admins)?;
        for admin in &admins.identities {
            if clients.get(admin.client_id()).is_none() {
                clients.set(ClientEntry::new(*admin));
            }
        }
        let (found, limit) = (clients.encoded_len(), self.limits.body_bytes_max as usize);
        if found > limit {
            return Err(ConfigurationError::Clients(clients.len()));
        }
        (self.clients, self.admins) = (Arc::new(clients), Arc::new(admins));
        self.cluster = self.digest();
        Ok(self)
    }

    /// The same definition of a first epoch, with this protocol version. It has another cluster id.
    #[must_use]
    pub fn with_version(mut self, version: u32) -> Configuration {
        self.version = version;
        self.cluster = self.digest();
        self
    }

    /// The cluster after this epoch. `clients`: those of that moment.
    ///
    /// # Errors
    /// If the successor is inconsistent, or gives a node that stays another number.
    pub fn succeed(
        &self,
        successor: &[u8],
        origin: Origin,
        clients: Arc<ClientDirectory>,
    ) -> Result<Configuration, ConfigurationError> {
        let wrong = |what: String| ConfigurationError::Successor(what);
        let digest = Successor::digest(successor);
        let time_set_back = Successor::time_set_back(successor);
        if time_set_back.is_some() && !Rule::TimeSetBack.holds_in(self.version) {
            let what = "only protocol version 2 sets the time back; first run `twostep cluster set version=2`";
            return Err(wrong(what.to_owned()));
        }
        let mut successor = Successor::parse(successor).map_err(wrong)?;
        for (node, member) in self.members.iter().enumerate() {
            let found = successor.find(&member.public);
            if found.is_some_and(|found| usize::from(found.0) != node) {
                let what = format!("node {node} stays a member, so it keeps its number");
                return Err(wrong(what));
            }
        }
        let stayed = successor.staying(self);
        successor.renew_keys(self).map_err(wrong)?;
        if successor.addresses.len() != successor.members.len() {
            return Err(wrong("each member needs one address".to_owned()));
        }
        let limits = successor.limits.unwrap_or(self.limits);
        let first_leader = successor.first_leader;
        let admins = match successor.admins {
            // Nobody could ever change the cluster again.
            Some(admins) if admins.needed == 0 => {
                return Err(ConfigurationError::Admins { needed: 0, all: 0 });
            }
            Some(admins) => {
                check_admins(&admins)?;
                Arc::new(admins)
            }
            None => Arc::clone(&self.admins),
        };
        let mut next = Configuration::check(
            successor.model,
            successor.f,
            successor.members,
            limits,
            successor.admission,
            self.nonce,
        )?;
        next.stayed = stayed;
        next.state_holders = (
            stayed.minus(stayed.minus(self.learners())),
            self.model().liars(self.f()),
        );
        let leaders = Leaders::new(&next.proposers, first_leader);
        next.leaders = leaders.ok_or_else(|| wrong(format!("node {first_leader} cannot lead")))?;
        let mut bytes = self.cluster.0.to_vec();
        bytes.extend_from_slice(&origin.decree.0.to_le_bytes());
        bytes.extend_from_slice(&origin.chain.0);
        bytes.extend_from_slice(&digest.0);
        next.cluster = ClusterId(digest_unscoped(Context::Configuration, &bytes).0);
        next.epoch = Epoch(self.epoch.0 + 1);
        next.version = successor.version.unwrap_or(self.version);
        next.release = successor.release.unwrap_or(self.release);
        next.time_set_back = time_set_back;
        next.ancestry.clone_from(&self.ancestry);
        (next.origin, next.shared_scope) = (Some(origin), Some(self.shared_scope()));
        (next.clients, next.admins) = (clients, admins);
        Ok(next)
    }

    /// Where this epoch begins. None in the first one, unless it continues the order of a backup.
    pub fn origin(&self) -> Option<Origin> {
        self.origin
    }

    /// The last decree before this epoch.
    pub fn base(&self) -> Decree {
        self.origin.map_or(Decree::NONE, |origin| origin.decree)
    }

    /// The number of this epoch.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// The protocol version of this epoch.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// The release of the application in this epoch. 0 in the first one.
    pub fn release(&self) -> u32 {
        self.release
    }

    /// The latest agreed time with which this epoch begins, if admins have set it back.
    pub fn time_set_back(&self) -> Option<Timestamp> {
        self.time_set_back
    }

    /// Checks that this program can take part, with a state machine of `own_release`.
    pub fn check_spoken(&self, own_release: u32) -> Result<(), Outdated> {
        Outdated::check(self.version, self.release, own_release)
    }

    /// The scope of links and of admins' signatures. All epochs share it.
    pub fn shared_scope(&self) -> Scope {
        self.shared_scope.clone().unwrap_or_else(|| self.scope())
    }

    /// The clients before the first decree.
    pub fn clients(&self) -> &Arc<ClientDirectory> {
        &self.clients
    }

    /// Who may change the cluster.
    pub fn admins(&self) -> &Arc<Admins> {
        &self.admins
    }

    /// Distinguishes clusters that have the same members.
    pub fn nonce(&self) -> [u8; 16] {
        self.nonce
    }

    /// The fault model.
    pub fn model(&self) -> FaultModel {
        self.model
    }

    /// The number of faulty nodes that each role tolerates.
    pub fn f(&self) -> usize {
        self.f
    }

    /// The cluster id: the digest of the whole configuration.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The scope of every digest, MAC and signature of this epoch. Links and admins use the
    /// [shared one](Self::shared_scope).
    pub fn scope(&self) -> Scope {
        Scope::new(self.cluster, self.epoch)
    }

    /// All members, by [`NodeId`]. Removed ones leave free places.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// One member.
    pub fn member(&self, node: NodeId) -> Option<&Member> {
        let member = self.members.get(usize::from(node.0));
        member.filter(|member| member.is_present())
    }

    /// The member with these keys.
    pub fn find(&self, public: &PublicIdentity) -> Option<NodeId> {
        let owns = |node: &NodeId| self.members[usize::from(node.0)].public == *public;
        self.nodes.iter().find(owns)
    }

    /// The shared limits.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// How clients prove their requests.
    pub fn admission(&self) -> Admission {
        self.admission
    }

    /// The quorum sizes.
    pub fn quorums(&self) -> &Quorums {
        &self.quorums
    }

    /// The acceptors.
    pub fn acceptors(&self) -> NodeSet {
        self.acceptors
    }

    /// The learners.
    pub fn learners(&self) -> NodeSet {
        self.learners
    }

    /// The proposers, ascending. They lead by turns.
    pub fn proposers(&self) -> &[NodeId] {
        &self.proposers
    }

    /// Every node.
    pub fn nodes(&self) -> NodeSet {
        self.nodes
    }

    /// The nodes that were members in the epoch before, too. They may have [renewed](Renewal) their keys.
    pub fn stayed(&self) -> NodeSet {
        self.stayed
    }

    /// The learners that bring the state from the epoch before, and how many could lie in that epoch.
    pub fn state_holders(&self) -> (NodeSet, usize) {
        self.state_holders
    }

    /// The acceptors and proposers, ascending: the order of the tags in a client's authenticator.
    pub fn voting(&self) -> &[NodeId] {
        &self.voting
    }

    /// Who leads in which regency.
    pub fn leaders(&self) -> &Leaders {
        &self.leaders
    }

    /// The leader of `regency`.
    pub fn leader(&self, regency: Regency) -> NodeId {
        self.leaders.of(regency)
    }

    fn digest(&self) -> ClusterId {
        let limits = &self.limits;
        let mut bytes = Vec::new();
        bytes.push(match self.model {
            FaultModel::Fab => b'F',
            FaultModel::Lean => b'L',
            FaultModel::Crash => b'C',
        });
        bytes.push(match self.admission {
            Admission::Mac => b'm',
            Admission::Signed => b's',
            Admission::Link => b'l',
        });
        bytes.extend_from_slice(&self.nonce);
        let numbers = [
            self.f as u64,
            u64::from(self.epoch.0),
            self.members.len() as u64,
            limits.window,
            limits.checkpoint_every,
            limits.snapshot_every,
            limits.snapshot_every_bytes,
            limits.session_decrees,
            u64::from(limits.sessions_max),
            u64::from(limits.sessions_per_client_max),
            u64::from(limits.body_bytes_max),
            u64::from(limits.request_bytes_max),
            u64::from(limits.reply_bytes_max),
            u64::from(limits.decree_reply_bytes_max),
            u64::from(limits.session_reply_bytes_max),
            limits.reply_bytes_total_max,
            limits.clock_error_max_us,
        ];
        for number in numbers {
            bytes.extend_from_slice(&number.to_le_bytes());
        }
        for member in &self.members {
            let roles = member.roles;
            bytes.extend([
                u8::from(roles.proposer),
                u8::from(roles.acceptor),
                u8::from(roles.learner),
            ]);
            bytes.extend_from_slice(&member.public.to_bytes());
        }
        bytes.extend_from_slice(&self.clients.to_bytes());
        bytes.extend_from_slice(&(self.admins.needed as u64).to_le_bytes());
        for admin in &self.admins.identities {
            bytes.extend_from_slice(&admin.to_bytes());
        }
        if self.version != FIRST_VERSION {
            bytes.extend_from_slice(&self.version.to_le_bytes());
        }
        if let Some(ancestry) = &self.ancestry {
            ancestry.write(&mut bytes);
        }
        ClusterId(digest_unscoped(Context::Configuration, &bytes).0)
    }
}

/// Fails if these admins could never sign a change. A cluster may also have none at all.
fn check_admins(admins: &Admins) -> Result<(), ConfigurationError> {
    let ids = admins.identities.iter().map(PublicIdentity::client_id);
    let (needed, all) = (admins.needed, ids.collect::<BTreeSet<_>>().len());
    if needed > all || (needed == 0 && all > 0) {
        return Err(ConfigurationError::Admins { needed, all });
    }
    Ok(())
}

/// The configurations of tests.
#[doc(hidden)]
pub mod testing {
    use twostep_crypto::Identity;

    use super::{
        Admins, Admission, ClientDirectory, ClientEntry, Configuration, Limits, Member, Roles,
    };
    use crate::quorum::FaultModel;

    /// The seed of the only client.
    pub const CLIENT: u8 = 99;

    pub fn identity(seed: u8) -> Identity {
        Identity::from_seed([seed; 32])
    }

    /// The default cluster for `f` faults. Node `n` has the identity with seed `n`.
    pub fn cluster(
        model: FaultModel,
        f: u8,
        admission: Admission,
        limits: Limits,
    ) -> Configuration {
        let f = usize::from(f);
        let member = |node: usize| Member {
            roles: if node < model.learners(f) {
                Roles::ALL
            } else {
                Roles::ACCEPTOR
            },
            public: identity(u8::try_from(node).expect("a small cluster")).public(),
        };
        let members = (0..model.acceptors(f)).map(member).collect();
        let clients = ClientDirectory::new([ClientEntry::new(identity(CLIENT).public())]);
        Configuration::new(model, f, members, limits, admission, [0; 16])
            .and_then(|one| one.with_clients(clients, Admins::default()))
            .expect("a consistent configuration")
            .with_version(super::PROTOCOL_VERSION)
    }
}
