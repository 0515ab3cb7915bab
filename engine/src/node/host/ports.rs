//! The interfaces that a host needs from the loop that runs it.

use std::time::Duration;

use twostep_net::pool::Pool;
use twostep_net::{Address, Net};

use super::execution::{ExecutionReport, NodeExecutor};
use super::hosted::Beginning;
use crate::machine::{Asker, Event, Input, Machine, Question, Record, To};
use crate::message::Message;
use crate::message::batch::Batch;
use crate::message::wire::Bounds;
use crate::node::lifecycle::restoration::Restoration;
use crate::node::links::link_change::LinkChange;
use crate::node::links::report::LinksReport;
use crate::node::observe::control::Fault;
use crate::node::order::PeerMessage;
use crate::protocol::{Replica, RestoreError};
use crate::types::{ClientId, Decree, Epoch, NodeId, RecordSeq};

/// The links of a single loop, of several lanes, or of the simulator. The default methods suit
/// in-memory links.
pub trait Links {
    /// Sends a message. If the link is down or full, the message is dropped and counted: the
    /// protocol retransmits what matters.
    fn send(&mut self, to: To, message: &Message<'_>);

    /// Like [`send`](Self::send), but to one specific link of a client.
    fn send_to_asker(&mut self, client: ClientId, asker: Asker, message: &Message<'_>);

    /// Like [`send`](Self::send), but for a message about the order.
    fn send_about_order(&mut self, _message: PeerMessage) {}

    /// Sends a message about the order to all links of a client.
    fn tell_client(&mut self, _client: ClientId, _message: &[u8]) {}

    /// The clients that have a link.
    fn clients(&self) -> Vec<ClientId>;

    /// Passes the queued messages to the threads that write them.
    fn flush(&mut self) {}

    /// Reads nothing from a client for a time.
    fn pause(&mut self, _client: ClientId, _time: Duration) {}

    /// Ends the links of the clients that are no longer listed.
    fn refuse_unlisted(&mut self) {}

    /// All further messages belong to the next epoch.
    fn enter(&mut self, _next: NextEpoch<'_>) {}

    /// Dials the nodes at these addresses from now on.
    fn redial(&mut self, _addresses: &[(NodeId, Address)]) {}

    /// Injects a fault. `None` ends all faults.
    fn inject(&mut self, _fault: Option<&Fault>) -> Result<(), String> {
        Err("these links take no faults".to_owned())
    }

    /// Begins a round of reports.
    fn ask_reports(&mut self, _round: u64) -> Reports {
        Reports::Here(Box::default())
    }

    /// Counters that only a node with lanes has, by name.
    fn counters(&self, _execution: &ExecutionReport) -> Vec<(String, u64)> {
        Vec::new()
    }

    /// The loop of the links, if the replica runs on it. The journal writes through its ring.
    fn own_loop(&mut self) -> Option<&mut Net> {
        None
    }

    fn simulator(&mut self) -> Option<&mut dyn Simulator> {
        None
    }
}

pub enum Reports {
    Here(Box<LinksReport>),
    /// This many lanes will report later.
    FromLanes(usize),
}

/// What links need of the epoch that the host has begun.
pub struct NextEpoch<'a> {
    pub epoch: Epoch,
    pub change: LinkChange,
    pub bounds: Bounds,
    pub pool: &'a Pool,
    pub replica: Option<&'a Replica>,
}

/// Creates the machines of a host, and observes all their inputs and effects. The host otherwise
/// runs as in production.
pub trait Simulator {
    fn begin(&mut self, beginning: Beginning) -> Box<dyn Machine>;

    fn restore(&mut self, from: Restoration<'_>) -> Result<Box<dyn Machine>, RestoreError>;

    fn on_input(&mut self, input: &Input<'_>);

    /// Called after the machine has learned of an execution or an installation.
    fn on_state(&mut self, executor: &mut NodeExecutor);

    fn on_store(&mut self, seq: RecordSeq, record: &Record);

    fn on_deliver(&mut self, decree: Decree, batch: &Batch);

    fn on_question(&mut self, question: &Question);

    fn on_event(&mut self, event: Event);
}
