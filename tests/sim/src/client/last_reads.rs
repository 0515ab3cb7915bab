//! The fresh reads with which a run may end. Nobody orders them, so they cause no work that could
//! hide a stall.

use std::collections::BTreeMap;
use std::sync::Arc;

use twostep_engine::client::{Cluster, Freshness};
use twostep_engine::configuration::Configuration;
use twostep_engine::types::{Decree, NodeSet, Time};

use super::reading::Answer;
use super::{SimClient, new_core};
use crate::workload::{self, Counter};

/// By counter: the decree of the state and the value. None until its read has an answer.
pub(crate) type LastReads = BTreeMap<Counter, Option<(Decree, Option<i64>)>>;

impl SimClient {
    /// The process dies. A new one with its identity opens no session, and reads these counters.
    pub(crate) fn restart_as_reader(
        &mut self,
        (configuration, links): (&Arc<Configuration>, NodeSet),
        counters: impl Iterator<Item = Counter>,
        now: Time,
    ) {
        let seed = self.reader.word();
        self.core = new_core(configuration, &self.load, self.place, &self.identity, seed);
        links.iter().for_each(|node| self.core.link_up(node));
        self.cluster = Cluster::new(configuration, &[]);
        (self.fx.configuration, self.fx.old_numbers) = (Arc::clone(configuration), None);
        (self.load.sessions, self.visit, self.change) = (0, None, None);
        (self.gone, self.busy, self.asked) = (false, false, 0);
        self.link += 1;
        self.sessions.clear();
        if let Some(producing) = &mut self.producing {
            producing.on_death(now);
        }
        for counter in counters {
            self.last_reads.insert(counter, None);
            self.read_last(counter, now);
        }
    }

    pub(crate) fn last_reads(&self) -> &LastReads {
        &self.last_reads
    }

    /// It repeats a read without an answer, where other clients let the cluster order it.
    pub(super) fn on_last_answer(&mut self, token: u64, answer: Option<Answer>, now: Time) {
        let counter = Counter::try_from(token).expect("the token is the counter");
        let Some((decree, reply)) = answer else {
            self.reached.note("last read repeated");
            return self.read_last(counter, now);
        };
        let value = reply.as_deref().and_then(workload::value);
        self.last_reads.insert(counter, Some((decree, value)));
    }

    fn read_last(&mut self, counter: Counter, now: Time) {
        let (question, token) = (workload::get(counter), counter.into());
        let begun = self.core.read(&question, Freshness::Fresh, token, now);
        begun.expect("it reads few counters");
    }
}
