//! The order loop's end of the queue into one lane.
//!
//! | what | if the lane has no room |
//! |---|---|
//! | outputs | lost, as on a slow link; the protocol retransmits |
//! | pauses of clients | lost; the next refused message repeats them |
//! | epochs, addresses, links of other lanes, closes, reports, faults, the end of faults | kept, and tried again in every turn, before new outputs |
//!
//! Nothing retransmits the second kind. A lost request for a report would stop `status` for ever,
//! and a lost close would leave two links to one node. A lane that takes a command out of a full
//! queue wakes the order loop, so what is kept waits for no timer.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use twostep_net::{Address, LinkId, queue};

use super::lane::{LaneCommand, LaneEpoch};
use super::output::Output;
use crate::node::observe::control::Fault;
use crate::types::{ClientId, NodeId};

/// Faults that may be kept for a lane; the node refuses further ones.
const FAULTS_MAX: usize = 64;

pub(super) struct LaneSender {
    commands: queue::Sender<LaneCommand>,
    /// Oldest first. Bounded: one report, a close for each link to a node, [`FAULTS_MAX`] faults,
    /// one end of faults, one list of addresses, one notice of a link for each node,
    /// one refusal of unlisted clients, and the epochs that admins began meanwhile.
    kept: VecDeque<LaneCommand>,
}

impl LaneSender {
    pub fn new(commands: queue::Sender<LaneCommand>) -> LaneSender {
        LaneSender {
            commands,
            kept: VecDeque::new(),
        }
    }

    /// Gives the lane an output. Returns false if it had no room.
    pub fn output(&self, output: &Arc<Output>) -> bool {
        let command = LaneCommand::Output(Arc::clone(output));
        self.commands.send(command).is_ok()
    }

    /// Makes the lane read nothing from a client for a time.
    pub fn pause(&self, client: ClientId, time: Duration) {
        let _ = self.commands.send(LaneCommand::Pause(client, time));
    }

    /// Makes the lane end the links of the clients that are no longer listed.
    pub fn refuse_unlisted(&mut self) {
        self.kept
            .retain(|command| !matches!(command, LaneCommand::RefuseUnlisted));
        self.send(LaneCommand::RefuseUnlisted);
    }

    /// Makes the lane go on in the next epoch.
    pub fn enter(&mut self, epoch: LaneEpoch) {
        self.send(LaneCommand::Enter(Box::new(epoch)));
    }

    /// Gives the lane the addresses of all nodes, in place of older ones.
    pub fn redial(&mut self, addresses: &[(NodeId, Address)]) {
        self.kept
            .retain(|command| !matches!(command, LaneCommand::Redial(_)));
        self.send(LaneCommand::Redial(addresses.to_vec()));
    }

    /// Tells the lane whether another one has a link to `node`.
    pub fn set_linked_elsewhere(&mut self, node: NodeId, is_linked: bool) {
        self.kept.retain(
            |command| !matches!(command, LaneCommand::LinkedElsewhere(other, _) if *other == node),
        );
        self.send(LaneCommand::LinkedElsewhere(node, is_linked));
    }

    /// Makes the lane close a link.
    pub fn close(&mut self, link: LinkId) {
        self.on_closed(link);
        self.send(LaneCommand::Close(link));
    }

    /// Forgets to close a link that is closed already.
    pub fn on_closed(&mut self, link: LinkId) {
        self.kept
            .retain(|command| !matches!(command, LaneCommand::Close(other) if *other == link));
    }

    /// Asks for the report of a round, in place of those of older rounds.
    pub fn ask_report(&mut self, round: u64) {
        self.kept
            .retain(|command| !matches!(command, LaneCommand::Report(_)));
        self.send(LaneCommand::Report(round));
    }

    /// Whether there is room for one more fault.
    pub fn takes_faults(&self) -> bool {
        let is_fault = |command: &&LaneCommand| matches!(command, LaneCommand::Fault(_));
        self.kept.iter().filter(is_fault).count() < FAULTS_MAX
    }

    /// Injects a fault. Panics if there is no room for it ([`LaneSender::takes_faults`]).
    pub fn fault(&mut self, fault: Fault) {
        assert!(
            self.takes_faults(),
            "the node refuses faults beyond the bound"
        );
        self.send(LaneCommand::Fault(fault));
    }

    /// Ends all faults, also those that the lane has not taken yet.
    pub fn heal(&mut self) {
        self.kept
            .retain(|command| !matches!(command, LaneCommand::Fault(_) | LaneCommand::Heal));
        self.send(LaneCommand::Heal);
    }

    /// Sends what was kept, as far as the lane has room.
    pub fn retry(&mut self) {
        while let Some(command) = self.kept.pop_front() {
            match self.commands.send(command) {
                Ok(()) => {}
                Err(queue::SendError::Full(command)) => return self.kept.push_front(command),
                // The node is ending.
                Err(queue::SendError::Closed(_)) => self.kept.clear(),
            }
        }
    }

    fn send(&mut self, command: LaneCommand) {
        self.kept.push_back(command);
        self.retry();
    }
}
