//! Finds the true summaries of decrees, from a known one backwards. Any learner may lie.
//!
//! A summary is true if its digest is the results of its decree, or if f+1 learners sent it. Its link
//! then names the results of the decree before.

use super::inquiry::{Holders, Inquiry, inquire_all};
use super::messages::Content;
use crate::equal_answers::EqualAnswers;
use crate::execution::link::Summary;
use crate::types::{Digest, NodeSet};

/// Asks `nodes` for the decrees below `below`. `results`: those of the first of them, if they are known.
/// Returns the true ones, the newest first, each with the learners that say they have its decree.
pub(crate) async fn summaries_below(
    holders: &impl Holders,
    nodes: NodeSet,
    (below, results): (u64, Option<Digest>),
) -> Vec<(Summary, NodeSet)> {
    let (epoch, _) = holders.view();
    // A long repair may have chosen its nodes in an earlier epoch, which tolerated more liars.
    let nodes = nodes
        .iter()
        .filter(|node| epoch.learners().contains(*node))
        .collect();
    let quorum = epoch.quorums().reply;
    let is_proven = |answers: &_| is_settled(answers, (quorum, results));
    let answers = inquire_all(holders, (nodes, Inquiry::Summaries { below }), is_proven).await;
    let (mut found, mut results) = (Vec::new(), results);
    while let Some((summary, senders)) = proven(&answers, found.len(), (quorum, results)) {
        results = summary.link.map(|link| link.before);
        found.push((summary, senders));
    }
    found
}

/// A liar that answers first must not take the link away, which the others would agree on.
fn is_settled(answers: &EqualAnswers<Content>, known: (usize, Option<Digest>)) -> bool {
    proven(answers, 0, known).is_some_and(|(summary, _)| {
        let sent = |answer: &Content| summary_at(answer, 0) == Some(summary);
        summary.link.is_some() || answers.senders(sent).len() >= known.0
    })
}

fn summary_at(answer: &Content, place: usize) -> Option<Summary> {
    match answer {
        Content::Bytes(bytes) => Summary::parse(bytes.chunks(Summary::BYTES).nth(place)?),
        _ => None,
    }
}

fn proven(
    answers: &EqualAnswers<Content>,
    place: usize,
    (quorum, results): (usize, Option<Digest>),
) -> Option<(Summary, NodeSet)> {
    let at = |answer: &Content| summary_at(answer, place);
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
    let has_note = |one: &Content| at(one).is_some_and(|one| one.note == summary.note);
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
    use crate::order::Learners;
    use crate::order::messages::{Answer, Question};
    use crate::quorum::FaultModel;
    use crate::types::NodeId;

    fn summary(note: u8, outcome: u8) -> Summary {
        let (before, outcome) = (Digest([7; 32]), Digest([outcome; 32]));
        Summary {
            note: [note; 36],
            body_bytes: 1,
            link: Some(Link { before, outcome }),
        }
    }

    fn answers(sent: &[Summary]) -> EqualAnswers<Content> {
        let answers = sent.iter().map(|one| Content::Bytes(one.to_bytes().into()));
        (0..).map(NodeId).zip(answers).collect()
    }

    fn judge(sent: &[Summary], results: Option<Digest>) -> Option<(Summary, usize)> {
        proven(&answers(sent), 0, (2, results)).map(|(one, senders)| (one, senders.len()))
    }

    /// All nodes send the same summary. Only the first four are learners.
    struct Unanimous;

    impl Learners for Unanimous {
        fn view(&self) -> (Arc<Configuration>, NodeId) {
            let epoch = cluster(FaultModel::Fab, 1, Admission::Mac, Limits::default());
            (Arc::new(epoch), NodeId(0))
        }

        async fn ask(&self, _: NodeId, _: Question) -> Option<Answer> {
            None
        }

        async fn pause(&self) {}
    }

    impl Holders for Unanimous {
        async fn inquire(&self, _: NodeId, _: Inquiry) -> Option<Answer> {
            Some(Answer {
                executed: 1,
                content: Content::Bytes(summary(1, 1).to_bytes().into()),
            })
        }
    }

    #[test]
    fn a_former_learner_has_no_vote() {
        let proven_by = |nodes: [u16; 2]| {
            let nodes = nodes.into_iter().map(NodeId).collect();
            summaries_below(&Unanimous, nodes, (2, None))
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
        assert!(!is_settled(&answers(&[diverged, truth]), (2, None)));
        assert!(is_settled(&answers(&[diverged, truth, truth]), (2, None)));
    }
}
