//! What integration tests share: short ways to write ids and messages, and nodes with one part
//! replaced.

use std::collections::VecDeque;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use twostep_crypto::{Party, Signable, Signature, Signed};
use twostep_engine::configuration::{Configuration, Limits, Tuning};
use twostep_engine::machine::{Effects, Input, Machine};
use twostep_engine::message::batch::{Batch, Bundle, BundleWriter, Request, RequestKind};
use twostep_engine::message::{
    Certificate, Checkpoint, CheckpointSignature, Ending, Message, RegencyVote, Report,
    ReportedVote,
};
use twostep_engine::protocol::{DiskHistory, Replica, Setup};
use twostep_engine::quorum::{FaultModel, Quorums};
use twostep_engine::types::{
    Decree, Digest, NodeId, NodeSet, Regency, Seq, SessionId, Time, Timestamp, Value,
};
use twostep_net::pool::{Body, Pool};

use crate::factory::{NodeFactory, replica};
use crate::runner::{SimReport, run_range};
use crate::scenario::{CHECKPOINTS_MIN, OPERATIONS_MIN, SimOptions};
use crate::topology::{Topology, client_identity, configuration, node_identity, verifier};
use crate::workload;
use crate::world::World;

/// One message delay of the calm worlds that tests measure in. Nanoseconds.
pub const UNIT_NS: u64 = 1_000_000;

/// The same as a duration.
pub const UNIT: Duration = Duration::from_nanos(UNIT_NS);

pub fn nodes(ids: impl IntoIterator<Item = u16>) -> NodeSet {
    ids.into_iter().map(NodeId).collect()
}

pub fn session(decree: u64, index: u32) -> SessionId {
    let decree = Decree(decree);
    SessionId { decree, index }
}

pub fn operation(session: SessionId, seq: u64, operation: &[u8]) -> Request<'_> {
    let (kind, seq) = (RequestKind::Operation, Seq(seq));
    Request {
        kind,
        session,
        seq,
        operation,
    }
}

pub fn limits(window: u64, checkpoint_every: u64, snapshot_every: u64) -> Limits {
    Limits {
        window,
        checkpoint_every,
        snapshot_every,
        ..Limits::default()
    }
}

/// Mode `fab` with f = 1: n0 to n3 propose and learn, all six accept.
pub fn six_nodes(limits: Limits) -> Configuration {
    configuration(FaultModel::Fab, 1, Topology::Shared, limits).expect("the sizes of the model")
}

/// The thresholds of a fault model with its smallest classes.
pub fn quorums(model: FaultModel, f: usize) -> Quorums {
    let (acceptors, learners) = (model.acceptors(f), model.learners(f));
    let quorums = Quorums::new(model, f, acceptors, learners, model.proposers(f));
    quorums.expect("the sizes of the model")
}

pub fn fab(f: usize) -> Quorums {
    quorums(FaultModel::Fab, f)
}

pub fn lean(f: usize) -> Quorums {
    quorums(FaultModel::Lean, f)
}

pub fn crash(f: usize) -> Quorums {
    quorums(FaultModel::Crash, f)
}

// Messages.

pub fn propose(regency: u64, decree: u64, batch: &Batch) -> Message<'static> {
    Message::Propose {
        regency: Regency(regency),
        decree: Decree(decree),
        value: batch.value(),
        seal: None,
        body: batch.body().clone(),
    }
}

pub fn regency_vote(regency: u64) -> RegencyVote {
    let regency = Regency(regency);
    RegencyVote { regency }
}

/// The report of an acceptor that voted for nothing.
pub fn empty_report(regency: u64) -> Report {
    Report {
        regency: Regency(regency),
        low: None,
        plan: None,
        votes: Vec::new(),
    }
}

pub fn reported_vote(decree: u64, psn: u64, value: Digest) -> ReportedVote {
    ReportedVote {
        decree: Decree(decree),
        psn: Regency(psn),
        value: Value(value),
        seal: None,
    }
}

