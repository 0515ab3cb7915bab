//! What a reader does while its survey cannot end.

use std::sync::Arc;

use futures_util::FutureExt;

use super::*;
use crate::configuration::testing::cluster;
use crate::configuration::{Admission, Limits};
use crate::execution::link::digest_of_note;
use crate::execution::notes::Note;
use crate::message::batch::Batch;
use crate::order::links::{Asked, Replier, TIMEOUT_MIN};
use crate::order::messages::Topic;
use crate::order::messages::{Answer, Content};
use crate::order::subscription::View;
use crate::quorum::FaultModel;

/// Nodes 1 and 2 agree on decree 1. Only the silent node 3 could confirm decree 2.
#[test]
fn it_takes_agreed_decrees_while_a_silent_learner_might_have_more() {
    let epoch = cluster(FaultModel::Lean, 1, Admission::Signed, Limits::default());
    let mut links = UnevenLearners {
        view: (Arc::new(epoch), NodeId(0)),
        executed: [Some(0), Some(1), Some(2), None],
        removed_at: [Time(u64::MAX); 4],
        now: Time(0),
        unanswered: Vec::new(),
        has_answered: false,
    };
    let mut reader = Reader::new(1, 0);
    let read = drive(&mut links, |links| reader.step(links, true));
    let decrees = read.now_or_never().unwrap().unwrap();
    assert_eq!(Vec::from_iter(decrees.iter().map(|it| it.note.decree)), [1]);
    assert!(links.now < Time(0) + TIMEOUT_MIN, "{:?}", links.now);
}

#[test]
fn it_does_not_wait_for_a_silent_learner_once_the_last_other_one_has_removed_the_decree() {
    let epoch = cluster(FaultModel::Lean, 1, Admission::Signed, Limits::default());
    let later = Time(0) + TIMEOUT_MIN / 6;
    let mut links = UnevenLearners {
        view: (Arc::new(epoch), NodeId(0)),
        executed: [Some(2), Some(2), Some(2), None],
        removed_at: [Time(0), Time(0), later, Time(0)],
        now: Time(0),
        unanswered: Vec::new(),
        has_answered: false,
    };
    let located = Reader::new(1, 0).locate(&mut links).now_or_never();
    assert_eq!(located, Some(Err(Missing::Gone { kept_from: 2 })));
    assert!(links.now < Time(0) + TIMEOUT_MIN, "{:?}", links.now);
}

/// Learners with empty decrees, who answer at once or never.
struct UnevenLearners {
    view: View,
    /// By node. None for a silent one.
    executed: [Option<u64>; 4],
    /// By node: when it removes decree 1.
    removed_at: [Time; 4],
    now: Time,
    /// Dropping these would tell the reader that no answer comes.
    unanswered: Vec<Replier>,
    has_answered: bool,
}

impl UnevenLearners {
    fn entry(&self, topic: Topic, decree: u64) -> Vec<u8> {
        let batch = Batch::noop(&self.view.0.scope());
        let note = Note {
            decree,
            cluster: self.view.0.cluster().0,
            value: batch.value().0.0,
            ..Note::default()
        };
        let note = note.to_bytes();
        if topic == Topic::Digests {
            return digest_of_note(&note).to_vec();
        }
        let body_bytes = u32::try_from(batch.body().len()).unwrap();
        [&body_bytes.to_le_bytes()[..], &note, batch.body()].concat()
    }
}

impl Links for UnevenLearners {
    fn view(&self) -> View {
        self.view.clone()
    }

    fn now(&self) -> Time {
        self.now
    }

    fn send(&mut self, node: NodeId, asked: Asked, replier: Replier) {
        let Asked::Question(question) = asked else {
            panic!("a reader has no inquiries");
        };
        let Some(executed) = self.executed[usize::from(node.0)] else {
            return self.unanswered.push(replier);
        };
        let decrees = question.decree..(question.decree + question.count).min(executed + 1);
        let bytes = decrees.flat_map(|decree| self.entry(question.topic, decree));
        let content = match question.decree == 1 && self.now >= self.removed_at[usize::from(node.0)]
        {
            true => Content::Lacks(2),
            false => Content::Bytes(bytes.collect()),
        };
        replier.reply(Answer { executed, content }, self.now);
        self.has_answered = true;
    }

    async fn wait(&mut self, until: Time) {
        if !std::mem::take(&mut self.has_answered) {
            self.now = until;
        }
    }
}
