//! The fetcher on a modelled link, in virtual time. All sources share the link's rate.

mod slow_sources;

use std::sync::Arc;

use super::*;
use crate::configuration::testing::cluster;
use crate::configuration::{Admission, Limits};
use crate::order::links::{Asked, Replier};
use crate::order::messages::{Answer, Content, Topic};
use crate::order::subscription::View;
use crate::quorum::FaultModel;
use crate::types::Time;

const MS: Duration = Duration::from_millis(1);
const MB: usize = 1_000_000;
const LIAR: NodeId = NodeId(1);

/// Each item begins with its length.
#[derive(Clone)]
struct Lengths(Vec<usize>);

impl Lengths {
    fn of(&self, number: u64) -> usize {
        self.0[usize::try_from(number).unwrap()]
    }

    fn answer(&self, question: Question) -> Vec<u8> {
        let mut bytes = Vec::new();
        for length in (question.decree..question.decree + question.count).map(|it| self.of(it)) {
            let (start, rest) = (
                bytes.len(),
                length - usize::try_from(question.offset).unwrap(),
            );
            if start > 0 && start + length > question.bytes_max {
                break;
            }
            bytes.extend(vec![0; rest.min(question.bytes_max)]);
            if question.offset == 0 {
                bytes[start..][..size_of::<usize>()].copy_from_slice(&length.to_le_bytes());
            }
        }
        bytes
    }
}

impl Catalog for Lengths {
    type Item = u64;

    fn end(&self) -> u64 {
        self.0.len() as u64
    }

    fn known_bytes(&self, _: u64) -> usize {
        100
    }

    fn question(&self, items: Range<u64>, offset: usize, bytes_max: usize) -> Question {
        Question {
            count: items.end - items.start,
            offset: offset as u64,
            bytes_max,
            ..Question::about(Topic::Decrees, items.start)
        }
    }

    fn length(&self, _: u64, beginning: &[u8]) -> usize {
        beginning
            .first_chunk()
            .map_or(100, |it| usize::from_le_bytes(*it))
    }

    fn check(&self, number: u64, bytes: &[u8]) -> Option<u64> {
        (bytes.len() == self.of(number) && bytes.ends_with(&[0])).then_some(number)
    }
}

/// What the liar does. Its times are percent of a round trip.
#[derive(Clone, Copy, Debug)]
enum Lie {
    None,
    Takes(u32),
    SendsOneItem(u32),
    OmitsTheLastItem(u32),
    SendsGarbage(u32),
    IsBusy(u32),
    /// It answers at once, but never every nth question.
    Skips(usize),
    /// It answers this many questions at once, and then takes this time.
    Relapses(usize, u32),
}

struct Link {
    view: View,
    items: Lengths,
    round_trip: Duration,
    bytes_per_s: usize,
    lie: Lie,
    /// The round trips that the fetcher has measured before.
    surveyed: Vec<(NodeId, Duration)>,
    /// Every nth answer of each source is lost.
    loses_every: usize,
    now: Time,
    free_at: Time,
    answers: Vec<(Time, Replier, Answer)>,
    questions: BTreeMap<NodeId, usize>,
    sent_bytes: usize,
    longest_queue: Duration,
}

impl Link {
    fn new(items: &Lengths, round_trip_ms: u32, bytes_per_s: usize) -> Link {
        let epoch = cluster(FaultModel::Lean, 1, Admission::Signed, Limits::default());
        Link {
            view: (Arc::new(epoch), NodeId(0)),
            items: items.clone(),
            round_trip: MS * round_trip_ms,
            bytes_per_s,
            lie: Lie::None,
            surveyed: vec![
                (NodeId(1), MS * round_trip_ms),
                (NodeId(2), MS * round_trip_ms),
            ],
            loses_every: usize::MAX,
            now: Time(0),
            free_at: Time(0),
            answers: Vec::new(),
            questions: BTreeMap::new(),
            sent_bytes: 0,
            longest_queue: Duration::ZERO,
        }
    }

    /// In mode `crash` a survey ends with the first answer. This source has sent it.
    fn in_mode_crash(self, surveyed: (NodeId, Duration)) -> Link {
        let epoch = cluster(FaultModel::Crash, 1, Admission::Link, Limits::default());
        Link {
            view: (Arc::new(epoch), NodeId(0)),
            surveyed: vec![surveyed],
            ..self
        }
    }

