//! Messages that arrive after the cluster has forgotten what they are about.
//!
//! The network holds back appends with keys. Each time their process dies, and its successor repeats
//! them. Then a day passes, or later keys fill a small table, and the held appends arrive. So do
//! copies of other messages of that time.

use twostep_engine::__private::host::NodeExecutor;
use twostep_engine::__private::order::{KeyLimits, limit_keys};
use twostep_engine::message::batch::Bundle;
use twostep_net::pool::Body;

use super::World;
use super::queue::ScheduledEvent;
use crate::network::End;
use crate::random::Random;
use crate::requests::has_key;
use crate::scale_model::ClientPart;
use crate::scenario::{Fault, FaultKind};

/// Of the mixed seeds that use the store.
const LATE_PER_MILLE: u64 = 300;
const SMALL_TABLE_PER_MILLE: u64 = 600;
/// Of the messages that are sent while the network holds appends back.
const COPIED_PER_MILLE: u64 = 50;
const COPIES_MAX: usize = 200;
const APPENDS_MAX: usize = 4;
const HOUR_NS: i64 = 3_600_000_000_000;

pub(super) struct LateMessages {
    random: Random,
    stage: Stage,
    /// Each with the place of its client.
    appends: Vec<(usize, Body)>,
    copies: Vec<ScheduledEvent>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Early,
    Holding,
    Repeating,
    Ageing,
    Forgetting,
    Arrived,
}

impl World<'_> {
    /// Call it before the first executor is made.
    pub(super) fn draw_late_messages(&mut self, seed: u64) {
        if self.scenario.clients.mix.store_per_mille == 0 {
            return;
        }
        let mut random = Random::fork(seed, "late messages");
        if random.chance(SMALL_TABLE_PER_MILLE) {
            // No run fills the largest table, so its keys go by their age.
            let later_keys = *random.pick(&[3, 4, 6, 8, 12, 1000, 1000]);
            self.key_limits = KeyLimits::small(later_keys);
            self.judging.key_lifetime.later_keys = later_keys;
            self.reached.note("small table of keys");
        }
        self.late = random.chance(LATE_PER_MILLE).then_some(LateMessages {
            random,
            stage: Stage::Early,
            appends: Vec::new(),
            copies: Vec::new(),
        });
    }

    pub(super) fn with_key_limits(&self, mut executor: NodeExecutor) -> NodeExecutor {
        limit_keys(&mut executor, self.key_limits);
        executor
    }

    /// Begins the next stage. Returns for how many calls it lasts, or none after the last one.
    pub(crate) fn delay_messages(&mut self) -> Option<u64> {
        let mut late = self.late.take()?;
        let (stage, calls) = match late.stage {
            Stage::Early => (Stage::Holding, 60),
            Stage::Holding => (Stage::Repeating, 40),
            Stage::Repeating => {
                if late.random.chance(700) {
                    self.skip_hours(*late.random.pick(&[24, 26, 1000]));
                    self.reached.note("messages a day late");
                }
                (Stage::Ageing, 50)
            }
            Stage::Ageing => {
                self.skip_hours(*late.random.pick(&[1, 2, 5]));
                (Stage::Forgetting, 50)
            }
            Stage::Forgetting => {
                self.release(&mut late);
                (Stage::Arrived, 20)
            }
            Stage::Arrived => return None,
        };
        self.late = Some(LateMessages { stage, ..late });
        Some(calls)
    }

    /// Returns true if the network holds this message back. Its process must die then.
    pub(super) fn holds_back(&mut self, client: usize, bundle: &Bundle, bytes: &Body) -> bool {
        let holds = |late: &&mut LateMessages| {
            late.stage == Stage::Holding
                && late.appends.len() < APPENDS_MAX
                && bundle.view().requests().any(|request| has_key(&request))
        };
        let Some(late) = self.late.as_mut().filter(holds) else {
            return false;
        };
        late.appends.push((client, bytes.clone()));
        true
    }

    /// By chance, this message arrives again much later.
    pub(super) fn copy_for_later(&mut self, message: &ScheduledEvent) {
        if let Some(late) = &mut self.late
            && late.stage == Stage::Holding
            && late.copies.len() < COPIES_MAX
            && late.random.chance(COPIED_PER_MILLE)
        {
            late.copies.push(message.clone());
        }
    }

    fn skip_hours(&mut self, hours: i64) {
        let what = FaultKind::Clocks {
            by_ns: hours * HOUR_NS,
        };
        self.faults.push(Fault {
            at: self.committed,
            what,
        });
    }

    fn release(&mut self, late: &mut LateMessages) {
        self.trace.line(|| "late messages arrive".to_owned());
        for message in late.copies.drain(..) {
            self.queue.push(self.now, message);
        }
        for (client, bytes) in late.appends.drain(..) {
            self.reached.note("late copy of an append");
            self.send_late(client, &bytes);
        }
    }

    pub(super) fn send_late(&mut self, client: usize, bytes: &Body) {
        for node in self.configuration.nodes().iter() {
            self.send(End::Client(client), End::Node(node), bytes, ClientPart::All);
        }
    }
}
