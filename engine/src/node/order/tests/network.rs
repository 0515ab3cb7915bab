//! Carries the messages among the learners of a scene.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::scene::Learner;
use crate::execution::link::Summary;
use crate::order::inquiry::Inquiry;
use crate::order::links::Asked;
use crate::order::messages::{Answer, Content, Question};
use crate::order::request::OrderRequest;
use crate::platform;
use crate::types::NodeId;

/// The second byte of a message tells its kind.
const QUESTION: u8 = 0;
const ANSWER: u8 = 1;

/// A learner that sends one decree for each question.
#[derive(Clone, Copy, Debug)]
pub(super) struct Dripper {
    pub node: NodeId,
    /// How late it sends a decree.
    pub delay: Duration,
    /// Whether it also sends only one summary for each question.
    pub shortens_rows: bool,
}

pub(super) struct Network {
    dripper: Option<Dripper>,
    /// The ids of the dripper's questions for summaries.
    surveys: BTreeSet<u64>,
    /// Each with its arrival, its sender and its recipient.
    in_flight: Vec<(Instant, NodeId, NodeId, Vec<u8>)>,
}

impl Network {
    pub fn instant() -> Network {
        Network {
            dripper: None,
            surveys: BTreeSet::new(),
            in_flight: Vec::new(),
        }
    }

    pub fn with(dripper: Dripper) -> Network {
        Network {
            dripper: Some(dripper),
            ..Network::instant()
        }
    }

    /// Delivers the messages among these learners, and counts them. Messages to others are lost.
    pub fn carry(&mut self, connected: &[&Learner]) -> usize {
        let orders = || connected.iter().map(|one| &one.upkeep.order);
        let now = platform::now();
        let mut count = 0;
        for from in orders() {
            for message in from.take_peer_messages() {
                let mut bytes = [&message.head[..], &message.rest[..]].concat();
                let arrival = now + self.drip(from.me, message.to, &mut bytes);
                self.in_flight.push((arrival, from.me, message.to, bytes));
            }
            for (_, from, to, bytes) in self.in_flight.extract_if(.., |one| one.0 <= now) {
                if let Some(to) = orders().find(|order| order.me == to) {
                    to.on_peer_message(from, &bytes).unwrap();
                    count += 1;
                }
            }
        }
        count
    }

    /// Shortens a message to or from the dripper, and returns its delay.
    fn drip(&mut self, from: NodeId, to: NodeId, bytes: &mut Vec<u8>) -> Duration {
        let Some(dripper) = self.dripper else {
            return Duration::ZERO;
        };
        if to == dripper.node && bytes[1] == QUESTION {
            let (id, request) = OrderRequest::parse(&bytes[2..]).unwrap();
            match request.asked().unwrap() {
                Asked::Question(one) => {
                    let shorter = Asked::Question(Question { count: 1, ..one });
                    bytes.splice(2.., shorter.to_bytes(id));
                    return dripper.delay;
                }
                Asked::Inquiry(Inquiry::Summaries { .. }) if dripper.shortens_rows => {
                    self.surveys.insert(id);
                }
                Asked::Inquiry(_) => {}
            }
        } else if from == dripper.node && bytes[1] == ANSWER {
            let (id, mut answer) = Answer::parse(&bytes[2..]).unwrap();
            if let Content::Bytes(row) = &mut answer.content
                && self.surveys.remove(&id)
            {
                row.truncate(Summary::BYTES);
                let (head, rest) = answer.into_parts(id);
                bytes.splice(2.., head.into_iter().chain(rest));
            }
        }
        Duration::ZERO
    }
}
