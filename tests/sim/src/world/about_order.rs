//! Carries the messages with which nodes count and repair the order. Liars lie in these, too.

use std::ops::Range;
use std::time::Duration;

use twostep_engine::__private::host::{Bulletin, PeerMessage};
use twostep_engine::__private::order::{Asked, parse_asked};
use twostep_engine::__private::{Notice, Space};
use twostep_engine::order::messages::{Answer, Content};
use twostep_engine::types::{Decree, NodeId, Party};

use super::World;
use super::queue::{NodeEvent, ScheduledEvent};
use crate::checkers::Finding;
use crate::computer::instant;
use crate::network::End;
use crate::random::Random;
use crate::trace::TraceEvent;

/// The second byte of a message tells its kind.
const KINDS: [&str; 4] = ["question", "answer", "bulletin", "notice"];

impl World<'_> {
    pub(super) fn send_about_order(&mut self, from: NodeId, message: &PeerMessage) {
        let (mut bytes, to) = ([&message.head[..], &message.rest].concat(), message.to);
        let lies = self.lies_about_order(from, to);
        if KINDS[usize::from(bytes[1])] == "bulletin"
            && postcard::from_bytes::<Bulletin>(&bytes[2..]).is_ok_and(|it| it.wants_window)
        {
            self.window_wanted_at = Some(self.now);
        }
        let dripped = self.drip_answer(from, to, &mut bytes);
        let Some(random) = &mut self.order_random else {
            return;
        };
        if lies && dripped.is_none() && random.chance(700) {
            let body = bytes.split_off(2);
            let lie = match KINDS[usize::from(bytes[1])] {
                "answer" => false_answer(&body, random),
                "bulletin" => false_bulletin(&body, random),
                "notice" => {
                    self.reached.note("forged notice");
                    false_notice(
                        &body,
                        self.client_places.keys().map(|id| id.0).collect(),
                        random,
                    )
                }
                _ => Some(body),
            };
            let Some(lie) = lie else { return };
            bytes.extend(lie);
            self.reached.note_times(
                "lie during a repair",
                (KINDS[usize::from(bytes[1])] == "answer").into(),
            );
        }
        let ends = (End::Node(from), End::Node(to));
        if self.connections.is_some() {
            let (len, run) = (bytes.len(), self.nodes[to].run);
            let event = NodeEvent::AboutOrder(from, bytes);
            let arrival = ScheduledEvent::Node {
                node: to,
                run,
                event,
            };
            return self.send_connected(ends, len, arrival);
        }
        let Some(mut at) = self.network.side_arrival(self.now, ends, random) else {
            return;
        };
        if let Some((drip, asked)) = self.drip.zip(dripped) {
            // The question has taken one way already.
            let (way, second) = (at.since(self.now), self.second().as_secs_f64());
            let takes = drip.time(asked, (way * 2).div_f64(second)).mul_f64(second);
            at = self.now + takes.saturating_sub(way);
            self.reached.note("drip to a repair");
        } else if KINDS[usize::from(bytes[1])] == "answer" && self.answer_times.is_some() {
            at = at + self.second().mul_f64(self.answer_time(from).as_secs_f64());
            self.reached.note("slow answer to a repair");
        }
        self.schedule(to, at, NodeEvent::AboutOrder(from, bytes));
    }

    pub(super) fn receive_about_order(
        &mut self,
        from: NodeId,
        node: NodeId,
        bytes: &[u8],
    ) -> Result<(), Finding> {
        if !self.cluster_of(node).nodes().contains(from) {
            return Ok(());
        }
        match KINDS[usize::from(bytes[1])] {
            "answer" => self.traffic.on_received(node, Decree::NONE, bytes.len()),
            "notice" => self.traffic.on_notice(from, &bytes[2..]),
            _ => {}
        }
        self.trace.event(TraceEvent::Arrived, node, bytes);
        self.trace.line(|| {
            let (kind, body) = (KINDS[usize::from(bytes[1])], &bytes[2..]);
            let what = match postcard::from_bytes::<Bulletin>(body) {
                Ok(bulletin) if kind == "bulletin" => format!("{bulletin:?}"),
                _ => format!("{kind} about the order, {} B", body.len()),
            };
            format!("n{} → n{}: {what}", from.0, node.0)
        });
        let bytes = &self
            .drip_question(from, node, bytes)
            .unwrap_or_else(|| bytes.to_vec());
        let now = self.now;
        let asker = self.asker;
        self.call_before_turn(node, |host, links| {
            host.on_message(
                links,
                host.time(instant(now)),
                Party::Node(from),
                asker,
                bytes,
            );
        })
    }

    fn lies_about_order(&self, node: NodeId, to: NodeId) -> bool {
        let cluster = &self.epochs.clusters[self.nodes[to].epoch];
        let liars = cluster
            .learners()
            .iter()
            .filter(|one| self.byzantine.contains(*one));
        liars.take(cluster.f()).any(|liar| liar == node)
    }

    /// If `node` drips, this notes a question, and returns the one that it answers.
    fn drip_question(&mut self, asker: NodeId, node: NodeId, bytes: &[u8]) -> Option<Vec<u8>> {
        let drips = self.lies_about_order(node, asker) || self.drippers.contains(node);
        let drip = self
            .drip
            .filter(|_| drips && KINDS[usize::from(bytes[1])] == "question")?;
        let (id, asked) = match parse_asked(&bytes[2..])? {
            (id, Asked::Question(question)) => (id, Asked::Question(drip.shorten(question))),
            inquiry => inquiry,
        };
        self.dripping.insert((node, asker, id), asked);
        Some([&bytes[..2], &asked.to_bytes(id)].concat())
    }

    /// Shortens the answer to such a question, and returns the question.
    fn drip_answer(&mut self, node: NodeId, asker: NodeId, bytes: &mut Vec<u8>) -> Option<Asked> {
        let drip = self
            .drip
            .filter(|_| KINDS[usize::from(bytes[1])] == "answer")?;
        let (id, mut answer) = Answer::parse(&bytes[2..])?;
        let asked = *self.dripping.get(&(node, asker, id))?;
        drip.shorten_answer(asked, &mut answer);
        let (head, rest) = answer.into_parts(id);
        bytes.splice(2.., head.into_iter().chain(rest));
        Some(asked)
    }
}

