//! A follower that gets each answer one delay after a learner has it. Tentative notes last only until
//! the decision, so the mirror, which has few turns, would miss most of them.
//!
//! Liars repeat whatever another learner says. The follower never fetches: it skips what its held
//! question does not bring.

use std::collections::BTreeMap;
use std::time::Duration;

use twostep_engine::__private::order::{Head, Tail, TailStep};
use twostep_engine::order::messages::{Answer, Content};
use twostep_engine::order::reader::Reader;
use twostep_engine::types::{ClientId, Decree, NodeId, NodeSet, Time};

use super::World;
use super::held::Holder;
use super::mirror::STREAM_BYTES;
use crate::random::Random;

/// How many of 1000 worlds with tentative execution have one.
const PER_MILLE: u64 = 500;
/// If the factory notes this, the follower takes tentative notes for decided ones.
pub(crate) const GULLIBLE_FOLLOWER: &str = "gullible follower";

pub(super) struct CurrentFollower {
    reader: Reader,
    tail: Tail,
    asked: NodeSet,
    /// By the time of their arrival, and then in the order in which they were sent.
    in_flight: BTreeMap<(Time, u64), (NodeId, Option<Answer>)>,
    sent: u64,
    /// The last arrival on each link, which keeps its order.
    arrivals: BTreeMap<NodeId, Time>,
    due: Time,
    random: Random,
    is_gullible: bool,
    taken: Vec<(Decree, Time)>,
}

impl CurrentFollower {
    fn carry(&mut self, node: NodeId, answer: Option<Answer>, at: Time) {
        let last = self.arrivals.entry(node).or_default();
        *last = at.max(*last);
        self.sent += 1;
        self.in_flight.insert((*last, self.sent), (node, answer));
    }
}

impl World<'_> {
    fn has_gullible_follower(&self) -> bool {
        self.factory.reached().times(GULLIBLE_FOLLOWER) > 0
    }

    pub(super) fn draw_current_follower(&mut self, seed: u64) {
        let is_wanted = Random::fork(seed, "current follower").chance(PER_MILLE)
            || self.has_gullible_follower();
        if is_wanted && self.scenario.tuning.tentative {
            self.add_current_follower(seed);
        }
    }

    /// From now on a follower takes each decree as early as it can.
    pub(crate) fn add_current_follower(&mut self, seed: u64) {
        for stream in self.nodes.0.iter().filter_map(|node| node.stream.as_ref()) {
            stream.lock().keep_bytes(STREAM_BYTES);
        }
        let mut random = Random::fork(seed, "current follower's links");
        let reader = Reader::new(self.decrees().0 + 1, random.count(0, 9));
        self.current_follower = Some(CurrentFollower {
            tail: Tail::new(&reader),
            reader,
            asked: NodeSet::EMPTY,
            in_flight: BTreeMap::new(),
            sent: 0,
            arrivals: BTreeMap::new(),
            due: Time(0),
            random,
            is_gullible: self.has_gullible_follower(),
            taken: Vec::new(),
        });
    }

    /// When that follower has got each decree since the last call.
    pub(crate) fn take_followed(&mut self) -> Vec<(Decree, Time)> {
        let follower = self.current_follower.as_mut();
        follower.map_or_default(|it| std::mem::take(&mut it.taken))
    }

    /// An event was handled.
    pub(super) fn tend_current_follower(&mut self) {
        let holds_questions = self.holds_questions();
        let Some(mut follower) = self.current_follower.take_if(|_| holds_questions) else {
            return;
        };
        while let Some(next) = follower
            .in_flight
            .first_entry()
            .filter(|it| it.key().0 <= self.now)
        {
            let ((at, _), (node, answer)) = next.remove_entry();
            follower.tail.on_answer(node, answer, at);
            self.step_current_follower(&mut follower, at);
        }
        if follower.due <= self.now {
            self.step_current_follower(&mut follower, self.now);
        }
        self.collect_answers(&mut follower);
        self.current_follower = Some(follower);
    }

    fn step_current_follower(&mut self, follower: &mut CurrentFollower, now: Time) {
        let mut questions = Vec::new();
        let ask = |node, question| questions.push((node, question));
        follower.due = now;
        match follower
            .tail
            .step(&mut follower.reader, (&self.view(), now), ask)
        {
            TailStep::Decrees(decrees) => {
                for one in decrees {
                    let decree = Decree(one.note.decree);
                    self.record_read("the current follower", decree, &one);
                    self.reached.note_times(
                        "decree followed before any learner has it",
                        (decree > self.decrees()).into(),
                    );
                    follower.taken.push((decree, now));
                }
            }
            TailStep::Wait(until) => follower.due = until,
            TailStep::Read => {
                let next = follower.reader.next_decree();
                follower.reader.go_to(next.max(self.decrees().0 + 1));
            }
        }
        for (node, question) in questions {
            follower.asked.insert(node);
            let _entered = self.enter(node);
            let own = &mut self.nodes[node];
            if let Some(host) = &own.host {
                let link =
                    own.held[Holder::Follower as usize].get_or_insert_with(|| host.follower_link());
                link.ask(ClientId([0; 16]), &question.to_bytes(0));
            }
        }
    }

    fn collect_answers(&mut self, follower: &mut CurrentFollower) {
        let links = &self.scenario.links;
        let least = links.delay_min_ns;
        let most = links.delay_max_ns;
        for node in follower.asked.iter() {
            let _entered = self.enter(node);
            let Some(link) = &mut self.nodes[node].held[Holder::Follower as usize] else {
                follower.asked.remove(node);
                follower.carry(node, None, self.now);
                continue;
            };
            for message in link.take_answers() {
                let (_, mut answer) = Answer::parse(&message).expect("a correct host wrote it");
                if follower.is_gullible {
                    call_decided(&mut answer);
                }
                let at = self.now + Duration::from_nanos(follower.random.between(least, most));
                for liar in follower
                    .asked
                    .iter()
                    .filter(|it| self.lies_to_followers(*it))
                {
                    let mut echo = answer.clone();
                    if follower.random.chance(500) {
                        call_decided(&mut echo);
                    }
                    follower.carry(liar, Some(echo), at);
                }
                follower.carry(node, Some(answer), at);
            }
        }
    }
}

/// Turns a tentative note into one after the decision.
fn call_decided(answer: &mut Answer) {
    if let Content::Bytes(bytes) = &mut answer.content {
        let mut rest = &bytes[..];
        let head = Head::take(&mut rest).expect("a correct host wrote it");
        if !rest.is_empty() {
            *bytes = [&Head { vote: None, ..head }.to_bytes(), rest].concat();
        }
    }
}
