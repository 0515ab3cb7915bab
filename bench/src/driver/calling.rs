//! How the driver makes a call, and what it does with the outcome.

use twostep_engine::client::{CallOutcome, CallRefused, ClientCore, Freshness, Rejection};
use twostep_engine::store::key_value::Operation;
use twostep_engine::types::{Seq, SessionId, Time};

use super::workload::{Way, Workload, encoded};
use super::{Driver, Phase};
use crate::report::{Sample, micros};

pub(super) enum Purpose<S> {
    Call(Call<S>),
    /// A worker reads a key at the end.
    LastRead(usize, SessionId),
}

pub(super) struct Call<S> {
    worker: usize,
    session: SessionId,
    /// When it was due. None if it is urgent, and has no credit.
    intended: Option<Time>,
    step: S,
}

impl<W: Workload, F: FnMut(&Sample)> Driver<W, F> {
    pub(super) fn spend_credit(&mut self, core: &mut ClientCore, worker: usize, intended: Time) {
        let Some((_, session)) = self.workers[worker].session else {
            self.workers[worker].stalled += 1;
            return;
        };
        let Some((step, way)) = self.workload.next(worker) else {
            return self.resting.push_front((self.now, worker));
        };
        let call = Call {
            worker,
            session,
            intended: Some(intended),
            step,
        };
        match self.send(core, call, way, true) {
            Ok(()) => self.made += 1,
            Err((CallRefused::WouldBlock, _)) if self.workers[worker].in_flight > 0 => {
                self.workers[worker].stalled += 1;
            }
            Err((CallRefused::WouldBlock | CallRefused::NotAgain(_), _)) => {
                self.resting.push_front((self.now, worker));
            }
            // The session has no more numbers, or the cluster has dropped it.
            Err(_) if W::ENDURES => {
                self.workers[worker].stalled += 1;
                self.close(worker, session);
            }
            // The credit ends with the session; the outcomes of its calls were counted before.
            Err((why, _)) => self.error(format!("session of worker {worker}: {why}")),
        }
    }

    pub(super) fn call_urgently(&mut self, core: &mut ClientCore, worker: usize) {
        if let Some((_, session)) = self.workers[worker].session
            && let Some(step) = self.workload.urgent(worker)
        {
            let call = Call {
                worker,
                session,
                intended: None,
                step,
            };
            // The workload asks again until there is room.
            drop(self.send(core, call, Way::Ordered, true));
        }
    }

    /// Returns the call if the client refuses it.
    fn send(
        &mut self,
        core: &mut ClientCore,
        call: Call<W::Step>,
        way: Way,
        is_new: bool,
    ) -> Result<(), (CallRefused, Call<W::Step>)> {
        let Some((handle, session)) = self.workers[call.worker].session else {
            return Err((CallRefused::WouldBlock, call));
        };
        let (operation, now) = (self.workload.operation(call.worker, &call.step), self.now);
        let make = |token| match way {
            Way::Ordered => core.call(handle, operation, token, now),
            Way::Again(seq) => core.call_again(handle, seq, operation, token, now),
            Way::Read => core
                .read(operation, Freshness::Fresh, token, now)
                .map(|()| Seq(0)),
        };
        let begun = match self.calls.begin(session, operation, make) {
            Ok(begun) => begun,
            Err(why) => return Err((why, call)),
        };
        if is_new {
            self.workers[call.worker].in_flight += 1;
            self.in_flight += 1;
            self.workload.made(call.worker, &call.step);
        }
        self.calls.keep(begun, Purpose::Call(call));
        Ok(())
    }

    /// Lets the cluster order the reads that got no answer.
    pub(super) fn order_unanswered(&mut self, core: &mut ClientCore) {
        for call in std::mem::take(&mut self.unanswered) {
            let refused = self.send(core, call, Way::Ordered, false).err();
            self.unanswered.extend(refused.map(|(_, call)| call));
        }
    }

