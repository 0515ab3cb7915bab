//! Every quorum size of the protocol, named by its purpose, for each fault model; and `select`.
//!
//! All modes follow the same five rules with other numbers (protocol.md section 2, with a table of all
//! of them). The numbers stand only here. [`Quorums::new`] proves each one: it asserts the
//! quorum intersection that the rule needs.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::types::{Regency, Value};

/// The faults that a cluster tolerates (protocol.md section 2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FaultModel {
    /// Mode `fab`, Fast Byzantine Paxos: f of 5f+1 acceptors, of 3f+1 proposers and of the learners
    /// may do anything.
    Fab,
    /// Mode `lean`: the same with 5f−1 acceptors. All proposers are acceptors (lean.md).
    Lean,
    /// Mode `crash`, Lampson's Paxos: f of 2f+1 nodes may crash. No node lies.
    Crash,
}

impl FaultModel {
    /// The number of acceptors that tolerate `f` faults.
    pub fn acceptors(self, f: usize) -> usize {
        match self {
            FaultModel::Fab => 5 * f + 1,
            FaultModel::Lean => 5 * f - 1,
            FaultModel::Crash => 2 * f + 1,
        }
    }

    /// The number of learners that tolerate `f` faults, by default.
    pub fn learners(self, f: usize) -> usize {
        match self {
            FaultModel::Fab | FaultModel::Lean => 3 * f + 1,
            FaultModel::Crash => 2 * f + 1,
        }
    }

    /// The least number of learners. See [`Quorums::pulls_suffice`] for what fewer than by default cost.
    pub fn learners_min(self, f: usize) -> usize {
        2 * f + 1
    }

    /// The least number of proposers that tolerate `f` faults.
    pub fn proposers(self, f: usize) -> usize {
        match self {
            FaultModel::Fab | FaultModel::Lean => 3 * f + 1,
            FaultModel::Crash => f + 1,
        }
    }

    /// How many of the `f` faulty nodes may lie. The others only stop.
    pub fn liars(self, f: usize) -> usize {
        match self {
            FaultModel::Fab | FaultModel::Lean => f,
            FaultModel::Crash => 0,
        }
    }
}

impl std::fmt::Display for FaultModel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            FaultModel::Fab => "fab",
            FaultModel::Lean => "lean",
            FaultModel::Crash => "crash",
        })
    }
}

/// The quorum sizes of one configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorums {
    pub model: FaultModel,
    /// The number of faulty nodes that each role tolerates.
    pub f: usize,
    pub acceptors: usize,
    pub learners: usize,
    pub proposers: usize,
    /// Equal votes (decree, regency, value) of distinct acceptors that decide a decree.
    pub learn: usize,
    /// Reports of distinct acceptors that make a voucher.
    pub report: usize,
    /// Reports of one value that bind a new leader to it (`select` in mode `fab`; in mode `lean`
    /// among several values, see [`contenders`]).
    pub must: usize,
    /// Mode `lean`: acceptors that sign what a new leader is bound to, before anybody votes in its
    /// regency.
    pub endorse: Option<usize>,
    /// Equal replies of distinct learners that convince a client.
    pub reply: usize,
    /// Learners that reply in full. One full reply arrives although f of them are faulty and the
    /// reply of another one is lost.
    pub full_replies: usize,
    /// Equal answers of distinct learners that decide a decree for another learner.
    pub pull: usize,
    /// Learners whose acknowledgement ends the retransmission of a decree, if
    /// [pulls suffice](Quorums::pulls_suffice).
    pub ack: usize,
    /// Equal checkpoints of distinct learners that make a certificate.
    pub checkpoint: usize,
    /// Frontiers of distinct acceptors. Their highest one shows every decided decree (protocol.md
    /// section 12).
    pub frontier: usize,
    /// Learners whose acknowledgement frees a pipeline slot.
    pub progress: usize,
    /// Acceptors whose check of a client's bundle replaces one's own. If this many cannot verify
    /// the bundle, its client must sign it (protocol.md section 5.1).
    pub vouch: usize,
    /// Votes of distinct proposers that prove a regency. None in mode `crash`.
    pub leadership: Option<usize>,
}

/// Why a configuration has no quorum sizes.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum QuorumError {
    #[error("f must be at least 1: a cluster that tolerates no fault needs no agreement")]
    NoFaults,
    #[error("mode {model} with f = {f} needs {expected} {class}, the configuration has {found}")]
    Size {
        model: FaultModel,
        f: usize,
        class: &'static str,
        /// The number that the model needs, in words: "exactly 6".
        expected: String,
        found: usize,
    },
}

