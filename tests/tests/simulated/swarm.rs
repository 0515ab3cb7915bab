//! Each seed that found a fault. The slow tests add small ranges, fixed and fresh; the long swarm is
//! `twostep sim`.

use std::ops::Range;
use std::time::{SystemTime, UNIX_EPOCH};

use twostep_engine::quorum::FaultModel;
use twostep_sim::runner::{SimReport, run_seed};
use twostep_sim::scenario::{EpochChanges, Faults, SimOptions};
use twostep_sim::testing::run_clean;
use twostep_sim::topology::Topology;

fn swarm(model: FaultModel, f: usize, first: u64, count: u64) {
    run_clean(&SimOptions::of(model, f), first..first + count);
}

/// The first leader may be among the nodes that stop.
fn swarm_without_its_leader(model: FaultModel, first: u64, count: u64) {
    let options = SimOptions {
        topology: Some(Topology::Shared),
        leader_stops: true,
        ..SimOptions::of(model, 1)
    };
    run_clean(&options, first..first + count);
}

#[test]
#[ignore = "slow"]
fn ranges_of_seeds_are_clean() {
    swarm(FaultModel::Fab, 1, 0, 40);
    swarm(FaultModel::Fab, 2, 0, 6);
    swarm(FaultModel::Lean, 1, 0, 40);
    swarm(FaultModel::Lean, 2, 0, 6);
    swarm(FaultModel::Crash, 1, 0, 60);
    swarm(FaultModel::Crash, 2, 0, 10);
    swarm(FaultModel::Crash, 3, 0, 5);
    swarm_without_its_leader(FaultModel::Fab, 0, 25);
    swarm_without_its_leader(FaultModel::Lean, 0, 25);
    swarm_without_its_leader(FaultModel::Crash, 0, 40);
    for model in [FaultModel::Fab, FaultModel::Crash] {
        run_clean(&with_visits(model), 0..20);
    }
    for model in [FaultModel::Fab, FaultModel::Lean, FaultModel::Crash] {
        let options = SimOptions {
            epochs: EpochChanges::Renewals,
            ..SimOptions::of(model, 1)
        };
        run_clean(&options, 0..5);
    }
}

#[test]
#[ignore = "in .ci/run"]
fn fixed_seeds_are_clean_in_mode_fab() {
    for seed in [
        // A learner knew a value from votes alone and asked for its body where that was pruned.
        236,
        // Learners that installed a snapshot signed no checkpoint there, and the window never moved
        // again.
        48_092_815_115_404,
        // All nodes stopped when one had stored a decree and none had delivered it.
        450,
        // A node lost its disk, its journal kept nothing, and it never came to rest.
        561,
        // The log had dropped decrees that a repaired learner had to execute again.
        3215,
        // A proposer entered regencies while its journal was full, led one of them later, and did
        // not start again.
        1851,
    ] {
        swarm(FaultModel::Fab, 1, seed, 1);
    }
}

#[test]
fn fixed_seeds_are_clean_in_mode_lean() {
    // A node took a plan up that bound less than it had voted for, and thought its journal was old.
    swarm(FaultModel::Lean, 1, 228, 1);
}

/// A liar fills the window, and a fifth of all messages is lost. No acceptor had all 199 bound proposals
/// before its leader was replaced, because the leaders repeated them blindly.
#[test]
#[ignore = "in .ci/run"]
fn acceptors_ask_for_the_bound_proposals_that_they_lack() {
    let options = SimOptions {
        model: Some(FaultModel::Lean),
        faults: Faults::All,
        ..SimOptions::default()
    };
    run_clean(&options, 208_254_122..208_254_123);
}

#[test]
#[ignore = "in .ci/run"]
fn fixed_seeds_are_clean_in_mode_crash() {
    for seed in [
        // All nodes stopped before one had executed a snapshot's decree. After the restart they
        // executed it first.
        189,
        // A node lost its disk, its journal kept nothing, and it never came to rest.
        599,
        // The only holder of a snapshot did not know that it was certified, and dropped it.
        478_289_406_278_655,
        // A learner that fetched a snapshot started again with each newer one, for ever.
        2281,
        2310,
        // An acceptor without its disk asked a learner that was down, and a proposer without its
        // disk waited for both.
        4976,
        // A learner that came back without its disk was expected to be as far as the others at
        // once.
        4134,
        20_910,
        // All clocks were set back while a proposal was on its way, with what the leader's had shown before.
        15_939_159,
    ] {
        swarm(FaultModel::Crash, 1, seed, 1);
    }
}

/// A node rejoined, voted and started again. Then it rejoined once more and forgot its votes.
#[test]
fn a_rejoined_node_keeps_its_votes_when_it_starts_again() {
    let options = SimOptions {
        faults: Faults::All,
        ..SimOptions::default()
    };
    run_clean(&options, 1307..1308);
}

#[test]
fn the_order_goes_on_under_another_leader() {
    // An offered snapshot was gone before a node could ask for it.
    swarm_without_its_leader(FaultModel::Fab, 9386, 1);
    // A repaired node started again and sent once more what its records hold of its damaged state.
    swarm_without_its_leader(FaultModel::Fab, 12_591, 1);
}

fn with_visits(model: FaultModel) -> SimOptions {
    SimOptions {
        visits: true,
        ..SimOptions::of(model, 1)
    }
}