/// None: the liar stays silent.
fn false_answer(bytes: &[u8], random: &mut Random) -> Option<Vec<u8>> {
    let (id, mut told) = Answer::parse(bytes).expect("a correct host wrote it");
    match (random.below(8), &mut told.content) {
        (0..=2, Content::Bytes(bytes)) if !bytes.is_empty() => {
            let place = random.count(0, bytes.len() - 1);
            bytes[place] ^= 1;
        }
        // All liars tell this one alike.
        (3, Content::Bytes(bytes)) if !bytes.is_empty() => bytes[0] ^= 1,
        (4, Content::Bytes(bytes)) => bytes.truncate(random.count(0, bytes.len())),
        (5, content) => *content = Content::Lacks(*random.pick(&[0, 1, u64::MAX])),
        (6, content) => *content = Content::Withheld,
        _ => return None,
    }
    let (head, rest) = told.into_parts(id);
    Some([head, rest].concat())
}

/// It accuses all `clients` of waste.
fn false_notice(bytes: &[u8], clients: Vec<[u8; 16]>, random: &mut Random) -> Option<Vec<u8>> {
    let mut told: Notice = postcard::from_bytes(bytes).expect("a correct host wrote it");
    told.space = *random.pick(&[Space::Ample, Space::Short, Space::Exhausted]);
    (told.wants_snapshot, told.accused) = (true, clients);
    random
        .chance(900)
        .then(|| postcard::to_vec(&told).expect("memory takes any notice"))
}

fn false_bulletin(bytes: &[u8], random: &mut Random) -> Option<Vec<u8>> {
    let mut told: Bulletin = postcard::from_bytes(bytes).expect("a correct host wrote it");
    let holdings = &mut told.holdings;
    match random.below(6) {
        0 => (holdings.floor, holdings.end, holdings.gaps) = (0, u64::MAX, Vec::new()),
        1 => holdings.floor = *random.pick(&[holdings.end, u64::MAX]),
        2 => {
            holdings.gaps = vec![Range {
                start: 1,
                end: holdings.end,
            }];
        }
        3 => {
            holdings.gaps = vec![
                Range {
                    start: u64::MAX,
                    end: 0,
                },
                5..9,
                2..7,
            ];
        }
        4 => (holdings.end, told.clock) = (0, Duration::MAX),
        _ => return None,
    }
    Some(postcard::to_vec(&told).expect("memory takes any bulletin"))
}
