//! What all backups say of one decree.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use twostep_protocol::__private::{Claim, Testimony};

use super::source::Source;
use crate::configuration::Configuration;
use crate::types::{Decree, NodeSet, Value};

pub(super) struct Hearing<'a> {
    epoch: Arc<Configuration>,
    testimony: Testimony,
    /// The source of each claim.
    sources: Vec<&'a Source>,
}

impl<'a> Hearing<'a> {
    /// `claim` gets the place of each source.
    pub fn of(
        sources: &'a [Source],
        (epoch, decree): (Arc<Configuration>, u64),
        witnesses: NodeSet,
        mut claim: impl FnMut(usize) -> io::Result<Option<Claim>>,
    ) -> io::Result<Hearing<'a>> {
        let of_epoch = |it: &&Source| {
            it.tail
                .witness
                .is_some_and(|it| it.epoch == epoch.epoch().0)
        };
        let plans = sources.iter().filter(of_epoch);
        let plans = plans.filter_map(|it| it.credentials.plan.as_ref());
        let plan = plans
            .filter(|it| it.low.0 < decree)
            .max_by_key(|it| it.regency);
        let plan = plan.map(|plan| {
            let bound = plan.bound.iter().find(|(at, _)| *at == Decree(decree));
            (plan.regency, bound.map(|(_, value)| *value))
        });
        let mut tails = sources.iter().filter(|it| it.tail.witness.is_some());
        let are_identified = tails.all(|it| it.credentials.is_signed);
        let mut hearing = Hearing {
            epoch,
            testimony: Testimony {
                claims: Vec::new(),
                witnesses,
                are_identified,
                plan,
            },
            sources: Vec::new(),
        };
        for (place, source) in sources.iter().enumerate() {
            if let Some(claim) = claim(place)? {
                hearing.testimony.claims.push(claim);
                hearing.sources.push(source);
            }
        }
        Ok(hearing)
    }

    /// The values that may have been acknowledged, if f backups lie.
    pub fn candidates(&self) -> Vec<Value> {
        let leader = |regency| self.epoch.leader(regency);
        let mut values = Vec::from_iter(self.testimony.claims.iter().map(|claim| claim.value));
        values.sort_unstable_by_key(|value| value.0.0);
        values.dedup();
        values.retain(|value| {
            self.testimony
                .may_be_acknowledged(self.epoch.quorums(), *value, leader)
        });
        values
    }

    pub fn confirms(&self, value: Value) -> bool {
        self.testimony.confirms(self.epoch.quorums(), value)
    }

    /// The backups that name this value.
    pub fn backups(&self, value: Value) -> Vec<PathBuf> {
        let claims = self.testimony.claims.iter().zip(&self.sources);
        let naming = claims.filter(|(claim, _)| claim.value == value);
        naming.map(|(_, source)| source.folder.clone()).collect()
    }
}

/// Several backups in one phrase.
pub fn names(backups: &[PathBuf]) -> String {
    Vec::from_iter(backups.iter().map(|it| it.display().to_string())).join(", ")
}
