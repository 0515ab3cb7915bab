//! Which frontier shows every decided decree to a client (protocol.md section 12): a search of all states
//! of small clusters.
//!
//! | part | steps |
//! |---|---|
//! | correct acceptors | vote within their window in any order; adopt certified checkpoints late or never; lose their disks one after the other, and return |
//! | correct learners | execute what is decided, in order |
//! | liars | have voted for everything, and tell clients the opposite |
//!
//! A call ends when the first correct learner has executed it, since f liars may send the other replies.
//! In each state, a client that begins to read then must not get a lower decree from any nodes.
//! Regencies are left out, because a frontier counts the votes of all of them.

use std::collections::HashSet;

use twostep_engine::quorum::{FaultModel, Quorums};
use twostep_sim::testing::quorums;

/// A checkpoint is due at each decree.
struct Cluster {
    quorums: Quorums,
    liars: usize,
    window: u8,
    decrees: u8,
    /// Whether nodes lose their disks.
    loses_disks: bool,
    /// Whether a node without its disk tells a frontier.
    tells_without_disk: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Acceptor {
    /// The decrees for which it ever voted, one bit each. A lost disk does not change that.
    voted: u8,
    /// What it knows of that.
    frontier: u8,
    low: u8,
    /// Without its disk: the certified checkpoint that it waits for.
    waits_for: Option<u8>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    acceptors: Vec<Acceptor>,
    /// What each learner has executed.
    learners: Vec<u8>,
    certified: u8,
}

impl State {
    fn with(&self, place: usize, acceptor: Acceptor) -> State {
        let mut next = self.clone();
        next.acceptors[place] = acceptor;
        next.acceptors.sort_unstable();
        next
    }
}

impl Cluster {
    fn new(model: FaultModel, f: usize, decrees: u8) -> Cluster {
        Cluster {
            quorums: quorums(model, f),
            liars: model.liars(f),
            window: 2,
            decrees,
            loses_disks: false,
            tells_without_disk: false,
        }
    }

    /// The fault is a lost disk, and no liar.
    fn losing_disks(model: FaultModel, decrees: u8) -> Cluster {
        Cluster {
            liars: 0,
            window: 1,
            loses_disks: true,
            ..Cluster::new(model, 1, decrees)
        }
    }

    fn first(&self) -> State {
        let correct = |all: usize| all - self.liars;
        State {
            acceptors: vec![Acceptor::default(); correct(self.quorums.acceptors)],
            learners: vec![0; correct(self.quorums.learners)],
            certified: 0,
        }
    }

    fn successors(&self, state: &State) -> Vec<State> {
        let mut next = Vec::new();
        for (place, acceptor) in state.acceptors.iter().enumerate() {
            self.steps_of(place, *acceptor, state, &mut next);
        }
        for (place, executed) in state.learners.iter().enumerate() {
            let voters = state.acceptors.iter();
            let voters = voters.filter(|acceptor| acceptor.voted & (1 << executed) != 0);
            if voters.count() + self.liars >= self.quorums.learn {
                let mut after = state.clone();
                after.learners[place] += 1;
                after.learners.sort_unstable();
                next.push(after);
            }
        }
        let signers = state
            .learners
            .iter()
            .filter(|executed| **executed > state.certified);
        if signers.count() + self.liars >= self.quorums.checkpoint {
            let certified = state.certified + 1;
            next.push(State {
                certified,
                ..state.clone()
            });
        }
        next
    }