impl Quorums {
    /// The quorum sizes for `f` faults and these numbers of nodes. Fails if the proofs of the model
    /// do not cover one of the numbers.
    pub fn new(
        model: FaultModel,
        f: usize,
        acceptors: usize,
        learners: usize,
        proposers: usize,
    ) -> Result<Quorums, QuorumError> {
        if f == 0 {
            return Err(QuorumError::NoFaults);
        }
        let size = |class, fits: bool, expected, found| {
            let wrong = QuorumError::Size {
                model,
                f,
                class,
                expected,
                found,
            };
            fits.then_some(()).ok_or(wrong)
        };
        let exactly = |class, needed: usize, found: usize| {
            size(class, found == needed, format!("exactly {needed}"), found)
        };
        exactly("acceptors", model.acceptors(f), acceptors)?;
        let (default, least) = (model.learners(f), model.learners_min(f));
        if default == least {
            exactly("learners", least, learners)?;
        } else {
            let fits = learners == default || learners == least;
            size("learners", fits, format!("{default} or {least}"), learners)?;
        }
        let needed = model.proposers(f);
        if model == FaultModel::Crash {
            // Any number of further ones may wait for their turn.
            let expected = format!("at least {needed}");
            size("proposers", proposers >= needed, expected, proposers)?;
        } else {
            exactly("proposers", needed, proposers)?;
        }

        let lean = model == FaultModel::Lean;
        let quorums = match model {
            FaultModel::Fab | FaultModel::Lean => Quorums {
                model,
                f,
                acceptors,
                learners,
                proposers,
                learn: acceptors - f,
                report: acceptors - f,
                must: if lean { 2 * f } else { 2 * f + 1 },
                endorse: lean.then_some(f + 1),
                reply: f + 1,
                full_replies: f + 2,
                pull: f + 1,
                ack: learners - f,
                checkpoint: learners - f,
                frontier: 2 * f + 1,
                progress: f + 1,
                vouch: f + 1,
                leadership: Some(2 * f + 1),
            },
            FaultModel::Crash => Quorums {
                model,
                f,
                acceptors,
                learners,
                proposers,
                learn: f + 1,
                report: f + 1,
                must: 1,
                endorse: None,
                reply: 1,
                full_replies: f + 2,
                pull: 1,
                ack: learners - f,
                checkpoint: f + 1,
                frontier: f + 1,
                progress: 1,
                vouch: 1,
                leadership: None,
            },
        };
        quorums.prove();
        Ok(quorums)
    }

    /// Whether leaders seal their proposals, so that a [`referee`] can tell which of two is genuine.
    pub fn has_seals(&self) -> bool {
        self.model == FaultModel::Lean && self.f == 1
    }

    /// Whether f+1 correct learners hold what n_l − f learners acknowledged or certified. Then any other
    /// learner gets f+1 equal answers to a pull. With 2f+1 learners in modes `fab` and `lean` only
    /// one correct learner may hold it. Then the others rely on a certified checkpoint, or on votes
    /// of all correct acceptors.
    pub fn pulls_suffice(&self) -> bool {
        self.ack >= self.model.liars(self.f) + self.pull
    }

