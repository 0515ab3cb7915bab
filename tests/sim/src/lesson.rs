//! Five algorithms decide one decree, and one process crashes at the worst moment. `engine/docs/consensus.md`
//! explains the stories.
//!
//! A story fixes who sends what to whom, and who crashes. The engine's own rules compute what follows,
//! and the [three specifications](crate::checkers::consensus) judge it.

use std::collections::BTreeMap;

use twostep_engine::passive::AgentState;
use twostep_engine::quorum::{FaultModel, Quorums};

use crate::checkers::consensus::{Breach, Consensus, LateConsensus, TermConsensus};
use crate::trusted_learners::{LEARN_QUORUM, Learner, allows};

/// The algorithms by name.
pub const LESSONS: &[(&str, Script)] = &[
    ("fixed-coordinator", fixed_coordinator),
    ("majority-vote", majority_vote),
    ("paxos", paxos),
    ("fab", fab),
    ("trusted-learners", trusted_learners),
];

/// The first four, under the name and type that release 0.1.0 gave them.
#[doc(hidden)]
pub const ALGORITHMS: [(&str, Script); 4] = [LESSONS[0], LESSONS[1], LESSONS[2], LESSONS[3]];

type Script = fn() -> Story;

fn fixed_coordinator() -> Story {
    let mut story = Story::new("abc", "a", 1);
    story.propose(1, 12, "a");
    story.crash('a');
    story.count_votes();
    story
}

fn majority_vote() -> Story {
    let mut story = Story::new("abc", "abc", 2);
    story.propose(1, 11, "a");
    story.propose(1, 12, "bc");
    story.crash('b');
    story.count_votes();
    story.propose(1, 11, "c");
    story
}

fn paxos() -> Story {
    let quorums = quorums(FaultModel::Crash);
    let mut story = Story::new("abc", "abc", quorums.learn);
    story.lead(&quorums, ('a', 1, 11), "ab", "a");
    story.lead(&quorums, ('b', 2, 12), "bc", "bc");
    story.crash('b');
    story.count_votes();
    story.lead(&quorums, ('a', 3, 11), "ac", "ac");
    story.count_votes();
    story
}

fn fab() -> Story {
    let quorums = quorums(FaultModel::Fab);
    let mut story = Story::new("abcdef", "abcdef", quorums.learn);
    story.tell("a leads round 1, and lies: it proposes two values.");
    story.propose(1, 11, "b");
    story.propose(1, 12, "acdef");
    story.crash('a');
    story.count_votes();
    story.lead(&quorums, ('b', 2, 11), "bcdef", "bcdef");
    story.count_votes();
    story
}

/// Two decrees: one with a lying acceptor, and one with a lying leader and a learner that is down.
fn trusted_learners() -> Story {
    let begin = || {
        let mut story = Story::new("abcdxy", "abcd", LEARN_QUORUM);
        story.learners = "xy"
            .chars()
            .map(|name| (name, Learner::default()))
            .collect();
        story
    };
    let mut first = begin();
    first.tell("Only x and y learn. Delay 1: the leader proposes.");
    first.propose(1, 12, "abc");
    first.propose(1, 11, "d");
    first.tell("  d lies: nobody proposed 11 to it. Delay 2: the votes reach the learners.");
    first.learn(1);

    let mut story = begin();
    story.text.insert_str(0, &(first.finish() + "\n\n"));
    story.tell("a leads round 1, and lies: it proposes two values.");
    story.propose(1, 11, "b");
    story.propose(1, 12, "acd");
    story.crash('a');
    story.live.remove(&'y');
    story.tell("y goes DOWN. It may have got the vote of a, and told a client 12.");
    story.learn(1);
    story.ask_learners(('b', 2, 11));
    story
}

fn quorums(model: FaultModel) -> Quorums {
    Quorums::new(
        model,
        1,
        model.acceptors(1),
        model.learners(1),
        model.proposers(1),
    )
    .expect("the model's own sizes")
}