    /// Fetches all items within the bounds of memory, and returns the bytes a second.
    fn rate(&mut self, bounds: Bounds) -> usize {
        let (items, nodes) = (self.items.clone(), self.view.0.learners());
        let (mut fetcher, mut got) = (Fetcher::new(0, 0, bounds), Vec::new());
        fetcher.on_round_trips(&self.surveyed);
        let piece = items.0.iter().copied().fold(PIECE_BYTES_MAX, usize::max) + MB / 2;
        while fetcher.next() < items.end() {
            match fetcher.step(self, nodes, &items) {
                Progress::Done(more) => {
                    assert!(!more.is_empty(), "it gives up at {}", fetcher.next());
                    got.extend(more);
                }
                Progress::Wait(until) => self.advance(until),
            }
            assert!(fetcher.held_bytes() <= bounds.window_bytes.max(nodes.len() * piece));
        }
        assert!(got.into_iter().eq(0..items.end()));
        items.0.iter().sum::<usize>() * 1000 / usize::try_from(self.now.0 / 1_000_000 + 1).unwrap()
    }

    fn advance(&mut self, until: Time) {
        assert!(until > self.now, "it spins");
        self.now = self.answers.iter().map(|it| it.0).fold(until, Time::min);
        for (at, replier, answer) in self.answers.extract_if(.., |it| it.0 <= self.now) {
            replier.reply(answer, at);
        }
    }
}

impl Links for Link {
    fn view(&self) -> View {
        self.view.clone()
    }

    fn now(&self) -> Time {
        self.now
    }

    fn send(&mut self, node: NodeId, asked: Asked, replier: Replier) {
        let Asked::Question(mut question) = asked else {
            panic!("a fetcher has no inquiries");
        };
        let count = *self
            .questions
            .entry(node)
            .and_modify(|it| *it += 1)
            .or_insert(1);
        let lie = if node == LIAR { self.lie } else { Lie::None };
        let percent = match lie {
            _ if count.is_multiple_of(self.loses_every) => u32::MAX,
            Lie::None => 100,
            Lie::Skips(every) if count.is_multiple_of(every) => u32::MAX,
            Lie::Relapses(after, percent) if count > after => percent,
            Lie::Skips(_) | Lie::Relapses(..) => 0,
            Lie::Takes(it)
            | Lie::SendsOneItem(it)
            | Lie::OmitsTheLastItem(it)
            | Lie::SendsGarbage(it)
            | Lie::IsBusy(it) => it,
        };
        question.count = match lie {
            Lie::SendsOneItem(_) => 1,
            Lie::OmitsTheLastItem(_) => (question.count - 1).max(1),
            _ => question.count,
        };
        let mut bytes = self.items.answer(question);
        if let Lie::SendsGarbage(_) = lie {
            *bytes.last_mut().unwrap() = 1;
        }
        let lasting = Duration::from_nanos((bytes.len() * 1_000_000_000 / self.bytes_per_s) as u64);
        self.free_at = self.free_at.max(self.now) + lasting;
        self.sent_bytes += bytes.len();
        if self.sent_bytes > 4 * MB {
            self.longest_queue = self.longest_queue.max(self.free_at.since(self.now));
        }
        let content = match lie {
            Lie::IsBusy(_) => Content::Busy,
            _ => Content::Bytes(bytes),
        };
        let at = self.free_at + self.round_trip / 100 * percent;
        self.answers.push((
            at,
            replier,
            Answer {
                executed: 0,
                content,
            },
        ));
    }

    async fn wait(&mut self, until: Time) {
        self.advance(until);
    }
}

