//! What a follower does if its learners lie, are silent or lose messages.

use std::sync::Arc;

use super::*;
use crate::configuration::Admission;
use crate::configuration::testing::cluster;
use crate::execution::changes::Keys;
use crate::execution::link::digest_of_note;
use crate::execution::notes::Note;
use crate::message::batch::Batch;
use crate::order::awaited_change::{AwaitedChange, ChangeStep};
use crate::order::messages::Content;
use crate::quorum::FaultModel;

const ONE_WAY: Duration = Duration::from_millis(10);

struct Follower {
    view: View,
    tail: Tail,
    reader: Reader,
    now: Time,
    asked: Vec<(NodeId, Held)>,
    source: NodeId,
    others: [NodeId; 2],
}

impl Follower {
    /// Three learners hold its question. Node 0 leads.
    fn current() -> Follower {
        let configuration = cluster(FaultModel::Lean, 1, Admission::Signed, Limits::default());
        let reader = Reader::new(1, 0);
        let mut follower = Follower {
            view: (Arc::new(configuration), NodeId(0)),
            tail: Tail::new(&reader),
            reader,
            now: Time(1),
            asked: Vec::new(),
            source: NodeId(0),
            others: [NodeId(0); 2],
        };
        assert_eq!(follower.step(), "wait");
        follower.source = follower.asked_for_bodies().unwrap();
        let nodes: Vec<NodeId> = follower.asked.drain(..).map(|one| one.0).collect();
        assert_eq!(nodes, [1, 2, 3].map(NodeId));
        let others = nodes
            .iter()
            .copied()
            .filter(|node| *node != follower.source);
        follower.others = Vec::from_iter(others).try_into().unwrap();
        follower.now = follower.now + ONE_WAY * 2;
        nodes
            .into_iter()
            .for_each(|node| follower.gets(node, 1_u64.to_le_bytes().into()));
        assert_eq!(
            (follower.step(), follower.reader.reached),
            ("[]".to_owned(), Some(0))
        );
        follower
    }

    fn asked_for_bodies(&self) -> Option<NodeId> {
        let wants_bodies = |one: &&(NodeId, Held)| {
            matches!(
                one.1,
                Held::Decrees {
                    has_bodies: true,
                    ..
                }
            )
        };
        self.asked.iter().find(wants_bodies).map(|one| one.0)
    }

    fn step(&mut self) -> String {
        let ask = |node, question| self.asked.push((node, question));
        match self
            .tail
            .step(&mut self.reader, (&self.view, self.now), ask)
        {
            TailStep::Decrees(all) => format!(
                "{:?}",
                Vec::from_iter(all.iter().map(|one| one.note.decree))
            ),
            TailStep::Wait(until) if until > self.now => "wait".to_owned(),
            step => format!("{step:?}"),
        }
    }

    fn gets(&mut self, node: NodeId, bytes: Vec<u8>) {
        let (executed, content) = (0, Content::Bytes(bytes));
        self.tail
            .on_answer(node, Some(Answer { executed, content }), self.now);
    }

    /// Liars tell another `time`.
    fn message(&self, decree: u64, time: u64) -> Vec<u8> {
        let batch = Batch::noop(&self.view.0.scope());
        let note = Note {
            decree,
            time,
            cluster: self.view.0.cluster().0,
            value: batch.value().0.0,
            ..Note::default()
        };
        let note = note.to_bytes();
        [
            &decree.to_le_bytes()[..],
            &digest_of_note(&note),
            &note,
            batch.body(),
        ]
        .concat()
    }

    fn gets_digest(&mut self, node: NodeId, decree: u64) {
        self.gets(node, self.message(decree, 0)[..44].into());
    }
}

