//! The held questions of the simulator's mirror and watch. Their answers come late or never, links break,
//! and liars lie.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use twostep_engine::__private::Rule;
use twostep_engine::__private::order::Held;
use twostep_engine::configuration::Configuration;
use twostep_engine::order::messages::{Answer, Content};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{ClientId, NodeId, NodeSet, Regency, Time};

use super::World;
use crate::random::Random;

#[derive(Clone, Copy)]
pub(super) enum Holder {
    Mirror,
    Watch,
    Follower,
}

/// The client's end of one question.
pub(super) struct HeldQuestion {
    holder: Holder,
    id: u64,
    asked: NodeSet,
    /// Its clock gains this much on the world's, so its time-outs also come in a world at rest.
    ahead: Duration,
    /// The answers on each link, in their order, with the time at which each can arrive.
    in_flight: BTreeMap<NodeId, VecDeque<(Time, Vec<u8>)>>,
    random: Random,
}

impl HeldQuestion {
    pub fn new(holder: Holder, random: Random) -> HeldQuestion {
        HeldQuestion {
            holder,
            id: 0,
            asked: NodeSet::EMPTY,
            ahead: Duration::ZERO,
            in_flight: BTreeMap::new(),
            random,
        }
    }
}

impl World<'_> {
    pub(super) fn holds_questions(&self) -> bool {
        Rule::HeldQuestions.holds_in(self.configuration.version())
    }

    pub(super) fn view(&self) -> (Arc<Configuration>, NodeId) {
        (
            Arc::clone(&self.configuration),
            self.configuration.leader(Regency(0)),
        )
    }

    /// Whether this node lies to those that read the order.
    pub(super) fn lies_to_followers(&self, node: NodeId) -> bool {
        let configuration = &self.configuration;
        let liars = configuration
            .learners()
            .iter()
            .filter(|one| self.byzantine.contains(*one));
        configuration.model() != FaultModel::Crash
            && liars.take(configuration.f()).any(|one| one == node)
    }

    /// The next question has another id.
    pub(super) fn end_question(&mut self, held: &mut HeldQuestion) {
        let ends = held.asked.iter().map(|node| (node, Held::End)).collect();
        self.send_questions(held, ends);
        held.id += 1;
    }

    pub(super) fn send_questions(
        &mut self,
        held: &mut HeldQuestion,
        questions: Vec<(NodeId, Held)>,
    ) {
        for (node, question) in questions {
            held.asked.insert(node);
            let (_entered, own) = (self.enter(node), &mut self.nodes[node]);
            if let Some(host) = own.host.as_ref().filter(|_| !held.random.chance(20)) {
                let link =
                    own.held[held.holder as usize].get_or_insert_with(|| host.follower_link());
                assert!(
                    link.ask(ClientId([0; 16]), &question.to_bytes(held.id)),
                    "it is a question"
                );
            }
        }
    }

    /// Passes on what has come after `pause`. Returns the time of the client.
    pub(super) fn take_answers(
        &mut self,
        (held, pause): (&mut HeldQuestion, Duration),
        mut on_answer: impl FnMut(NodeId, Option<Answer>, Time),
    ) -> Time {
        held.ahead += pause;
        let now = self.now + held.ahead;
        for node in held.asked.iter() {
            let (_entered, lies) = (self.enter(node), self.lies_to_followers(node));
            let (link, random) = (
                &mut self.nodes[node].held[held.holder as usize],
                &mut held.random,
            );
            link.take_if(|_| random.chance(5));
            let Some(link) = link else {
                held.asked.remove(node);
                held.in_flight.remove(&node);
                on_answer(node, None, now);
                continue;
            };
            let answers = if random.chance(200) {
                Vec::new()
            } else {
                link.take_answers()
            };
            let in_flight = held.in_flight.entry(node).or_default();
            for message in answers {
                let takes = match held.holder {
                    Holder::Mirror | Holder::Follower => self.answer_time(node),
                    // One turn of the watch lasts longer than any answer.
                    Holder::Watch => Duration::ZERO,
                };
                in_flight.push_back((now + takes, message));
            }
            while let Some((_, message)) = in_flight.pop_front_if(|(at, _)| *at <= now) {
                let (id, mut answer) = Answer::parse(&message).expect("a correct host wrote it");
                if lies && random.chance(500) {
                    falsify(&mut answer, random);
                    self.reached.note("lie in a held question");
                }
                if id == held.id && !random.chance(if lies { 200 } else { 10 }) {
                    on_answer(node, Some(answer), now);
                }
            }
        }
        now
    }
}

fn falsify(answer: &mut Answer, random: &mut Random) {
    match (random.below(6), &mut answer.content) {
        (0 | 1, Content::Bytes(bytes)) => {
            let place = random.count(0, bytes.len() - 1);
            bytes[place] ^= 1;
        }
        (2, Content::Bytes(bytes)) => bytes.truncate(random.count(0, bytes.len())),
        // All keys have changed, or none.
        (3, Content::Bytes(bytes)) => {
            *bytes = if bytes.len() == 1 {
                vec![0; 8]
            } else {
                vec![1]
            }
        }
        (4, content) => *content = Content::Withheld,
        _ => answer.executed = u64::MAX,
    }
}
