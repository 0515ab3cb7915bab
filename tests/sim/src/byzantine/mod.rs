//! Byzantine nodes: named strategies around a real replica. A Byzantine node has the keys of its
//! own node only.
//!
//! A [`replica::ByzantineReplica`] is a [`Machine`](twostep_engine::machine::Machine). Its
//! strategies see each message that the replica receives or sends, and may drop or replace it. All
//! Byzantine nodes of a simulated world collude ([`collusion::Collusion`]); in real processes each
//! one acts alone ([`live`]). Clients can misbehave as well ([`clients`]).
//!
//! | strategy | role | what it does | what protects the cluster (protocol.md) |
//! |---|---|---|---|
//! | `silent` | any | sends nothing | every quorum leaves out f nodes (section 2) |
//! | `equivocating-leader` | proposer | proposes one value to 2f+1 acceptors, others to f and f | select finds what may be chosen (3) |
//! | `two-faced` | proposer | proposes another value to each acceptor | the same |
//! | `poisoned-window` | proposer | fills the window with values for some acceptors only | one plan covers the window (3) |
//! | `stale-proposals` | proposer | proposes in old and foreign regencies, out of the window, against its plan | the vote rule (3) |
//! | `double-voter` | acceptor | sends different votes to learners | 4f+1 equal votes decide (3) |
//! | `lying-reporter` | acceptor | reports no votes, or votes that it never cast | 2f+1 of 4f+1 reports bind (3) |
//! | `body-withholder` | any | proposes to n − f acceptors only and serves no body | one peer is enough for a body (3) |
//! | `voucher-forger` | proposer | shows two vouchers in one regency, repeated signers, too few, an old voucher | the voucher's rules (3) |
//! | `proof-forger` | proposer | sends proofs with one voter or forged voters | distinct, verified votes (1, 4) |
//! | `proof-hoarder` | proposer | withholds proofs and sends them later | votes go to all (4) |
//! | `vote-inflater` | proposer | votes for regency 2^64 − 1 | f+1 votes amplify, 2f+1 prove (4) |
//! | `restless-leader` | proposer | hands its place over as often as it can, and tells only some | no second hand-over before W decrees; no new time (4) |
//! | `lead-keeper` | proposer | hands the lead back to the first liar before a correct proposer has its turn | no hand-over while work waits, or during a probation (4) |
//! | `tag-padder` | proposer | sends each node the same value with another number of tags, and signs no snapshot | snapshots are due by what the value covers (5.4) |
//! | `snapshot-withholder` | learner | signs no snapshot | a learner that leaves serves the late ones (9) |
//! | `chain-splitter` | proposer | lets f learners execute a value that is not decided, and the next decree after it | tentative answers name their chain (lean.md) |
//! | `reordering-leader` | proposer | orders the newest bundles first | only the next sequence of a producer appends (15) |
//! | `batch-skipper` | proposer | lets f learners roll back a batch of a producer, and then proposes the next one | a rollback discards the forecast (15) |
//! | `lying-learner` | learner | sends wrong values, acks, checkpoints, replies and statuses | f+1 equal answers, 2f+1 checkpoints (5) |
//! | `snapshot-liar` | learner | signs invented snapshots, forges certificates, sends wrong chunks or none | f+1 signatures, every chunk under the signed root (5.4) |
//! | `slow-source` | learner | sends true bodies and chunks, each just within a time-out | faster sources take its requests over (5.4) |
//! | `censoring-leader` | proposer | ignores the requests of some clients | overdue requests (4) |
//! | `slow-leader` | proposer | proposes once in 1.01 T | the timer (4) |
//! | `twins` | any | runs two copies of the node, each connected to a part of the network | one key counts once (2, 3) |
//! | `backdating-leader` | proposer | gives its proposals an old time | f+1 learners say so (11) |
//! | `tag-spoiler` | proposer | spoils the tags of its proposals for all acceptors but one | a leader change; signed retries (5.1) |
//! | `false-doubter` | acceptor | says that it cannot verify any bundle, and attests all that others doubt | f+1 must doubt or attest (5.1) |
//! | `favouring-leader` | any | lets one correct learner learn, slowly, and no other | n_l − f learners make progress (4) |
//! | `flooder` | any | sends votes, gathers, far decrees and statuses without end | bounded state (3, 4) |
//! | `shard-liar` | acceptor | passes on wrong shards or none | the leader's digests; f shards may be missing (3) |
//! | `shard-forger` | proposer | proposes shards of no body, or of another one | the value is the digest of the body (3) |
//! | `false-endorser` | acceptor | endorses invented plans, also in the names of others | f+1 verified endorsements (lean.md) |
//! | `verdict-forger` | acceptor | causes disputes, and makes or changes their verdicts | only the referee's signature counts (lean.md) |
//! | `birth-forger` | any | shows nodes and clients epochs that no admin asked for | the certificate names the successor (9) |
//! | `gap-leaver`, `lone-gap-leaver` | proposer | keeps a NOOP at the end of the window, at all acceptors or at one | open votes are work that waits (4) |
//! | `vote-claimer` | acceptor | names a vote that it never cast to all but the leader | proposers ask the leader for the decree (4) |
//! | `call-holder`, `call-hoarder` | proposer | holds each retry for 0.9·T, or for 15·T, and repeats an old bundle meanwhile | the turn-around (4) |
//! | `busy-holder`, `busy-hoarder` | proposer | the same while it serves a lying client at once | late periods count, whatever a leader orders (4) |
//! | `learner-delayer` | proposer | keeps all correct learners but one behind | a retry waits until n_l − f learners have it (4) |
//! | `probe-jammer` | proposer | fills the links of the others while it holds retries | late periods count, whatever the others measure (4) |
//! | `burst-faker` | proposer | beside a lying client, holds all calls in as many periods as pass for a burst | most periods must be prompt (4) |
//! | `heir` | proposer | holds calls for as long as a lying client has made earlier leaders need | records are per client, hold means, and shrink with the load (4) |
//! | `launderer` | proposer | hands its late periods to the proposer before it, and leads again after that one | a leader keeps its late periods (4) |
//! | `throttler` | proposer | grants clients no room | hurried calls need none (4) |
//! | `replaying-censor` | proposer | orders the old bundles of one client, and none of its new ones | proposers time one retry of that client (gate.md) |
//! | `late-orderer` | proposer | holds the bundles of replaced keys, and orders them late | learners know the keys by the mark (members.md) |
//! | `pace-liar` | any | sends clients false `Grant` and `Busy` | clients obey only the leader, and hurry slow calls (5.2) |
//! | `promise-liar` | any | tells a node without its disk too little or too much of the past | proofs; f+1 answers (5.5) |

