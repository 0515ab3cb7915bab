//! Finds the true summaries of decrees, from a known one backwards. Any learner may lie.
//!
//! A summary is true if its digest is the results of its decree, or if f+1 learners sent it. Its link
//! then names the results of the decree before.
//!
//! A row of summaries ends where a correct learner ends it. So no liar can make the rows short.

use std::collections::VecDeque;
use std::ops::Range;

use super::inquiry::Inquiry;
use super::links::{Asked, Links, Timeout};
use super::messages::{Answer, DECREES_MAX, PIECE_BYTES_MAX};
use super::survey::{Survey, bytes_of};
use crate::equal_answers::EqualAnswers;
use crate::execution::link::Summary;
use crate::types::{Digest, NodeSet};

/// The most surveys in flight. A node of release 0.3.0 drops the fifth question of a peer.
const SURVEYS_MAX: usize = 4;

/// The size of a quorum, and the results of the newest decree if they are known.
type Known = (usize, Option<Digest>);

pub(crate) struct Summaries {
    /// The decrees that are left.
    pub range: Range<u64>,
    /// Those of the last of them.
    results: Option<Digest>,
    /// Each with the end of its decrees, and the quorum of its epoch.
    surveys: VecDeque<(u64, usize, Survey)>,
    /// The length of the last row.
    stride: u64,
    /// As in [`Survey`].
    pub patient_for: usize,
}

impl Summaries {
    /// `results`: those of the last decree of `range`, if they are known.
    pub fn new(range: Range<u64>, results: Option<Digest>) -> Summaries {
        Summaries {
            range,
            results,
            surveys: VecDeque::new(),
            stride: 0,
            patient_for: usize::MAX,
        }
    }

    /// Asks `nodes` for the last decrees that are left. Returns the true summaries, the newest first, each
    /// with the learners that have sent it.
    pub async fn next_row(
        &mut self,
        links: &mut impl Links,
        nodes: NodeSet,
        timeout: &mut Timeout,
    ) -> Vec<(Summary, NodeSet)> {
        self.begin_surveys(links, nodes);
        let Some((below, quorum, mut survey)) = self.surveys.pop_front() else {
            return Vec::new();
        };
        survey.patient_for = self.patient_for;
        assert_eq!(below, self.range.end, "surveys leave no gap");
        let wanted = DECREES_MAX.min(below - self.range.start);
        let (wanted, known) = (
            usize::try_from(wanted).expect("a row is short"),
            (quorum, self.results),
        );
        survey
            .settle(links, timeout, |answers| is_settled(answers, known, wanted))
            .await;
        if self.results.is_none() {
            survey.linger(links).await;
        }
        let found = Vec::from_iter(row(&survey.answers, known).take(wanted));
        if let Some((oldest, _)) = found.last() {
            self.results = oldest.link.map(|link| link.before);
        }
        if std::mem::replace(&mut self.stride, found.len() as u64) != self.stride {
            self.surveys.clear();
        }
        self.range.end -= self.stride;
        found
    }

    fn begin_surveys(&mut self, links: &mut impl Links, nodes: NodeSet) {
        let (epoch, _) = links.view();
        // A long repair may have chosen its nodes in an earlier epoch, which tolerated more liars.
        let nodes = nodes.minus(nodes.minus(epoch.learners()));
        let most = if self.stride == DECREES_MAX {
            SURVEYS_MAX
        } else {
            1
        };
        for ahead in self.surveys.len()..most {
            let below = self.range.end.saturating_sub(ahead as u64 * self.stride);
            if below > self.range.start {
                let survey =
                    Survey::new(links, nodes, Asked::Inquiry(Inquiry::Summaries { below }));
                self.surveys
                    .push_back((below, epoch.quorums().reply, survey));
            }
        }
    }
}

/// Whether further answers are not worth waiting for.
fn is_settled(answers: &EqualAnswers<Answer>, known: Known, wanted: usize) -> bool {
    let (mut count, mut notes) = (0, 0);
    for (summary, _) in row(answers, known).take(wanted) {
        // A liar that answers first must not take the link away, which the others would agree on.
        let sent = |answer: &Answer| summary_at(answer, count) == Some(summary);
        if summary.link.is_none() && answers.senders(sent).len() < known.0 {
            return false;
        }
        count += 1;
        notes += summary.bytes() - u64::from(summary.body_bytes);
    }
    let ends_within = |one: &Answer| (1..=count * Summary::BYTES).contains(&bytes_of(one).len());
    count == wanted
        || notes > PIECE_BYTES_MAX as u64
        || answers.senders(ends_within).len() >= known.0
}

fn row(
    answers: &EqualAnswers<Answer>,
    (quorum, mut results): Known,
) -> impl Iterator<Item = (Summary, NodeSet)> {
    (0..).map_while(move |place| {
        let (summary, senders) = proven(answers, place, (quorum, results))?;
        results = summary.link.map(|link| link.before);
        Some((summary, senders))
    })
}