    /// Asserts the quorum intersections on which protocol.md section 3 relies.
    fn prove(&self) {
        let (n, f, liars) = (self.acceptors, self.f, self.model.liars(self.f));
        // The correct nodes alone can decide, report, acknowledge and certify.
        assert!(self.learn <= n - f && self.report <= n - f);
        assert!(self.ack <= self.learners - f && self.checkpoint <= self.learners - f);
        // Two learn quorums share a correct acceptor, which votes once in each regency and decree.
        assert!(2 * self.learn > n + liars);
        // One of the frontiers is from a correct acceptor that voted for what was decided.
        assert!(self.frontier > n - self.learn + liars && self.frontier <= n - f);
        // Every voucher has correct witnesses of a chosen value.
        let witnesses = self.learn + self.report - n - liars;
        assert!(witnesses >= 1);
        // In mode `lean`, two reported values exclude the report of their leader. If it lied, one
        // more of the reports is from a correct acceptor. If it did not, a chosen value may have
        // `must` − 1 reports. Liars name another value as often only with f = 1, and then a referee
        // decides.
        let lean = self.model == FaultModel::Lean;
        assert!(
            !lean || (witnesses + 1 >= self.must && (self.has_seals() || liars + 1 < self.must))
        );
        let witnesses = witnesses + usize::from(lean);
        if self.model != FaultModel::Crash {
            // A chosen value has `must` reports, no other value has, and `select` binds at most one.
            assert!(witnesses >= self.must && self.report - witnesses < self.must);
            assert!(2 * self.must > self.report);
        }
        // A correct acceptor has seen the voucher from which an endorsed plan follows.
        assert!(
            self.endorse
                .is_none_or(|endorse| endorse > liars && endorse <= n - f)
        );
        // One of the equal answers is from a correct node.
        assert!(self.reply > liars && self.pull > liars);
        assert!(self.progress > liars && self.vouch > liars);
        // Two correct learners reply in full.
        assert!(self.full_replies >= f + 2 && self.full_replies <= self.learners);
        // Enough acceptors verify a bundle, or enough cannot, and its client must sign it.
        assert!(n - f >= 2 * self.vouch - 1);
        // Enough correct learners serve what is certified or acknowledged: as many as must agree on a
        // value. With 2f+1 learners it is one, and the certified chain says whether it tells the truth.
        let fewer = self.learners < self.model.learners(f);
        let serving = if fewer { 1 } else { self.pull };
        assert!(self.checkpoint >= liars + serving && self.ack >= liars + serving);
        if let Some(leadership) = self.leadership {
            // The correct proposers alone can elect, and most votes of a proof are correct.
            assert!(leadership <= self.proposers - f && leadership > 2 * liars);
        }
    }
}

/// The vote that an acceptor reports for one decree when it enters a regency.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reported {
    /// The regency of the vote.
    pub psn: Regency,
    pub value: Value,
}

/// What a new leader may propose for a decree (protocol.md section 3, `plan_r`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    /// Only this value: it may have been chosen in a lower regency.
    Must(Value),
    /// Any value: none was or will be chosen in a lower regency.
    Free,
}

/// The value that may be proposed for one decree, given one report for it from each acceptor of a
/// voucher. `None` is an acceptor that did not vote.
///
/// In mode `fab`, `must` equal values bind the leader, *whatever their regencies*. In mode `lean`,
/// all reports are of one regency, and the only one of the [`contenders`] binds. If there are two,
/// the [`referee`] found the values in `genuine` to be from the leader of that regency, and the
/// only one of these binds. In mode `crash`, the value of the highest regency binds. The result
/// does not depend on the order of the reports.
///
/// # Panics
/// If the number of reports is not the report quorum. The caller checks the voucher first.
pub fn select(quorums: &Quorums, reports: &[Option<Reported>], genuine: &[Value]) -> Choice {
    assert_eq!(
        reports.len(),
        quorums.report,
        "select is defined for exactly one report quorum"
    );
    let named = || reports.iter().flatten();
    let bound = match quorums.model {
        FaultModel::Fab => {
            let mut values = named().map(|report| report.value);
            values.find(|value| count(reports, *value) >= quorums.must)
        }
        FaultModel::Lean => {
            let mut values = contenders(quorums, reports);
            if values.len() > 1 {
                values.retain(|value| genuine.contains(value));
            }
            values.pop().filter(|_| values.is_empty())
        }
        FaultModel::Crash => {
            // Only liars report two values for one regency. Taking the larger value keeps the
            // result independent of the order even then.
            let newest = named().max_by_key(|report| (report.psn, report.value));
            newest.map(|report| report.value)
        }
    };
    bound.map_or(Choice::Free, Choice::Must)
}

/// Mode `lean`: the reported values of one regency that may have been chosen.
///
/// A single one may. If there are several, their leader lied or a reporter does. If the leader lied, what
/// was chosen has `must` reports. If it did not, what was chosen may have one report less.
pub fn contenders(quorums: &Quorums, reports: &[Option<Reported>]) -> Vec<Value> {
    let mut values: Vec<Value> = reports.iter().flatten().map(|one| one.value).collect();
    values.sort_unstable();
    values.dedup();
    if values.len() > 1 {
        let bound = values
            .iter()
            .any(|value| count(reports, *value) >= quorums.must);
        let needed = quorums.must - usize::from(!bound);
        values.retain(|value| count(reports, *value) >= needed);
    }
    values
}

/// Mode `lean` with f = 1: the place of the acceptor that tells which of two contenders is genuine.
/// Their leader lied, or one of the two acceptors that name them does. So the third one is correct.
pub fn referee(quorums: &Quorums, reports: &[Option<Reported>]) -> Option<usize> {
    let disputed = quorums.has_seals() && contenders(quorums, reports).len() == 2;
    let third = reports.iter().position(Option::is_none);
    third.filter(|_| disputed)
}

