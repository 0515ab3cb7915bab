//! Vouchers of mode `lean`, as bags of reports, and what they bind.
//!
//! As in `model/voucher.rs`, all vouchers for a regency are a short table, and each order of each bag
//! is tried. Here a report also says which plan is the acceptor's newest, and a leader that named two
//! values may not report.

use twostep_engine::protocol::ordering::rules::Rules;
use twostep_engine::quorum::{Quorums, Reported};
use twostep_engine::types::{Regency, Value};
use twostep_sim::rules::RuleSet;

use super::super::acceptor::{ModelValue, Plan, Vote};
use super::super::voucher::{Plans, bags, orders};
use super::acceptor::Report;

/// What reports for a regency can say, numbered.
#[derive(Clone, Copy, Debug)]
pub struct ReportKinds {
    pub value_count: u8,
}

impl ReportKinds {
    pub fn count(self, regency: u8) -> usize {
        usize::from(regency) * self.per_plan()
    }

    fn per_plan(self) -> usize {
        1 + usize::from(self.value_count)
    }

    fn of(self, report: Report) -> usize {
        let vote = report.vote.map_or(0, |value| 1 + usize::from(value.0));
        usize::from(report.plan) * self.per_plan() + vote
    }

    pub fn report(self, kind: usize) -> Report {
        let small = |number| u8::try_from(number).expect("kinds are few");
        let vote = small(kind % self.per_plan());
        Report {
            plan: small(kind / self.per_plan()),
            vote: vote.checked_sub(1).map(ModelValue),
        }
    }
}

#[derive(Clone, Debug)]
pub struct Voucher {
    /// How many reports of each kind.
    pub counts: Vec<u8>,
    /// What it binds, over all orders, for each set of genuine values that a referee may find. A set has
    /// one bit for each value.
    pub plans: Vec<Plans>,
    /// The regency of the reports that count.
    newest: u8,
    /// Whether they dispute what its leader proposed. Then it is not among the signers.
    pub is_disputed: bool,
}

/// Who can sign the reports of a voucher.
pub struct Signers {
    pub liars: usize,
    pub correct: usize,
    /// Per kind: whether a correct node believes such a report of a liar.
    pub lies: Vec<bool>,
    /// Per regency: whether its leader is a liar.
    pub lying_leaders: Vec<bool>,
    /// Per regency: the sets of values that a referee may find to be from its leader.
    pub genuine: Vec<Vec<usize>>,
}

impl Voucher {
    /// How many of its reports liars must have signed, given how many correct acceptors sent each kind;
    /// `None` if it cannot be had.
    fn lies(&self, sent: &[u8], signers: &Signers) -> Option<usize> {
        let lies = signers.lying_leaders[usize::from(self.newest)];
        let excluded = |lying| usize::from(self.is_disputed && lies == lying);
        let liars = signers.liars.saturating_sub(excluded(true));
        let correct = signers.correct - excluded(false);
        let (mut lies, mut possible, mut size) = (0, 0, 0);
        for ((needed, sent), can_lie) in self.counts.iter().zip(sent).zip(&signers.lies) {
            let needed = usize::from(*needed);
            let lacking = needed.saturating_sub(usize::from(*sent));
            if lacking > 0 && !can_lie {
                return None;
            }
            lies += lacking;
            possible += if *can_lie { needed } else { 0 };
            size += needed;
        }
        let lies = lies.max(size.saturating_sub(correct));
        (lies <= liars.min(possible)).then_some(lies)
    }

    /// What it can bind, whatever a referee says.
    fn all_plans(&self, signers: &Signers) -> Plans {
        let mut plans = Plans::default();
        for genuine in &signers.genuine[usize::from(self.newest)] {
            plans.extend(self.plans[*genuine]);
        }
        plans
    }

    /// The regency whose leader must not report, if there is one.
    pub fn disputes(&self) -> Option<u8> {
        self.is_disputed.then_some(self.newest)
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
    pub fn new(rules: &RuleSet, quorums: &Quorums, kinds: ReportKinds, regency: u8) -> Table {
        let mut vouchers = Vec::new();
        let sets = 0..1_usize << kinds.value_count;
        let sets: Vec<Vec<Value>> = sets.map(|set| values(kinds, set)).collect();
        let mut counts = vec![0; kinds.count(regency)];
        bags(&mut counts, 0, quorums.report, &mut |counts| {
            let mut voucher = Voucher {
                counts: counts.to_vec(),
                plans: vec![Plans::default(); sets.len()],
                newest: 0,
                is_disputed: false,
            };
            let report = |kind| kinds.report(kind);
            let mut order = Vec::with_capacity(quorums.report);
            orders(&mut counts.to_vec(), &report, &mut order, &mut |reports| {
                let votes = newest_votes(rules, reports);
                for (plans, genuine) in voucher.plans.iter_mut().zip(&sets) {
                    plans.insert(Plan::of(rules.select(quorums, &votes, genuine)));
                }
                let plans = reports.iter().map(|report| report.plan);
                voucher.newest = plans.max().expect("a voucher has reports");
                voucher.is_disputed = rules.disputes(&votes);
            });
            vouchers.push(voucher);
        });
        Table {
            vouchers,
            kinds,
            regency,
        }
    }

    /// The voucher with these reports.
    pub fn voucher(&self, reports: &[Report]) -> &Voucher {
        let counts = self.sent(reports.iter().copied());
        let mut vouchers = self.vouchers.iter();
        let same = vouchers.find(|voucher| voucher.counts == counts);
        same.expect("the table holds every voucher")
    }

    /// Every plan that can be proved by these reports of correct acceptors and those that liars sign.
    pub fn plans(&self, reports: impl Iterator<Item = Report>, signers: &Signers) -> Plans {
        let sent = self.sent(reports);
        let mut plans = Plans::default();
        for voucher in &self.vouchers {
            let more = voucher.all_plans(signers);
            if !plans.include(more) && voucher.lies(&sent, signers).is_some() {
                plans.extend(more);
            }
        }
        plans
    }

    /// The voucher with the fewest lies that proves this plan.
    pub fn simplest(
        &self,
        reports: impl Iterator<Item = Report>,
        signers: &Signers,
        plan: Plan,
    ) -> Option<&Voucher> {
        let sent = self.sent(reports);
        self.vouchers
            .iter()
            .filter(|voucher| voucher.all_plans(signers).contains(plan))
            .filter_map(|voucher| Some((voucher.lies(&sent, signers)?, voucher)))
            .min_by_key(|(lies, _)| *lies)
            .map(|(_, voucher)| voucher)
    }

    fn sent(&self, reports: impl Iterator<Item = Report>) -> Vec<u8> {
        let mut sent = vec![0; self.kinds.count(self.regency)];
        for report in reports {
            sent[self.kinds.of(report)] += 1;
        }
        sent
    }
}

/// The values in a set.
pub fn values(kinds: ReportKinds, set: usize) -> Vec<Value> {
    let values = (0..kinds.value_count).filter(|value| set & (1 << value) != 0);
    values
        .map(|value| ModelValue(value).engine_value())
        .collect()
}

/// What the reports that count say of the decree.
fn newest_votes(rules: &RuleSet, reports: &[Report]) -> Vec<Option<Reported>> {
    let plan = |report: &Report| Regency(u64::from(report.plan));
    let plans: Vec<Regency> = reports.iter().map(plan).collect();
    let vote = |report: &Report| {
        let vote = report.vote.map(|value| Vote {
            psn: report.plan,
            value,
        });
        vote.filter(|_| rules.is_newest(plan(report), &plans))
            .map(Vote::reported)
    };
    reports.iter().map(vote).collect()
}