    pub(super) fn read_last_keys(&mut self, core: &mut ClientCore, index: usize) {
        let (worker, now) = (&mut self.workers[index], self.now);
        while let Some((handle, session)) = worker.session
            && worker.unread > 0
            && (!W::ENDURES || worker.in_flight < self.config.pipeline)
        {
            let key = &self.workload.last_key(index, worker.unread - 1);
            let operation = encoded(&Operation::Get { key });
            let make = |token| core.call(handle, &operation, token, now);
            match self.calls.call(session, &operation, make, |_| {
                Purpose::LastRead(index, session)
            }) {
                Ok(_) => worker.unread -= 1,
                Err(CallRefused::WouldBlock) => return,
                Err(_) => return self.close(index, session),
            }
            worker.in_flight += 1;
            self.last_reads += 1;
        }
    }

    /// Lets a worker open another session, unless it has done so already.
    fn close(&mut self, index: usize, session: SessionId) {
        let worker = &mut self.workers[index];
        if W::ENDURES && worker.session.take_if(|own| own.1 == session).is_some() {
            worker.opens_at = Some(self.now);
            self.closed += 1;
        }
    }

    pub(super) fn release_stalled(&mut self, index: usize) {
        let stalled = std::mem::take(&mut self.workers[index].stalled);
        self.credits.extend(std::iter::repeat_n(index, stalled));
    }

    pub(super) fn end_pause(&mut self) {
        // A load that endures may begin long before its cluster.
        if !W::ENDURES || self.report.first_commit_us > 0 {
            self.report.paused(self.now.since(self.committed_at));
        }
        self.committed_at = self.now;
    }

    pub(super) fn on_outcome(&mut self, token: u64, outcome: CallOutcome<'_>) {
        let purpose = self.calls.ended(token, &outcome);
        let (Purpose::LastRead(worker, session)
        | Purpose::Call(Call {
            worker, session, ..
        })) = purpose;
        self.workers[worker].in_flight -= 1;
        // A number that is too far ahead means that the cluster has forgotten the session's calls. The
        // worker continues, so that its reads show what is lost.
        if let CallOutcome::Rejected(Rejection::SessionLapsed | Rejection::TooFar) = outcome {
            self.close(worker, session);
        }
        let checked = match purpose {
            Purpose::LastRead(..) => self.on_last_read(worker, outcome),
            Purpose::Call(call) if W::ENDURES || self.phase != Phase::Reading => {
                self.on_ended(call, outcome)
            }
            // It counted as unknown when draining ended.
            Purpose::Call(_) => Ok(()),
        };
        match (checked, outcome) {
            (Ok(()), _) => {}
            (Err(why), CallOutcome::Committed { decree, .. }) => {
                self.error(format!("decree {decree}: {why}"));
            }
            (Err(why), _) => self.error(why),
        }
    }

    fn on_ended(&mut self, call: Call<W::Step>, outcome: CallOutcome<'_>) -> Result<(), String> {
        self.in_flight -= 1;
        self.release_stalled(call.worker);
        match outcome {
            _ if call.intended.is_none() => {}
            // In an open loop, the next call comes at its own time.
            CallOutcome::Busy { retry_after } if self.config.rate.is_none() => {
                self.resting
                    .push_back((self.now + retry_after, call.worker));
            }
            _ => self.credits.push_back(call.worker),
        }
        match outcome {
            CallOutcome::Committed { reply: Some(_), .. } => {
                let latency = self.now.since(call.intended.unwrap_or(self.now));
                self.team.borrow_mut().latencies.record(latency);
                self.end_pause();
                if self.report.first_commit_us == 0 {
                    // The loop's clock starts with the loop.
                    self.report.first_commit_us = micros(self.now.since(Time(0)));
                }
            }
            CallOutcome::Committed { .. } if W::ENDURES => self.end_pause(),
            CallOutcome::Committed { .. } | CallOutcome::Unknown { .. } => self.report.unknown += 1,
            CallOutcome::Rejected(why) => self.error(format!("a call was rejected: {why}")),
            CallOutcome::Busy { .. } => self.report.busy += 1,
        }
        self.workload.ended(call.worker, call.step, outcome)
    }

    fn on_last_read(&mut self, worker: usize, outcome: CallOutcome<'_>) -> Result<(), String> {
        self.last_reads -= 1;
        let has_failed = !matches!(outcome, CallOutcome::Committed { .. });
        if W::ENDURES && has_failed || matches!(outcome, CallOutcome::Busy { .. }) {
            self.workers[worker].unread = self.workload.last_keys();
        }
        self.workload.read_back(worker, outcome)
    }
}
