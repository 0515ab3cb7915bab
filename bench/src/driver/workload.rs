//! What distinguishes one load from another.

use twostep_engine::client::CallOutcome;
use twostep_engine::store::key_value::Operation;
use twostep_engine::types::{Seq, SessionId};

use crate::report::LoadReport;

/// How a call reaches the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    Ordered,
    /// Under the number of a call whose outcome is unknown.
    Again(Seq),
    /// As a fresh read. If too few equal answers come, the cluster orders it. Its latency counts both ways.
    Read,
}

/// Chooses the calls of a load, and checks their replies. Workers are numbered from 0.
pub(crate) trait Workload {
    /// What it remembers of a call.
    type Step;

    /// Whether the load continues through faults. Then it waits for no cluster at its start, a worker
    /// whose session ends opens another one, and late calls are left out, so that nothing piles up.
    const ENDURES: bool = false;

    fn opened(&mut self, _worker: usize, _session: SessionId) {}

    /// The next call of a worker, if there is one. The client may have no room for it.
    fn next(&mut self, worker: usize) -> Option<(Self::Step, Way)>;

    /// A call that waits neither for a credit nor for its time. Only a load that endures is asked.
    fn urgent(&mut self, _worker: usize) -> Option<Self::Step> {
        None
    }

    fn operation<'a>(&'a mut self, worker: usize, step: &'a Self::Step) -> &'a [u8];

    /// The call that it chose is in flight.
    fn made(&mut self, _worker: usize, _step: &Self::Step) {}

    /// Fails if the reply does not fit the call.
    fn ended(
        &mut self,
        worker: usize,
        step: Self::Step,
        outcome: CallOutcome<'_>,
    ) -> Result<(), String>;

    /// `has_given_up`: no call has committed for the time of a drain.
    fn is_over(&self, _in_flight: usize, _has_given_up: bool) -> bool {
        false
    }

    /// Such a pause does not count as a time without commits.
    fn is_paused(&self) -> bool {
        false
    }

    /// The load ends, and this many calls of the worker have no outcome yet.
    fn end(&mut self, _worker: usize, _unknown: usize) {}

    /// How many keys each worker reads then.
    fn last_keys(&self) -> usize {
        0
    }

    fn last_key(&self, _worker: usize, _number: usize) -> Vec<u8> {
        Vec::new()
    }

    /// The error, if it is one that the load ends with this many calls in flight.
    fn abandons(&self, _in_flight: usize) -> Option<String> {
        None
    }

    /// Takes the outcome of a read at the end. Fails if the reply does not fit.
    fn read_back(&mut self, _worker: usize, _outcome: CallOutcome<'_>) -> Result<(), String> {
        Ok(())
    }

    /// Adds its own figures.
    fn complete(&mut self, _report: &mut LoadReport) {}
}

pub(crate) fn encoded(operation: &Operation<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    operation.encode(&mut bytes);
    bytes
}
