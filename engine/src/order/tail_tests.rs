//! What a follower does if its learners lie, are silent or lose messages.

use std::sync::Arc;

use super::*;
use crate::configuration::testing::cluster;
use crate::configuration::{Admission, PROTOCOL_VERSION};
use crate::execution::changes::Keys;
use crate::execution::link::digest_of_note;
use crate::execution::notes::Note;
use crate::message::batch::Batch;
use crate::order::awaited_change::{AwaitedChange, ChangeStep};
use crate::order::held::ChainVote;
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
        Follower::of(configuration.with_version(PROTOCOL_VERSION))
    }

    fn of(configuration: crate::configuration::Configuration) -> Follower {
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

    /// The message of a decree whose note is long enough to count as a long body.
    fn long_message(&self, decree: u64) -> Vec<u8> {
        let short = self.message(decree, 0);
        let mut note = Note::parse(&short[44..]).unwrap();
        let body = &short[44 + note.to_bytes().len()..];
        note.assembled = vec![(0, Arc::new(vec![7; 400_000]))];
        let note = note.to_bytes();
        [&short[..8], &digest_of_note(&note), &note, body].concat()
    }

    /// The three learners send what the follower has asked of them, and it takes all that.
    fn serve(&mut self, questions: &mut BTreeMap<NodeId, Held>, decree: u64) -> Option<NodeId> {
        for (node, question) in std::mem::take(&mut self.asked) {
            questions.insert(node, question);
            self.gets(node, decree.to_le_bytes().into());
        }
        let message = self.long_message(decree);
        let mut source = None;
        for (node, question) in questions {
            let Held::Decrees {
                below,
                has_bodies,
                stripe,
                ..
            } = *question
            else {
                panic!("{question:?}");
            };
            if decree < below {
                let is_source = has_bodies && stripe.has(decree);
                assert!(!is_source || source.replace(*node).is_none(), "two bodies");
                self.gets(
                    *node,
                    message[..if is_source { message.len() } else { 44 }].into(),
                );
            }
        }
        assert_eq!(self.step(), format!("[{decree}]"));
        source
    }

    fn gets_tentative(&mut self, node: NodeId, vote: ChainVote, time: u64) {
        let head = Head {
            decree: 1,
            vote: Some(vote),
        }
        .to_bytes();
        let message = self.message(1, time);
        let end = if node == self.source {
            message.len()
        } else {
            44
        };
        self.gets(node, [&head, &message[8..end]].concat());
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
    follower.tail.patience.wait = ONE_WAY * 16;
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
        follower.tail.patience.wait = patience;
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
fn a_learner_that_skips_a_decree_starts_over() {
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
fn a_watch_continues_with_a_substitute_for_a_silent_learner() {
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
fn the_leader_is_not_a_source_while_another_learner_can_be() {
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

const VOTE: ChainVote = ChainVote {
    epoch: 0,
    regency: 0,
    chain: [1; 32],
};

#[test]
fn a_tentative_note_needs_equal_votes_of_all_but_f_acceptors() {
    let epoch = 1;
    let regency = 1;
    let chain = [2; 32];
    for (third, expected) in [
        (VOTE, "[1]"),
        (ChainVote { epoch, ..VOTE }, "wait"),
        (ChainVote { regency, ..VOTE }, "wait"),
        (ChainVote { chain, ..VOTE }, "wait"),
    ] {
        let mut follower = Follower::current();
        let [first, second] = follower.others;
        follower.gets_tentative(follower.source, VOTE, 0);
        follower.gets_tentative(first, VOTE, 0);
        follower.now = follower.now + ONE_WAY * 100;
        assert_eq!(follower.step(), "wait", "f+1 notes may be undone");
        follower.gets_tentative(second, third, 0);
        assert_eq!(follower.step(), expected);
    }
}

#[test]
fn a_voter_cannot_choose_the_note() {
    let mut follower = Follower::current();
    follower.gets_tentative(follower.source, VOTE, 7);
    for node in follower.others {
        follower.gets_tentative(node, VOTE, 0);
    }
    assert_eq!(follower.step(), "wait");
    follower.now = follower.now + ONE_WAY * 4;
    assert_eq!(follower.step(), "Read", "it fetches the body of the others");
    assert!(follower.reader.is_fetching());
}

#[test]
fn with_a_silent_learner_the_leader_votes_or_the_decision_brings_the_decree() {
    for has_leader_voted in [true, false] {
        let mut follower = Follower::current();
        let other = follower.others[0];
        follower.gets_tentative(follower.source, VOTE, 0);
        follower.gets_tentative(other, VOTE, 0);
        assert_eq!(follower.step(), "wait");
        assert!(follower.asked.iter().any(|one| one.0 == NodeId(0)));
        if has_leader_voted {
            follower.gets_tentative(NodeId(0), VOTE, 0);
        } else {
            // The source does not send the body again.
            follower.gets_digest(follower.source, 1);
            assert_eq!(follower.step(), "wait", "it counts once");
            follower.gets_digest(other, 1);
        }
        assert_eq!(follower.step(), "[1]");
    }
}

#[test]
fn a_learner_that_has_decided_counts_as_a_voter_for_its_own_note() {
    for (time, expected) in [(0, "[1]"), (7, "wait")] {
        let mut follower = Follower::current();
        let [first, second] = follower.others;
        follower.gets_tentative(follower.source, VOTE, 0);
        follower.gets_tentative(first, VOTE, 0);
        follower.gets(second, follower.message(1, time)[..44].into());
        assert_eq!(follower.step(), expected);
    }
}

#[test]
fn long_bodies_come_from_all_learners_but_the_leader_unless_nodes_may_be_old() {
    for (version, expected) in [(PROTOCOL_VERSION, vec![10; 3]), (4, vec![30])] {
        let configuration = cluster(FaultModel::Lean, 1, Admission::Signed, Limits::default());
        let mut follower = Follower::of(configuration.with_version(version));
        follower.tail.subscription.renew();
        follower.step();
        let (mut questions, mut bodies) = (BTreeMap::new(), BTreeMap::<NodeId, u32>::new());
        for decree in 1..=31 {
            let source = follower.serve(&mut questions, decree).unwrap();
            *bodies.entry(source).or_default() += u32::from(decree > 1);
        }
        assert_eq!(Vec::from_iter(bodies.into_values()), expected);
    }
}

/// Any renewal ends the window where the present length of the bodies puts it.
#[test]
fn a_window_that_shrinks_is_renewed_before_it_ends() {
    let mut follower = Follower::current();
    follower.tail.bytes_each = 100;
    follower.tail.renews_at = 0;
    follower.step();
    let mut questions = BTreeMap::new();
    for decree in 1..100 {
        if decree == 10 {
            follower.tail.subscription.renew();
        }
        follower.serve(&mut questions, decree);
    }
}

/// A follower that gets long bodies from three sources, and is at decree 5.
fn with_three_sources() -> (Follower, BTreeMap<NodeId, Held>) {
    let mut follower = Follower::current();
    let mut questions = BTreeMap::new();
    follower.tail.subscription.renew();
    follower.step();
    for decree in 1..5 {
        follower.serve(&mut questions, decree);
    }
    assert_eq!(follower.tail.sources.all().len(), 3);
    (follower, questions)
}

#[test]
fn a_liar_that_drops_the_question_repeatedly_changes_the_turns_once() {
    let (mut follower, _) = with_three_sources();
    for _ in 0..10 {
        follower.tail.on_answer(NodeId(3), None, follower.now);
        follower.step();
        follower.gets(NodeId(3), 5_u64.to_le_bytes().into());
        follower.step();
        assert!(follower.tail.sources.all().iter().eq([1, 2].map(NodeId)));
    }
}

#[test]
fn the_failure_of_one_source_does_not_prolong_the_suspension_of_another() {
    let (mut follower, _) = with_three_sources();
    let (sources, start) = (&mut follower.tail.sources, follower.now);
    let sound = sources.all();
    sources.suspend(NodeId(1), start);
    sources.suspend(NodeId(2), start + Duration::from_secs(9));
    sources.choose(sound, NodeId(0), true, start + Duration::from_secs(10));
    assert!(sources.all().iter().eq([1, 3].map(NodeId)));
}

/// The bodies of the other sources come at once, and wait behind those of the liar.
#[test]
fn a_source_that_sends_each_body_just_in_time_does_not_keep_the_wait_long() {
    let (mut follower, _) = with_three_sources();
    let liar = follower.tail.sources.of(5).unwrap();
    let delay = ONE_WAY * 50;
    follower.tail.patience.wait = delay * 2;
    let is_suspended = (5..60).step_by(3).any(|first| {
        for decree in first..first + 3 {
            let message = follower.long_message(decree);
            let source = follower.tail.sources.of(decree);
            for node in [1, 2, 3].map(NodeId) {
                let has_body = Some(node) == source && node != liar;
                let end = if has_body { message.len() } else { 44 };
                follower.gets(node, message[..end].into());
            }
        }
        follower.now = follower.now + delay;
        if follower.step() == "Read" {
            return true;
        }
        follower.gets(liar, follower.long_message(first));
        assert_eq!(
            follower.step(),
            format!("{:?}", [0, 1, 2].map(|it| first + it))
        );
        for (node, _) in std::mem::take(&mut follower.asked) {
            follower.gets(node, (first + 3).to_le_bytes().into());
        }
        false
    });
    assert!(is_suspended && !follower.tail.sources.all().contains(liar));
}

#[test]
fn the_bodies_of_a_liar_leave_room_for_those_of_the_others() {
    let (mut follower, mut questions) = with_three_sources();
    let liar = follower.tail.sources.of(7).unwrap();
    for decree in 500..600 {
        follower.gets(liar, follower.long_message(decree));
    }
    assert!(follower.tail.held_bytes() < 2 * WINDOW_BYTES);
    for decree in [5, 6] {
        follower.serve(&mut questions, decree);
    }
}

#[test]
fn a_source_may_replace_a_tentative_body_that_was_not_decided() {
    let mut follower = Follower::current();
    follower.gets_tentative(follower.source, VOTE, 7);
    for node in follower.others {
        follower.gets_digest(node, 1);
    }
    assert_eq!(follower.step(), "wait");
    follower.gets(follower.source, follower.message(1, 0));
    assert_eq!(follower.step(), "[1]");
    assert_eq!(follower.tail.sources.of(2), Some(follower.source));
}
