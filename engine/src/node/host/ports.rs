//! What a host needs of the loop that runs it.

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

/// The links of this loop, those of the lanes, or simulated ones. The provided methods suit links in
/// memory.
pub trait Links {
    /// Sends a message. Without a link or room it is lost and counted: the protocol retransmits
    /// what matters.
    fn send(&mut self, to: To, message: &Message<'_>);

    /// Sends a message to one link of a client, in the same way.
    fn send_to_asker(&mut self, client: ClientId, asker: Asker, message: &Message<'_>);

    /// Sends a message about the order to a node, in the same way.
    fn send_about_order(&mut self, _message: PeerMessage) {}

    /// The clients that have a link.
    fn clients(&self) -> Vec<ClientId>;

    /// Gives the messages so far to the threads that write them.
    fn flush(&mut self) {}

    /// Reads nothing from a client for a time.
    fn pause(&mut self, _client: ClientId, _time: Duration) {}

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
    /// Each of this many lanes reports later.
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

/// Makes the machines of a host, and sees all that goes into them and comes out. It changes nothing else.
pub trait Simulator {
    fn begin(&mut self, beginning: Beginning) -> Box<dyn Machine>;

    fn restore(&mut self, from: Restoration<'_>) -> Result<Box<dyn Machine>, RestoreError>;

    fn on_input(&mut self, input: &Input<'_>);

    /// The machine has just heard of an execution or an installation.
    fn on_state(&mut self, executor: &mut NodeExecutor);

    fn on_store(&mut self, seq: RecordSeq, record: &Record);

    fn on_deliver(&mut self, decree: Decree, batch: &Batch);

    fn on_question(&mut self, question: &Question);

    fn on_event(&mut self, event: Event);
}
