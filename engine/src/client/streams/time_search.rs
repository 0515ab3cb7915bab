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
    loop {
        match survey(learners, decree).await {
            Some(Finding::Time(time)) => return Ok(Some(time)),
            Some(Finding::Gone) => return Ok(None),
            Some(Finding::Withheld) => return Err(FollowError::Withheld),
            None => learners.pause().await,
        }
    }
}

async fn survey(learners: &impl Learners, decree: u64) -> Option<Finding> {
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
        let holders = findings.senders(|one| *one != Finding::Gone).len();
        let is_hopeless = asked.is_empty() || holders + asked.len() < quorum;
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