pub fn checkpoint(decree: u64, chain: Digest, results: Digest) -> Checkpoint {
    let decree = Decree(decree);
    Checkpoint {
        decree,
        chain,
        ending: Ending::OPEN,
        results,
    }
}

/// What a learner adds to a certificate, with a signature that only looks like one.
pub fn checkpoint_signature(learner: u16, results: Digest, mark: u8) -> CheckpointSignature {
    CheckpointSignature {
        learner: NodeId(learner),
        results,
        signature: Signature([mark; 64]),
    }
}

pub fn certificate(
    decree: u64,
    chain: Digest,
    signatures: impl IntoIterator<Item = CheckpointSignature>,
) -> Certificate {
    Certificate {
        decree: Decree(decree),
        chain,
        ending: Ending::OPEN,
        signatures: signatures.into_iter().collect(),
    }
}

/// A signature that only looks like one: tests of bytes need no key.
pub fn unproven<T>(signer: u16, content: T, mark: u8) -> Signed<T> {
    Signed {
        signer: Party::Node(NodeId(signer)),
        content,
        signature: Signature([mark; 64]),
    }
}

/// What a node signs with its key.
pub fn sign<T: Signable>(configuration: &Configuration, signer: NodeId, content: T) -> Signed<T> {
    let identity = node_identity(usize::from(signer.0));
    let (scope, signer) = (configuration.scope(), Party::Node(signer));
    let signed = identity.signing().sign(&scope, signer, content);
    signed.into_signed()
}

/// A bundle with one operation that client 0 signed, `copies` times: no other number of copies has
/// its value.
pub fn signed_batch(
    configuration: &Configuration,
    session: SessionId,
    seq: u64,
    copies: usize,
) -> Batch {
    let (scope, client) = (configuration.scope(), client_identity(0));
    let mut writer = BundleWriter::new(client.public().client_id());
    assert!(writer.push(&operation(session, seq, &workload::increment(7))));
    let bytes = Body::from_vec(writer.finish_signed(&scope, client.signing()).to_vec());
    let bundle = Bundle::parse(bytes, &scope, configuration.limits()).expect("well-formed");
    let mut bundles: VecDeque<Bundle> = std::iter::repeat_n(bundle, copies).collect();
    Batch::assemble(
        Timestamp::NONE,
        &Pool::default(),
        &scope,
        &mut bundles,
        usize::MAX,
    )
}

// Bytes that may not change.

/// Compares named bytes with the file `tests/golden/FILE`, or writes the file if `TWOSTEP_BLESS` is
/// set.
pub fn check_pins(file: &str, what: &str, version: &str, pins: &[(String, Vec<u8>)]) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../golden")
        .join(file);
    let mut made = format!(
        "# The bytes of {what}: `name = hexadecimal`. See `check_pins` before changing a line.\n"
    );
    for (name, bytes) in pins {
        let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        made += &format!("{name} = {digits}\n");
    }
    if std::env::var_os("TWOSTEP_BLESS").is_some() {
        fs::write(&path, made).expect("tests/golden can be written");
        return;
    }
    let pinned = fs::read_to_string(&path).expect("a part of the repository");
    let how = format!(
        "if you mean to change {what}: raise {version}, run the test with TWOSTEP_BLESS=1, and review the difference"
    );
    for (made, pinned) in made.lines().zip(pinned.lines()) {
        assert_eq!(made, pinned, "{file} has other bytes; {how}");
    }
    let count = |text: &str| text.lines().count();
    assert_eq!(
        count(&made),
        count(&pinned),
        "{file} has another length; {how}"
    );
}

// Worlds.

