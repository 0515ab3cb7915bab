//! Finds the place of a time in the order.
//!
//! Each round asks all learners for the first bytes of some notes, and believes a time that f+1 of
//! them sent. A round divides the range by 16, so a million decrees take five round trips.

use futures_util::StreamExt;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesUnordered;
use twostep_protocol::__private::Rule;

use crate::client::consumers::requests::read_state;
use crate::client::follow_error::FollowError;
use crate::client::pool::SessionPool;
use crate::equal_answers::EqualAnswers;
use crate::execution::notes::Note;
use crate::execution::retention::wire::RetentionRequest;
use crate::order::Learners;
use crate::order::messages::{Content, Question, Topic};
use crate::types::{Decree, Timestamp};

const PARTS: u64 = 16;
/// After this many surveys it stops waiting for learners that might have a decree.
const SURVEYS_MAX: u64 = 100;
/// An answer about a decree begins with the length of its body.
const LENGTH_BYTES: usize = 4;

/// The last decree before `time`, or the newest one if the order has not reached that time.
///
/// # Errors
/// `Gone` if a decree from `time` on may have been removed; `Unsupported` in protocol version 1.
pub async fn decree_before(pool: &SessionPool, time: Timestamp) -> Result<Decree, FollowError> {
    let client = pool.client();
    let reached = client.reached_decree(Decree::NONE).await?;
    if !Rule::OrderOnDisk.holds_in(client.version()) {
        return Err(FollowError::Unsupported);
    }
    let mut search = Search::new(time);
    search.advance(client, reached.0).await?;
    if search.before == reached.0 {
        // Only a quorum can tell that the order ends here.
        let newest = client.newest_decree().await?;
        search.advance(client, newest.0).await?;
    }
    if search.may_have_gap {
        let state = read_state(pool, &RetentionRequest::Show).await;
        if !state.is_ok_and(|it| it.expired >= search.before && it.expired_time < time.0) {
            return Err(FollowError::Gone(Decree(search.before)));
        }
    }
    Ok(Decree(search.before))
}

struct Search {
    time: Timestamp,
    /// The last decree that is known to be earlier, or gone.
    before: u64,
    /// Whether it is gone, so that its time is unknown.
    may_have_gap: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Finding {
    Time(Timestamp),
    Gone,
    Withheld,
}

impl Search {
    fn new(time: Timestamp) -> Search {
        Search {
            time,
            before: 0,
            may_have_gap: false,
        }
    }