/// Whether two values are reported for one decree. In mode `lean` their leader lied, or a reporter
/// does.
pub fn names_two_values(reports: &[Option<Reported>]) -> bool {
    let mut values = reports.iter().flatten().map(|report| report.value);
    let first = values.next();
    values.any(|value| Some(value) != first)
}

fn count(reports: &[Option<Reported>], value: Value) -> usize {
    let named = reports.iter().flatten();
    named.filter(|report| report.value == value).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lean() -> Quorums {
        Quorums::new(FaultModel::Lean, 1, 4, 4, 4).expect("the sizes of the model")
    }

    fn fab() -> Quorums {
        Quorums::new(FaultModel::Fab, 1, 6, 4, 4).expect("the sizes of the model")
    }

    fn crash() -> Quorums {
        Quorums::new(FaultModel::Crash, 1, 3, 3, 3).expect("the sizes of the model")
    }

    /// Whether all assertions hold.
    fn proved(quorums: Quorums) -> bool {
        std::panic::catch_unwind(|| quorums.prove()).is_ok()
    }

    /// One less than each quorum size fails the proof. One more passes only where the correct nodes
    /// still reach the larger quorum.
    #[test]
    fn the_proof_refuses_wrong_quorum_sizes() {
        type Threshold = fn(&mut Quorums) -> &mut usize;
        // A quorum size, and whether the proof holds with one more, in modes `fab`, `lean` and
        // `crash`.
        let thresholds: [(&str, Threshold, [bool; 3]); 12] = [
            ("learn", |q| &mut q.learn, [false, false, false]),
            ("report", |q| &mut q.report, [false, false, false]),
            ("must", |q| &mut q.must, [false, false, true]),
            ("reply", |q| &mut q.reply, [true, true, true]),
            ("full_replies", |q| &mut q.full_replies, [true, true, false]),
            ("pull", |q| &mut q.pull, [false, false, true]),
            ("ack", |q| &mut q.ack, [false, false, false]),
            ("checkpoint", |q| &mut q.checkpoint, [false, false, false]),
            ("frontier", |q| &mut q.frontier, [true, false, false]),
            ("progress", |q| &mut q.progress, [true, true, true]),
            ("vouch", |q| &mut q.vouch, [true, false, false]),
            (
                "leadership",
                |q| q.leadership.get_or_insert(1),
                [false, false, true],
            ),
        ];
        for (name, threshold, more) in thresholds {
            for (right, more) in [fab(), lean(), crash()].into_iter().zip(more) {
                assert!(proved(right), "{name}");
                let mut changed = right;
                *threshold(&mut changed) += 1;
                assert_eq!(proved(changed), more, "{name} and one more: {changed:?}");
            }
            for mut changed in [fab(), lean()] {
                *threshold(&mut changed) -= 1;
                assert!(!proved(changed), "{name} and one less: {changed:?}");
            }
        }
    }

    #[test]
    fn with_fewer_learners_one_correct_one_holds_what_is_certified() {
        for (model, acceptors) in [(FaultModel::Fab, 6), (FaultModel::Lean, 4)] {
            let quorums = Quorums::new(model, 1, acceptors, 3, 4).expect("2f+1 learners");
            assert_eq!((quorums.ack, quorums.checkpoint), (2, 2));
            assert!(!quorums.pulls_suffice());
            for wrong in [1, 3] {
                let (mut ack, mut checkpoint) = (quorums, quorums);
                (ack.ack, checkpoint.checkpoint) = (wrong, wrong);
                assert!(!proved(ack) && !proved(checkpoint), "{wrong}");
            }
        }
        assert!([fab(), lean(), crash()].iter().all(Quorums::pulls_suffice));
    }

    #[test]
    fn a_split_of_reports_is_free() {
        let vote = |psn, name| {
            Some(Reported {
                psn: Regency(psn),
                value: Value(crate::types::Digest([name; 32])),
            })
        };
        let split = [vote(0, 1), vote(0, 1), vote(0, 2), vote(0, 2), None];
        assert_eq!(select(&fab(), &split, &[]), Choice::Free);
        let newest = Choice::Must(Value(crate::types::Digest([2; 32])));
        let reports = [vote(0, 1), vote(1, 2)];
        assert_eq!(select(&crash(), &reports, &[]), newest);
    }
}
