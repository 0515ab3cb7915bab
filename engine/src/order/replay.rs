//! Executes decrees that were read, and compares the results with certified checkpoints.

use std::collections::VecDeque;
use std::sync::Arc;

use thiserror::Error;

use super::epoch_of;
use crate::configuration::Configuration;
use crate::execution::executor::Executor;
use crate::execution::notes::ExecutedDecree;
use crate::execution::state_machine::{StateMachine, StateTrouble};
use crate::message::Certificate;
use crate::types::{Decree, Digest};

/// The results of later checkpoints cover the earlier ones, so these suffice.
const UNCHECKED_MAX: usize = 64;

/// Why a replica outside the cluster cannot go on.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ReplayError {
    /// Its replies differ from those of the learners.
    #[error(
        "the results up to decree {0} differ from those that the cluster has certified: this is another state machine than that of the nodes, or it is not deterministic"
    )]
    Diverged(Decree),
    /// The state machine has failed.
    #[error(transparent)]
    Trouble(#[from] StateTrouble),
    /// Admins have switched to a version or a release that this program lacks.
    #[error("{0}")]
    Outdated(String),
}

#[derive(Debug)]
pub struct Replay<S: StateMachine> {
    pub executor: Executor<S>,
    epoch: Arc<Configuration>,
    /// Its results at the checkpoints that it has not compared yet.
    unchecked: VecDeque<(Decree, Digest)>,
    /// The newest checkpoint with equal results.
    pub checked: Decree,
}

impl<S: StateMachine> Replay<S> {
    /// Begins before decree 1.
    pub fn new(first: &Arc<Configuration>, executor: Executor<S>) -> Replay<S> {
        Replay {
            executor,
            epoch: Arc::clone(first),
            unchecked: VecDeque::new(),
            checked: Decree::NONE,
        }
    }

    /// Goes on in this epoch, unless it is there.
    pub fn enter(&mut self, epoch: &Arc<Configuration>) -> Result<(), ReplayError> {
        let spoken = epoch.check_spoken(self.executor.machine().release());
        spoken.map_err(|why| ReplayError::Outdated(why.to_string()))?;
        if epoch.epoch() != self.epoch.epoch() {
            self.executor.enter(epoch, None);
            self.epoch = Arc::clone(epoch);
        }
        Ok(())
    }

    /// Executes the next decree. `epochs` must have its epoch.
    pub fn execute(
        &mut self,
        next: &ExecutedDecree,
        epochs: &[Arc<Configuration>],
    ) -> Result<(), ReplayError> {
        if next.note.epoch != self.epoch.epoch().0 {
            self.enter(&epochs[next.note.epoch as usize])?;
        }
        let decree = Decree(next.note.decree);
        let results = self.executor.try_execute(decree, &next.batch)?.results;
        if decree
            .0
            .is_multiple_of(self.epoch.limits().checkpoint_every)
        {
            if self.unchecked.len() == UNCHECKED_MAX {
                self.unchecked.pop_front();
            }
            self.unchecked.push_back((decree, results));
        }
        Ok(())
    }

    /// The checkpoint whose certificate it wants next. The newest one may have none yet.
    pub fn wanted(&self) -> Option<Decree> {
        Some(
            self.unchecked
                .get(self.unchecked.len().saturating_sub(2))?
                .0,
        )
    }

    /// Compares its results with those that f+1 learners have signed in a valid certificate.
    pub fn compare(
        &mut self,
        certificate: &Certificate,
        epochs: &[Arc<Configuration>],
    ) -> Result<(), ReplayError> {
        let decree = certificate.decree;
        let own = self
            .unchecked
            .iter()
            .find(|(at, _)| *at == decree)
            .map(|(_, own)| *own);
        self.unchecked.retain(|(at, _)| *at > decree);
        let quorum = epoch_of(epochs, decree).map_or(usize::MAX, |epoch| epoch.quorums().reply);
        // A learner that has diverged signs no results.
        let signed = certificate.signatures.iter().map(|one| one.results);
        let signed = signed.filter(|results| *results != Digest::ZERO);
        let is_agreed =
            |results: &Digest| signed.clone().filter(|one| one == results).count() >= quorum;
        match own {
            Some(own) if is_agreed(&own) => self.checked = decree,
            Some(_) if signed.clone().any(|results| is_agreed(&results)) => {
                return Err(ReplayError::Diverged(decree));
            }
            _ => {}
        }
        Ok(())
    }
}
