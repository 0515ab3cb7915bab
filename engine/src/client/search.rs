//! Finds the place in the order at which a rising figure passes a value.
//!
//! Each round asks all learners about some decrees, and believes what f+1 of them sent. A round divides
//! the range by 16, so a million decrees take five round trips.

use futures_util::StreamExt;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesUnordered;

use super::follow_error::FollowError;
use crate::equal_answers::EqualAnswers;
use crate::order::Learners;
use crate::order::messages::{Answer, Content};
use crate::types::NodeId;

pub(super) const PARTS: u64 = 16;
/// After this many surveys it stops waiting for learners that might have a decree.
const SURVEYS_MAX: u64 = 100;

/// A question about one decree.
pub(crate) trait Probe {
    type Found: Clone + Eq;
    type Learners: Learners;

    fn learners(&self) -> &Self::Learners;

    fn ask(&self, node: NodeId, decree: u64) -> impl Future<Output = Option<Answer>>;

    /// None if the learner cannot tell yet.
    fn parse(bytes: &[u8]) -> Option<Self::Found>;
}

#[derive(Debug, Default)]
pub(super) struct Search {
    /// The last decree that is known to be earlier, or gone.
    pub before: u64,
    /// Whether it is gone, so that its figure is unknown.
    pub may_have_gap: bool,
}

/// Where a decree lies, as seen from the wanted place.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Earlier,
    /// It is the first one that is not earlier.
    First,
    Later,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Finding<T> {
    Found(T),
    Gone,
    Withheld,
}

impl Search {
    /// Moves `before` as far as possible, at most to `last`.
    pub async fn advance<P: Probe>(
        &mut self,
        probe: &P,
        mut last: u64,
        side_of: impl Fn(&P::Found) -> Side,
    ) -> Result<(), FollowError> {
        while self.before < last {
            let step = (last - self.before + 1).div_ceil(PARTS);
            let decrees = (1..PARTS).map(|part| self.before + part * step);
            let decrees = Vec::from_iter(decrees.filter(|decree| *decree <= last));
            let found = try_join_all(decrees.iter().map(|one| agreed(probe, *one))).await?;
            for (decree, found) in decrees.into_iter().zip(found) {
                let side = found.as_ref().map_or(Side::Earlier, &side_of);
                if side == Side::Earlier {
                    (self.before, self.may_have_gap) = (decree, found.is_none());
                    continue;
                }
                last = decree - 1;
                if side == Side::First {
                    (self.before, self.may_have_gap) = (last, false);
                }
                break;
            }
        }
        Ok(())
    }
}

/// None if the decree is gone. This waits while too few learners agree.
pub(super) async fn agreed<P: Probe>(
    probe: &P,
    decree: u64,
) -> Result<Option<P::Found>, FollowError> {
    let mut surveys = 0;
    loop {
        surveys += 1;
        match survey(probe, decree, surveys < SURVEYS_MAX).await {
            Some(Finding::Found(found)) => return Ok(Some(found)),
            Some(Finding::Gone) => return Ok(None),
            Some(Finding::Withheld) => return Err(FollowError::Withheld),
            None => probe.learners().pause().await,
        }
    }
}

/// `is_patient`: whether busy and silent learners may still have the decree.
async fn survey<P: Probe>(probe: &P, decree: u64, is_patient: bool) -> Option<Finding<P::Found>> {
    let (cluster, _) = probe.learners().view();
    let (nodes, quorum) = (cluster.learners(), cluster.quorums().reply);
    let ask = |node| async move {
        let finding = match probe.ask(node, decree).await?.content {
            Content::Bytes(bytes) => Finding::Found(P::parse(&bytes)?),
            Content::Lacks(_) => Finding::Gone,
            Content::Withheld => Finding::Withheld,
            Content::Busy => return None,
        };
        Some((node, finding))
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
        let kept = findings.agreed(quorum, |one| (*one != Finding::Gone).then(|| one.clone()));
        agreed = kept.or_else(|| findings.agreed(quorum, |one| is_hopeless.then(|| one.clone())));
    }
    // The liars of one epoch may be a quorum of another.
    let (finding, _) = agreed.filter(|_| probe.learners().view().0.epoch() == cluster.epoch())?;
    Some(finding)
}