/// Orders of about this many bytes.
fn orders(bytes: usize) -> [(&'static str, Lengths); 5] {
    let order = |length: fn(usize) -> usize| {
        let mut sum = 0;
        let fits = |length: &usize| {
            sum += length;
            sum <= bytes
        };
        Lengths((0..).map(length).take_while(fits).collect())
    };
    [
        ("even", order(|_| 100_000)),
        ("uneven", order(|at| 200 + (at * 7919 % 1000).pow(2) / 2)),
        ("longer than a piece", order(|_| PIECE_BYTES_MAX + 200)),
        ("huge", order(|_| 10 * MB)),
        ("growing", order(|at| if at < 5000 { 200 } else { 500_000 })),
    ]
}

#[test]
fn it_fills_a_long_link_and_spares_the_leader() {
    for (name, items) in orders(300 * MB) {
        let mut link = Link::new(&items, 240, 1000 * MB);
        let rate = link.rate(Bounds::CLIENT);
        println!(
            "{name}: {rate} B/s, {} B, {:?}",
            link.sent_bytes, link.questions
        );
        assert!(rate > 20 * MB, "{name}: {rate}");
        assert!(link.sent_bytes < 360 * MB, "{name}: {}", link.sent_bytes);
        assert_eq!(
            Vec::from_iter(link.questions.into_keys()),
            [1, 2, 3].map(NodeId)
        );
    }
}

#[test]
fn it_fills_a_narrow_link_without_a_long_queue() {
    for (name, items) in orders(40 * MB) {
        for bytes_per_s in [MB / 10, MB, 10 * MB] {
            let mut link = Link::new(&items, 40, bytes_per_s);
            let rate = link.rate(Bounds::CLIENT);
            println!(
                "{name}: {rate} of {bytes_per_s} B/s, {:?}",
                link.longest_queue
            );
            assert!(
                rate > bytes_per_s * 2 / 3,
                "{name}: {rate} of {bytes_per_s}"
            );
            assert!(
                link.longest_queue < MS * 3000,
                "{name}: {:?}",
                link.longest_queue
            );
        }
    }
}

#[test]
fn it_fills_a_link_that_has_become_longer() {
    let mut link = Link::new(&orders(300 * MB)[0].1, 240, 1000 * MB);
    link.surveyed = vec![(NodeId(1), MS), (NodeId(2), MS)];
    let rate = link.rate(Bounds::CLIENT);
    assert!(rate > 20 * MB, "{rate}");
}

#[test]
fn lost_answers_and_a_small_window_stop_nothing() {
    for (name, items) in orders(20 * MB) {
        let mut link = Link::new(&items, 2, 100 * MB);
        link.loses_every = 19;
        let window_bytes = 256 << 10;
        let rate = link.rate(Bounds {
            window_bytes,
            ..Bounds::CLIENT
        });
        println!("{name}: {rate} B/s");
        assert!(rate > MB, "{name}: {rate}");
    }
}

fn assert_that_liars_cost_at_most_twice(
    orders: &[(&str, Lengths)],
    round_trip_ms: u32,
    bounds: Bounds,
) {
    let timed = [
        Lie::Takes,
        Lie::SendsOneItem,
        Lie::OmitsTheLastItem,
        Lie::SendsGarbage,
        Lie::IsBusy,
        |it| Lie::Relapses(40, it),
    ];
    // Just in time.
    let latest = 149 + 2000 / round_trip_ms;
    let timed = timed
        .into_iter()
        .flat_map(|lie| [0, latest, latest + 95, 2 * latest, 290_000 / round_trip_ms].map(lie));
    let lies = timed.chain([1, 3, 20].map(Lie::Skips));
    for (name, items) in orders {
        let rate = |lie| {
            Link {
                lie,
                ..Link::new(items, round_trip_ms, 500 * MB)
            }
            .rate(bounds)
        };
        let (lied, lie) = lies
            .clone()
            .map(|lie| (rate(lie), lie))
            .min_by_key(|it| it.0)
            .unwrap();
        let percent = 100 * rate(Lie::None) / lied;
        println!("{name}, {round_trip_ms} ms: {percent} % beside {lie:?}");
        assert!(percent <= 200, "{name}: {percent} % beside {lie:?}");
    }
}

#[test]
fn a_liar_at_most_doubles_the_time() {
    assert_that_liars_cost_at_most_twice(&orders(60 * MB)[..1], 240, Bounds::CLIENT);
}

#[test]
fn a_liar_at_most_doubles_the_time_in_a_small_window() {
    let order = |count, length: fn(usize) -> usize| Lengths((0..count).map(length).collect());
    let orders = [
        ("tiny", order(1500, |_| 300)),
        ("uneven", order(150, |at| 200 + (at * 7919 % 256).pow(2))),
        (
            "with rare long ones",
            order(600, |at| if at % 37 < 3 { 60_000 } else { 300 }),
        ),
        ("as long as the window", order(15, |_| 200_000)),
    ];
    let window_bytes = 256 << 10;
    assert_that_liars_cost_at_most_twice(
        &orders,
        200,
        Bounds {
            window_bytes,
            ..Bounds::CLIENT
        },
    );
}

#[test]
#[ignore = "slow"]
fn a_liar_at_most_doubles_the_time_of_any_order_at_any_distance() {
    for round_trip_ms in [2, 20, 240] {
        for bounds in [Bounds::CLIENT, Bounds::NODE] {
            assert_that_liars_cost_at_most_twice(&orders(150 * MB), round_trip_ms, bounds);
        }
    }
}