/// Clients come late, go and come back, while the learners keep hardly more sessions than they use.
#[test]
fn clients_may_come_and_go() {
    for model in [FaultModel::Fab, FaultModel::Crash] {
        let options = with_visits(model);
        // Clients repeated an Open, or a call, of a session that the learners had dropped.
        run_clean(&options, 7_000_035..7_000_036);
        run_clean(&options, 7_000_075..7_000_076);
    }
}

/// Epochs end while links and disks fail, nodes restart, and leaders change.
#[test]
#[ignore = "in .ci/run"]
fn the_order_goes_on_in_the_next_epoch() {
    let options = |model, f| SimOptions {
        epochs: EpochChanges::Renewals,
        ..SimOptions::of(model, f)
    };
    // A restarted node signed a checkpoint before it knew that the epoch ends.
    run_clean(&options(FaultModel::Lean, 1), 108..109);
    // A node left the old epoch before its journal had all decrees of it.
    run_clean(&options(FaultModel::Fab, 1), 4..5);
    let liars = |model, f| SimOptions {
        faults: Faults::All,
        ..options(model, f)
    };
    // Nodes left late learners behind, and too few had the state to certify it.
    run_clean(&liars(FaultModel::Crash, 2), 118..119);
    // A restarted node waited for what others had seen of its votes, and they had left the epoch.
    run_clean(&options(FaultModel::Fab, 1), 24_000_013..24_000_014);
    // A node executed the last decrees when it had just given up, and its journal lacked them.
    let few_learners = SimOptions {
        few_learners: true,
        ..liars(FaultModel::Lean, 1)
    };
    run_clean(&few_learners, 24_000_140..24_000_141);
    // A node that had just learned the end did not wait for its own execution.
    run_clean(&few_learners, 54_000_053..54_000_054);
    // The last two learners with a state could not certify it.
    run_clean(&liars(FaultModel::Crash, 2), 14_440_057..14_440_058);
    // A learner without its state signed that the epoch goes on, when its end was decided.
    run_clean(&liars(FaultModel::Crash, 1), 14_441_034..14_441_035);
    // In a later epoch another node led the first regency, and the report of the wrong one was left out.
    run_clean(&liars(FaultModel::Lean, 1), 14_440_010..14_440_011);
    // A node came back after the others had left two epochs, and waited for them in each.
    run_clean(&options(FaultModel::Crash, 1), 14_437_051..14_437_052);
}

fn run_changes(model: FaultModel, seeds: Range<u64>) -> SimReport {
    let options = SimOptions {
        model: Some(model),
        faults: Faults::All,
        epochs: EpochChanges::All,
        ..SimOptions::default()
    };
    run_clean(&options, seeds)
}

/// Members, roles, f and the mode change, and admins withdraw and replace their changes.
#[test]
#[ignore = "slow"]
fn the_cluster_changes_while_nodes_fail_and_lie() {
    let run = |model, seeds| run_changes(model, seeds).changes;
    let mut changes = run(FaultModel::Crash, 0..20);
    changes.extend(run(FaultModel::Fab, 8..20));
    changes.extend(run(FaultModel::Lean, 0..4));
    for kind in [
        "crash to fab",
        "fab to crash",
        "f raised",
        "nodes joined",
        "nodes left",
        "liars in both",
        "replaced",
        "withdrawn",
    ] {
        assert!(changes.contains_key(kind), "{kind}: {changes:?}");
    }
}

#[test]
#[ignore = "in .ci/run"]
fn seeds_in_which_changes_found_a_fault_are_clean() {
    let run = run_changes;
    // A learner lost decrees that it had acknowledged, and no leader proposed them again.
    run(FaultModel::Crash, 1329..1330);
    // A restarted learner signed an older checkpoint without the end that was withdrawn later.
    run(FaultModel::Fab, 2153..2154);
    // A state became corrupt after the cluster had changed to mode `crash`, which does not bear
    // that.
    run(FaultModel::Fab, 10_476..10_477);
    // A new leader restarted amid its first proposals, and gave a NOOP another time.
    run(FaultModel::Fab, 20_124..20_125);
    // A plan bound a request of a new client, and two acceptors did not list that client yet.
    run(FaultModel::Lean, 30_090..30_091);
    // A learner became a leader, lost its disk, and rejoined in the old epoch: it proposed twice.
    run(FaultModel::Crash, 7_202_159..7_202_160);
    // f rose to 2, and only two correct learners had the state.
    run(FaultModel::Crash, 7_203_948..7_203_949);
    // A node came back without its disk when all nodes of its first epoch had left.
    run(FaultModel::Crash, 9_100_207..9_100_208);
    // The reads of a simulated client filled all places, and it took that for impossible.
    run(FaultModel::Crash, 9_102_303..9_102_304);
}

#[test]
#[ignore = "slow"]
fn fresh_seeds_are_clean() {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("the clock stands after 1970");
    let first = u64::from(since.subsec_nanos()) << 20 | since.as_secs() & 0xf_ffff;
    println!("fresh seeds from {first}");
    swarm(FaultModel::Fab, 1, first, 20);
    swarm(FaultModel::Crash, 1, first, 20);
}

#[test]
fn the_same_seed_is_the_same_run() {
    for model in [FaultModel::Fab, FaultModel::Crash] {
        let options = SimOptions::of(model, 1);
        assert_eq!(run_seed(&options, 11), run_seed(&options, 11));
        assert_ne!(run_seed(&options, 11).trace, run_seed(&options, 12).trace);
    }
}
