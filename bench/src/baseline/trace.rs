//! Who sends what to whom for one operation, recorded from real replicas and a real client.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use twostep_crypto::Party;
use twostep_engine::execution::state_machine::StateMachine;
use twostep_engine::quorum::FaultModel;

use crate::in_memory::{InMemoryCluster, Recording};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MessageKind {
    /// A bundle, from the client to the leader.
    Submit,
    /// A batch, from the leader to acceptors and learners.
    Propose,
    /// A vote, from an acceptor to learners.
    Accepted,
    /// What a learner has learned: to the leader for each decree, to others for several decrees at a time.
    Ack,
    /// The answers of a learner to the client.
    Replies,
    Other,
}

impl MessageKind {
    /// All of them; the place is the number on the wire.
    pub const ALL: [MessageKind; 6] = [
        MessageKind::Submit,
        MessageKind::Propose,
        MessageKind::Accepted,
        MessageKind::Ack,
        MessageKind::Replies,
        MessageKind::Other,
    ];

    /// By the tag at the front of the wire form (see [`twostep_engine::message::wire`]).
    fn of(message: &[u8]) -> MessageKind {
        match message.first() {
            Some(1) => MessageKind::Submit,
            Some(2 | 47) => MessageKind::Propose,
            Some(3) => MessageKind::Accepted,
            Some(4) => MessageKind::Ack,
            Some(12 | 28) => MessageKind::Replies,
            _ => MessageKind::Other,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TracedMessage {
    pub to: usize,
    pub kind: MessageKind,
    /// Its size without the headers of frame and packet.
    pub bytes: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Turn {
    pub from: usize,
    /// How many messages of each kind in [`MessageKind::ALL`] it has to receive before.
    pub after: [u32; 6],
    pub sends: Vec<TracedMessage>,
}

/// One operation, from the client's first message to the last message of any party.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trace {
    /// How many nodes there are; the client has the number after the last one.
    pub nodes: usize,
    /// Every turn in which a party sent something, in the order of the recording.
    pub turns: Vec<Turn>,
    /// How many messages of each kind the client has to receive before the operation ends.
    pub ends_after: [u32; 6],
}

impl Trace {
    /// Records `count` requests in one bundle, in a cluster that has done some before.
    pub fn record<S: StateMachine>(
        model: FaultModel,
        f: usize,
        state_machine: impl Fn() -> S,
        operation: &[u8],
        count: usize,
    ) -> Trace {
        let nodes = model.acceptors(f);
        let mut cluster = InMemoryCluster::new(model, f, state_machine);
        let session = cluster.open();
        (0..3).for_each(|_| cluster.commit(session, operation, count));
        // Votes carry the acknowledgements of the decree before, so that one must run in the same way.
        cluster.record(session, operation, count);
        Trace::of(nodes, &cluster.record(session, operation, count))
    }

    fn of(nodes: usize, recording: &Recording) -> Trace {
        let place = |party: Party| match party {
            Party::Node(node) => usize::from(node.0),
            Party::Client(_) => nodes,
        };
        let first_received = |party: usize, count: usize| {
            let mut kinds = [0; 6];
            let messages = recording.messages.iter();
            let received = messages.filter(|message| place(message.to) == party);
            for message in received.take(count) {
                kinds[MessageKind::of(&message.bytes) as usize] += 1;
            }
            kinds
        };
        let mut turns: Vec<Turn> = Vec::new();
        let mut by_turn = BTreeMap::new();
        for message in &recording.messages {
            let from = place(message.from);
            let turn = by_turn.entry((from, message.received_before));
            let turn = *turn.or_insert_with(|| {
                turns.push(Turn {
                    from,
                    after: first_received(from, message.received_before),
                    sends: Vec::new(),
                });
                turns.len() - 1
            });
            turns[turn].sends.push(TracedMessage {
                to: place(message.to),
                kind: MessageKind::of(&message.bytes),
                bytes: message.bytes.len(),
            });
        }
        Trace {
            nodes,
            turns,
            ends_after: first_received(nodes, recording.ended_after),
        }
    }

    pub fn of_party(&self, party: usize) -> impl Iterator<Item = &Turn> {
        self.turns.iter().filter(move |turn| turn.from == party)
    }

    pub fn messages(&self, kind: MessageKind) -> impl Iterator<Item = (usize, &TracedMessage)> {
        let turns = self.turns.iter();
        let sent = turns.flat_map(|turn| turn.sends.iter().map(|message| (turn.from, message)));
        sent.filter(move |(_, message)| message.kind == kind)
    }

    pub fn messages_count(&self) -> usize {
        self.turns.iter().map(|turn| turn.sends.len()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use twostep_engine::execution::null::Null;

    fn record(f: usize, count: usize) -> Trace {
        Trace::record(FaultModel::Fab, f, || Null, &[7; 64], count)
    }

    #[test]
    fn one_operation_has_the_messages_of_the_formula() {
        for f in [1, 2, 3] {
            let trace = record(f, 1);
            let (acceptors, learners) = (5 * f + 1, 3 * f + 1);
            let proposals = acceptors - 1;
            // Every acceptor sends to every learner, except to itself.
            let votes = acceptors * learners - learners;
            // Learners acknowledge to the leader with their next vote, to all others later, for many decrees.
            let acks = learners - 1;
            assert_eq!(
                MessageKind::ALL.map(|kind| trace.messages(kind).count()),
                [1, proposals, votes, acks, learners, 0],
                "f = {f}"
            );
            let replies = u32::try_from(f + 1).unwrap();
            assert_eq!(trace.ends_after, [0, 0, 0, 0, replies, 0]);
        }
    }

    #[test]
    fn a_party_sends_after_quorums_and_acknowledges_with_its_vote() {
        let trace = record(1, 1);
        for turn in &trace.turns {
            let sends = |kind| turn.sends.iter().any(|one| one.kind == kind);
            assert!(!sends(MessageKind::Ack) || sends(MessageKind::Accepted));
            // Only the leader gets any.
            assert!(turn.from == 0 || turn.after[MessageKind::Ack as usize] == 0);
        }
        // The learner of node 1 needs five votes, and one of them is its own.
        let replies = |turn: &&Turn| {
            turn.sends
                .iter()
                .any(|one| one.kind == MessageKind::Replies)
        };
        let answer = trace.of_party(1).find(replies);
        assert_eq!(answer.unwrap().after, [0, 1, 4, 0, 0, 0]);
    }

    #[test]
    fn more_operations_in_a_bundle_make_bodies_and_replies_larger_but_not_votes() {
        let (one, two) = (record(1, 1), record(1, 2));
        let bytes = |trace: &Trace, kind| trace.messages(kind).next().unwrap().1.bytes;
        assert!(bytes(&two, MessageKind::Submit) >= bytes(&one, MessageKind::Submit) + 64);
        assert!(bytes(&two, MessageKind::Propose) >= bytes(&one, MessageKind::Propose) + 64);
        assert!(bytes(&two, MessageKind::Replies) > bytes(&one, MessageKind::Replies));
        let votes = [&one, &two].map(|trace| bytes(trace, MessageKind::Accepted));
        assert_eq!(votes[0], votes[1]);
    }
}
