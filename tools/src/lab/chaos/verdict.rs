//! The verdict of `chaos`.

use std::collections::BTreeMap;

use serde::Serialize;
use twostep_bench::mixed_load::MixedLoadReport;
use twostep_sim::checkers::calls::Judgement;

use super::users::{OrderReport, UsersReport};
use crate::lab::check;
use crate::lab::load::time;
use crate::numbers::grouped;

/// The last line of `chaos --json`.
#[derive(Clone, Debug, Serialize)]
pub struct ChaosVerdict {
    /// Repeats the same faults with `--seed`.
    pub seed: u64,
    /// The fault model, `fab` or `crash`.
    pub mode: String,
    pub f: usize,
    /// From the first call to the last.
    pub seconds: f64,
    pub rounds: u64,
    /// By kind: the faults that were injected.
    pub faults: BTreeMap<String, FaultSummary>,
    pub kills: u64,
    /// The nodes that lied, lost data or were missing while the run demanded progress.
    pub faulty: Vec<u16>,
    /// How many calls committed.
    pub operations: u64,
    /// How much is wrong in all: with the history, with progress, with nodes.
    pub violations: u64,
    /// Acknowledged increments that are gone.
    pub lost: u64,
    /// Increments that were executed more than once.
    pub duplicates: u64,
    /// Whether every key is known to be linearizable.
    pub linearizable: bool,
    /// The longest time without a commit. Milliseconds.
    pub longest_unavailability_ms: u64,
    /// The longest time from healing until every worker had read its counter. Milliseconds.
    pub longest_recovery_ms: u64,
    /// Whether all truthful learners came to the same decree and have equal digests.
    pub learners_agree: bool,
    /// What was wrong, apart from the history of the load.
    pub problems: Vec<String>,
    pub load: MixedLoadReport,
    pub users: UsersReport,
    /// None in a build without the feature `order`.
    pub order: Option<OrderReport>,
    pub history: Judgement,
}

#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct FaultSummary {
    pub times: u64,
    /// The longest time from healing until every worker had read its counter. Milliseconds.
    pub longest_recovery_ms: u64,
}

impl ChaosVerdict {
    pub fn is_clean(&self) -> bool {
        self.violations == 0 && self.linearizable && self.learners_agree && self.history.is_clean()
    }

    fn users_in_words(&self) -> String {
        let users = &self.users;
        let unjudged =
            "; more than f clocks jumped, so later deadlines and holders were not judged";
        format!(
            "  one shared directory: {} calls through gateways, {} commands, {} locks, {} idle \
             spells; {} wrong{}",
            grouped(users.gateway_calls),
            grouped(users.commands),
            grouped(users.locks),
            users.idle_spells,
            users.wrong,
            if users.clocks_right { "" } else { unjudged }
        )
    }

    /// The verdict in words.
    pub fn lines(&self) -> Vec<String> {
        let word = if self.is_clean() {
            "CLEAN"
        } else {
            "NOT CLEAN"
        };
        let fault = |(kind, summary): (&String, &FaultSummary)| {
            let recovery = time(summary.longest_recovery_ms * 1000);
            format!("{kind} {} ({recovery})", summary.times)
        };
        let faults: Vec<String> = self.faults.iter().map(fault).collect();
        let mut lines = vec![
            format!("verdict: {word}"),
            format!(
                "  {} rounds of faults in {:.0} s, {} processes ended; how often, and the longest recovery: {}",
                self.rounds,
                self.seconds,
                self.kills,
                faults.join(", "),
            ),
            format!(
                "  longest unavailability {}, longest recovery {}; {} calls repeated under their numbers, {} sessions",
                time(self.longest_unavailability_ms * 1000),
                time(self.longest_recovery_ms * 1000),
                grouped(self.load.called_again),
                self.load.sessions
            ),
        ];
        let judgement = check::lines(&self.history);
        lines.extend(judgement.iter().map(|line| format!("  {line}")));
        lines.push(self.users_in_words());
        lines.extend(self.order.iter().map(|order| format!("  {order}")));
        let agree = if self.learners_agree {
            "agree"
        } else {
            "DO NOT AGREE"
        };
        lines.push(format!("  the truthful learners {agree}"));
        lines.extend(self.problems.iter().map(|what| format!("  WRONG: {what}")));
        lines.push(format!("  repeat with --seed {}", self.seed));
        lines
    }
}
