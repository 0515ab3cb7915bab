//! What the Byzantine nodes of one world know together, and how often they lied.

use std::collections::BTreeMap;

use twostep_crypto::Signed;
use twostep_engine::message::{Message, NewRegency, Report};
use twostep_engine::types::{Decree, NodeId, NodeSet, Regency, Value};

use crate::reached::Reached;

pub use crate::lies::Lies;

/// The collusion remembers the values of this many decrees.
const DECREES_MAX: usize = 1024;
/// Remembered values of one decree.
const VALUES_MAX: usize = 4;
/// The collusion remembers the reports and vouchers of this many regencies.
const REGENCIES_MAX: usize = 4;

#[derive(Debug, Default)]
pub struct Collusion {
    pub(super) members: NodeSet,
    /// Whether this is a real process. Nobody reports there which lies arrive, so it keeps no
    /// digests of them.
    alone: bool,
    pub(super) lies: BTreeMap<&'static str, Lies>,
    pub reached: Reached,
    /// The strategy behind each false message, by sender and digest, to count those that arrive.
    sent: BTreeMap<(NodeId, [u8; 32]), &'static str>,
    values: BTreeMap<Decree, Vec<Value>>,
    reports: BTreeMap<Regency, BTreeMap<NodeId, Signed<Report>>>,
    vouchers: BTreeMap<Regency, NewRegency>,
    /// The learner that the members favour has learned up to this decree.
    pub(super) progress: Decree,
}

impl Collusion {
    pub fn new(members: NodeSet) -> Collusion {
        Collusion {
            members,
            ..Collusion::default()
        }
    }

    /// For one node in a process of its own.
    pub fn alone(node: NodeId) -> Collusion {
        Collusion {
            alone: true,
            ..Collusion::new(NodeSet::one(node))
        }
    }

    /// `from` sends a false message.
    pub(super) fn lied(&mut self, strategy: &'static str, from: NodeId, bytes: &[u8]) {
        self.lies.entry(strategy).or_default().sent += 1;
        if !self.alone {
            let digest = *blake3::hash(bytes).as_bytes();
            self.sent.insert((from, digest), strategy);
        }
    }

    /// A strategy withholds a message from these nodes and from this many clients.
    pub(super) fn withheld(&mut self, strategy: &'static str, from: NodeSet, clients: u64) {
        let lies = self.lies.entry(strategy).or_default();
        lies.sent += 1;
        lies.received += from.minus(self.members).len() as u64 + clients;
    }

    /// A correct party receives a message of a member.
    pub fn arrived(&mut self, from: NodeId, bytes: &[u8]) {
        let digest = *blake3::hash(bytes).as_bytes();
        if let Some(strategy) = self.sent.get(&(from, digest)) {
            self.lies.entry(strategy).or_default().received += 1;
        }
    }

    /// A member sends or receives a message.
    pub(super) fn learn(&mut self, message: &Message<'_>) {
        match message {
            Message::Propose { decree, value, .. } => {
                let values = self.values.entry(*decree).or_default();
                if values.len() < VALUES_MAX && !values.contains(value) {
                    values.push(*value);
                }
                if self.values.len() > DECREES_MAX {
                    self.values.pop_first();
                }
            }
            Message::Report(report) => {
                let Some(signer) = report.signer.node() else {
                    return;
                };
                let reports = self.reports.entry(report.content.regency).or_default();
                reports.insert(signer, (**report).clone());
                if self.reports.len() > REGENCIES_MAX {
                    self.reports.pop_first();
                }
            }
            Message::NewRegency(new) => {
                self.vouchers.insert(new.regency, (**new).clone());
                if self.vouchers.len() > REGENCIES_MAX {
                    self.vouchers.pop_first();
                }
            }
            _ => {}
        }
    }

    /// Another value that was proposed for this decree, else for a recent one.
    pub(super) fn rival(&self, decree: Decree, value: Value) -> Option<Value> {
        let same = self.values.get(&decree).into_iter().flatten();
        let others = self.values.values().rev().take(4).flatten();
        same.chain(others).find(|other| **other != value).copied()
    }

    /// The known reports for a regency, by signer.
    pub(super) fn reports(&self, regency: Regency) -> BTreeMap<NodeId, Signed<Report>> {
        self.reports.get(&regency).cloned().unwrap_or_default()
    }

    /// The newest voucher below a regency.
    pub(super) fn voucher_below(&self, regency: Regency) -> Option<&NewRegency> {
        let mut below = self.vouchers.range(..regency);
        below.next_back().map(|(_, new)| new)
    }
}
