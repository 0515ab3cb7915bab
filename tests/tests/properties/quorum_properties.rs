//! Properties of the thresholds and of `select`, checked with independent arithmetic.
//!
//! The table is that of protocol.md section 2 with numbers in place of f. The histories play the
//! acceptor rules of section 3 while every leader lies. Then each chosen value must be bound.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::sample::select as one_of;
use twostep_engine::quorum::{Choice, FaultModel, QuorumError, Quorums, Reported, select};
use twostep_engine::types::{Digest, Regency, Value};
use twostep_sim::random;
use twostep_sim::testing::{crash, fab, quorums};

/// f, acceptors, learners, proposers, learn, report, must, reply, pull, ack, checkpoint, progress,
/// vouch, leadership (0: none)
type Row = [usize; 14];

const F: FaultModel = FaultModel::Fab;
const C: FaultModel = FaultModel::Crash;
const L: FaultModel = FaultModel::Lean;
const TABLE: [(FaultModel, Row); 8] = [
    (F, [1, 6, 4, 4, 5, 5, 3, 2, 2, 3, 3, 2, 2, 3]),
    (F, [2, 11, 7, 7, 9, 9, 5, 3, 3, 5, 5, 3, 3, 5]),
    (F, [3, 16, 10, 10, 13, 13, 7, 4, 4, 7, 7, 4, 4, 7]),
    // 2f+1 learners.
    (F, [2, 11, 5, 7, 9, 9, 5, 3, 3, 3, 3, 3, 3, 5]),
    (L, [1, 4, 3, 4, 3, 3, 2, 2, 2, 2, 2, 2, 2, 3]),
    (C, [1, 3, 3, 3, 2, 2, 1, 1, 1, 2, 2, 1, 1, 0]),
    (C, [2, 5, 5, 5, 3, 3, 1, 1, 1, 3, 3, 1, 1, 0]),
    (C, [3, 7, 7, 7, 4, 4, 1, 1, 1, 4, 4, 1, 1, 0]),
];

fn row(quorums: &Quorums) -> Row {
    [
        quorums.f,
        quorums.acceptors,
        quorums.learners,
        quorums.proposers,
        quorums.learn,
        quorums.report,
        quorums.must,
        quorums.reply,
        quorums.pull,
        quorums.ack,
        quorums.checkpoint,
        quorums.progress,
        quorums.vouch,
        quorums.leadership.unwrap_or(0),
    ]
}

#[test]
fn thresholds_are_those_of_the_table() {
    for (model, expected) in TABLE {
        let [f, acceptors, learners, proposers, ..] = expected;
        let quorums =
            Quorums::new(model, f, acceptors, learners, proposers).expect("the sizes of the model");
        assert_eq!((quorums.model, row(&quorums)), (model, expected));
    }
}

#[test]
fn thresholds_follow_f_up_to_8() {
    for f in 1..=8 {
        let (n, four, three, two, one) = (5 * f + 1, 4 * f + 1, 3 * f + 1, 2 * f + 1, f + 1);
        let expected = [
            f, n, three, three, four, four, two, one, one, two, two, one, one, two,
        ];
        assert_eq!(row(&fab(f)), expected);
        for proposers in [one, two, two + 5] {
            let crash = Quorums::new(FaultModel::Crash, f, two, two, proposers);
            let expected = [f, two, two, proposers, one, one, 1, 1, 1, one, one, 1, 1, 0];
            assert_eq!(row(&crash.expect("f + 1 or more proposers")), expected);
        }
        let (n, most) = (5 * f - 1, 4 * f - 1);
        let lean = Quorums::new(FaultModel::Lean, f, n, three, three);
        let expected = [
            f,
            n,
            three,
            three,
            most,
            most,
            2 * f,
            one,
            one,
            two,
            two,
            one,
            one,
            two,
        ];
        assert_eq!(row(&lean.expect("the sizes of the model")), expected);
    }
}