fn summary_at(answer: &Answer, place: usize) -> Option<Summary> {
    Summary::parse(bytes_of(answer).chunks(Summary::BYTES).nth(place)?)
}

fn proven(
    answers: &EqualAnswers<Answer>,
    place: usize,
    (quorum, results): Known,
) -> Option<(Summary, NodeSet)> {
    let at = |answer: &Answer| summary_at(answer, place);
    let mut sent = answers.iter().filter_map(at);
    let linked = results.and_then(|known| sent.find(|one| one.results() == Some(known)));
    // A learner that had diverged has the right notes, but other links.
    let unlinked = |summary| Summary {
        link: None,
        ..summary
    };
    let agreed = || {
        let whole = answers.agreed(quorum, at);
        whole.or_else(|| answers.agreed(quorum, |one| at(one).map(unlinked)))
    };
    let summary = linked.or_else(|| Some(agreed()?.0))?;
    let has_note = |one: &Answer| at(one).is_some_and(|one| one.note == summary.note);
    Some((summary, answers.senders(has_note)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt;

    use super::*;
    use crate::configuration::testing::cluster;
    use crate::configuration::{Admission, Configuration, Limits};
    use crate::execution::link::Link;
    use crate::order::links::Replier;
    use crate::order::messages::Content;
    use crate::quorum::FaultModel;
    use crate::types::{NodeId, Time};

    fn summary(note: u8, outcome: u8) -> Summary {
        let (before, outcome) = (Digest([7; 32]), Digest([outcome; 32]));
        Summary {
            note: std::array::from_fn(|at| if at <= 32 { note } else { 0 }),
            body_bytes: 1,
            link: Some(Link { before, outcome }),
        }
    }

    fn answer(row: &[Summary]) -> Answer {
        Answer {
            executed: 1,
            content: Content::Bytes(row.iter().flat_map(|one| one.to_bytes()).collect()),
        }
    }

    fn answers(sent: &[Summary]) -> EqualAnswers<Answer> {
        let answers = sent.iter().map(|one| answer(&[*one]));
        (0..).map(NodeId).zip(answers).collect()
    }

    fn judge(sent: &[Summary], results: Option<Digest>) -> Option<(Summary, usize)> {
        proven(&answers(sent), 0, (2, results)).map(|(one, senders)| (one, senders.len()))
    }

    /// All nodes send the same summary. Only the first four are learners.
    struct Unanimous;

    impl Links for Unanimous {
        fn view(&self) -> (Arc<Configuration>, NodeId) {
            let epoch = cluster(FaultModel::Fab, 1, Admission::Mac, Limits::default());
            (Arc::new(epoch), NodeId(0))
        }

        fn now(&self) -> Time {
            Time(0)
        }

        fn send(&mut self, _: NodeId, _: Asked, replier: Replier) {
            replier.reply(answer(&[summary(1, 1)]), Time(0));
        }

        async fn wait(&mut self, _: Time) {}
    }

    #[test]
    fn a_short_row_of_one_learner_ends_no_survey() {
        let (older, mut newer) = (summary(1, 1), summary(2, 1));
        newer.link.as_mut().unwrap().before = older.results().unwrap();
        let settles = |rows: &[&[Summary]]| {
            let answers = (0..).map(NodeId).zip(rows.iter().map(|row| answer(row)));
            is_settled(&answers.collect(), (2, newer.results()), 2)
        };
        assert!(!settles(&[&[newer], &[]]));
        assert!(settles(&[&[newer], &[newer]]));
        assert!(settles(&[&[newer, older]]));
    }

    #[test]
    fn a_former_learner_has_no_vote() {
        let proven_by = |nodes: [u16; 2]| {
            let nodes = nodes.into_iter().map(NodeId).collect();
            Summaries::new(1..2, None)
                .next_row(&mut Unanimous, nodes, &mut Timeout::default())
                .now_or_never()
                .unwrap()
                .len()
        };
        assert_eq!([proven_by([2, 3]), proven_by([3, 4])], [1, 0]);
    }

    #[test]
    fn one_copy_that_leads_to_the_known_results_outweighs_all_others() {
        let (truth, lie) = (summary(1, 1), summary(2, 1));
        assert_eq!(judge(&[lie, lie, truth], truth.results()), Some((truth, 1)));
        assert_eq!(judge(&[lie], truth.results()), None);
    }

    #[test]
    fn without_known_results_it_takes_a_quorum_and_only_the_links_that_are_agreed() {
        let (truth, diverged) = (summary(1, 1), summary(1, 2));
        assert_eq!(judge(&[truth, summary(2, 1)], None), None);
        assert_eq!(judge(&[diverged, truth, truth], None), Some((truth, 3)));
        let (agreed, _) = judge(&[diverged, truth], None).unwrap();
        assert_eq!((agreed.note, agreed.link), (truth.note, None));
        assert!(!is_settled(&answers(&[diverged, truth]), (2, None), 1));
        assert!(is_settled(
            &answers(&[diverged, truth, truth]),
            (2, None),
            1
        ));
    }
}