pub mod bad_signature;
pub mod clients;
pub mod collusion;
mod dripping;
pub mod electing;
pub mod endorsing;
mod excusing;
pub mod favouring;
mod gaps;
pub mod greedy;
mod holding;
mod jamming;
pub mod keeping;
pub mod leading;
pub mod learning;
pub mod live;
pub mod nodes;
mod pacing;
pub mod padding;
pub mod rejoining;
mod relisting;
mod reordering;
mod replaying;
pub mod replica;
pub mod sharding;
mod skipping;
mod splitting;
pub mod twins;
pub mod voting;

use std::time::Duration;

use twostep_engine::configuration::Roles;
use twostep_engine::machine::To;
use twostep_engine::message::Message;
use twostep_engine::message::batch::Batch;
use twostep_engine::types::{Decree, NodeSet, Party, Regency, Time};

use self::dripping::SlowSource;
use self::electing::{
    Flooder, Hoarder, Inflater, ProofForger, RepeatedSigner, Restless, VoucherForger,
};
use self::endorsing::{FalseEndorser, VerdictForger};
use self::excusing::{BurstFaker, Heir, Launderer, LearnerDelayer, SeemsBusy, Throttler};
use self::favouring::Favourer;
use self::gaps::{GapLeaver, VoteClaimer};
use self::holding::CallHolder;
use self::jamming::ProbeJammer;
use self::keeping::LeadKeeper;
use self::leading::{Backdater, Censor, Equivocator, Poisoner, Slow, Stale, TagSpoiler};
use self::learning::{BackdatingLearner, LyingLearner, SnapshotLiar};
use self::pacing::PaceLiar;
use self::padding::{SnapshotWithholder, TagPadder};
use self::rejoining::{BirthForger, PromiseLiar};
use self::relisting::LateOrderer;
use self::reordering::Reorderer;
use self::replaying::ReplayingCensor;
use self::replica::Context;
use self::sharding::{ShardForger, ShardLiar};
use self::skipping::BatchSkipper;
use self::splitting::ChainSplitter;
use self::twins::Twins;
use self::voting::{DoubleVoter, FalseDoubter, Reporter, Silent, Withholder};

