//! Whether the learners of a cluster agree after a run of `dev` or `chaos`.

use std::thread;
use std::time::{Duration, Instant};

use serde::Serialize;
use twostep_engine::node::status::{Digests, NodeStatus};
use twostep_engine::types::NodeId;

use super::cluster::LocalCluster;

const DOWN: &str = "it is down";
const LIED: &str = "it was ordered to lie";

/// A learner that was not compared.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LeftOut {
    pub node: u16,
    pub why: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Agreement {
    /// Whether enough learners were compared, and all were equal.
    pub agree: bool,
    pub decree: u64,
    pub compared: Vec<u16>,
    pub left_out: Vec<LeftOut>,
}

/// Waits until the live learners rest, but no longer than `patience`, and compares them.
pub fn compare_learners(cluster: &mut LocalCluster, patience: Duration) -> Agreement {
    let until = Instant::now() + patience;
    let mut before = None;
    loop {
        let statuses = cluster.statuses(true);
        let executed = |(_, status): &(NodeId, Option<NodeStatus>)| Some(status.as_ref()?.executed);
        let executed: Vec<Option<u64>> = statuses.iter().map(executed).collect();
        // A node that is starting or stalled does not answer, but is not down.
        let is_silent = |(node, status): &(NodeId, Option<NodeStatus>)| {
            status.is_none() && cluster.is_running(*node)
        };
        let has_silent_node = statuses.iter().any(is_silent);
        let configuration = cluster.configuration();
        let (learners, quorums) = (configuration.learners(), configuration.quorums());
        let answers = statuses
            .into_iter()
            .filter(|(node, _)| learners.contains(*node));
        let liars: Vec<NodeId> = cluster.liars().iter().map(|(node, _)| *node).collect();
        let agreement = agreement(answers.collect(), &liars, quorums.learners - quorums.f);
        // At rest all are at one decree, and nothing has changed since the last time.
        let left_out = agreement.left_out.iter();
        let rests = !has_silent_node
            && before.as_ref() == Some(&executed)
            && left_out
                .map(|left| &left.why)
                .all(|why| why == DOWN || why == LIED);
        if rests || Instant::now() > until {
            return agreement;
        }
        before = Some(executed);
        thread::sleep(Duration::from_millis(50));
    }
}

/// Compares the learners at the highest decree, without liars. At least `enough` must be there.
fn agreement(
    learners: Vec<(NodeId, Option<NodeStatus>)>,
    liars: &[NodeId],
    enough: usize,
) -> Agreement {
    let truthful = learners.iter().filter(|(node, _)| !liars.contains(node));
    let decrees =
        truthful.filter_map(|(_, status)| Some(status.as_ref()?.digests.as_ref()?.decree));
    let decree = decrees.max().unwrap_or(0);
    let mut result = Agreement {
        agree: true,
        decree,
        compared: Vec::new(),
        left_out: Vec::new(),
    };
    let mut first: Option<Digests> = None;
    for (node, status) in learners {
        let diverged = status
            .as_ref()
            .is_some_and(|status| status.diverged.is_some());
        let why = match status.and_then(|status| status.digests) {
            _ if liars.contains(&node) => LIED.to_owned(),
            _ if diverged => {
                result.agree = false;
                "DIVERGED".to_owned()
            }
            None => DOWN.to_owned(),
            Some(digests) if digests.decree < decree => {
                format!("it has executed {} of {decree} decrees", digests.decree)
            }
            Some(digests) if digests.chain.is_none() => {
                "it has learned more than it executed".to_owned()
            }
            Some(digests) => {
                result.compared.push(node.0);
                result.agree &= *first.get_or_insert_with(|| digests.clone()) == digests;
                continue;
            }
        };
        result.left_out.push(LeftOut { node: node.0, why });
    }
    result.agree &= result.compared.len() >= enough;
    result
}

#[cfg(test)]
mod tests {
    use twostep_engine::node::testing;

    use super::*;

    fn learner(node: u16, decree: u64, state: &str) -> (NodeId, Option<NodeStatus>) {
        (NodeId(node), Some(testing::learner(node, decree, state)))
    }

    /// Three learners at decree 9 with equal states, and `last`.
    fn with(last: (NodeId, Option<NodeStatus>)) -> Vec<(NodeId, Option<NodeStatus>)> {
        let mut learners: Vec<_> = (0..3).map(|node| learner(node, 9, "a")).collect();
        learners.push(last);
        learners
    }

    #[test]
    fn only_learners_at_one_decree_are_compared_and_the_others_are_named() {
        let result = agreement(with(learner(3, 5, "b")), &[], 3);
        assert!(result.agree);
        assert_eq!((result.decree, result.compared), (9, vec![0, 1, 2]));
        let why = "it has executed 5 of 9 decrees".to_owned();
        assert_eq!(result.left_out, [LeftOut { node: 3, why }]);
        assert!(agreement(with((NodeId(3), None)), &[], 3).agree);
    }

    #[test]
    fn different_or_too_few_learners_do_not_agree() {
        assert!(!agreement(with(learner(3, 9, "x")), &[], 3).agree);
        let mut few = with((NodeId(3), None));
        few[2] = learner(2, 4, "a");
        let agrees = agreement(few, &[], 3).agree;
        assert!(!agrees, "two of four learners prove nothing for f = 1");
        let (node, mut status) = learner(3, 9, "a");
        status.as_mut().unwrap().diverged = Some(4);
        assert!(!agreement(with((node, status)), &[], 3).agree);
    }

    #[test]
    fn a_learner_that_lied_is_not_compared() {
        let learners = with(learner(3, 11, "x"));
        let result = agreement(learners.clone(), &[NodeId(3)], 3);
        assert!(result.agree);
        assert_eq!((result.decree, result.compared), (9, vec![0, 1, 2]));
        assert_eq!(result.left_out[0].why, LIED);
        assert!(!agreement(learners, &[], 3).agree);
    }
}
