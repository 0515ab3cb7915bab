//! The calls of a load on many [keys](crate::keys).
//!
//! A read is fresh, and needs no decree. If too few equal answers come, the cluster orders it, as
//! for any other client. Its latency counts both ways.

use twostep_engine::client::{CallOutcome, CallRefused, ClientCore, Freshness, ReadOutcome};
use twostep_engine::store::key_value::KeyValueReply;
use twostep_engine::types::{Decree, Seq, Time};

use super::{Call, Load, Purpose, run_steps};
use crate::config::LoadConfig;
use crate::keys::{KeySpace, Step, Steps};
use crate::load_error::LoadError;
use crate::report::{LoadReport, Sample};

/// Puts each key once, as fast as it can, and ignores the rate and the ends that `config` names. It
/// gives up if no call commits for `config.drain`: then the report has fewer operations than keys.
///
/// # Errors
/// As [`run`](super::run).
pub fn fill(
    mut config: LoadConfig,
    space: KeySpace,
    on_second: impl FnMut(&Sample),
) -> Result<LoadReport, LoadError> {
    (config.rate, config.duration, config.operations) = (None, None, None);
    (config.sessions, config.pipeline) = (config.sessions.max(32), 32);
    run_on(config, space, true, on_second)
}

/// Makes a load on keys that were [filled](fill). It checks each reply, but not that each put was
/// executed once.
///
/// # Errors
/// As [`run`](super::run).
pub fn run_on_keys(
    config: LoadConfig,
    space: KeySpace,
    on_second: impl FnMut(&Sample),
) -> Result<LoadReport, LoadError> {
    run_on(config, space, false, on_second)
}

fn run_on(
    config: LoadConfig,
    space: KeySpace,
    fills: bool,
    on_second: impl FnMut(&Sample),
) -> Result<LoadReport, LoadError> {
    let steps = steps(&config, space, fills)?;
    run_steps(config, None, Some(steps), on_second)
}

/// The steps of a load, if its settings fit the cluster.
pub(super) fn steps(config: &LoadConfig, space: KeySpace, fills: bool) -> Result<Steps, LoadError> {
    config
        .check()
        .and(space.check())
        .map_err(LoadError::Config)?;
    if config.history.is_some() {
        let why = "a load on many keys writes no history";
        return Err(LoadError::Config(why.to_owned()));
    }
    let steps = Steps::new(space, fills, config.op_bytes);
    let most = config.setup.configuration.limits().reply_bytes_max;
    if steps.value_bytes() >= most as usize {
        let bytes = config.op_bytes;
        return Err(LoadError::Config(format!(
            "puts of {bytes} bytes: a value must be below {most}, the cluster's reply_bytes_max"
        )));
    }
    Ok(steps)
}

impl<F: FnMut(&Sample)> Load<F> {
    /// Spends a credit on the next step. Without room for it, the credit waits for the next turn.
    pub(super) fn call_on_key(&mut self, core: &mut ClientCore, worker: usize, intended: Time) {
        let step = self.steps.as_ref().and_then(Steps::peek);
        let call = Call {
            worker,
            intended,
            step,
        };
        match self.send(core, call, matches!(step, Some(Step::Read(_)))) {
            Ok(()) => {
                self.steps.iter_mut().for_each(Steps::take);
                self.on_made(worker);
            }
            Err(CallRefused::WouldBlock) => self.resting.push_front((self.now, worker)),
            Err(why) => self.error(format!("session of worker {worker}: {why}")),
        }
    }

    fn send(
        &mut self,
        core: &mut ClientCore,
        call: Call,
        unordered: bool,
    ) -> Result<(), CallRefused> {
        let session = self.workers[call.worker].session;
        let (Some(steps), Some(step), Some(session)) = (&mut self.steps, call.step, session) else {
            return Err(CallRefused::WouldBlock);
        };
        let (operation, now) = (steps.operation(step), self.now);
        let make = |token| {
            if unordered {
                let read = core.read(operation, Freshness::Fresh, token, now);
                read.map(|()| Seq(0))
            } else {
                core.call(session.0, operation, token, now)
            }
        };
        let purpose = |_| Purpose::Call(call);
        self.calls
            .call(session.1, operation, make, purpose)
            .map(drop)
    }

    pub(super) fn on_answer(&mut self, token: u64, outcome: ReadOutcome<'_>) {
        if let ReadOutcome::Answered { decree, reply } = outcome {
            return self.on_outcome(token, CallOutcome::Committed { decree, reply });
        }
        if let Purpose::Call(call) = self.calls.take(token) {
            self.unanswered.push(call);
        }
    }

    /// Lets the cluster order the reads that got no answer.
    pub(super) fn order_unanswered(&mut self, core: &mut ClientCore) {
        for call in std::mem::take(&mut self.unanswered) {
            if self.send(core, call, false).is_err() {
                self.unanswered.push(call);
            }
        }
    }

    pub(super) fn check_step(&mut self, step: Step, decree: Decree, reply: &[u8]) {
        let reply = KeyValueReply::decode(reply);
        if !reply.as_ref().is_ok_and(|reply| step.fits(reply)) {
            self.error(format!(
                "decree {decree}: the reply to {step:?} was {reply:?}"
            ));
        }
    }

    /// Whether a fill is complete, or gives up.
    pub(super) fn fill_is_over(&self) -> bool {
        let fill = self.steps.as_ref().filter(|steps| steps.fills());
        fill.is_some_and(|steps| {
            let is_complete = steps.peek().is_none() && self.in_flight == 0;
            is_complete || self.now.since(self.committed_at) > self.config.drain
        })
    }
}