/// How a Byzantine node deviates from the replica inside it.
pub trait Strategy: Send {
    /// A message arrives. Returns false to hide it from the replica.
    fn on_receive(&mut self, _from: Party, _message: &Message<'_>, _ctx: &mut Context<'_>) -> bool {
        true
    }

    /// The replica sends a message. Returns true if the strategy dealt with it, so that it is not
    /// sent as it is.
    fn on_send(&mut self, _to: To, _message: &Message<'_>, _ctx: &mut Context<'_>) -> bool {
        false
    }

    fn tick(&mut self, _ctx: &mut Context<'_>) {}

    /// When it needs the next tick.
    fn deadline(&self) -> Option<Time> {
        None
    }
}

/// A strategy by its name.
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    pub name: &'static str,
    /// Whether a node with these roles can play it.
    pub fits: fn(&Roles) -> bool,
    pub make: fn() -> Box<dyn Strategy>,
}

pub const STRATEGIES: [Entry; 23] = [
    entry("silent", any, make::<Silent>),
    entry("equivocating-leader", proposer, make::<Equivocator<false>>),
    entry("two-faced", proposer, make::<Equivocator<true>>),
    entry("poisoned-window", proposer, make::<Poisoner>),
    entry("stale-proposals", proposer, make::<Stale>),
    entry("double-voter", acceptor, make::<DoubleVoter>),
    entry("lying-reporter", acceptor, make::<Reporter>),
    entry("body-withholder", any, make::<Withholder>),
    entry("voucher-forger", proposer, make::<VoucherForger>),
    entry("proof-forger", proposer, make::<ProofForger>),
    entry("proof-hoarder", proposer, make::<Hoarder>),
    entry("vote-inflater", proposer, make::<Inflater>),
    entry("restless-leader", proposer, make::<Restless>),
    entry("lying-learner", learner, make::<LyingLearner>),
    entry("snapshot-liar", learner, make::<SnapshotLiar>),
    entry("censoring-leader", proposer, make::<Censor>),
    entry("slow-leader", proposer, make::<Slow>),
    entry("backdating-leader", proposer, make::<Backdater>),
    entry("tag-spoiler", proposer, make::<TagSpoiler>),
    entry("false-doubter", acceptor, make::<FalseDoubter>),
    entry("favouring-leader", any, make::<Favourer>),
    entry("flooder", any, make::<Flooder>),
    entry("twins", any, make::<Twins>),
];

/// Lies on paths that few runs take. Only the mixed draw of the simulator has them, because it also
/// leads the cluster onto these paths.
pub const RARE_STRATEGIES: [Entry; 6] = [
    entry("shard-liar", acceptor, make::<ShardLiar>),
    entry("shard-forger", proposer, make::<ShardForger>),
    entry("false-endorser", acceptor, make::<FalseEndorser>),
    entry("verdict-forger", acceptor, make::<VerdictForger>),
    entry("birth-forger", any, make::<BirthForger>),
    entry("promise-liar", any, make::<PromiseLiar>),
];

/// Liars that stay within what the others check. Only the simulator plays them, each one alone.
pub(crate) const CUNNING: &[Entry] = &[
    entry("gap-leaver", proposer, make::<GapLeaver<false>>),
    entry("lone-gap-leaver", proposer, make::<GapLeaver<true>>),
    entry("vote-claimer", acceptor, make::<VoteClaimer>),
    entry("call-holder", proposer, make::<CallHolder<90>>),
    entry("call-hoarder", proposer, make::<CallHolder<1500>>),
    entry("pace-liar", any, make::<PaceLiar>),
];