#[test]
fn wrong_sizes_are_refused_and_named() {
    let refused = |model, f, sizes: [usize; 3], class, expected: String, found| {
        let [acceptors, learners, proposers] = sizes;
        let error = Quorums::new(model, f, acceptors, learners, proposers).unwrap_err();
        let QuorumError::Size {
            class: named,
            expected: needed,
            found: given,
            ..
        } = error
        else {
            panic!("{sizes:?}: {error:?}");
        };
        assert_eq!((named, needed, given), (class, expected, found));
    };
    for f in 1..=8 {
        let (n, l) = (5 * f + 1, 3 * f + 1);
        let exactly = |count| format!("exactly {count}");
        for wrong in [n - 1, n + 1, 0] {
            refused(F, f, [wrong, l, l], "acceptors", exactly(n), wrong);
        }
        for wrong in [l - 1, l + 1, 0] {
            refused(F, f, [n, l, wrong], "proposers", exactly(l), wrong);
        }
        for wrong in [2 * f, l + 1, 0] {
            let expected = format!("{l} or {}", 2 * f + 1);
            refused(F, f, [n, wrong, l], "learners", expected, wrong);
        }
        let n = 2 * f + 1;
        for wrong in [n - 1, n + 1] {
            refused(C, f, [wrong, n, n], "acceptors", exactly(n), wrong);
            refused(C, f, [n, wrong, n], "learners", exactly(n), wrong);
        }
        let least = format!("at least {}", f + 1);
        refused(C, f, [n, n, f], "proposers", least, f);
    }
    for model in [FaultModel::Fab, FaultModel::Crash] {
        assert_eq!(Quorums::new(model, 0, 1, 1, 1), Err(QuorumError::NoFaults));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2048, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn select_answers_any_reports_as_the_rule_reads(
        (quorums, reports) in (any_quorums(), 1..4u8).prop_flat_map(|(quorums, values)| {
            let reports = proptest::collection::vec(reported(values), quorums.report);
            (Just(quorums), reports)
        }),
    ) {
        let expected = match quorums.model {
            FaultModel::Fab | FaultModel::Lean => most_reported(quorums.f, &reports),
            FaultModel::Crash => newest_reported(&reports),
        };
        prop_assert_eq!(select(&quorums, &reports, &[]), expected);
    }

    #[test]
    fn select_does_not_depend_on_the_order(
        (quorums, reports, shuffled) in any_quorums().prop_flat_map(|quorums| {
            let reports = proptest::collection::vec(reported(2), quorums.report);
            (Just(quorums), reports).prop_flat_map(|(quorums, reports)| {
                (Just(quorums), Just(reports.clone()), Just(reports).prop_shuffle())
            })
        }),
    ) {
        prop_assert_eq!(select(&quorums, &reports, &[]), select(&quorums, &shuffled, &[]));
    }

    #[test]
    fn at_most_one_value_can_be_bound(f in 1..=8usize, bound in 0..=40usize) {
        // Of 4f + 1 reports, `bound` for one value and all others for a second one.
        let reports = 4 * f + 1;
        let bound = bound.min(reports);
        let report = |place: usize| Some(vote(0, u8::from(place >= bound)));
        let all: Vec<_> = (0..reports).map(report).collect();
        let expected = if bound > 2 * f { value(0) } else { value(1) };
        prop_assert_eq!(select(&fab(f), &all, &[]), Choice::Must(expected));
    }
}

#[test]
fn a_value_at_its_threshold_binds_and_one_report_less_does_not() {
    for f in 1..=8 {
        let report = |voted: usize| -> Vec<Option<Reported>> {
            // Every vote at a psn of its own: values are counted whatever their psn (protocol.md
            // section 6, S7).
            let vote = |place: usize| (place < voted).then(|| vote(place as u64, 1));
            (0..4 * f + 1).map(vote).collect()
        };
        assert_eq!(
            select(&fab(f), &report(2 * f + 1), &[]),
            Choice::Must(value(1))
        );
        assert_eq!(select(&fab(f), &report(2 * f), &[]), Choice::Free);
        assert_eq!(select(&fab(f), &report(0), &[]), Choice::Free);
    }
}

#[test]
fn in_mode_lean_a_value_binds_unless_another_may_have_been_chosen() {
    for f in 1..=8 {
        let quorums = Quorums::new(FaultModel::Lean, f, 5 * f - 1, 3 * f + 1, 3 * f + 1);
        let quorums = quorums.expect("the sizes of the model");
        let reports = |one: usize, other: usize| -> Vec<Option<Reported>> {
            let named = |place: usize| match place {
                place if place < one => Some(vote(1, 1)),
                place if place < one + other => Some(vote(1, 2)),
                _ => None,
            };
            (0..4 * f - 1).map(named).collect()
        };
        let choice = |one, other, genuine: &[_]| {
            let genuine: Vec<Value> = genuine.iter().copied().map(value).collect();
            select(&quorums, &reports(one, other), &genuine)
        };
        assert_eq!(choice(0, 0, &[]), Choice::Free);
        assert_eq!(choice(1, 0, &[]), Choice::Must(value(1)));
        assert_eq!(choice(2 * f, 1, &[2]), Choice::Must(value(1)));
        assert_eq!(choice(2 * f - 1, 1, &[1]), Choice::Must(value(1)));
        if f == 1 {
            // Only a referee can tell.
            assert_eq!(choice(1, 1, &[2]), Choice::Must(value(2)));
            assert_eq!(choice(1, 1, &[]), Choice::Free);
            assert_eq!(choice(1, 1, &[1, 2]), Choice::Free);
        } else {
            assert_eq!(choice(2 * f - 1, f, &[]), Choice::Must(value(1)));
            assert_eq!(choice(2 * f - 2, 1, &[]), Choice::Free);
        }
    }
}

#[test]
fn the_highest_psn_binds_in_mode_crash() {
    for f in 1..=8 {
        let mut reports: Vec<_> = (0..=f)
            .map(|psn| Some(vote(psn as u64, u8::from(psn == f))))
            .collect();
        for _ in 0..reports.len() {
            reports.rotate_left(1);
            assert_eq!(select(&crash(f), &reports, &[]), Choice::Must(value(1)));
        }
        assert_eq!(select(&crash(f), &vec![None; f + 1], &[]), Choice::Free);
    }
}

#[test]
#[should_panic(expected = "exactly one report quorum")]
fn select_takes_exactly_one_report_quorum() {
    let _ = select(&fab(1), &[None; 4], &[]);
}

fn check_histories(history: fn(usize, u64, &mut Seen)) {
    for f in 1..=3 {
        let mut seen = Seen::default();
        for seed in 0..6_000 {
            history(f, seed, &mut seen);
        }
        for (count, least, what) in [
            (seen.bound, 1_000, "vouchers above a chosen value"),
            (seen.disputed, 100, "of these, with reports of other values"),
            (seen.free, 100, "vouchers that bind nothing"),
        ] {
            assert!(count > least, "f = {f}: too few {what}: {seen:?}");
        }
    }
}

#[test]
fn every_voucher_binds_what_was_chosen_below_it_whatever_liars_do() {
    check_histories(fab_history);
}

#[test]
fn every_voucher_binds_what_was_chosen_below_it_whichever_nodes_crash() {
    check_histories(crash_history);
}

/// How often the histories reached the cases that they test.
#[derive(Debug, Default)]
struct Seen {
    bound: usize,
    disputed: usize,
    free: usize,
}

/// A correct acceptor, for one decree.
#[derive(Clone, Default)]
struct Acceptor {
    regency: u64,
    /// What `select` made of the voucher that it took for its regency.
    scenario: Option<Choice>,
    vote: Option<Reported>,
    /// What it reported on entering a regency: made once, never changed.
    reports: BTreeMap<u64, Option<Reported>>,
}

impl Acceptor {
    fn enter(&mut self, regency: u64) {
        if regency > self.regency {
            self.regency = regency;
            self.scenario = None;
            self.reports.insert(regency, self.vote);
        }
    }
}

/// Reports that a leader showed or used, and the choice of `select`.
#[derive(Debug)]
struct Voucher {
    regency: u64,
    reports: Vec<Option<Reported>>,
    choice: Choice,
}

/// One random history of one decree.
struct History {
    quorums: Quorums,
    random: Random,
    acceptors: Vec<Acceptor>,
    votes: BTreeMap<(u64, Value), BTreeSet<usize>>,
    vouchers: Vec<Voucher>,
}

const REGENCIES: u64 = 6;
const STEPS_PER_ACCEPTOR: usize = 60;

impl History {
    /// Regency 0 needs no voucher: everything is free there.
    fn new(quorums: Quorums, correct: usize, seed: u64) -> History {
        let born = Acceptor {
            scenario: Some(Choice::Free),
            ..Acceptor::default()
        };
        History {
            quorums,
            random: Random(random::Random::new(seed * 16 + quorums.f as u64)),
            acceptors: vec![born; correct],
            votes: BTreeMap::new(),
            vouchers: Vec::new(),
        }
    }

    /// The newest regency at each step. Each regency lasts long enough for votes.
    fn steps(&self) -> impl Iterator<Item = u64> + use<> {
        let steps = (STEPS_PER_ACCEPTOR * self.acceptors.len()) as u64;
        (0..steps).map(move |step| REGENCIES * step / steps)
    }

    /// The reports of correct acceptors for `regency`, in any order.
    fn reports(&mut self, regency: u64) -> Vec<Option<Reported>> {
        let acceptors = self.acceptors.iter();
        let reports = acceptors.filter_map(|acceptor| acceptor.reports.get(&regency));
        let mut reports: Vec<_> = reports.copied().collect();
        self.random.shuffle(&mut reports);
        reports
    }

    fn vote(&mut self, who: usize, value: Value) {
        let acceptor = &mut self.acceptors[who];
        let psn = Regency(acceptor.regency);
        if acceptor.vote.is_none_or(|vote| vote.psn < psn) {
            acceptor.vote = Some(Reported { psn, value });
            self.votes.entry((psn.0, value)).or_default().insert(who);
        }
    }

    /// A value is chosen with `enough` votes. All vouchers for higher regencies must bind it.
    fn check(&self, enough: usize, seen: &mut Seen) {
        let chosen = self
            .votes
            .iter()
            .filter(|(_, voters)| voters.len() >= enough);
        let chosen: Vec<(u64, Value)> = chosen.map(|(vote, _)| *vote).collect();
        for pair in chosen.windows(2) {
            assert_eq!(pair[0].1, pair[1].1, "two values are chosen: {chosen:?}");
        }
        for voucher in &self.vouchers {
            let below = |(psn, _): &&(u64, Value)| *psn < voucher.regency;
            let Some((_, bound)) = chosen.iter().find(below) else {
                seen.free += usize::from(voucher.choice == Choice::Free);
                continue;
            };
            let binds = voucher.choice == Choice::Must(*bound);
            assert!(binds, "{chosen:?}, and {voucher:?}");
            let mut reports = voucher.reports.iter().flatten();
            seen.bound += 1;
            seen.disputed += usize::from(reports.any(|report| report.value != *bound));
        }
    }
}

/// Mode `fab` with 4f+1 correct acceptors, f liars, and leaders that all lie. Leaders show each
/// acceptor another voucher and another value. Liars report anything, each time anew.
fn fab_history(f: usize, seed: u64, seen: &mut Seen) {
    let mut history = History::new(fab(f), 4 * f + 1, seed);
    // Each regency has a favourite value, proposed to almost all or to almost none.
    let favourites =
        (0..REGENCIES).map(|_| (value(history.random.byte(2)), 1 << history.random.below(5)));
    let favourites: Vec<(Value, usize)> = favourites.collect();
    for newest in history.steps() {
        let who = history.random.below(4 * f + 1);
        let acceptor = &mut history.acceptors[who];
        match history.random.below(8) {
            0 => acceptor.enter(history.random.up_to(newest)),
            1 | 2 => lying_leader_shows_a_voucher(&mut history, who, newest),
            _ => {
                let any = value(history.random.byte(3));
                let (favourite, pushed) =
                    favourites[usize::try_from(acceptor.regency).expect("few regencies")];
                match acceptor.scenario {
                    None => {}
                    Some(Choice::Must(bound)) => history.vote(who, bound),
                    Some(Choice::Free) if history.random.below(pushed) == 0 => {
                        history.vote(who, any);
                    }
                    Some(Choice::Free) => history.vote(who, favourite),
                }
            }
        }
    }
    // 4f+1 equal votes decide, and f of them may be those of liars.
    history.check(3 * f + 1, seen);
}

fn lying_leader_shows_a_voucher(history: &mut History, who: usize, newest: u64) {
    let f = history.quorums.f;
    let regency = history.random.up_to(newest);
    let liars = history.random.below(f + 1);
    let mut reports = history.reports(regency);
    if reports.len() + liars < 4 * f + 1 {
        return;
    }
    reports.truncate(4 * f + 1 - liars);
    for _ in 0..liars {
        let psn = history.random.up_to(regency - 1);
        let lie = vote(psn, history.random.byte(3));
        reports.push((history.random.below(4) > 0).then_some(lie));
    }
    history.random.shuffle(&mut reports);
    let choice = select(&history.quorums, &reports, &[]);
    let acceptor = &mut history.acceptors[who];
    if regency >= acceptor.regency {
        acceptor.enter(regency);
        // A second one for the same regency is ignored: the first stays.
        acceptor.scenario.get_or_insert(choice);
    }
    history.vouchers.push(Voucher {
        regency,
        reports,
        choice,
    });
}

/// Mode `crash` without liars. A leader gathers once and proposes one value. Messages are late or
/// lost, in some regencies most of them.
fn crash_history(f: usize, seed: u64, seen: &mut Seen) {
    let mut history = History::new(crash(f), 2 * f + 1, seed);
    let mut proposals: BTreeMap<u64, Value> = [(0, value(0))].into();
    let reach: Vec<usize> = (0..REGENCIES)
        .map(|_| 1 << history.random.below(7))
        .collect();
    for newest in history.steps() {
        let who = history.random.below(2 * f + 1);
        let regency = history.random.up_to(newest);
        match history.random.below(3) {
            0 => history.acceptors[who].enter(regency),
            1 => {
                let mut reports = history.reports(regency);
                if proposals.contains_key(&regency) || reports.len() < f + 1 {
                    continue;
                }
                reports.truncate(f + 1);
                let choice = select(&history.quorums, &reports, &[]);
                let fresh = value(u8::try_from(regency).expect("few regencies"));
                let proposed = match choice {
                    Choice::Must(bound) => bound,
                    Choice::Free => fresh,
                };
                proposals.insert(regency, proposed);
                history.vouchers.push(Voucher {
                    regency,
                    reports,
                    choice,
                });
            }
            _ => {
                let reach = reach[usize::try_from(regency).expect("few regencies")];
                let lost = history.random.below(reach) > 0;
                let Some(proposed) = proposals.get(&regency).filter(|_| !lost) else {
                    continue;
                };
                // A proposal of a higher regency is a reason to enter it (protocol.md section 2).
                history.acceptors[who].enter(regency);
                if history.acceptors[who].regency == regency {
                    history.vote(who, *proposed);
                }
            }
        }
    }
    history.check(f + 1, seen);
}

/// Mode `fab` by its words: the value that 2f+1 of 4f+1 report, whatever their psn.
fn most_reported(f: usize, reports: &[Option<Reported>]) -> Choice {
    let mut counts: BTreeMap<Value, usize> = BTreeMap::new();
    for report in reports.iter().flatten() {
        *counts.entry(report.value).or_default() += 1;
    }
    counts.retain(|_, count| *count > 2 * f);
    assert!(counts.len() <= 1, "two of them would need 4f+2 reports");
    let bound = counts.into_keys().next();
    bound.map_or(Choice::Free, Choice::Must)
}

/// Mode `crash` by its words: the value of the highest psn. The reports that [`reported`] makes
/// give one psn one value.
fn newest_reported(reports: &[Option<Reported>]) -> Choice {
    let mut newest: Option<Reported> = None;
    for report in reports.iter().flatten() {
        if newest.is_none_or(|newest| report.psn > newest.psn) {
            newest = Some(*report);
        }
    }
    newest.map_or(Choice::Free, |report| Choice::Must(report.value))
}

/// A report of one of `values` values, or of none. The psn decides the value, as it does without
/// liars.
fn reported(values: u8) -> impl Strategy<Value = Option<Reported>> {
    let vote = prop_oneof![0..12u64, Just(u64::MAX), Just(u64::MAX - 1)];
    let vote = vote.prop_map(move |psn| {
        let named = u8::try_from(psn % u64::from(values)).expect("below a byte");
        self::vote(psn, named)
    });
    proptest::option::weighted(0.8, vote)
}

fn any_quorums() -> impl Strategy<Value = Quorums> {
    let model = one_of(vec![FaultModel::Fab, FaultModel::Crash]);
    (model, 1..=8usize).prop_map(|(model, f)| quorums(model, f))
}

fn vote(psn: u64, named: u8) -> Reported {
    let (psn, value) = (Regency(psn), value(named));
    Reported { psn, value }
}

fn value(named: u8) -> Value {
    Value(Digest([named; 32]))
}

/// Chance in the sizes that histories need.
struct Random(random::Random);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.0.below(bound as u64)).expect("below a usize")
    }

    /// `top`, now and then anything below it.
    fn up_to(&mut self, top: u64) -> u64 {
        if self.below(4) > 0 {
            top
        } else {
            self.0.below(top + 1)
        }
    }

    fn byte(&mut self, bound: u8) -> u8 {
        u8::try_from(self.below(usize::from(bound))).expect("below a byte")
    }

    fn shuffle<T>(&mut self, items: &mut [T]) {
        for place in (1..items.len()).rev() {
            items.swap(place, self.below(place + 1));
        }
    }
}