    /// Moves `before` as far as possible, at most to `last`.
    async fn advance(
        &mut self,
        learners: &impl Learners,
        mut last: u64,
    ) -> Result<(), FollowError> {
        while self.before < last {
            let step = (last - self.before + 1).div_ceil(PARTS);
            let decrees = (1..PARTS).map(|part| self.before + part * step);
            let decrees = Vec::from_iter(decrees.filter(|decree| *decree <= last));
            let times = try_join_all(decrees.iter().map(|one| time_of(learners, *one))).await?;
            for (decree, time) in decrees.into_iter().zip(times) {
                if time < Some(self.time) {
                    (self.before, self.may_have_gap) = (decree, time.is_none());
                    continue;
                }
                last = decree - 1;
                // No two decrees have the same time.
                if time == Some(self.time) {
                    (self.before, self.may_have_gap) = (last, false);
                }
                break;
            }
        }
        Ok(())
    }
}

/// None if the decree is gone. This waits while too few learners agree.
async fn time_of(learners: &impl Learners, decree: u64) -> Result<Option<Timestamp>, FollowError> {
    let mut surveys = 0;
    loop {
        surveys += 1;
        match survey(learners, decree, surveys < SURVEYS_MAX).await {
            Some(Finding::Time(time)) => return Ok(Some(time)),
            Some(Finding::Gone) => return Ok(None),
            Some(Finding::Withheld) => return Err(FollowError::Withheld),
            None => learners.pause().await,
        }
    }
}

/// `is_patient`: whether busy and silent learners may still have the decree.
async fn survey(learners: &impl Learners, decree: u64, is_patient: bool) -> Option<Finding> {
    let (cluster, _) = learners.view();
    let (nodes, quorum) = (cluster.learners(), cluster.quorums().reply);
    let question = Question {
        count: 1,
        bytes_max: LENGTH_BYTES + Note::TIME_WITHIN_BYTES,
        ..Question::about(Topic::Decrees, decree)
    };
    let ask = |node| async move {
        let answer = learners.ask(node, question).await?;
        Some((node, finding_in(&answer.content)?))
    };
    let mut asked: FuturesUnordered<_> = nodes.iter().map(ask).collect();
    let (mut findings, mut agreed) = (EqualAnswers::default(), None);
    while agreed.is_none() {
        if let Some((node, finding)) = asked.next().await? {
            findings.add(node, finding);
        }
        // A learner that has removed the decree has no vote against those that may have it.
        let lacking = findings.senders(|one| *one == Finding::Gone).len();
        let is_hopeless = nodes.len() - lacking < quorum || !is_patient && asked.is_empty();
        let kept = findings.agreed(quorum, |one| (*one != Finding::Gone).then_some(*one));
        agreed = kept.or_else(|| findings.agreed(quorum, |one| is_hopeless.then_some(*one)));
    }
    // The liars of one epoch may be a quorum of another.
    let (finding, _) = agreed.filter(|_| learners.view().0.epoch() == cluster.epoch())?;
    Some(finding)
}

fn finding_in(content: &Content) -> Option<Finding> {
    match content {
        Content::Bytes(bytes) => Note::time_in(bytes.get(LENGTH_BYTES..)?).map(Finding::Time),
        Content::Lacks(_) => Some(Finding::Gone),
        Content::Withheld => Some(Finding::Withheld),
        Content::Busy => None,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

    use futures_util::FutureExt;

    use super::*;
    use crate::configuration::testing::cluster;
    use crate::configuration::{Admission, Configuration, Limits};
    use crate::order::messages::Answer;
    use crate::quorum::FaultModel;
    use crate::types::NodeId;

    const NEWEST: u64 = 1_000_000;

    /// Decree d has the time 10·d. Node 0 lies, node 1 keeps nothing, and these two answer first.
    struct Nodes {
        cluster: Arc<Configuration>,
        lie: Content,
        oldest: u64,
        surveys: AtomicU64,
    }

    fn beginning(time: u64) -> Content {
        let note = Note {
            decree: u64::MAX,
            epoch: u32::MAX,
            release: u32::MAX,
            time,
            ..Note::default()
        };
        let note = &note.to_bytes()[..Note::TIME_WITHIN_BYTES];
        Content::Bytes([&[0; LENGTH_BYTES], note].concat())
    }

    impl Learners for Nodes {
        fn view(&self) -> (Arc<Configuration>, NodeId) {
            (Arc::clone(&self.cluster), NodeId(0))
        }

        async fn ask(&self, node: NodeId, question: Question) -> Option<Answer> {
            self.surveys.fetch_add((node.0 == 0).into(), Relaxed);
            let content = match node.0 {
                0 => self.lie.clone(),
                2.. if question.decree >= self.oldest => beginning(10 * question.decree),
                _ => Content::Lacks(NEWEST),
            };
            Some(Answer {
                executed: NEWEST,
                content,
            })
        }

        async fn pause(&self) {}
    }

    #[test]
    fn no_liar_moves_the_place_of_a_time_or_hides_a_gap() {
        let cluster = Arc::new(cluster(
            FaultModel::Fab,
            1,
            Admission::Mac,
            Limits::default(),
        ));
        for lie in [
            beginning(0),
            beginning(u64::MAX),
            Content::Lacks(9),
            Content::Withheld,
        ] {
            for (oldest, time, expected) in [
                (1, 0, (0, false)),
                (1, 777_771, (77_777, false)),
                (1, u64::MAX, (NEWEST, false)),
                (500, 4999, (499, true)),
                (500, 5000, (499, false)),
                (500, 5001, (500, false)),
            ] {
                let nodes = Nodes {
                    cluster: Arc::clone(&cluster),
                    lie: lie.clone(),
                    oldest,
                    surveys: AtomicU64::new(0),
                };
                let mut search = Search::new(Timestamp(time));
                assert_eq!(search.advance(&nodes, NEWEST).now_or_never(), Some(Ok(())));
                assert_eq!((search.before, search.may_have_gap), expected, "{time}");
                assert!(nodes.surveys.into_inner() <= 5 * (PARTS - 1));
            }
        }
    }
}
