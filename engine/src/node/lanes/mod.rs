//! Which thread does what. With one lane, [`single`] does all. This is a node with `--lanes N`:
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
//! | receive, MACs, decode, the checks of submitted bundles | lane of the link, with the signatures of a chunk in one batch | grows with traffic, needs no state |
//! | digests, tags and signatures of a large proposal | any lane, by decree | one link brings all of them |
//! | every rule of the protocol | order loop | one order of inputs decides; see [`order`] |
//! | state machine, session table, reply bytes | execution loop | in decree order; no other loop waits for it |
//! | encode | order loop, once per message | the lanes share the encoded messages |
//! | seal, write | lane | one MAC and one write per link and turn |
//!
//! *Links.* All lanes listen at the node's address with `SO_REUSEPORT`: the operating system gives
//! each connection to one of them. Lane K mod N dials node K, unless another lane has a link to it.
//! When a node connects at a second lane, the order loop closes one link, by the same rule as a single
//! loop. The bounds of [`twostep_net::Limits`] hold for each lane.
//!
//! *Queues* are bounded. If the order loop has no room for a lane's chunk, the lane stops reading,
//! and the peers slow down. If a lane has no room for messages, they are lost, as on a slow link,
//! and the protocol retransmits them; [`lane_sender`] keeps everything else. A loop wakes another one only if that one sleeps
//! ([`twostep_net::queue`]).
//!
//! *Epochs.* The order loop begins the next epoch, and tells the other loops through their queues.
//! It waits for none of them; see [`lane_links`].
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
mod lane;
mod lane_links;
mod lane_sender;
mod order;
mod output;
pub mod single;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use twostep_net::{Reactor, Sleeper, WakeUp, pin, queue};
use twostep_protocol::__private::collecting;

use self::lane::{Lane, LaneState, SharedHorizon};
use self::lane_links::{LaneHandle, LaneLag, LaneLinks};
use self::lane_sender::LaneSender;
use self::order::OrderLoop;
use super::host::replica_host::Host;
use super::links::line_limit::LineLimit;
use super::order::OrderPort;
use super::setup::tunables::Cores;
use crate::message::wire;
use crate::node::NodeError;
use crate::platform::spawn_thread;

/// Chunks of a lane that may wait for the order loop.
const CHUNKS_MAX: usize = 16;
/// Commands that may wait for a lane: outputs of as many turns of the order loop.
const COMMANDS_MAX: usize = 256;

/// Proposals of other lanes that may wait for a lane: enough to keep it busy.
const PASSED_MAX: usize = 2;

/// The loops of a node with lanes, not yet running.
pub(super) struct Loops {
    lanes: Vec<Lane>,
    order: OrderLoop,
    wakers: Vec<WakeUp>,
}

impl Loops {
    /// `sleeper` is that of the order loop, and `wakers` are those of the lanes.
    pub fn new(host: Host, mut wakers: Vec<WakeUp>, sleeper: Sleeper) -> Loops {
        let (order_waker, horizon) = (sleeper.waker(), Arc::new(SharedHorizon::default()));
        let precheck = host.machine.replica().expect("a real machine").precheck();
        let (mut lanes, mut handles) = (Vec::new(), Vec::new());
        let passing = wakers.iter();
        let passing = passing.map(|waker| queue::bounded(PASSED_MAX, waker.clone()));
        let (to_lanes, passed): (Vec<_>, Vec<_>) = passing.unzip();
        for (index, (waker, passed)) in wakers.iter().cloned().zip(passed).enumerate() {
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
                precheck: collecting(precheck.clone()),
                bounds: host.bounds,
                pool: host.pool.clone(),
                horizon: Arc::clone(&horizon),
                to_order,
                spent,
                from_order,
                passed,
                others,
                followers: OrderPort::new(&host.outbox.order, waker.clone()),
                waker,
                stopping: Arc::clone(&host.control.stopping),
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
        wakers.push(order_waker);
        let order = OrderLoop {
            links: LaneLinks::new(handles, host.epoch()),
            host,
            horizon,
            sleeper,
        };
        Loops {
            lanes,
            order,
            wakers,
        }
    }

    /// Runs until the node is stopped or one of its loops fails or panics. The order loop runs on
    /// the calling thread.
    pub fn run(self, reactors: Vec<Reactor>, cores: &Cores) -> Result<(), NodeError> {
        let Loops {
            lanes,
            order,
            wakers,
        } = self;
        let end = Ending {
            stopping: Arc::clone(&order.host.control.stopping),
            wakers,
        };
        let mut running = Vec::new();
        // Lanes are pinned by their reactors.
        let order_core = cores.of(lanes.len());
        let started = (|| {
            for (mut lane, mut reactor) in lanes.into_iter().zip(reactors) {
                let name = format!("lane {}", lane.index);
                running.push(end.spawn(&name, move || Ok(reactor.run(&mut lane)?))?);
            }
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
        name: &str,
        work: impl FnOnce() -> Result<(), NodeError> + Send + 'static,
    ) -> Result<JoinHandle<Result<(), NodeError>>, NodeError> {
        let end = self.clone();
        let thread = spawn_thread(name, move || {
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
