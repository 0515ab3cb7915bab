//! The offsets of a follower. It asks the learners for one, and counts from there. All its progress is
//! in its fields, so its futures may be dropped at any time.

use std::collections::VecDeque;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

use twostep_protocol::__private::Rule;

use super::cursor::Cursor;
use super::facade::Client;
use super::follow_error::FollowError;
use super::order_links::OrderLinks;
use crate::configuration::Configuration;
use crate::equal_answers::EqualAnswers;
use crate::execution::notes::{ExecutedDecree, Note};
use crate::execution::offsets::{OffsetAfter, Scale};
use crate::order::Learners;
use crate::order::inquiry::Inquiry;
use crate::order::links::{Asked, Timeout};
use crate::order::messages::{Answer, Content};
use crate::order::survey::{Survey, bytes_of};
use crate::types::Decree;

/// After this many surveys it stops waiting for busy and silent learners that might have the decree.
const FRUITLESS_MAX: u32 = 100;

#[derive(Debug, Default)]
pub(super) struct OffsetCount {
    scale: Option<Arc<Scale>>,
    /// A decree, and the offset of its first operation.
    next: Option<(u64, u64)>,
    /// The question in flight, with its decree and its epoch.
    survey: Option<((u64, u32), Survey)>,
    timeout: Timeout,
    /// Surveys in a row without a verdict.
    fruitless: u32,
}

impl UnwindSafe for OffsetCount {}
impl RefUnwindSafe for OffsetCount {}

impl OffsetCount {
    /// Whether these consecutive decrees need no [`prepare`](Self::prepare).
    pub fn knows(&self, client: &Client, held: &VecDeque<ExecutedDecree>) -> bool {
        let (first, last) = (&held[0].note, &held[held.len() - 1].note);
        let Some(scale) = &self.scale else {
            return !Rule::Records.holds_in(client.version()) && !is_of_later_epoch(client, last);
        };
        last.decree < scale.since || self.first_of(first.decree.max(scale.since)).is_some()
    }

    /// Learns the offsets of these decrees. It asks about their end, because the retention may have
    /// removed their beginning by now.
    pub async fn prepare(
        &mut self,
        client: &Client,
        links: &mut OrderLinks<'_>,
        held: &VecDeque<ExecutedDecree>,
    ) -> Result<(), FollowError> {
        let last = &held[held.len() - 1].note;
        // Nodes of earlier releases do not answer, so the client must know the version of each decree.
        while !Rule::Records.holds_in(client.version()) {
            if !is_of_later_epoch(client, last) {
                return Ok(());
            }
            client.reached_decree(Decree(last.decree)).await?;
            client.pause().await;
        }
        let OffsetAfter { offset, scale } = self.ask(client, links, last.decree).await?;
        let first = held[0].note.decree.max(scale.since);
        let counted = held.iter().rev().take_while(|it| it.note.decree >= first);
        let before = |after, one: &ExecutedDecree| scale.before(after, one.indexes().len() as u64);
        self.next = offset.map(|end| (first, counted.fold(end, before)));
        self.scale = Some(scale);
        Ok(())
    }

    pub fn first_of(&self, decree: u64) -> Option<u64> {
        let (_, offset) = self.next.filter(|(next, _)| *next == decree)?;
        Some(offset)
    }

    /// The follower has passed a decree with this many operations.
    pub fn pass(&mut self, decree: u64, operations: u64) {
        if let Some((first, scale)) = self.first_of(decree).zip(self.scale.as_ref()) {
            self.next = Some((decree + 1, scale.across(first + operations)));
        }
    }

    /// What follows the end of this decree.
    async fn ask(
        &mut self,
        client: &Client,
        links: &mut OrderLinks<'_>,
        decree: u64,
    ) -> Result<OffsetAfter, FollowError> {
        loop {
            let epoch = client.configuration();
            let about = (decree, epoch.epoch().0);
            self.survey.take_if(|(earlier, _)| *earlier != about);
            let (_, survey) = self.survey.get_or_insert_with(|| {
                let index = Cursor::END;
                let asked = Asked::Inquiry(Inquiry::OffsetAfter { decree, index });
                (about, Survey::new(links, epoch.learners(), asked))
            });
            let is_patient = self.fruitless < FRUITLESS_MAX;
            let is_enough = |answers: &_| verdict(answers, &epoch, decree, true).is_some();
            survey.settle(links, &mut self.timeout, is_enough).await;
            // The liars of one epoch may be a quorum of another.
            let is_same_epoch = client.configuration().epoch() == epoch.epoch();
            let found =
                verdict(&survey.answers, &epoch, decree, is_patient).filter(|_| is_same_epoch);
            self.survey = None;
            self.fruitless = self.fruitless.saturating_add(1) * u32::from(found.is_none());
            match found {
                Some(found) => return found,
                None => client.pause().await,
            }
        }
    }
}

fn verdict(
    answers: &EqualAnswers<Answer>,
    epoch: &Configuration,
    decree: u64,
    is_patient: bool,
) -> Option<Result<OffsetAfter, FollowError>> {
    let quorum = epoch.quorums().reply;
    let parse = |one| postcard::from_bytes::<OffsetAfter>(bytes_of(one)).ok();
    if let Some((found, _)) = answers.agreed(quorum, parse) {
        return Some(Ok(found));
    }
    if answers
        .senders(|one| one.content == Content::Withheld)
        .len()
        >= quorum
    {
        return Some(Err(FollowError::Withheld));
    }
    // A learner that has removed the next decree has no vote against those that may have it.
    let lacking = answers
        .senders(|one| matches!(one.content, Content::Lacks(_)))
        .len();
    let is_gone = lacking >= quorum && (!is_patient || epoch.learners().len() - lacking < quorum);
    is_gone.then_some(Err(FollowError::Gone(Decree(decree + 1))))
}

fn is_of_later_epoch(client: &Client, note: &Note) -> bool {
    let epoch = client.configuration();
    note.decree > epoch.base().0 && note.epoch > epoch.epoch().0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::testing::cluster;
    use crate::configuration::{Admission, Limits};
    use crate::quorum::FaultModel;
    use crate::serialization::prefixed;
    use crate::types::NodeId;

    #[test]
    fn no_liar_chooses_an_offset_or_ends_a_follower() {
        let epoch = cluster(FaultModel::Lean, 1, Admission::Signed, Limits::default());
        let says = |offset| {
            let scale = Arc::default();
            Content::Bytes(prefixed(&[], &OffsetAfter { offset, scale }))
        };
        let judge = |contents: &[Content], is_patient| {
            let answers = contents.iter().cloned().map(|content| Answer {
                executed: 9,
                content,
            });
            let answers = (0..).map(NodeId).zip(answers).collect();
            verdict(&answers, &epoch, 9, is_patient).map(|found| found.map(|it| it.offset))
        };
        let (truth, lacks) = (says(Some(70)), Content::Lacks(11));
        for lie in [says(Some(71)), says(None), Content::Withheld, lacks.clone()] {
            let answers = [lie, truth.clone(), lacks.clone(), truth.clone()];
            assert_eq!(judge(&answers[..3], true), None);
            assert_eq!(judge(&answers, true), Some(Ok(Some(70))));
        }
        let gone = Some(Err(FollowError::Gone(Decree(10))));
        assert_eq!(judge(&vec![lacks.clone(); 3], true), gone);
        assert_eq!(judge(&vec![lacks; 2], false), gone);
    }
}
