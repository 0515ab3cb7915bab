//! What a node remembers for its status: who led when, and whose lies it has seen.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use tracing::warn;

use super::status::{LieStatus, RegencyStatus};
use crate::configuration::Configuration;
use crate::machine::Lie;
use crate::types::{NodeId, Regency, Time};

const REGENCIES_MAX: usize = 32;

pub(crate) struct Timeline {
    configuration: Arc<Configuration>,
    /// The newest ones, ascending.
    pub regencies: VecDeque<RegencyStatus>,
    pub lies: BTreeMap<(NodeId, Lie), LieStatus>,
}

impl Timeline {
    pub fn new(configuration: &Arc<Configuration>, regency: Regency) -> Timeline {
        let mut timeline = Timeline {
            configuration: Arc::clone(configuration),
            regencies: VecDeque::new(),
            lies: BTreeMap::new(),
        };
        timeline.on_regency(regency, Time(0));
        timeline
    }

    pub fn on_epoch(&mut self, configuration: &Arc<Configuration>, now: Time) {
        // A new node may get the number of a liar.
        self.lies
            .retain(|(node, _), _| configuration.stayed().contains(*node));
        self.configuration = Arc::clone(configuration);
        self.on_regency(Regency(0), now);
    }

    pub fn on_regency(&mut self, regency: Regency, now: Time) {
        if self.regencies.len() == REGENCIES_MAX {
            self.regencies.pop_front();
        }
        self.regencies.push_back(RegencyStatus {
            uptime_s: now.since(Time(0)).as_secs_f64(),
            epoch: self.configuration.epoch().0,
            regency: regency.0,
            leader: self.configuration.leader(regency).0,
        });
    }

    pub fn on_lie(&mut self, node: NodeId, lie: Lie) {
        let seen = self.lies.entry((node, lie)).or_insert_with(|| {
            warn!("node {node} lies: {lie}");
            LieStatus {
                node: node.0,
                how: lie.to_string(),
                count: 0,
            }
        });
        seen.count += 1;
    }
}
