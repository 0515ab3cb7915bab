//! The values that a tentative answer rests on, named by one digest (`tentative.rs`).
//!
//! The digest covers a fixed number of decrees, whether they are decided or not. So nodes that have
//! learned more or fewer of them still name the same chain. It covers none from before the present leader,
//! because an acceptor that is not a learner cannot know their values. A node that lacks a value of the
//! chain names none, and its clients wait for the decision.

use twostep_crypto::{Context, Scope};

use crate::__private::Rule;
use crate::configuration::Configuration;
use crate::protocol::vote::Vote;
use crate::types::{Decree, Regency, Value};

/// The decrees of a chain. A leader proposes fewer in one message delay.
const DEPTH: usize = 32;

#[derive(Debug)]
pub(super) struct VoteChain {
    /// Before protocol version 3 a chain has one decree, and its name is that value.
    depth: u64,
    /// The last decree before the epoch.
    base: Decree,
    /// By decree, modulo the depth.
    links: [Option<Link>; DEPTH],
}

#[derive(Clone, Copy, Debug)]
struct Link {
    decree: Decree,
    value: Value,
    /// The regency of this node's vote. None if the value is decided.
    voted_in: Option<Regency>,
}

impl VoteChain {
    pub fn new(configuration: &Configuration) -> VoteChain {
        let has_chains = Rule::TentativeChains.holds_in(configuration.version());
        VoteChain {
            depth: if has_chains { DEPTH as u64 } else { 1 },
            base: configuration.base(),
            links: [None; DEPTH],
        }
    }

    /// The last decree before the chain of `decree`. A learner must have executed it as decided.
    /// `inherited`: the last decree that the leader took over from earlier ones.
    pub fn before(&self, decree: Decree, inherited: Decree) -> Decree {
        let earliest = Decree(decree.0.saturating_sub(self.depth)).max(self.base);
        earliest.max(inherited.min(Decree(decree.0 - 1)))
    }

    /// The host executes this decided value next.
    pub fn on_decided(&mut self, decree: Decree, value: Value) {
        self.put(decree, value, None);
    }

    /// Adds a durable vote. Returns it with the name of its chain in place of the value, if each decree
    /// before it is decided or has a vote of the same regency.
    pub fn extend(&mut self, vote: Vote, inherited: Decree, scope: &Scope) -> Option<Vote> {
        self.put(vote.decree, vote.value, Some(vote.regency));
        if self.depth == 1 {
            return Some(vote);
        }
        let mut hasher = scope.hasher(Context::Tentative);
        for decree in (self.before(vote.decree, inherited).0 + 1..=vote.decree.0).map(Decree) {
            let link = self.links[place(decree)].filter(|link| link.decree == decree)?;
            if link.voted_in.is_some_and(|regency| regency != vote.regency) {
                return None;
            }
            hasher.update(&link.value.0.0);
        }
        let value = Value(hasher.finish());
        Some(Vote { value, ..vote })
    }

    fn put(&mut self, decree: Decree, value: Value, voted_in: Option<Regency>) {
        self.links[place(decree)] = Some(Link {
            decree,
            value,
            voted_in,
        });
    }
}

fn place(decree: Decree) -> usize {
    usize::try_from(decree.0 % DEPTH as u64).expect("below the depth")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::Admission;
    use crate::protocol::testing::six;
    use crate::types::Digest;

    /// The name of decree 3, after what a node knows of the decrees before: their values, and the
    /// regencies of its votes.
    fn name(before: &[(u64, u8, Option<u64>)]) -> Option<Value> {
        let configuration = six(Admission::Mac);
        let mut chain = VoteChain::new(&configuration);
        let value = |byte| Value(Digest([byte; 32]));
        for &(decree, byte, voted_in) in before {
            chain.put(Decree(decree), value(byte), voted_in.map(Regency));
        }
        let vote = Vote::new(Regency(1), Decree(3), value(3));
        Some(
            chain
                .extend(vote, Decree::NONE, &configuration.scope())?
                .value,
        )
    }

    #[test]
    fn a_name_covers_decided_values_and_votes_of_one_regency() {
        let decided = name(&[(1, 1, None), (2, 2, None)]).unwrap();
        assert_eq!(name(&[(1, 1, None), (2, 2, Some(1))]), Some(decided));
        assert_eq!(name(&[(1, 1, Some(1)), (2, 2, Some(1))]), Some(decided));
        assert_ne!(name(&[(1, 9, Some(1)), (2, 2, None)]).unwrap(), decided);
        assert_eq!(name(&[(1, 1, None), (2, 2, Some(0))]), None);
        assert_eq!(name(&[(2, 2, None)]), None);
        assert_eq!(name(&[(33, 1, None), (2, 2, None)]), None);
    }

    #[test]
    fn a_chain_is_bounded_and_begins_after_what_the_leader_took_over() {
        let chain = VoteChain::new(&six(Admission::Mac));
        let before = |decree, inherited| chain.before(Decree(decree), Decree(inherited)).0;
        assert_eq!([before(5, 0), before(100, 0)], [0, 68]);
        assert_eq!([before(100, 90), before(100, 120)], [90, 99]);
    }
}
