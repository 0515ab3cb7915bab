//! What a handler gets in one [`Machine::step`](crate::machine::Machine::step).
//!
//! A handler changes the state of its own sub-protocol, and of those that it may use. Everything
//! else goes into the turn, which passes messages on at once, because most of them borrow their
//! content.

use crate::machine::{Effects, Event, Question, Record, Refusal, Retransmission, To};
use crate::message::Message;
use crate::protocol::in_flight::{LARGE_BYTES, Payload};
use crate::protocol::member::Member;
use crate::protocol::outbox::{Outbox, PendingSend};
use crate::protocol::peers::Peers;
use crate::protocol::vote::Proposal;
use crate::types::{ClientId, NodeId, NodeSet, Party, Regency, Time};

/// How long a client should wait after `Busy`. Milliseconds.
const BUSY_RETRY_MS: u32 = 20;

pub(crate) struct Turn<'t> {
    pub now: Time,
    pub member: &'t Member,
    pub peers: &'t mut Peers,
    pub outbox: &'t mut Outbox,
    pub agenda: &'t mut Agenda,
    pub fx: &'t mut dyn Effects,
}

/// What is to be done before the step ends. Handlers mark it, and `work_off_agenda` does it.
#[derive(Debug, Default)]
pub(crate) struct Agenda {
    /// A regency was entered: drop what belongs to the one before.
    pub entered: bool,
    /// Votes for a regency came: enter or amplify what they want.
    pub follow_votes: bool,
    /// The leader must be replaced.
    pub suspect: bool,
    /// The plan of the regency came: take the proposals that waited for it.
    pub replay_early: bool,
    /// Mode `lean`: something came that the acceptor needs before it votes in this regency.
    pub adopt_plan: bool,
    /// A new leader got something that it waits for: lead if everything is there.
    pub lead: bool,
    /// Votes, bodies or room came: learn and deliver the next decrees.
    pub learn: bool,
    /// A new leader begins: propose.
    pub propose: bool,
}

impl Turn<'_> {
    pub fn send(&mut self, nodes: NodeSet, message: &Message<'_>) {
        let others = nodes.minus(NodeSet::one(self.member.me));
        if !others.is_empty() {
            self.fx.send(To::Nodes(others), message);
        }
    }

    pub fn send_to(&mut self, node: NodeId, message: &Message<'_>) {
        self.send(NodeSet::one(node), message);
    }

    /// Tells a client to wait a little, and who leads.
    pub fn send_busy(&mut self, client: ClientId, regency: Regency) {
        let message = Message::Busy {
            regency,
            retry_after_ms: BUSY_RETRY_MS,
        };
        self.fx.send(To::Client(client), &message);
    }

    /// Sends a message of this length that may have been sent before. A large one leaves out the nodes
    /// to which it is still in flight. Returns the nodes that get it.
    pub fn send_copy(
        &mut self,
        nodes: NodeSet,
        payload: Payload,
        bytes: usize,
        message: &Message<'_>,
    ) -> NodeSet {
        let nodes = nodes.minus(NodeSet::one(self.member.me));
        if bytes < LARGE_BYTES {
            self.send(nodes, message);
            return nodes;
        }
        let receivers = nodes.minus(self.peers.in_flight.awaiting(nodes, payload));
        self.send(receivers, message);
        self.peers.in_flight.on_sent(receivers, payload, self.now);
        self.ping(nodes);
        receivers
    }

    /// [`Turn::send_copy`] for a proposal.
    pub fn repeat_proposal(&mut self, nodes: NodeSet, proposal: &Proposal) -> NodeSet {
        let payload = Payload::proposal(proposal.vote());
        let bytes = proposal.batch.body().len();
        self.send_copy(nodes, payload, bytes, &proposal.message())
    }

    /// The pongs will show that nothing which has left so far still waits on these links.
    pub fn ping(&mut self, nodes: NodeSet) {
        if !nodes.is_empty() {
            let number = self.peers.in_flight.ping(self.now);
            self.send(nodes, &Message::Ping { number });
        }
    }

    pub fn ask(&mut self, question: Question) {
        self.fx.ask(question);
    }

    pub fn observe(&mut self, event: Event) {
        self.fx.observe(event);
    }

    /// Reports that a message of this node was refused.
    pub fn refuse(&mut self, node: NodeId, why: Refusal) {
        let from = Party::Node(node);
        self.fx.observe(Event::Refused { from, why });
    }

    pub fn retransmitted(&mut self, what: Retransmission) {
        self.fx.observe(Event::Retransmitted(what));
    }

    pub fn store(&mut self, record: &Record) {
        self.fx.store(self.outbox.next_record(), record);
    }

    /// Sends or does this once all records so far are durable.
    pub fn send_after_sync(&mut self, send: PendingSend) {
        self.outbox.push(send, self.now);
    }

    pub fn may_answer(&mut self, node: NodeId) -> bool {
        self.peers.may_answer(node, self.now)
    }

    pub fn may_serve(&mut self, node: NodeId, bytes: usize) -> bool {
        self.peers.may_serve(node, bytes, self.now)
    }

    pub fn is_in_trouble(&self) -> bool {
        self.outbox.is_in_trouble(self.now, self.member.interval())
    }
}