/// No seed draws this one: only [`crate::mutants`] have a replica that can receive what it sends.
const REPEATED_SIGNER: Entry = entry("repeated-signer", proposer, make::<RepeatedSigner>);
/// Nor this one: only there do clients believe it.
const BACKDATER: Entry = entry("backdating-learner", learner, make::<BackdatingLearner>);

/// Liars know the requests of a client that helps them by these first bytes.
pub(crate) const ACCOMPLICE: &[u8] = b"\xffaccomplice";
pub(crate) const SEEMS_BUSY: &str = "busy-hoarder";
/// It holds calls only as long as the bytes of its accomplice explain.
pub(crate) const STAYS_BUSY: &str = "heir";

pub(crate) const LATE_ORDERER: &str = "late-orderer";

/// Only tests play these.
const DIRECTED: &[Entry] = &[
    entry("busy-holder", proposer, make::<SeemsBusy<90>>),
    entry("learner-delayer", proposer, make::<LearnerDelayer>),
    entry("probe-jammer", proposer, make::<ProbeJammer>),
    entry("burst-faker", proposer, make::<BurstFaker>),
    entry(STAYS_BUSY, proposer, make::<Heir>),
    entry("launderer", proposer, make::<Launderer>),
    entry("throttler", proposer, make::<Throttler>),
    entry("replaying-censor", proposer, make::<ReplayingCensor>),
];

/// These need a world that suits them, so only the mixed draw has them.
const SCHEMES: [Entry; 9] = [
    entry(LATE_ORDERER, proposer, make::<LateOrderer>),
    entry("snapshot-withholder", learner, make::<SnapshotWithholder>),
    entry(SEEMS_BUSY, proposer, make::<SeemsBusy<1500>>),
    entry("slow-source", learner, make::<SlowSource>),
    entry("batch-skipper", proposer, make::<BatchSkipper>),
    entry("reordering-leader", proposer, make::<Reorderer>),
    entry("chain-splitter", proposer, make::<ChainSplitter>),
    entry("lead-keeper", proposer, make::<LeadKeeper>),
    entry("tag-padder", proposer, make::<TagPadder>),
];

/// Strategies for simulated nodes only. In a real cluster a twin would need its own link to each
/// node.
pub const SIMULATED: [&str; 2] = ["twins", REPEATED_SIGNER.name];

const fn entry(
    name: &'static str,
    fits: fn(&Roles) -> bool,
    make: fn() -> Box<dyn Strategy>,
) -> Entry {
    Entry { name, fits, make }
}

fn make<S: Strategy + Default + 'static>() -> Box<dyn Strategy> {
    Box::<S>::default()
}

fn any(_: &Roles) -> bool {
    true
}

fn proposer(roles: &Roles) -> bool {
    roles.proposer
}

fn acceptor(roles: &Roles) -> bool {
    roles.acceptor
}

fn learner(roles: &Roles) -> bool {
    roles.learner
}

pub fn by_name(name: &str) -> Option<&'static Entry> {
    let mut entries = STRATEGIES
        .iter()
        .chain(&SCHEMES)
        .chain(&RARE_STRATEGIES)
        .chain(CUNNING)
        .chain(DIRECTED)
        .chain([&REPEATED_SIGNER, &BACKDATER]);
    entries.find(|entry| entry.name == name)
}

pub fn proposal(regency: Regency, decree: Decree, batch: &Batch) -> Message<'static> {
    Message::Propose {
        regency,
        decree,
        value: batch.value(),
        seal: None,
        body: batch.body().clone(),
    }
}

/// The nodes that are in both sets.
fn common(one: NodeSet, other: NodeSet) -> NodeSet {
    one.minus(one.minus(other))
}

/// A periodic action, by the time when it is due next.
#[derive(Clone, Copy, Debug, Default)]
struct Every(Time);

impl Every {
    /// Whether the action is due. If so, it is due again after `pause`.
    fn due(&mut self, now: Time, pause: Duration) -> bool {
        let due = self.0 <= now;
        if due {
            self.0 = now + pause;
        }
        due
    }
}