#[test]
fn decrees_come_without_a_question_between_them() {
    let mut follower = Follower::current();
    for decree in 1..10 {
        follower.gets(follower.source, follower.message(decree, 0));
        assert_eq!(follower.step(), "wait", "one learner may lie");
        follower.gets_digest(follower.others[0], decree);
        assert_eq!(follower.step(), format!("[{decree}]"));
    }
    assert_eq!(
        (follower.asked.len(), follower.reader.next_decree()),
        (0, 10)
    );
}

#[test]
fn a_source_that_lies_is_replaced_at_once_and_a_silent_one_after_two_round_trips() {
    for is_silent in [false, true] {
        let mut follower = Follower::current();
        follower
            .others
            .into_iter()
            .for_each(|node| follower.gets_digest(node, 1));
        if is_silent {
            assert_eq!(follower.step(), "wait");
            follower.now = follower.now + ONE_WAY * 4;
        } else {
            follower.gets(follower.source, follower.message(1, 7));
        }
        assert_eq!(follower.step(), "Read");
        assert!(follower.reader.is_fetching());
        assert!(
            follower
                .others
                .contains(&follower.asked_for_bodies().unwrap())
        );
    }
}

/// On a slow link, the digests of other learners overtake each long body.
#[test]
fn quick_small_bodies_do_not_make_it_fetch_each_long_one_twice() {
    let mut follower = Follower::current();
    follower.tail.patience = ONE_WAY * 16;
    for decree in 1..=300 {
        for node in follower.others {
            follower.gets_digest(node, decree);
        }
        let takes = if decree % 50 == 0 { 8 } else { 0 };
        follower.now = follower.now + ONE_WAY * takes;
        assert_eq!(follower.step(), "wait", "decree {decree}");
        follower.gets(follower.source, follower.message(decree, 0));
        assert_eq!(follower.step(), format!("[{decree}]"));
    }
}

#[test]
fn a_source_may_work_off_a_queue_only_on_a_link_that_has_been_slow() {
    for (patience, expected) in [(PAUSE, 1), (ONE_WAY * 8, 20)] {
        let mut follower = Follower::current();
        follower.tail.patience = patience;
        for decree in 1..=20 {
            for node in follower.others {
                follower.gets_digest(node, decree);
            }
        }
        let taken = (1..=20).take_while(|decree| {
            follower.now = follower.now + ONE_WAY * 3;
            let waits = follower.step() == "wait";
            follower.gets(follower.source, follower.message(*decree, 0));
            waits && follower.step() == format!("[{decree}]")
        });
        assert_eq!(taken.count(), expected);
    }
}

#[test]
fn a_learner_that_skips_a_decree_begins_anew() {
    let mut follower = Follower::current();
    follower.gets_digest(follower.others[0], 2);
    assert_eq!(follower.step(), "wait");
    let [
        (
            node,
            Held::Decrees {
                from: 1,
                is_anew: true,
                ..
            },
        ),
    ] = follower.asked[..]
    else {
        panic!("{:?}", follower.asked);
    };
    assert_eq!(node, follower.others[0]);
}

#[test]
fn it_polls_only_while_too_few_learners_hold_its_question() {
    let mut follower = Follower::current();
    let [first, second] = follower.others;
    for (node, expected) in [(first, "wait"), (second, "wait"), (NodeId(0), "Read")] {
        follower.tail.on_answer(node, None, follower.now);
        assert_eq!(follower.step(), "wait");
        follower.now = follower.now + POLL_PAUSE_MAX;
        assert_eq!(follower.step(), expected);
    }
}

#[test]
fn the_leader_holds_the_question_only_while_another_learner_fails() {
    let mut follower = Follower::current();
    let of_leader = |follower: &mut Follower| {
        follower.step();
        let asked = follower.asked.drain(..).filter(|one| one.0 == NodeId(0));
        Vec::from_iter(asked.map(|(_, question)| question == Held::End))
    };
    let (node, now) = (follower.others[0], follower.now);
    follower.tail.on_answer(node, None, now);
    assert_eq!(of_leader(&mut follower), [false]);
    follower.gets(node, 1_u64.to_le_bytes().into());
    assert_eq!(of_leader(&mut follower), [false; 0]);
    follower.now = now + RENEW_EVERY;
    assert_eq!(of_leader(&mut follower), [true]);
}

