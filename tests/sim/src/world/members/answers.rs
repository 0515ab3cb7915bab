//! Judges what learners say of the clients, the members and the history. Some of them have these
//! tables from a snapshot.

use std::collections::{BTreeMap, BTreeSet};

use twostep_engine::__private::Rule;
use twostep_engine::__private::host::NodeExecutor;
use twostep_engine::__private::quotas::{ClusterAnswer, ClusterRequest};
use twostep_engine::machine::{Input, Question};
use twostep_engine::types::ClientId;

use super::facts::{Facts, Noted};
use super::id_of;
use super::keyring::Keyring;
use crate::checkers::{Finding, Property, found};
use crate::world::World;

impl World<'_> {
    pub(in crate::world) fn judge_members(&mut self) -> Result<(), Finding> {
        if !self.members.are_drawn() || !Rule::Members.holds_in(self.configuration.version()) {
            return Ok(());
        }
        self.follow_epoch_of_members();
        let (facts, keyring) = (&self.members.facts, &self.members.keyring);
        for node in self.live_learners().iter() {
            if !self.is_sound(node) || self.is_behind(node) {
                continue;
            }
            let judged = self.with_executor(node, |executor| {
                let is_current = executor.executed() == self.order.top()
                    && executor.executed() > self.configuration.base();
                (is_current && executor.trouble().is_none()).then(|| {
                    judge_list(executor, facts, keyring)
                        .and_then(|()| judge_owners(executor, facts))
                        .and_then(|()| judge_history(executor, facts))
                })
            });
            match judged.flatten() {
                Some(Err(what)) => return found(Property::Conduct, format!("n{} {what}", node.0)),
                Some(Ok(())) => self.reached.note("history judged"),
                None => {}
            }
        }
        Ok(())
    }
}

fn ask(executor: &mut NodeExecutor, request: &ClusterRequest) -> Option<ClusterAnswer> {
    let question = Question::Query {
        client: id_of(0),
        number: 0,
        question: request.to_question(),
    };
    match executor.answer(&question)? {
        Input::Answered { reply, .. } => ClusterAnswer::parse(reply?),
        _ => None,
    }
}

/// The list has the present keys of each client that is not revoked, with its rights, and no others.
fn judge_list(executor: &NodeExecutor, facts: &Facts, keyring: &Keyring) -> Result<(), String> {
    let list = executor.clients();
    let known = facts.later_keys.keys().chain(facts.owners.keys());
    for client in known.chain(&facts.revoked).copied() {
        let keys = facts.keys_of(client);
        let expected = Vec::from_iter((!facts.revoked.contains(&client)).then_some(keys));
        let listed = keyring.listed(client, list);
        if listed != expected {
            return Err(format!("lists {listed:?} for {client:?}, not {expected:?}"));
        }
        if facts.read_only.contains(&client) && !listed.is_empty() && !list.is_read_only(keys) {
            return Err(format!("lets {client:?} write"));
        }
    }
    Ok(())
}

fn judge_owners(executor: &mut NodeExecutor, facts: &Facts) -> Result<(), String> {
    let mut members = BTreeMap::new();
    loop {
        let after = members.keys().next_back().cloned().unwrap_or_default();
        match ask(executor, &ClusterRequest::ListMembers { after }) {
            Some(ClusterAnswer::Members(page)) if page.is_empty() => break,
            Some(ClusterAnswer::Members(page)) => members.extend(page),
            _ => return Err("shows no members".to_owned()),
        }
    }
    let names = BTreeSet::from_iter(members.keys().cloned());
    let nodes = members.iter();
    let nodes = nodes.flat_map(|(name, it)| it.nodes.iter().map(|node| (*node, name.clone())));
    let (nodes, mut owners) = (BTreeMap::from_iter(nodes), BTreeMap::new());
    let mut after = ClientId([0; 16]);
    while let Some(ClusterAnswer::Names(page)) = ask(executor, &ClusterRequest::ListNames { after })
        && let Some(last) = page.last()
    {
        after = last.client;
        let owned = page.into_iter();
        owners.extend(owned.filter_map(|it| Some((it.client, it.owner?.member))));
    }
    let (shown, expected) = (
        (&names, &nodes, &owners),
        (&facts.members, &facts.nodes, &facts.owners),
    );
    if shown != expected {
        return Err(format!("shows {shown:?}, but the order gives {expected:?}"));
    }
    Ok(())
}

/// It expects each change, because a run makes fewer than the history keeps.
fn judge_history(executor: &mut NodeExecutor, facts: &Facts) -> Result<(), String> {
    let (mut shown, mut after) = (Vec::new(), 0);
    while let Some(ClusterAnswer::History(page)) =
        ask(executor, &ClusterRequest::ListHistory { after })
        && let Some(last) = page.last()
    {
        after = last.position;
        shown.extend(page.into_iter().map(|entry| {
            let signers = entry.signers.into_iter();
            let signers = signers.map(|it| (it.client, it.owner.map(|owner| owner.member)));
            Noted {
                decree: entry.decree,
                time_ns: entry.time,
                is_signed: entry.is_signed,
                signers: signers.collect(),
            }
        }));
    }
    let mut places = 0..shown.len().max(facts.history.len());
    match places.find(|place| shown.get(*place) != facts.history.get(*place)) {
        Some(place) => Err(format!(
            "has {:?} in its history, but the order gives {:?}",
            shown.get(place),
            facts.history.get(place)
        )),
        None => Ok(()),
    }
}