    fn steps_of(&self, place: usize, acceptor: Acceptor, state: &State, next: &mut Vec<State>) {
        if let Some(awaited) = acceptor.waits_for {
            if awaited <= state.certified {
                let back = Acceptor {
                    frontier: state.certified,
                    low: state.certified,
                    waits_for: None,
                    ..acceptor
                };
                next.push(state.with(place, back));
            }
            return;
        }
        let open = acceptor.low + 1..=self.decrees.min(acceptor.low + self.window);
        for decree in open.filter(|decree| acceptor.voted & (1 << (decree - 1)) == 0) {
            let voted = Acceptor {
                voted: acceptor.voted | 1 << (decree - 1),
                frontier: acceptor.frontier.max(decree),
                ..acceptor
            };
            next.push(state.with(place, voted));
        }
        for low in acceptor.low + 1..=state.certified {
            let adopted = Acceptor {
                frontier: acceptor.frontier.max(low),
                low,
                ..acceptor
            };
            next.push(state.with(place, adopted));
        }
        let mut others = state.acceptors.iter().enumerate();
        if self.loses_disks && others.all(|(_, other)| other.waits_for.is_none()) {
            let others = state.acceptors.iter().enumerate();
            let others = others.filter(|(other, _)| *other != place);
            let newest = others.map(|(_, other)| other.low).max().expect("others");
            let lost = Acceptor {
                voted: acceptor.voted,
                frontier: 0,
                low: 0,
                waits_for: Some(newest + 2 * self.window),
            };
            next.push(state.with(place, lost));
        }
    }

    /// Whether some client misses a decree that was executed before it began to read.
    fn hides(&self, state: &State, frontier: usize) -> bool {
        let tells = |acceptor: &&Acceptor| acceptor.waits_for.is_none() || self.tells_without_disk;
        let told = state.acceptors.iter().filter(tells);
        let mut told: Vec<u8> = told.map(|acceptor| acceptor.frontier).collect();
        told.extend(vec![0; self.liars]);
        told.sort_unstable();
        // The lowest answers come first, and more of them do not matter.
        told.get(frontier - 1) < state.learners.last() && told.len() >= frontier
    }

    /// Visits every state. Returns their number, and one that hides a decree.
    fn search(&self, frontier: usize) -> (usize, Option<State>) {
        let first = self.first();
        let (mut seen, mut open) = (HashSet::from([first.clone()]), vec![first]);
        while let Some(state) = open.pop() {
            if self.hides(&state, frontier) {
                return (seen.len(), Some(state));
            }
            for next in self.successors(&state) {
                if seen.insert(next.clone()) {
                    open.push(next);
                }
            }
        }
        (seen.len(), None)
    }

    /// The threshold of the engine is right, and one less is not.
    fn check(&self, name: &str) {
        let frontier = self.quorums.frontier;
        let (states, hidden) = self.search(frontier);
        println!("{name}: {states} states, frontier number {frontier} shows all");
        assert_eq!(hidden, None, "{name}");
        if !self.loses_disks {
            assert!(self.search(frontier - 1).1.is_some(), "{name}: one less");
        }
    }
}

#[test]
#[ignore = "in .ci/run"]
fn liars_hide_no_decided_decree() {
    Cluster::new(FaultModel::Lean, 1, 6).check("lean, n = 4");
}

#[test]
#[ignore = "slow"]
fn liars_hide_no_decided_decree_in_other_clusters() {
    Cluster::new(FaultModel::Lean, 2, 2).check("lean, n = 9");
    Cluster::new(FaultModel::Fab, 1, 3).check("fab, n = 6");
    Cluster::new(FaultModel::Crash, 1, 4).check("crash, n = 3");
}

#[test]
#[ignore = "slow"]
fn lost_disks_hide_no_decided_decree_if_their_nodes_are_silent() {
    // Where nodes may lie, one without its disk is as harmless as a liar.
    for (model, name, harmful) in [
        (FaultModel::Lean, "lean, n = 4", false),
        (FaultModel::Crash, "crash, n = 3", true),
    ] {
        let mut cluster = Cluster::losing_disks(model, 5);
        cluster.check(&format!("{name}, lost disks"));
        cluster.tells_without_disk = true;
        let (_, hidden) = cluster.search(cluster.quorums.frontier);
        assert_eq!(hidden.is_some(), harmful, "{name}");
    }
}
