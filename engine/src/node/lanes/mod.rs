//! A node with several lanes: `--lanes N`.
//!
//! ```text
//!      lanes 0 to N−1: links of their own            order loop                     execution loop
//!  ┌───────────────────────────────────────┐    ┌───────────────────────────┐    ┌───────────────────────┐
//!  │ read ─ open (MAC) ─ parse, hash, tags ┼──► │ replica: step per message │ ─► │ state machine,        │
//!  │        a chunk per turn               │    │ tick at the end of a turn │ ◄─ │ session table,        │
//!  │ seal (MAC) ─ write ◄──────────────────┼─── │ messages, encoded once    │    │ replies, digests      │
//!  └───────────────────────────────────────┘    └───────────────────────────┘    └───────────────────────┘
//! ```
//!
//! | work | loop | why there |
//! |---|---|---|
//! | receive, MACs, decode, the checks of submitted bundles | lane of the link | grows with traffic, needs no state |
//! | digests, tags and signatures of a large proposal | any lane, by decree | one link brings all of them |
//! | every rule of the protocol | order loop | one order of inputs decides; see [`order`] |
//! | state machine, session table, reply bytes | execution loop | in decree order; no other loop waits for it |
//! | encode | order loop, once per message | the lanes share the encoded messages |
//! | seal, write | lane | one MAC and one write per link and turn |
//!
//! *Links.* All lanes listen at the node's address with `SO_REUSEPORT`: the operating system gives
//! each connection to one of them. Lane K mod N dials node K. When a node connects at a second
//! lane, the order loop closes its older link. The bounds of [`twostep_net::Limits`] hold for each
//! lane.
//!
//! *Queues* are bounded. If the order loop has no room for a lane's chunk, the lane stops reading,
//! and the peers slow down. If a lane has no room for messages, they are lost, as on a slow link,
//! and the protocol retransmits them; [`lane_sender`] keeps everything else. The execution loop has
//! room for all tasks that can be open. A loop wakes another one only if that one sleeps
//! ([`twostep_net::queue`]).
//!
//! *Epochs.* The order loop begins the next epoch, and tells the other loops through their queues.
//! It waits for none of them; see [`epoch_links`].
//!
//! *Results do not depend on N.* A lane adds nothing to a message but the outcome of checks that
//! are functions of the message ([`crate::protocol::client_auth::prechecked`]). So the order loop
//! is a function of its arrival log: its inputs in their order. The test of this module replays one
//! log through one, two and four lanes and through a node without lanes.
//!
//! *Cost.* A message crosses two queues instead of none, and the reply three more. A crossing costs
//! a wake-up when the other side sleeps (6 µs between cores, 1.3 µs on one core), and next to
//! nothing when it is busy. So a single operation takes longer than with one lane, and a loaded
//! node is faster if it has cores of its own.

mod chunk;
mod epoch_links;
mod execution;
mod lane;
mod lane_sender;
mod order;
mod outcome;
mod output;
mod status_collector;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use twostep_net::{Reactor, Sleeper, WakeUp, pin, queue};

use self::epoch_links::{LaneHandle, LaneLag};
use self::execution::{ExecutionLoop, execution_loop};
use self::lane::{Lane, LaneState, SharedHorizon};
use self::lane_sender::LaneSender;
use self::order::OrderLoop;
use self::output::{LinkTable, Outputs};
use self::status_collector::StatusCollector;
use super::host::epoch_resources::EpochResources;
use super::host::faults::ControlPort;
use super::host::line_limit::LineLimit;
use super::host::replica_host::ReplicaHost;
use super::host::snapshots::Snapshots;
use super::order::OrderPort;
use super::setup::tunables::Cores;
use crate::execution::executor::Executor;
use crate::execution::state_machine::StateMachine;
use crate::message::wire;
use crate::node::NodeError;
use crate::protocol::client_auth::prechecked::Precheck;

/// Chunks of a lane that may wait for the order loop.
const CHUNKS_MAX: usize = 16;
/// Commands that may wait for a lane: outputs of as many turns of the order loop.
const COMMANDS_MAX: usize = 256;

/// Proposals of other lanes that may wait for a lane: enough to keep it busy.
const PASSED_MAX: usize = 2;

/// The parts of a node with lanes.
pub(super) struct LoopsPlan<S: StateMachine> {
    pub host: ReplicaHost,
    pub executor: Executor<S>,
    /// `None` in tests that make no snapshots.
    pub snapshots: Option<Snapshots>,
    pub precheck: Precheck,
    pub control: ControlPort,
    pub succession: EpochResources,
    pub lanes: Vec<WakeUp>,
    pub sleeper: Sleeper,
}

/// The loops of a node with lanes, not yet running.
pub(super) struct Loops<S: StateMachine> {
    lanes: Vec<Lane>,
    order: OrderLoop,
    execution: ExecutionLoop<S>,
    wakers: Vec<WakeUp>,
}

