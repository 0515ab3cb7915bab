//! Vouchers, as bags of reports, and what `select` makes of each.
//!
//! A report about one decree is "no vote" or "psn p, value v" with p below the regency. A voucher
//! is a bag of such reports, so all vouchers for a regency are a short table. `select` runs over
//! **every order** of each bag, because a lying leader picks the order, too. The reports of correct
//! acceptors decide which bags a leader can have ([`Table::plans`]).

use twostep_engine::protocol::ordering::rules::Rules;
use twostep_engine::quorum::Quorums;
use twostep_sim::rules::RuleSet;

use super::acceptor::{Acceptor, ModelValue, Plan, Vote};

/// A set of plans: bit 0 is `Free`, bit 1 + value is `Must(value)`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Plans(u8);

impl Plans {
    pub fn of(plan: Plan) -> Plans {
        Plans(Plans::bit(plan))
    }

    pub fn insert(&mut self, plan: Plan) {
        self.0 |= Plans::bit(plan);
    }

    pub fn extend(&mut self, other: Plans) {
        self.0 |= other.0;
    }

    pub fn include(self, other: Plans) -> bool {
        self.0 | other.0 == self.0
    }

    pub fn contains(self, plan: Plan) -> bool {
        self.0 & Plans::bit(plan) != 0
    }

    pub fn iter(self, value_count: u8) -> impl Iterator<Item = Plan> {
        std::iter::once(Plan::Free)
            .chain((0..value_count).map(|value| Plan::Must(ModelValue(value))))
            .filter(move |plan| self.contains(*plan))
    }

    fn bit(plan: Plan) -> u8 {
        match plan {
            Plan::Free => 1,
            Plan::Must(value) => 2 << value.0,
        }
    }
}

/// What reports can say: kind 0 is "no vote", kind `1 + psn·value_count + value` a vote.
#[derive(Clone, Copy, Debug)]
pub struct ReportKinds {
    pub value_count: u8,
}

impl ReportKinds {
    /// How many kinds a report for this regency can be of.
    pub fn count(self, regency: u8) -> usize {
        1 + usize::from(regency) * usize::from(self.value_count)
    }

    pub fn of(self, report: Option<Vote>) -> usize {
        report.map_or(0, |vote| {
            1 + usize::from(vote.psn) * usize::from(self.value_count) + usize::from(vote.value.0)
        })
    }

    pub fn report(self, kind: usize) -> Option<Vote> {
        let vote = u8::try_from(kind.checked_sub(1)?).expect("kinds are few");
        Some(Vote {
            psn: vote / self.value_count,
            value: ModelValue(vote % self.value_count),
        })
    }
}

#[derive(Clone, Debug)]
pub struct Voucher {
    /// How many reports of each kind.
    pub counts: Vec<u8>,
    /// What `select` makes of it, over all orders.
    pub plans: Plans,
}

/// Whose reports a voucher may hold besides those that correct acceptors sent.
#[derive(Clone, Copy, Debug)]
pub struct Signers {
    pub liars: usize,
    /// Whether one signer may stand in a voucher several times (protocol.md section 6, S3).
    pub repeat: bool,
}

impl Voucher {
    /// How many of its reports only liars can have signed, given how many correct acceptors sent
    /// each kind; `None` if it cannot be had.
    pub fn lies(&self, sent: &[u8], signers: Signers) -> Option<usize> {
        let mut lies = 0;
        for (needed, sent) in self.counts.iter().zip(sent) {
            let once = !signers.repeat || *sent == 0;
            if once {
                lies += usize::from(needed.saturating_sub(*sent));
            }
        }
        let possible = lies <= signers.liars || (signers.repeat && signers.liars > 0);
        possible.then_some(lies)
    }
}

/// Every voucher for one regency.
#[derive(Clone, Debug)]
pub struct Table {
    vouchers: Vec<Voucher>,
    kinds: ReportKinds,
    regency: u8,
}

