//! The whole cluster, as the nodes that answer see it. `status`, `top` and the live page show this.

#![allow(missing_docs, reason = "the names say it")]

use std::collections::BTreeSet;

use serde::{Serialize, Serializer};

use super::appends::status_json;
use super::findings::{Finding, accusers, findings};
use super::orders::in_one_line;
use super::owners::Owners;
use super::status::NodeStatus;
use super::storage::StorageStatus;
use super::watchdog::Work;

pub struct Overview<'a> {
    pub orders: bool,
    pub headline: String,
    pub findings: Vec<Finding>,
    pub nodes: Vec<Row<'a>>,
    /// The status that speaks for all: the one with the median regency.
    pub witness: Option<&'a NodeStatus>,
}

/// An overview in JSON. Released programs build a [`Row`], so it cannot get a field for its member.
#[derive(Serialize)]
struct Shown<'a, W> {
    orders: bool,
    headline: &'a str,
    findings: &'a [Finding],
    nodes: Vec<OwnedRow<'a>>,
    witness: Option<W>,
}

#[derive(Serialize)]
struct OwnedRow<'a> {
    #[serde(flatten)]
    row: &'a Row<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    member: Option<String>,
}

impl Serialize for Overview<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let shown = Shown {
            orders: self.orders,
            headline: &self.headline,
            findings: &self.findings,
            nodes: self.owned_rows(),
            witness: self.witness.map(status_json),
        };
        shown.serialize(to)
    }
}

#[derive(Serialize)]
pub struct Row<'a> {
    pub node: u16,
    pub roles: &'a str,
    pub leads: bool,
    pub condition: Condition,
    pub learned: Option<u64>,
    /// How many it has sent so far. None if it did not answer.
    pub proposals: Option<u64>,
    pub votes: Option<u64>,
    /// From the witness.
    pub round_trip_ms: Option<f64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Condition {
    Ready,
    Troubled,
    Down,
    Accused,
    Lied,
}

impl<'a> Overview<'a> {
    /// `asked` nodes were asked, and the `known` ones answered.
    pub fn of(known: &[&'a NodeStatus], asked: usize) -> Overview<'a> {
        let (orders, headline) = in_one_line(known, asked);
        let mut sorted = known.to_vec();
        // Nodes that are cut off come earlier. Learners come later, because they have more to show.
        sorted.sort_by_key(|node| {
            (
                node.epoch,
                node.regency,
                node.orders,
                node.results.is_some(),
            )
        });
        let witness = sorted.get(sorted.len() / 2).copied();
        let nodes = witness.map_or_else(Vec::new, |witness| {
            let peers = witness.peers.iter().map(|peer| peer.node);
            let members: BTreeSet<u16> = peers.chain([witness.node]).collect();
            members
                .into_iter()
                .map(|node| Row::of(node, witness, known))
                .collect()
        });
        Overview {
            orders,
            headline,
            findings: witness.map_or_else(Vec::new, |witness| findings(known, witness, orders)),
            nodes,
            witness,
        }
    }

    fn owned_rows(&self) -> Vec<OwnedRow<'_>> {
        let owners = self.witness.map(Owners::of).unwrap_or_default();
        let member_of = |row: &Row<'_>| owners.get(&row.node.to_string()).map(str::to_owned);
        Vec::from_iter(self.nodes.iter().map(|row| OwnedRow {
            row,
            member: member_of(row),
        }))
    }

    /// The headline, the table, and what is wrong.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = vec![self.headline.clone()];
        let Some(NodeStatus {
            mode,
            f,
            epoch,
            regency,
            ..
        }) = self.witness
        else {
            return lines;
        };
        lines.push(format!(
            "mode {mode}, f = {f}, epoch {epoch}, regency {regency}"
        ));
        let copies = self
            .witness
            .and_then(|witness| StorageStatus::of(witness)?.copies);
        let learners = self
            .nodes
            .iter()
            .filter(|row| row.roles.contains("learner"))
            .count();
        lines.extend(
            copies.map(|copies| format!("copies of the order: at least {copies} of {learners}")),
        );
        lines
            .last_mut()
            .into_iter()
            .for_each(|last| last.push('\n'));
        lines.push("NODE  STATE     LEADS      LEARNED  ROUND TRIP  ROLES".to_owned());
        lines.extend(self.owned_rows().into_iter().map(|it| match it.member {
            Some(name) => format!("{}  ({name})", it.row.line()),
            None => it.row.line(),
        }));
        for Finding { what, advice, page } in &self.findings {
            lines.push(format!(
                "\n{what}\n  {advice} See \"{page}\" in docs/runbook.md."
            ));
        }
        lines
    }
}

impl<'a> Row<'a> {
    fn of(node: u16, witness: &'a NodeStatus, known: &[&'a NodeStatus]) -> Row<'a> {
        let own = known.iter().find(|own| own.node == node);
        let peer = witness.peers.iter().find(|peer| peer.node == node);
        let (accusers, is_sure) = accusers(node, known);
        let is_missing = witness.missing.iter().any(|missing| missing.node == node);
        // A node that is missing and has not said why is silent.
        let is_silent = peer.is_some_and(|peer| !peer.up || is_missing && peer.trouble.is_none());
        let condition = match own {
            None if is_silent => Condition::Down,
            _ if is_sure => Condition::Lied,
            _ if !accusers.is_empty() => Condition::Accused,
            _ if is_missing || own.is_some_and(|own| own.why_not_serving().is_some()) => {
                Condition::Troubled
            }
            Some(own) if StorageStatus::of(own).is_some_and(|it| it.is_repairing()) => {
                Condition::Troubled
            }
            Some(own) if Work::ALL.iter().any(|work| work.stalled_seconds(own) > 0) => {
                Condition::Troubled
            }
            _ => Condition::Ready,
        };
        let roles = peer.map_or(&witness.roles, |peer| &peer.roles);
        let learned = own.map(|own| own.learned).or_else(|| peer?.learned);
        let counter = |name| own?.counters.get(name).copied();
        Row {
            node,
            roles,
            leads: witness.leader == node,
            condition,
            learned: learned.filter(|_| roles.contains("learner")),
            proposals: counter("proposals"),
            votes: counter("votes"),
            round_trip_ms: peer
                .filter(|peer| peer.up)
                .and_then(|peer| peer.round_trip_ms),
        }
    }

    fn line(&self) -> String {
        let state = match self.condition {
            Condition::Ready => "ready",
            Condition::Troubled => "TROUBLED",
            Condition::Down => "DOWN",
            Condition::Accused => "ACCUSED",
            Condition::Lied => "LIED",
        };
        let leads = if self.leads { "yes" } else { "" };
        let learned = self
            .learned
            .map_or("-".to_owned(), |decree| decree.to_string());
        let round_trip = self
            .round_trip_ms
            .map_or("-".to_owned(), |ms| format!("{ms:.1} ms"));
        format!(
            "{:>4}  {state:<8}  {leads:<5} {learned:>12}  {round_trip:>10}  {}",
            self.node, self.roles
        )
    }
}