impl<S: StateMachine + 'static> Loops<S> {
    pub fn new(plan: LoopsPlan<S>) -> Loops<S> {
        let (order_waker, horizon) = (plan.sleeper.waker(), Arc::new(SharedHorizon::default()));
        let (host, control) = (plan.host, plan.control);
        let mut wakers = plan.lanes.clone();
        let (mut lanes, mut handles) = (Vec::new(), Vec::new());
        let passing = plan.lanes.iter();
        let passing = passing.map(|waker| queue::bounded(PASSED_MAX, waker.clone()));
        let (to_lanes, passed): (Vec<_>, Vec<_>) = passing.unzip();
        for (index, (waker, passed)) in plan.lanes.into_iter().zip(passed).enumerate() {
            let mut others = to_lanes.clone();
            others.remove(index);
            let room = waker.clone();
            let (to_order, chunks) = queue::bounded_both(CHUNKS_MAX, order_waker.clone(), room);
            // The lane wakes the order loop when it makes room for commands.
            let (commands, from_order) =
                queue::bounded_both(COMMANDS_MAX, waker.clone(), order_waker.clone());
            // Nothing waits for empty chunks.
            let (back, spent) = queue::bounded(CHUNKS_MAX, WakeUp::new(|| {}));
            lanes.push(Lane {
                index,
                epoch: wire::short(host.epoch()),
                precheck: plan.precheck.clone(),
                bounds: host.bounds,
                pool: host.pool.clone(),
                horizon: Arc::clone(&horizon),
                to_order,
                spent,
                from_order,
                passed,
                others,
                followers: host
                    .outbox
                    .order
                    .as_ref()
                    .map(|order| OrderPort::new(order, waker.clone())),
                waker,
                stopping: Arc::clone(&control.stopping),
                refusal_lines: LineLimit::new(host.started),
                state: LaneState::default(),
            });
            handles.push(LaneHandle {
                chunks,
                spent: back,
                sender: LaneSender::new(commands),
                lag: LaneLag::default(),
            });
        }
        let window = host.identification.cluster.configuration.limits().window;
        let execution_sleeper = Sleeper::new(plan.succession.options.idle());
        wakers.extend([order_waker.clone(), execution_sleeper.waker()]);
        let (execution, remote) = execution_loop(
            plan.executor,
            plan.snapshots,
            window,
            execution_sleeper,
            order_waker,
            Arc::clone(&control.stopping),
        );
        let mut outputs = Outputs::default();
        outputs.epoch = host.epoch();
        let order = OrderLoop {
            host,
            succession: plan.succession,
            execution: remote,
            table: LinkTable::new(handles.len()),
            lanes: handles,
            outputs,
            horizon,
            control,
            sleeper: plan.sleeper,
            collector: StatusCollector::default(),
            turns: 0,
            dropped: 0,
        };
        Loops {
            lanes,
            order,
            execution,
            wakers,
        }
    }

    /// Runs until the node is stopped or one of its loops fails or panics. The order loop runs on
    /// the calling thread.
    pub fn run(self, reactors: Vec<Reactor>, cores: &Cores) -> Result<(), NodeError> {
        let Loops {
            lanes,
            order,
            execution,
            wakers,
        } = self;
        let end = Ending {
            stopping: Arc::clone(&order.control.stopping),
            wakers,
        };
        let mut running = Vec::new();
        // Lanes are pinned by their reactors.
        let (order_core, execution_core) = (cores.of(lanes.len()), cores.of(lanes.len() + 1));
        let started = (|| {
            for (mut lane, mut reactor) in lanes.into_iter().zip(reactors) {
                let name = format!("lane {}", lane.index);
                running.push(end.spawn(name, move || Ok(reactor.run(&mut lane)?))?);
            }
            running.push(end.spawn("execution".to_owned(), move || {
                execution_core.map_or(Ok(()), pin)?;
                execution.run()
            })?);
            order_core.map_or(Ok(()), pin)?;
            Ok(())
        })();
        let ordered = started.and_then(|()| order.run());
        drop(end);
        let ended = running.into_iter().map(|thread| match thread.join() {
            Ok(outcome) => outcome,
            Err(panic) => std::panic::resume_unwind(panic),
        });
        let ended: Result<(), NodeError> = ended.collect::<Vec<_>>().into_iter().collect();
        ordered.and(ended)
    }
}

/// Ends all loops of the node when it is dropped. Each loop holds one, so the end of one loop ends
/// the others.
#[derive(Clone)]
struct Ending {
    stopping: Arc<AtomicBool>,
    wakers: Vec<WakeUp>,
}

impl Ending {
    fn spawn(
        &self,
        name: String,
        work: impl FnOnce() -> Result<(), NodeError> + Send + 'static,
    ) -> Result<JoinHandle<Result<(), NodeError>>, NodeError> {
        let end = self.clone();
        let thread = thread::Builder::new().name(name).spawn(move || {
            let _end = end;
            work()
        });
        thread.map_err(NodeError::Thread)
    }
}

impl Drop for Ending {
    fn drop(&mut self) {
        self.stopping.store(true, Ordering::Release);
        self.wakers.iter().for_each(WakeUp::wake);
    }
}
