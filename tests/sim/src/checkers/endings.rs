//! Where an epoch ends: an oracle follows the requests of admins and new nodes in the order.
//! Checkpoints and births must name the end that it computes (protocol.md section 9).

use std::collections::{BTreeMap, BTreeSet};

use twostep_engine::__private::quotas::{ClusterRequest, Edit};
use twostep_engine::configuration::{Configuration, Successor};
use twostep_engine::message::admin::{AdminRequest, Change, NumberedChange};
use twostep_engine::message::{Birth, Checkpoint, Ending};
use twostep_engine::types::{ClientId, Decree, NodeId};

use super::{Finding, Property, found};

#[derive(Debug, Default)]
pub struct EndingChecker {
    /// The number of the last change that took effect.
    pub number: u64,
    pub plan: Option<Plan>,
    pub replaced: u64,
    pub withdrawn: u64,
    /// Whether a change was ordered in this epoch.
    has_planned: bool,
    /// What the order says at each checkpoint.
    endings: BTreeMap<Decree, Ending>,
}

/// A change that is ordered, until its epoch begins.
#[derive(Debug)]
pub struct Plan {
    pub successor: Vec<u8>,
    /// The nodes that join, as clients.
    new: BTreeSet<ClientId>,
    /// Those of them that are not ready.
    pub absent: BTreeSet<ClientId>,
    pub end: Option<Decree>,
}

impl EndingChecker {
    /// Follows a decree of the cluster `now`, given the admin requests that sessions let through.
    pub fn apply(&mut self, decree: Decree, requests: &[(ClientId, Vec<u8>)], now: &Configuration) {
        for (client, request) in requests {
            self.request(decree, (*client, request), now, &mut BTreeSet::new());
        }
        self.finish(decree, now);
    }

    /// Follows one of these requests. The new nodes of a plan that is given up become `barred`: they
    /// are clients no more, from the next request on.
    pub fn request(
        &mut self,
        decree: Decree,
        (client, request): (ClientId, &[u8]),
        now: &Configuration,
        barred: &mut BTreeSet<ClientId>,
    ) {
        let (window, every) = (now.limits().window, now.limits().checkpoint_every);
        barred.extend(self.plan.iter().flat_map(|plan| &plan.new));
        match (AdminRequest::parse(request), &mut self.plan) {
            (Ok(AdminRequest::Change(signed)), _) => self.change(decree, signed.numbered, now),
            (Ok(AdminRequest::Ready), Some(plan)) => plan.absent.retain(|one| *one != client),
            _ => {}
        }
        if let Some(ClusterRequest::Change { change, .. }) = ClusterRequest::parse(request) {
            let planned = change.edits.into_iter().find_map(|edit| match edit {
                Edit::NextEpoch { successor } => Some(Change::NextEpoch(successor.into_bytes())),
                _ => None,
            });
            let number = change.number;
            match planned {
                Some(change) => self.change(decree, NumberedChange { number, change }, now),
                None => self.number = self.number.max(number),
            }
        }
        let Some(plan) = &mut self.plan else { return };
        barred.retain(|client| !plan.new.contains(client));
        if plan.absent.is_empty() {
            let end = (decree.0 + window).div_ceil(every) * every;
            plan.end.get_or_insert(Decree(end));
        }
    }

    /// All requests of a decree are followed.
    pub fn finish(&mut self, decree: Decree, now: &Configuration) {
        let every = now.limits().checkpoint_every;
        if decree.0.is_multiple_of(every) {
            let ending = self.plan.as_ref().and_then(Plan::ending);
            self.endings.insert(decree, ending.unwrap_or(Ending::OPEN));
        }
    }

    /// A correct learner signs a checkpoint.
    pub fn signed(&self, node: NodeId, checkpoint: &Checkpoint) -> Result<(), Finding> {
        let Checkpoint { decree, ending, .. } = checkpoint;
        let Some(expected) = self.endings.get(decree).filter(|one| *one != ending) else {
            return Ok(());
        };
        let what = format!(
            "n{} signed the end {} at checkpoint {decree}, but the order says {}",
            node.0, ending.end, expected.end
        );
        found(Property::Ending, what)
    }

    /// The first node begins the next epoch.
    pub fn born(&mut self, birth: &Birth) -> Result<(), Finding> {
        let end = birth.certificate.decree;
        self.has_planned = false;
        let planned = |plan: Plan| plan.end == Some(end) && *plan.successor == *birth.successor;
        if self.plan.take().is_some_and(planned) {
            return Ok(());
        }
        let what = format!("an epoch that the order does not name begins after decree {end}");
        found(Property::Ending, what)
    }

    /// The admin of a world signs only consistent changes, and skips no number.
    fn change(&mut self, decree: Decree, numbered: NumberedChange, now: &Configuration) {
        let end = self.plan.as_ref().and_then(|plan| plan.end);
        if numbered.number <= self.number || end == Some(decree) {
            return;
        }
        match numbered.change {
            Change::NextEpoch(_) if self.plan.is_some() && now.version() >= 2 => return,
            Change::NextEpoch(successor) => {
                self.plan = Some(Plan::new(successor, now));
                self.replaced += u64::from(std::mem::replace(&mut self.has_planned, true));
            }
            Change::Withdraw if self.plan.take().is_some() => self.withdrawn += 1,
            Change::SetClient(_) | Change::RevokeClient(_) => {}
            _ => return,
        }
        self.number = numbered.number;
    }
}

impl Plan {
    fn new(successor: Vec<u8>, now: &Configuration) -> Plan {
        let next = Successor::parse(&successor).expect("the admin is correct");
        let members = (0..).map(NodeId).zip(&next.members);
        let new = members.filter(|(node, one)| one.is_present() && now.member(*node).is_none());
        let new: BTreeSet<_> = new.map(|(_, one)| one.public.client_id()).collect();
        Plan {
            absent: new.clone(),
            new,
            successor,
            end: None,
        }
    }

    fn ending(&self) -> Option<Ending> {
        let next = Successor::digest(&self.successor);
        self.end.map(|end| Ending { end, next })
    }
}