#[test]
fn a_liar_that_claims_a_decree_causes_few_polls() {
    let (mut follower, mut polls) = (Follower::current(), 0);
    for _ in 0..1000 {
        follower.gets_digest(follower.others[0], 1);
        follower.now = follower.now + ONE_WAY;
        polls += u32::from(follower.step() == "Read");
        for (node, _) in std::mem::take(&mut follower.asked) {
            follower.gets(node, 1_u64.to_le_bytes().into());
        }
    }
    assert!((1..12).contains(&polls), "{polls}");
}

#[test]
fn a_source_that_falls_behind_little_by_little_is_replaced() {
    let mut follower = Follower::current();
    for decree in 1..10 {
        follower
            .others
            .into_iter()
            .for_each(|node| follower.gets_digest(node, decree));
    }
    for (decree, expected) in [(1, "wait"), (2, "Read")] {
        follower.now = follower.now + ONE_WAY * 3;
        follower.gets(follower.source, follower.message(decree, 0));
        assert_eq!(
            [follower.step(), follower.step()],
            [&format!("[{decree}]"), expected]
        );
    }
}

/// The one that holds the question may be cut off from the other nodes.
#[test]
fn in_mode_crash_followers_and_watches_do_not_rely_on_one_learner() {
    let configuration = cluster(FaultModel::Crash, 1, Admission::Link, Limits::default());
    let view = (Arc::new(configuration), NodeId(0));
    let (mut reader, keys) = (Reader::new(1, 0), Keys::new(0, b"", false));
    let (mut tail, mut watch) = (Tail::new(&reader), AwaitedChange::new(keys, 0, 0));
    let (mut now, executed) = (Time(1), 0);
    for (refuses, polls) in [(None, false), (Some(2), false), (Some(0), true)] {
        if let Some(node) = refuses.map(NodeId) {
            let content = Content::Busy;
            let answer = Some(Answer { executed, content });
            tail.on_answer(node, answer.clone(), now);
            watch.on_answer(node, answer, now);
        }
        tail.step(&mut reader, (&view, now), |_, _| {});
        now = now + POLL_PAUSE_MAX;
        let step = tail.step(&mut reader, (&view, now), |_, _| {});
        assert_eq!(matches!(step, TailStep::Read), polls);
        assert_eq!(watch.step(&view, now, |_, _| {}) == ChangeStep::Poll, polls);
    }
}

#[test]
fn a_watch_goes_on_with_a_substitute_for_a_silent_learner() {
    let configuration = cluster(FaultModel::Crash, 1, Admission::Link, Limits::default());
    let (view, now) = ((Arc::new(configuration), NodeId(0)), Time(1));
    let mut watch = AwaitedChange::new(Keys::new(0, b"", false), 0, 0);
    watch.step(&view, now, |_, _| {});
    let (executed, content) = (0, Content::Bytes(1_u64.to_le_bytes().into()));
    watch.on_answer(NodeId(1), Some(Answer { executed, content }), now);
    let mut asked = Vec::new();
    let step = watch.step(&view, now + RENEW_EVERY, |node, _| asked.push(node));
    assert!(matches!(step, ChangeStep::Wait(_)) && asked.contains(&NodeId(0)));
}

#[test]
fn the_leader_is_no_source_while_another_learner_can_be() {
    let mut follower = Follower::current();
    follower.tail.on_answer(follower.source, None, follower.now);
    follower.step();
    for _ in 0..6 {
        let source = follower.tail.sources.of(1).unwrap();
        follower.tail.sources.suspend(source, follower.now);
        follower.step();
        let next = follower.tail.sources.of(1).unwrap();
        assert!(next != source && follower.others.contains(&next));
    }
}
