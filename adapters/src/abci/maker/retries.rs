//! What a maker does if the approvals of its block do not suffice.

use std::time::Duration;

use twostep_engine::quorum::Quorums;

/// A block may overtake its transactions on the way to a learner, so the maker repeats it after these pauses.
const AGAIN_AFTER: [Duration; 3] = [
    Duration::from_millis(5),
    Duration::from_millis(40),
    Duration::from_millis(150),
];
/// A younger transaction may still be on its way to the other learners.
const ARRIVES_WITHIN: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    pub approvals: usize,
    pub rejections: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Send the same block after this pause.
    Repeat(Duration),
    /// Prepare a block with the new limit.
    Shorten,
    /// Too few learners hold the oldest transaction. Prepare a block without it.
    SkipOldest,
    /// End the turn, and keep the block for the next one.
    AwaitQuorum,
    /// End the turn for this reason, and prepare another block in the next one.
    Discard(&'static str),
}

/// The attempts of one turn.
#[derive(Default)]
pub struct Retries {
    repeats: usize,
    /// The most transactions that the application gets.
    pub limit: Option<usize>,
}

impl Retries {
    /// The application got `offered` transactions, and the oldest one has this `age`.
    pub fn next(
        &mut self,
        tally: Tally,
        (offered, age): (usize, Duration),
        quorums: &Quorums,
    ) -> Next {
        if tally.rejections >= quorums.reply {
            return Next::Discard("ProcessProposal rejects the block");
        }
        if tally.approvals < quorums.checkpoint {
            return Next::AwaitQuorum;
        }
        // Too few learners vouch for the block, which happens only without `genesis.json`.
        if let Some(pause) = AGAIN_AFTER.get(self.repeats) {
            self.repeats += 1;
            return Next::Repeat(*pause);
        }
        match offered {
            2.. => {
                self.limit = Some(offered / 2);
                Next::Shorten
            }
            1 if age > ARRIVES_WITHIN => Next::SkipOldest,
            _ => Next::Discard("the block has transactions that the other learners did not get"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::abci::proposal::tests::signers;

    /// What follows the repeats of a block with four transactions, which always gets this tally.
    fn steps(approvals: usize, rejections: usize, age_s: u64) -> Vec<Next> {
        let (mut retries, signers) = (Retries::default(), signers(0));
        let all = std::iter::repeat_with(|| {
            let offer = (retries.limit.unwrap_or(4), Duration::from_secs(age_s));
            retries.next(
                Tally {
                    approvals,
                    rejections,
                },
                offer,
                signers.configuration.quorums(),
            )
        });
        all.skip(AGAIN_AFTER.len()).take(3).collect()
    }

    #[test]
    fn only_an_old_transaction_that_others_lack_is_skipped() {
        assert_eq!(
            steps(3, 1, 9),
            [Next::Shorten, Next::Shorten, Next::SkipOldest]
        );
        assert!(matches!(steps(4, 0, 1)[2], Next::Discard(_)));
        assert!(
            steps(2, 2, 9)
                .iter()
                .all(|next| matches!(next, Next::Discard(_)))
        );
        assert_eq!(steps(2, 1, 9), [Next::AwaitQuorum; 3]);
    }
}