/// Runs seeds, of which none may violate anything or stall.
pub fn run_clean(options: &SimOptions, seeds: Range<u64>) -> SimReport {
    let count = seeds.end - seeds.start;
    let report = run_range(options, seeds, |_| true);
    for failure in &report.failures {
        let seed = failure.seed;
        let what = failure.violation.as_ref().or(failure.stall.as_ref());
        eprintln!("seed {seed} of {options:?}: {what:?}");
    }
    assert_eq!((report.violations, report.stalls), (0, 0));
    assert_eq!(report.seeds, count);
    assert!(report.operations.min >= OPERATIONS_MIN);
    assert!(report.checkpoints.min >= CHECKPOINTS_MIN);
    report
}

/// Stops the clients of a new world once all have their sessions.
pub fn open_sessions(world: &mut World<'_>) {
    world.set_clients_busy(false);
    let open = world.run(Duration::MAX, World::sessions_open);
    assert!(open.expect("nothing is violated"), "sessions are open");
}

/// A node on its own, in a cluster that knows client 0.
pub fn setup(configuration: &Arc<Configuration>, me: NodeId, tuning: Tuning, pool: &Pool) -> Setup {
    Setup {
        configuration: Arc::clone(configuration),
        me,
        identity: node_identity(usize::from(me.0)),
        verifier: verifier(configuration, me),
        tuning,
        pool: pool.clone(),
        disk_history: DiskHistory::Fresh,
    }
}

/// Nodes whose machines `make` builds; those in `byzantine` may send anything.
pub fn machines<F>(byzantine: NodeSet, make: F) -> Machines<F>
where
    F: Fn(Setup) -> Box<dyn Machine>,
{
    Machines { byzantine, make }
}

pub struct Machines<F> {
    byzantine: NodeSet,
    make: F,
}

impl<F: Fn(Setup) -> Box<dyn Machine>> NodeFactory for Machines<F> {
    fn machine(&self, setup: Setup) -> Box<dyn Machine> {
        (self.make)(setup)
    }

    fn byzantine(&self) -> NodeSet {
        self.byzantine
    }
}

/// A replica that is stepped by a function, which may change what goes in and what comes out.
pub fn stepped_by<F>(setup: Setup, step: F) -> Box<dyn Machine>
where
    F: FnMut(&mut Replica, Time, Input<'_>, &mut dyn Effects) + 'static,
{
    let replica = replica(setup);
    Box::new(SteppedBy { replica, step })
}

struct SteppedBy<F> {
    replica: Replica,
    step: F,
}

impl<F> Machine for SteppedBy<F>
where
    F: FnMut(&mut Replica, Time, Input<'_>, &mut dyn Effects),
{
    fn __replica(&self) -> Option<&dyn std::any::Any> {
        Some(&self.replica)
    }

    fn step(&mut self, now: Time, input: Input<'_>, fx: &mut dyn Effects) {
        (self.step)(&mut self.replica, now, input, fx);
    }

    fn deadline(&self) -> Option<Time> {
        self.replica.deadline()
    }
}

/// Writes the named methods of [`Effects`] so that they pass on to `self.outer`.
#[macro_export]
macro_rules! pass_on {
    ($($method:ident),+) => { $($crate::pass_on!(@$method);)+ };
    (@send) => {
        fn send(
            &mut self,
            to: ::twostep_engine::machine::To,
            message: &::twostep_engine::message::Message<'_>,
        ) {
            self.outer.send(to, message);
        }
    };
    (@store) => {
        fn store(
            &mut self,
            seq: ::twostep_engine::types::RecordSeq,
            record: &::twostep_engine::machine::Record,
        ) {
            self.outer.store(seq, record);
        }
    };
    (@deliver) => {
        fn deliver(
            &mut self,
            decree: ::twostep_engine::types::Decree,
            batch: &::twostep_engine::message::batch::Batch,
        ) {
            self.outer.deliver(decree, batch);
        }
    };
    (@ask) => {
        fn ask(&mut self, question: ::twostep_engine::machine::Question) {
            self.outer.ask(question);
        }
    };
    (@observe) => {
        fn observe(&mut self, event: ::twostep_engine::machine::Event) {
            self.outer.observe(event);
        }
    };
}
