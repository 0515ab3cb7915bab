//! The processes of a simulated client: how they die, and how long they wait for an answer.

use std::sync::Arc;
use std::time::Duration;

use twostep_crypto::Identity;
use twostep_engine::__private::quotas::QuotaWatch;
use twostep_engine::client::call_history;
use twostep_engine::types::Time;

use super::numbers::OldNumbers;
use super::producing::Producing;
use super::{SimClient, new_core};
use crate::random::Random;
use crate::scenario::{ClientLoad, ClientMix};

/// Of the mixed seeds, and of the correct clients in such a seed.
const IMPATIENT_SEEDS_PER_MILLE: u64 = 250;
const IMPATIENT_CLIENTS_PER_MILLE: u64 = 600;
/// How many processes of an impatient client have a short deadline.
const PROCESSES: u32 = 6;

/// A client whose calls time out. After a few timeouts its process dies, and the next one waits
/// twice as long. So some deadline is near the latency, whatever links the seed has.
#[derive(Clone, Copy, Debug)]
pub(super) struct Impatience {
    deadline: Duration,
    processes_left: u32,
    timeouts: u64,
    timeouts_max: u64,
}

impl Impatience {
    pub fn draw(load: &ClientLoad, place: usize, seed: u64) -> Option<Impatience> {
        let mut random = Random::fork(seed, &format!("impatience of client {place}"));
        let is_drawn = load.mix != ClientMix::default()
            && Random::fork(seed, "impatience").chance(IMPATIENT_SEEDS_PER_MILLE)
            && random.chance(IMPATIENT_CLIENTS_PER_MILLE);
        is_drawn.then(|| Impatience {
            deadline: random.times(load.retry / 16, 1, 8),
            processes_left: PROCESSES,
            timeouts: 0,
            timeouts_max: random.between(2, 12),
        })
    }

    pub fn applied_to(self, load: ClientLoad) -> ClientLoad {
        let deadline = self.deadline;
        ClientLoad { deadline, ..load }
    }
}

impl SimClient {
    /// The process dies without closing its sessions. A new one has the same links, and repeats the
    /// keyed appends that were open. The client needs a turn afterwards.
    pub(crate) fn die_and_return(&mut self, now: Time) {
        let links = self.core.links();
        self.replace_process(now);
        links.iter().for_each(|node| self.core.link_up(node));
    }

    /// The same, but the new process has other keys, and so other links.
    pub(crate) fn return_with(&mut self, identity: Arc<Identity>, now: Time) {
        self.identity = identity;
        self.link += 1;
        self.die_and_return(now);
    }

    /// From now on the client has the deadline of its load.
    pub(crate) fn become_patient(&mut self, now: Time) {
        if self.impatience.take().is_some() {
            self.die_and_return(now);
        }
    }

    /// A copy of a call in which the first session of its process stands for all of them. A stale
    /// read must show what any of these sessions has seen.
    pub(crate) fn as_call_of_process(&self, call: &call_history::Call) -> call_history::Call {
        let session = self.first_sessions[&call.session];
        call_history::Call {
            session,
            ..call.clone()
        }
    }

    /// A call or an Open has ended without a commit.
    pub(super) fn count_timeout(&mut self) {
        if let Some(impatience) = &mut self.impatience {
            impatience.timeouts += 1;
        }
    }

    pub(super) fn follow_impatience(&mut self, now: Time) {
        if let Some(last) = self
            .impatience
            .filter(|one| one.timeouts >= one.timeouts_max)
        {
            self.impatience = (last.processes_left > 1).then(|| Impatience {
                deadline: last.deadline * 2,
                processes_left: last.processes_left - 1,
                timeouts: 0,
                ..last
            });
            self.die_and_return(now);
        }
    }

    /// The new process has no links yet.
    pub(super) fn replace_process(&mut self, now: Time) {
        let mut load = self
            .impatience
            .map_or(self.load, |one| one.applied_to(self.load));
        if let Some(producing) = &mut self.producing {
            producing.on_death(now);
            load = Producing::added_to(load);
        }
        let (configuration, seed) = (&self.fx.configuration, self.random.word());
        self.core = new_core(configuration, &load, self.place, &self.identity, seed);
        if !std::mem::take(&mut self.changes).is_empty() {
            self.repeat_change();
        }
        if let Some(numbers) = &mut self.fx.old_numbers {
            // Other clients keep their links, so they must ignore the answers to their last run.
            *numbers = OldNumbers::default();
            self.link += 1;
        }
        self.first_session = None;
        for session in std::mem::take(&mut self.sessions).into_values() {
            self.store.unsettled.extend(session.appends);
        }
        self.reads.clear();
        if let Some(watch) = &mut self.fx.quota {
            *watch = QuotaWatch::default();
        }
        self.retention.open = None;
        self.fx.answers.clear();
        for (token, call) in std::mem::take(&mut self.calls) {
            self.on_ended(token, call, call_history::End::Unknown, now);
        }
    }
}