/// The processes, what happened to them, and the judges. A process is a letter.
#[derive(Default)]
pub struct Story {
    text: String,
    live: BTreeMap<char, AgentState>,
    quorum: usize,
    /// Those that only learn, also if they are down.
    learners: BTreeMap<char, Learner>,
    /// By round and value, also those of crashed processes.
    votes: BTreeMap<(u64, u8), String>,
    /// What the live processes know.
    outcome: Option<u8>,
    consensus: Consensus<u8>,
    late: LateConsensus<u8>,
    term: TermConsensus<u8>,
    false_agreement: Option<Breach>,
}

impl Story {
    /// The whole text, with the verdicts at its end.
    pub fn finish(mut self) -> String {
        self.tell(
            &self
                .outcome
                .map_or("BLOCKED: no rule lets anybody go on.".to_owned(), |value| {
                    format!("DECIDED: {value}.")
                }),
        );
        self.term.done();
        let verdicts = [
            ("Consensus", self.consensus.outcome(self.outcome).err()),
            (
                "LateConsensus",
                self.false_agreement
                    .or(self.late.outcome(self.outcome).err()),
            ),
            ("TermConsensus", self.term.outcome(self.outcome).err()),
        ];
        let verdicts = verdicts.map(|(name, breach)| {
            breach.map_or(format!("{name} holds."), |breach| {
                format!("{name} fails: {breach:?}.")
            })
        });
        self.text + &verdicts.join(" ")
    }

    fn new(processes: &str, voters: &str, quorum: usize) -> Story {
        let live = processes
            .chars()
            .map(|name| (name, AgentState::default()))
            .collect();
        let mut story = Story {
            live,
            quorum,
            ..Story::default()
        };
        for value in [11, 12] {
            story.consensus.allow(value);
            story.late.allow(value);
            story.term.allow(value);
        }
        story.tell(&format!(
            "{} must agree on 11 or 12. Voters: {}. Equal votes that decide: {quorum}.",
            list(processes),
            list(voters)
        ));
        story
    }

    /// A leader queries some processes, chooses a value, and reaches some with it.
    fn lead(
        &mut self,
        quorums: &Quorums,
        (leader, round, wanted): (char, u64, u8),
        queried: &str,
        reached: &str,
    ) {
        self.tell(&format!(
            "{leader} leads round {round}, and would like {wanted}. It asks {}.",
            list(queried)
        ));
        let mut reports = Vec::new();
        for name in queried.chars() {
            let report = self.live[&name]
                .query(round)
                .expect("the rounds of a story rise");
            let vote = report
                .last
                .as_ref()
                .map_or("no vote".to_owned(), |(round, value)| {
                    format!("its vote for {} in round {round}", value[0])
                });
            self.tell(&format!(
                "  {name} gives up all earlier rounds, and reports {vote}."
            ));
            self.live.insert(name, report.clone());
            reports.push(report);
        }
        let bound = AgentState::bound(quorums, &reports).map(|value| value[0]);
        self.tell(&bound.map_or(
            format!("  Nothing can have been decided, so {leader} is free."),
            |value| format!("  {value} may have been decided, so {leader} must propose it."),
        ));
        self.propose(round, bound.unwrap_or(wanted), reached);
    }

    fn propose(&mut self, round: u64, value: u8, reached: &str) {
        self.tell(&format!("The value {value} reaches {}.", list(reached)));
        for name in reached.chars() {
            let Some(after) = self.live[&name].command(round, &[value]) else {
                self.tell(&format!("  {name} refuses: it cannot take its vote back."));
                continue;
            };
            self.live.insert(name, after);
            self.tell(&format!("  {name} votes for {value}."));
            let voters = self.votes.entry((round, value)).or_default();
            voters.push(name);
            if voters.len() == self.quorum {
                self.false_agreement = self.false_agreement.or(self.late.agree(value).err());
                self.tell(&format!("  At this moment {value} is decided."));
            }
        }
    }

