//! A follower that takes a decree on tentative notes, in each state of one decree with lying leaders
//! (lean.md, *Followers*). `tentative.rs` covers the decrees before it.
//!
//! A correct node may have sent a tentative note for any of its votes, and a decided one for a chosen
//! value. Liars send whatever makes the follower take a value. Power may fail in any state, which
//! leaves the durable votes. Then all but f+1 correct nodes may be lost for good.

use std::collections::HashSet;
use std::hash::Hash;

use twostep_engine::__private::salvage::salvageable;
use twostep_engine::quorum::Quorums;
use twostep_sim::rules::RIGHT;
use twostep_sim::testing::{fab, lean};

use super::acceptor::{ModelValue, Vote};
use super::decree::OneDecree;
use super::form::{Form, test_both_forms};
use super::lean::decree::{Leader, OneDecree as LeanDecree};
use super::learners::{Learners, Voter};
use super::properties::DecreeModel;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    Right,
    /// The follower takes f+1 equal tentative notes, as it takes decided ones.
    FewVotes,
    /// It adds up the votes of different regencies.
    AnyRegency,
    /// A node sends the note while it still writes its vote.
    BeforeDurable,
    /// A decided note counts as a vote for any value.
    AnyDecision,
}

#[derive(Debug, Default)]
struct Findings {
    /// A follower has taken a value that is not chosen, so a later leader may undo it.
    is_unchosen: bool,
    /// A salvage from f+1 correct nodes has lost a value that a follower has taken.
    is_lost: bool,
    /// A follower has taken a value after a change of the leader. The search is not empty.
    takes_after_change: bool,
}

/// Whether a follower can be made to take `value` on votes of `regency`. `voters` are the correct acceptors.
fn takes<V: Voter>(
    rule: Rule,
    learners: &Learners,
    voters: &[V],
    chosen: &[ModelValue],
    regency: u8,
    value: ModelValue,
) -> bool {
    let has_voted = |voter: &&V| match rule {
        Rule::AnyRegency => (0..=regency).any(|earlier| voter.has_voted(earlier, value)),
        _ => voter.has_voted(regency, value),
    };
    let tentative = voters.iter().filter(has_voted).count();
    let has_decided = match rule {
        Rule::AnyDecision => !chosen.is_empty(),
        _ => chosen.contains(&value),
    };
    let votes = if has_decided { voters.len() } else { tentative };
    let needed = match rule {
        Rule::FewVotes => learners.liars + 1,
        _ => learners.learn,
    };
    // Among f+1 equal notes, one is from a correct node.
    tentative > 0 && votes + learners.liars >= needed
}

fn survives<V: Voter>(
    quorums: &Quorums,
    learners: &Learners,
    voters: &[V],
    value: ModelValue,
) -> bool {
    let newest = |voter: &V| {
        (0..learners.regencies).rev().find_map(|psn| {
            let value = learners.values().find(|it| voter.has_voted(psn, *it))?;
            Some(Vote { psn, value }.reported())
        })
    };
    let mut sets = (1..1_u32 << voters.len()).filter(|set| set.count_ones() as usize > quorums.f);
    sets.all(|set| {
        let survivors = (0..voters.len()).filter(|place| set & (1 << place) != 0);
        let votes = Vec::from_iter(survivors.filter_map(|place| newest(&voters[place])));
        salvageable(quorums, set.count_ones() as usize, &votes).contains(&value.engine_value())
    })
}

fn search<M: DecreeModel<State: Clone + Eq + Hash>>(
    rule: Rule,
    quorums: Quorums,
    model: &M,
) -> Findings {
    let mut waiting = model.init_states();
    let learners = model.learners();
    let mut seen: HashSet<_> = waiting.iter().cloned().collect();
    let mut findings = Findings::default();
    while let Some(state) = waiting.pop() {
        let next = model.next_states(&state);
        let durable = M::acceptors(&state);
        let chosen = learners.chosen(durable);
        // A power cut takes the last step back, but not the note that was sent for it.
        let unwritten = next.iter().filter(|_| rule == Rule::BeforeDurable);
        for told in unwritten.chain([&state]).map(M::acceptors) {
            for regency in 0..learners.regencies {
                let is_taken =
                    |value: &ModelValue| takes(rule, learners, told, &chosen, regency, *value);
                for value in learners.values().filter(is_taken) {
                    findings.is_unchosen |= !chosen.contains(&value);
                    findings.is_lost =
                        findings.is_lost || !survives(&quorums, learners, durable, value);
                    findings.takes_after_change |= regency > 0;
                }
            }
        }
        waiting.extend(next.into_iter().filter(|next| seen.insert(next.clone())));
    }
    println!(
        "followers, {rule:?}, {}: {} states, {findings:?}",
        quorums.model,
        seen.len()
    );
    findings
}

fn in_both_modes(rule: Rule, form: Form) -> [Findings; 2] {
    let leaders = vec![Leader::Lying; form.pick(2, 3)];
    [
        search(rule, lean(1), &LeanDecree::new(lean(1), &leaders)),
        search(rule, fab(1), &OneDecree::new(fab(1), RIGHT, 2)),
    ]
}

fn nothing_that_a_follower_takes_is_undone(form: Form) {
    for findings in in_both_modes(Rule::Right, form) {
        assert!(findings.takes_after_change && !findings.is_unchosen && !findings.is_lost);
    }
}

fn each_part_of_the_rule_is_needed(form: Form) {
    for rule in [
        Rule::FewVotes,
        Rule::AnyRegency,
        Rule::BeforeDurable,
        Rule::AnyDecision,
    ] {
        let found = in_both_modes(rule, form);
        assert!(found.iter().all(|it| it.is_unchosen), "{rule:?}");
        assert!(found.iter().any(|it| it.is_lost), "{rule:?}");
    }
}

test_both_forms!(
    nothing_that_a_follower_takes_is_undone,
    each_part_of_the_rule_is_needed
);
