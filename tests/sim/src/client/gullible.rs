//! Clients that believe what they should not ([`Gullible`]): their core gets messages that nobody sent.

use twostep_engine::message::{Message, Status};
use twostep_engine::types::{Decree, NodeId, Time};

use super::SimClient;
use crate::scenario::Gullible;
use crate::topology::node_id;

/// The answer of a learner to a read.
#[derive(Debug)]
pub(super) struct ToldAnswer {
    from: NodeId,
    number: u64,
    decree: Decree,
    reply: Option<Vec<u8>>,
}

impl SimClient {
    pub(super) fn believe(&mut self, now: Time, from: NodeId, message: &Message<'_>) {
        let nodes = self.fx.configuration.nodes();
        match (self.load.gullible, message) {
            (
                Gullible::LowestFloor,
                &Message::Answer {
                    number,
                    decree,
                    reply,
                    ..
                },
            ) => {
                self.told.retain(|told| told.number.abs_diff(number) < 16);
                self.told.push(ToldAnswer {
                    from,
                    number,
                    decree,
                    reply: reply.map(<[u8]>::to_vec),
                });
                return self.believe_lowest(now, number, reply);
            }
            (Gullible::HighestFloor, Message::Answer { decree, .. }) => {
                let status = Message::Status(Status {
                    learned: *decree,
                    ..Status::default()
                });
                for node in nodes.iter() {
                    self.core.on_message(now, node, &status, &mut self.fx);
                }
            }
            _ => {}
        }
        self.core.on_message(now, from, message, &mut self.fx);
        if self.load.gullible == Gullible::FewVotes && matches!(message, Message::Tentative { .. })
        {
            // It counts for another node, too. With f = 1, two are enough then, and not three.
            let next = node_id((usize::from(from.0) + 1) % nodes.len());
            self.core.on_message(now, next, message, &mut self.fx);
        }
    }

    /// All equal answers count as if they were from the oldest of their states that has the floor.
    fn believe_lowest(&mut self, now: Time, number: u64, reply: Option<&[u8]>) {
        let floor = self.fx.floors.get(&number).copied().unwrap_or_default();
        let equal = |told: &&ToldAnswer| {
            told.number == number && told.decree >= floor && told.reply.as_deref() == reply
        };
        let equal: Vec<&ToldAnswer> = self.told.iter().filter(equal).collect();
        let lowest = equal.iter().map(|told| told.decree).min();
        for told in equal {
            let answer = Message::Answer {
                number,
                decree: lowest.unwrap_or_default(),
                newest: false,
                reply,
            };
            self.core.on_message(now, told.from, &answer, &mut self.fx);
        }
    }
}
