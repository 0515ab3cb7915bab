//! The three specifications of Lampson's *Consensus*, as checkers of one decision.
//!
//! Tell a checker each action in the order in which it happened. It refuses the first one that its
//! specification does not allow.
//!
//! ```
//! use twostep_sim::checkers::consensus::{Breach, Consensus};
//!
//! let mut decision = Consensus::default();
//! decision.allow("tea");
//! decision.allow("coffee");
//! assert_eq!(decision.outcome(Some("milk")), Err(Breach::Validity));
//! assert_eq!(decision.outcome(Some("tea")), Ok(()));
//! assert_eq!(decision.outcome(None), Ok(()));
//! assert_eq!(decision.outcome(Some("coffee")), Err(Breach::Agreement));
//! ```

/// What a specification does not allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Breach {
    /// There are two outcomes.
    Agreement,
    /// Nobody had allowed the outcome.
    Validity,
    /// A process shows an outcome before the algorithm has agreed.
    Early,
    /// The algorithm is done, and a process has no outcome.
    Termination,
}

/// Every outcome is none, or one and the same allowed value.
#[derive(Clone, Debug)]
pub struct Consensus<V> {
    allowed: Vec<V>,
    outcome: Option<V>,
}

/// The same, for a test that can see the moment of the decision, such as the last vote of a majority.
#[derive(Clone, Debug)]
pub struct LateConsensus<V>(Consensus<V>);

/// The same as [`Consensus`], and once it is done every process has the outcome.
#[derive(Clone, Debug)]
pub struct TermConsensus<V> {
    consensus: Consensus<V>,
    is_done: bool,
}

impl<V: PartialEq> Consensus<V> {
    /// A process offers a value.
    pub fn allow(&mut self, value: V) {
        self.allowed.push(value);
    }

    /// A process says what it knows.
    pub fn outcome(&mut self, seen: Option<V>) -> Result<(), Breach> {
        match (seen, &self.outcome) {
            (Some(seen), Some(outcome)) if seen != *outcome => return Err(Breach::Agreement),
            (Some(seen), None) if !self.allowed.contains(&seen) => return Err(Breach::Validity),
            (Some(seen), _) => self.outcome = Some(seen),
            (None, _) => {}
        }
        Ok(())
    }

    /// The outcome, if a process has shown it.
    pub fn decided(&self) -> Option<&V> {
        self.outcome.as_ref()
    }
}

impl<V: PartialEq> LateConsensus<V> {
    /// See [`Consensus::allow`].
    pub fn allow(&mut self, value: V) {
        self.0.allow(value);
    }

    /// The algorithm has decided, even if no process knows it. Later rounds may decide the same again.
    pub fn agree(&mut self, value: V) -> Result<(), Breach> {
        self.0.outcome(Some(value))
    }

    /// See [`Consensus::outcome`].
    pub fn outcome(&mut self, seen: Option<V>) -> Result<(), Breach> {
        if seen.is_some() && self.0.outcome.is_none() {
            return Err(Breach::Early);
        }
        self.0.outcome(seen)
    }
}

impl<V: PartialEq> TermConsensus<V> {
    /// See [`Consensus::allow`].
    pub fn allow(&mut self, value: V) {
        self.consensus.allow(value);
    }

    /// The algorithm has nothing more to do.
    pub fn done(&mut self) {
        self.is_done = true;
    }

    /// See [`Consensus::outcome`].
    pub fn outcome(&mut self, seen: Option<V>) -> Result<(), Breach> {
        if seen.is_none() && self.is_done {
            return Err(Breach::Termination);
        }
        self.consensus.outcome(seen)
    }
}

impl<V> Default for Consensus<V> {
    fn default() -> Self {
        Consensus {
            allowed: Vec::new(),
            outcome: None,
        }
    }
}

impl<V> Default for LateConsensus<V> {
    fn default() -> Self {
        LateConsensus(Consensus::default())
    }
}

impl<V> Default for TermConsensus<V> {
    fn default() -> Self {
        TermConsensus {
            consensus: Consensus::default(),
            is_done: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_outcome_comes_before_the_agreement_and_none_is_missing_at_the_end() {
        let (mut late, mut term) = (LateConsensus::default(), TermConsensus::<u8>::default());
        assert_eq!(late.agree(1), Err(Breach::Validity));
        late.allow(1);
        assert_eq!(
            [
                late.outcome(Some(1)),
                late.agree(1),
                late.outcome(Some(1)),
                late.agree(2)
            ],
            [Err(Breach::Early), Ok(()), Ok(()), Err(Breach::Agreement)]
        );
        assert_eq!(term.outcome(None), Ok(()));
        term.done();
        assert_eq!(term.outcome(None), Err(Breach::Termination));
    }
}