    fn crash(&mut self, name: char) {
        self.live.remove(&name);
        self.tell(&format!("{name} CRASHES before anybody hears of its vote."));
    }

    /// The live processes tell each other their votes.
    fn count_votes(&mut self) {
        let heard = self.votes.iter().map(|((_, value), voters)| {
            (
                voters.matches(|name| self.live.contains_key(&name)).count(),
                *value,
            )
        });
        let (equal, value) = heard.max().unwrap_or_default();
        self.outcome = (equal >= self.quorum).then_some(value);
        let live = list(&String::from_iter(self.live.keys()));
        let end = self
            .outcome
            .map_or("They cannot tell the outcome".to_owned(), |value| {
                format!("They learn {value}")
            });
        self.tell(&format!(
            "{live} count equal votes: {equal}, of {} needed. {end}.",
            self.quorum
        ));
    }

    /// The trusted learners that are up count the votes of the live processes.
    fn learn(&mut self, round: u64) {
        for name in Vec::from_iter(self.learners.keys().copied()) {
            if !self.live.contains_key(&name) {
                continue;
            }
            let of_round = self.votes.range((round, 0)..=(round, u8::MAX));
            let heard = of_round.map(|((_, value), voters)| {
                (
                    voters.matches(|name| self.live.contains_key(&name)).count(),
                    *value,
                )
            });
            let (equal, value) = heard.max().unwrap_or_default();
            let mut end = "It learns nothing".to_owned();
            if let Some(after) = self.learners[&name].count(round, value, equal) {
                self.learners.insert(name, after);
                (self.outcome, end) = (after.learned, format!("It learns {value}"));
            }
            self.tell(&format!(
                "{name} counts equal votes: {equal}, of {} needed. {end}.",
                self.quorum
            ));
        }
    }

    /// A new leader asks all trusted learners, and proposes what their answers allow.
    fn ask_learners(&mut self, (leader, round, wanted): (char, u64, u8)) {
        self.tell(&format!(
            "{leader} leads round {round}, and would like {wanted}. It asks all learners."
        ));
        let mut reports = Vec::new();
        for (name, learner) in self.learners.clone() {
            let report = learner
                .report(round)
                .filter(|_| self.live.contains_key(&name));
            self.learners.insert(name, report.unwrap_or(learner));
            self.tell(&match report.map(|report| report.learned) {
                None => format!("  {name} does not answer."),
                Some(None) => {
                    format!("  {name} gives up all earlier rounds, and has learned nothing.")
                }
                Some(Some(value)) => format!("  {name} has learned {value}."),
            });
            reports.push(report);
        }
        match [wanted, 11, 12]
            .into_iter()
            .find(|value| allows(&reports, *value))
        {
            Some(value) => self.tell(&format!("  {leader} may propose {value}.")),
            None => self.tell(&format!(
                "  Without all answers, {leader} may propose nothing."
            )),
        }
    }

    fn tell(&mut self, line: &str) {
        self.text.extend([line, "\n"]);
    }
}

fn list(names: &str) -> String {
    Vec::from_iter(names.chars().map(String::from)).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_block_the_others_decide_and_the_page_shows_each_story() {
        // Of a story with two decrees, the first decides and the second blocks.
        let decides = [false, false, true, true, true];
        for ((name, script), decides) in LESSONS.iter().zip(decides) {
            let story = script().finish();
            assert!(
                story.contains("\nConsensus holds. LateConsensus holds."),
                "{story}"
            );
            assert_eq!(
                [
                    story.contains("DECIDED: 12"),
                    story.contains("TermConsensus holds")
                ],
                [decides; 2]
            );
            let blocks = !decides || *name == "trusted-learners";
            assert_eq!(story.contains("BLOCKED"), blocks, "{story}");
            let shown = format!("$ twostep sim --algorithm {name}\n{story}\n");
            assert!(
                include_str!("../../../engine/docs/consensus.md").contains(&shown),
                "{shown}"
            );
        }
    }
}