impl Table {
    /// Runs `select` over every order of every bag of one report quorum.
    pub fn new(rules: &RuleSet, quorums: &Quorums, kinds: ReportKinds, regency: u8) -> Table {
        let mut vouchers = Vec::new();
        let mut counts = vec![0; kinds.count(regency)];
        bags(&mut counts, 0, quorums.report, &mut |counts| {
            let mut plans = Plans::default();
            let mut order = Vec::with_capacity(quorums.report);
            let report = |kind| kinds.report(kind).map(Vote::reported);
            orders(&mut counts.to_vec(), &report, &mut order, &mut |order| {
                plans.insert(Plan::of(rules.select(quorums, order, &[])));
            });
            vouchers.push(Voucher {
                counts: counts.to_vec(),
                plans,
            });
        });
        Table {
            vouchers,
            kinds,
            regency,
        }
    }

    /// Every plan that a leader can prove by reports which these acceptors sent for the regency and
    /// liars sign.
    pub fn plans(&self, acceptors: &[Acceptor], signers: Signers) -> Plans {
        let sent = self.sent_by(acceptors);
        self.plans_of(&sent, signers)
    }

    /// The same if all of them enter the regency now.
    pub fn plans_if_all_enter(&self, acceptors: &[Acceptor], signers: Signers) -> Plans {
        let sent = self.sent(acceptors.iter().map(|acceptor| acceptor.vote));
        self.plans_of(&sent, signers)
    }

    /// The voucher with the fewest lies that proves this plan.
    pub fn simplest(&self, acceptors: &[Acceptor], signers: Signers, plan: Plan) -> &Voucher {
        let sent = self.sent_by(acceptors);
        self.vouchers
            .iter()
            .filter(|voucher| voucher.plans.contains(plan))
            .filter_map(|voucher| Some((voucher.lies(&sent, signers)?, voucher)))
            .min_by_key(|(lies, _)| *lies)
            .map(|(_, voucher)| voucher)
            .expect("the step needed such a voucher")
    }

    /// How many reports of each kind these acceptors sent for the regency.
    fn sent_by(&self, acceptors: &[Acceptor]) -> Vec<u8> {
        let regency = usize::from(self.regency);
        self.sent(
            acceptors
                .iter()
                .filter_map(|acceptor| *acceptor.reports.get(regency)?),
        )
    }

    fn sent(&self, reports: impl Iterator<Item = Option<Vote>>) -> Vec<u8> {
        let mut sent = vec![0; self.kinds.count(self.regency)];
        for report in reports {
            // An acceptor whose newest vote is not below the regency sends no valid report
            // (protocol.md section 3).
            if let Some(sent) = sent.get_mut(self.kinds.of(report)) {
                *sent += 1;
            }
        }
        sent
    }

    fn plans_of(&self, sent: &[u8], signers: Signers) -> Plans {
        let mut plans = Plans::default();
        for voucher in &self.vouchers {
            if voucher.lies(sent, signers).is_some() {
                plans.extend(voucher.plans);
            }
        }
        plans
    }
}

/// Calls `each` with every way to put `left` reports into the kinds from `kind` on.
pub fn bags(counts: &mut [u8], kind: usize, left: usize, each: &mut impl FnMut(&[u8])) {
    if kind + 1 == counts.len() {
        counts[kind] = u8::try_from(left).expect("a voucher is small");
        each(counts);
        return;
    }
    for here in 0..=left {
        counts[kind] = u8::try_from(here).expect("a voucher is small");
        bags(counts, kind + 1, left - here, each);
    }
}

/// Calls `each` with every order of a bag, whose kinds stand for these reports.
pub fn orders<R>(
    counts: &mut [u8],
    report: &impl Fn(usize) -> R,
    order: &mut Vec<R>,
    each: &mut impl FnMut(&[R]),
) {
    let mut last = true;
    for kind in 0..counts.len() {
        if counts[kind] == 0 {
            continue;
        }
        last = false;
        counts[kind] -= 1;
        order.push(report(kind));
        orders(counts, report, order, each);
        order.pop();
        counts[kind] += 1;
    }
    if last {
        each(order);
    }
}
