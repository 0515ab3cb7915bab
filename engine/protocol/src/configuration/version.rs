//! The protocol version and the application's release of an epoch (protocol.md section 9).

use thiserror::Error;

/// The newest protocol version that this program speaks. It speaks all earlier ones, too.
pub const PROTOCOL_VERSION: u32 = 5;
/// The version of a cluster whose definition names none.
pub const FIRST_VERSION: u32 = 1;
/// From this version on, a bundle may name the least time at which it runs, and admins may set the
/// agreed time back.
pub const DATED_VERSION: u32 = Rule::DatedBundles.since();

macro_rules! rules {
    ($($(#[$what:meta])+ $rule:ident = $since:literal,)+) => {
        /// What a protocol version changes. Code asks a rule, and compares no versions.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Rule {
            $($(#[$what])+ $rule,)+
        }

        impl Rule {
            /// The first version that has this rule.
            pub const fn since(self) -> u32 {
                match self {
                    $(Rule::$rule => $since,)+
                }
            }

            /// Whether an epoch of this version has the rule.
            pub const fn holds_in(self, version: u32) -> bool {
                version >= self.since()
            }
        }
    };
}

rules! {
    /// A bundle may name the least time at which it runs.
    DatedBundles = 2,
    /// Admins may set the agreed time back, and a restored cluster begins with its own clocks.
    TimeSetBack = 2,
    /// An expired key is gone for every operation, and `WATCH` notices each change.
    StrictExpiry = 2,
    /// Learners refuse a change of the nodes while another one waits.
    OneWaitingChange = 2,
    /// A repeated revocation of a client succeeds.
    RepeatedRevocation = 2,
    /// The keys that a free place keeps do not count as those of a member.
    FreePlaces = 2,
    /// The decrees of snapshots do not depend on the length of authenticators.
    SnapshotsByOrder = 2,
    /// With `snapshot_every_bytes = auto`, a large state delays snapshots.
    SnapshotsByState = 2,
    /// Followers, mirrors and proofs read the order from the disks of the learners.
    OrderOnDisk = 2,
    /// Learners execute appends, each key once.
    Appends = 2,
    /// Admins can withhold the order from a client.
    WithheldOrder = 2,
    /// A shard carries a Merkle path.
    MerklePaths = 2,
    /// A cluster file without the key `tentative` has the default of its mode.
    TentativeByDefault = 2,
    /// ABCI applications have mempools, and get PrepareProposal and ProcessProposal.
    AbciProposals = 2,
    /// A chain reads `genesis.json`, and takes validators and parameters from InitChain.
    AbciGenesis = 2,
    /// Redis clients have hashes and sorted sets.
    RedisCollections = 2,
    /// No release that speaks this version continues to lead after a restart.
    RestartEndsLead = 2,
    /// A cluster that begins with this version refuses an application whose types postcard cannot read.
    ReadableState = 3,
    /// All learners tell what they run, so a new node waits until it knows that.
    Profiles = 3,
    /// The results cover the note of each decree, so one copy of the order proves itself.
    LinkedNotes = 3,
    /// A restored cluster continues the order of its backup.
    ContinuedOrder = 3,
    /// A tentative answer names the decrees before it, so they need not be decided yet.
    TentativeChains = 3,
    /// A process claims its sessions, so that others with its identity get no replies to them.
    ClaimedSessions = 3,
    /// One append may hold many operations.
    BatchedAppends = 3,
    /// Learners hold a question until the order, or a range of keys, has changed.
    HeldQuestions = 3,
    /// After the first change by admins, learners open sessions only for listed clients.
    ListedClients = 3,
    /// The learners of an ABCI chain are clients, and one of them makes each block.
    AbciMakers = 3,
    /// Learners refuse an append that may have been sent while a forgotten key still counted.
    KeyHorizon = 4,
    /// A restored cluster that continues the order of its backup keeps the keys of appends.
    RestoredKeys = 4,
    /// A client that is revoked with its node loses its sessions, as any other does.
    RevocationEndsSessions = 4,
    /// Learners keep named producers, and execute their appends in sequence.
    NamedProducers = 4,
    /// Learners keep the retention and the named consumers, and agree on what has expired.
    AgreedRetention = 4,
    /// No node takes a pull for an acknowledgement, so a learner may pull above its window.
    PullsAhead = 4,
    /// A leader on a LAN needs no prompt acknowledgement of a small decree that it has learned itself.
    DelayedAcks = 4,
    /// Followers may get the transactions of a large ABCI block before the next block, so that may be large, too.
    AbciDeliveries = 4,
    /// Learners execute cluster requests, whose signed changes consist of several edits.
    ClusterRequests = 5,
    /// Learners agree on the usage of each client, and refuse its operations at its quota.
    Quotas = 5,
    /// A chain that hides appends from its followers refuses them.
    RefusedAppends = 5,
    /// Learners remain in an epoch that has ended until its state is safe in the next one.
    SafeState = 5,
    /// A retention may have both an age and a size.
    AgeAndSize = 5,
    /// Learners know where the operations of the last expired decree end, so they can delete that one, too.
    Erasure = 5,
    /// Members own clients, a client may get new keys, and learners keep a history of changes.
    Members = 5,
    /// Learners count offsets, and take appends with keys, headers, marks and compression.
    Records = 5,
    /// A learner can send a follower the bodies of only some decrees.
    StripedBodies = 5,
    /// Learners keep ids: named producers that expire, and that any process of the client may join.
    ExpiringIds = 5,
    /// Learners keep the gateways of each client, their lease and their groups.
    Groups = 5,
}

/// An epoch needs a newer program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "the cluster needs {what} {needed}, and this program speaks at most {what} {spoken}; \
     start this node with a newer program"
)]
pub struct Outdated {
    what: &'static str,
    needed: u32,
    spoken: u32,
}

impl Outdated {
    /// Checks that this program speaks `version` and `release`. Its state machine has `own_release`.
    pub fn check(version: u32, release: u32, own_release: u32) -> Result<(), Outdated> {
        for (what, needed, spoken) in [
            ("protocol version", version, PROTOCOL_VERSION),
            ("release", release, own_release),
        ] {
            if needed > spoken {
                return Err(Outdated {
                    what,
                    needed,
                    spoken,
                });
            }
        }
        Ok(())
    }
}
