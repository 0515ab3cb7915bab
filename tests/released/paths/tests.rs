//! The public names of `twostep-tests` in release 0.1.0.

items! {
    twostep_tests: self;
    twostep_tests::application: Finding simulate;
    twostep_tests::byzantine: Entry SIMULATED STRATEGIES Strategy by_name proposal;
    twostep_tests::byzantine::clients: ByzantineClient CLIENT_STRATEGIES ClientEntry ClientMessage
        ClientSendHook client_by_name;
    twostep_tests::byzantine::collusion: Collusion Lies;
    twostep_tests::byzantine::electing: Flooder Hoarder Inflater ProofForger RepeatedSigner Restless
        VoucherForger;
    twostep_tests::byzantine::favouring: Favourer;
    twostep_tests::byzantine::greedy: GREEDY_CLIENTS Greedy GreedyEntry greedy_by_name;
    twostep_tests::byzantine::leading: Backdater Censor Equivocator Poisoner Slow Stale TagSpoiler;
    twostep_tests::byzantine::learning: BackdatingLearner LyingLearner SnapshotLiar other_replies;
    twostep_tests::byzantine::live: client_hook hook is_for_leaders names parse;
    twostep_tests::byzantine::nodes: ByzantineNode ByzantineNodes;
    twostep_tests::byzantine::replica: ByzantineReplica Context LocalNode Strategies;
    twostep_tests::byzantine::twins: Twins;
    twostep_tests::byzantine::voting: DoubleVoter FalseDoubter Reporter Silent Withholder;
    twostep_tests::checkers: Finding Property Violation;
    twostep_tests::checkers::Property: Agreement Order Validity ExactlyOnce Linearizability Chosen
        Durability OneValue Anchoring Divergence AgreedTime Ending Conduct;
    twostep_tests::checkers::anchor: Electorate Votes;
    twostep_tests::checkers::calls: Judgement TOLD_MAX judge;
    twostep_tests::checkers::calls::counters: Counted count;
    twostep_tests::checkers::calls::decrees: disorder;
    twostep_tests::checkers::calls::layers: WIDTH_MAX search_by_decrees;
    twostep_tests::checkers::calls::merged: Effect merge;
    twostep_tests::checkers::calls::register: Interner Op Reply Stored;
    twostep_tests::checkers::calls::register::Op: Put Get Delete Add Swap;
    twostep_tests::checkers::calls::register::Reply: Done Absent Value Number Mismatch NotANumber
        Overflow Invalid;
    twostep_tests::checkers::calls::register::Stored: Absent Number Text;
    twostep_tests::checkers::calls::search: Advance CONFIGURATIONS_MAX LongestOrder Search
        SearchResult search;
    twostep_tests::checkers::calls::search::Advance: End Exhausted OverBound;
    twostep_tests::checkers::calls::search::SearchResult: Linearizable Violated Undecided;
    twostep_tests::checkers::calls::stale: outdated;
    twostep_tests::checkers::consensus: Breach Consensus LateConsensus TermConsensus;
    twostep_tests::checkers::consensus::Breach: Agreement Validity Early Termination;
    twostep_tests::checkers::endings: EndingChecker Plan;
    twostep_tests::checkers::history: Counter HistoryChecker;
    twostep_tests::checkers::order: OrderChecker;
    twostep_tests::checkers::statements: StatementChecker;
    twostep_tests::client: ClientAction SimClient is_trusted;
    twostep_tests::client::ClientAction: Send Incremented Committed Read WrongReply;
    twostep_tests::describe: event kind message nodes record short;
    twostep_tests::disk: Disk DiskFate SyncProfile;
    twostep_tests::disk::DiskFate: Kept TailLost Torn AllLost SyncedLost;
    twostep_tests::factory: Honest NodeFactory Restart replica with_rules;
    twostep_tests::lesson: ALGORITHMS Story;
    twostep_tests::membership: Candidates Membership;
    twostep_tests::mutants: MUTANTS Mutant by_name;
    twostep_tests::network: Cut End LinkProfile Network Slow;
    twostep_tests::network::End: Node Client;
    twostep_tests::node: Effect EffectCollector SimNode;
    twostep_tests::node::Effect: Send Store Deliver Ask Observe;
    twostep_tests::random: Random;
    twostep_tests::regions: DELAY_MAX delay;
    twostep_tests::rules: ACCEPT_BELOW_PROMISE CLOCK_UNDER_MUST DISPUTED_LEADER_REPORTS
        LARGEST_CLOCK LEARN_QUORUM_LESS_ONE LOWEST_PSN NO_REFEREE OLDEST_PLAN ONE_LATE_LEARNER RIGHT
        RuleSet S1_LITERAL S3_REPEATED_SIGNER S6_ANY_REGENCY S7_PAIRS SECOND_VOTE SEVERAL_ARE_FREE
        SMALLEST_CLOCK STUBBORN VOTES_OF_ALL_PLANS VOUCHER_OF_4F WITHOUT_PLAN;
    twostep_tests::runner: FAILURES_MAX Played SeedReport SimReport Spread run_byzantine run_range
        run_scenario run_seed run_seeds trace trace_scenario;
    twostep_tests::scale: Case Limit Measured;
    twostep_tests::scale::Limit: Uplink Core Window;
    twostep_tests::scale::model: ClientPart CpuCosts ScaleModel Volume;
    twostep_tests::scale::model::ClientPart: None Bytes All;
    twostep_tests::scenario: CHECKPOINTS_MIN ClientLoad EpochChanges Fault FaultKind Faults Gullible
        LeaderFault OPERATIONS_MIN Scenario SimOptions;
    twostep_tests::scenario::EpochChanges: None Renewals All;
    twostep_tests::scenario::FaultKind: Crash Loss Journal Blackout Corrupt Renew Reconfigure Clocks
        HandOver Cut Leader;
    twostep_tests::scenario::Faults: None All;
    twostep_tests::scenario::Gullible: No FewVotes LowestFloor HighestFloor;
    twostep_tests::scenario::LeaderFault: Mute Deaf Alone Slow;
    twostep_tests::script: Block parse render run;
    twostep_tests::snapshot_disk: SnapshotDisk;
    twostep_tests::testing: Machines UNIT UNIT_NS certificate check_pins checkpoint
        checkpoint_signature crash empty_report fab lean limits machines nodes open_sessions
        operation propose quorums regency_vote reported_vote run_clean session setup sign
        signed_batch six_nodes stepped_by unproven;
    twostep_tests::topology: CLIENTS_MAX Classes PerNode Topology client_identity configuration
        configuration_of node_id node_identity roles verifier;
    twostep_tests::topology::Topology: Shared Separate;
    twostep_tests::trace: Line Trace TraceEvent;
    twostep_tests::trace::TraceEvent: Arrived Stored Executed Tick ClientTurn Question Fault;
    twostep_tests::workload: SHARED_COUNTER VALUE_BYTES_MAX counter_in get increment number put;
    twostep_tests::world: CLOCKS_BEGIN Intercept Observation Observed World;
    twostep_tests::world::Observation: Event Committed;
}

functions! {
    twostep_tests::byzantine::clients::ClientMessage: new;
    twostep_tests::byzantine::clients::ClientSendHook: new alone lies arrived alter;
    twostep_tests::byzantine::collusion::Collusion: new alone arrived;
    twostep_tests::byzantine::greedy::Greedy: new;
    twostep_tests::byzantine::nodes::ByzantineNode: new;
    twostep_tests::byzantine::nodes::ByzantineNodes: new;
    twostep_tests::byzantine::replica::ByzantineReplica: new without_state around play plays;
    twostep_tests::byzantine::replica::Context: send lie lie_to lie_to_all withhold sample;
    twostep_tests::byzantine::replica::LocalNode: new leads learns proposers own_regency round seal
        noop with_bad_tags backdated bundles_of client_of variant propose_variant;
    twostep_tests::checkers::anchor::Votes: insert can_be_learned rival broken;
    twostep_tests::checkers::calls::Judgement: is_clean;
    twostep_tests::checkers::calls::merged::Effect: words;
    twostep_tests::checkers::calls::register::Interner: intern parse_operation parse_reply step
        as_number words operation_words reply_words;
    twostep_tests::checkers::calls::search::Search: new begin next_layer advance opened;
    twostep_tests::checkers::endings::EndingChecker: apply signed born;
    twostep_tests::checkers::history::HistoryChecker: new counts counters apply executed replied;
    twostep_tests::checkers::order::OrderChecker: new submitted restarted installed top deliver;
    twostep_tests::checkers::statements::StatementChecker: new add_epoch joined stored durable
        crashed lost_disk entered corrupted installed restarted_from sent delivered;
    twostep_tests::client::SimClient: new newcomer id epoch administer is_byzantine lies arrived
        history unresolved is_open operations on_message turn deadline take_actions;
    twostep_tests::disk::Disk: new begin_anew write release heal settled_at durable crash;
    twostep_tests::disk::SyncProfile: INSTANT;
    twostep_tests::lesson::Story: finish;
    twostep_tests::membership::Membership: of nodes learners successor differences draw_next;
    twostep_tests::mutants::Mutant: cured scenario run trace;
    twostep_tests::network::LinkProfile: unit;
    twostep_tests::network::Network: new arrivals sent_bytes heal is_faulty healed_delay_max_ns;
    twostep_tests::node::SimNode: run on_snapshot_outcome pruned;
    twostep_tests::random::Random: new fork word below between count times chance;
    twostep_tests::runner::SeedReport: is_clean;
    twostep_tests::scale::Case: model measure;
    twostep_tests::scale::Measured: limit;
    twostep_tests::scale::model::ClientPart: of;
    twostep_tests::scale::model::CpuCosts: of;
    twostep_tests::scale::model::Volume: new;
    twostep_tests::scenario::FaultKind: ends_epoch;
    twostep_tests::scenario::Scenario: draw unit roles strategy_of rest_bound t0_max fill_bound
        victims corrupted sending queue;
    twostep_tests::scenario::SimOptions: of;
    twostep_tests::snapshot_disk::SnapshotDisk: crash;
    twostep_tests::topology::Classes: with_few_learners of roles;
    twostep_tests::trace::Trace: new event event_of keeps_lines take_lines hash;
    twostep_tests::world::World: new step next_at reconfigure set_clients_busy ask wall_clock
        agreed_time set_clock change_counts end journal_of changes behind heal add_intercept lose
        clear_intercepts cut stop restart allow forge leader hand_over configuration decrees
        delivered_by executed_by progress has_faults correct_learners correct_proposers
        live_learners unresolved reads unknown sessions_open work_is_known progress_bound
        service_bound catch_up_bound rest_bound sent_bytes regency_changes lies events trace_hash
        take_lines keep_observed take_observed take_times judge_calls compare_states worked;
}

fields! {
    twostep_tests::application::Finding: seed what;
    twostep_tests::byzantine::Entry: name fits make;
    twostep_tests::byzantine::clients::ByzantineClient: client strategy;
    twostep_tests::byzantine::clients::ClientEntry: name;
    twostep_tests::byzantine::clients::ClientMessage: to bytes bundle;
    twostep_tests::byzantine::collusion::Lies: sent received;
    twostep_tests::byzantine::greedy::GreedyEntry: name;
    twostep_tests::byzantine::nodes::ByzantineNode: node strategies;
    twostep_tests::byzantine::replica::Context: now node random collusion;
    twostep_tests::byzantine::replica::LocalNode: configuration me t0 regency timeout low setup;
    twostep_tests::checkers::Violation: property at what;
    twostep_tests::checkers::anchor::Electorate: promised byzantine learn;
    twostep_tests::checkers::calls::Judgement: calls committed unknown rejected busy reads keys
        linearizable undecided lost duplicates violations told;
    twostep_tests::checkers::calls::counters::Counted: lost duplicates;
    twostep_tests::checkers::calls::merged::Effect: invoked answered name operation decree reply;
    twostep_tests::checkers::calls::search::LongestOrder: placed step held;
    twostep_tests::checkers::calls::search::Search: held longest;
    twostep_tests::checkers::endings::EndingChecker: number plan replaced withdrawn;
    twostep_tests::checkers::endings::Plan: successor absent end;
    twostep_tests::checkers::history::HistoryChecker: admin_requests;
    twostep_tests::checkers::order::OrderChecker: delivered;
    twostep_tests::checkers::statements::StatementChecker: endings;
    twostep_tests::client::SimClient: gone answered busy asked;
    twostep_tests::disk::Disk: records stuck;
    twostep_tests::disk::SyncProfile: delay_min_ns delay_max_ns hang_per_mille;
    twostep_tests::factory::Restart: setup base records execute lacks_state;
    twostep_tests::membership::Candidates: spares liars faulty holders few_learners;
    twostep_tests::membership::Membership: model f roles;
    twostep_tests::mutants::Mutant: name;
    twostep_tests::network::Cut: from to until;
    twostep_tests::network::LinkProfile: delay_min_ns delay_max_ns late_per_mille loss_per_mille
        double_per_mille rate queue_max_ns regions;
    twostep_tests::network::Network: cuts slows;
    twostep_tests::network::Slow: from by_ns until;
    twostep_tests::node::EffectCollector: node effects statements finding pool scratch lines;
    twostep_tests::node::SimNode: machine executor snapshots snapshot_disk held_snapshots corrupt
        disk backlog tick_at busy_until worked run epoch lacks_state low timeout journal
        disk_history faulty;
    twostep_tests::rules::RuleSet: vote learn counts voucher select disputes is_newest clock
        looks_at_clock late;
    twostep_tests::runner::Played: seeds seeds_received lies_sent lies_received;
    twostep_tests::runner::SeedReport: seed mode f events decrees operations checkpoints virtual_ms
        recovery_per_mille regency_changes snapshots_installed archived reads changes lies violation
        stall trace;
    twostep_tests::runner::SimReport: seeds events violations stalls decrees operations checkpoints
        regency_changes seeds_with_regency_change recovery_per_mille_max reads changes strategies
        failures;
    twostep_tests::runner::Spread: min median;
    twostep_tests::scale::Case: nodes regions gbit shards;
    twostep_tests::scale::Measured: throughput loaded idle uplink core;
    twostep_tests::scale::model::CpuCosts: message kib request signature;
    twostep_tests::scale::model::ScaleModel: costs weight;
    twostep_tests::scale::model::Volume: messages bytes;
    twostep_tests::scenario::ClientLoad: count sessions pipeline retry retry_max deadline
        rest_max_ns put_per_mille read_per_mille read_lease late_max gullible;
    twostep_tests::scenario::Fault: at what;
    twostep_tests::scenario::Scenario: model f topology few_learners spares members limits tuning
        links syncs clocks execution_max_ns turn_ns clients archives faults byzantine_nodes
        byzantine_clients scale;
    twostep_tests::scenario::SimOptions: model f topology few_learners leader_stops faults strategy
        archives tentative visits epochs;
    twostep_tests::script::Block: commands expected;
    twostep_tests::topology::Classes: acceptors proposers learners learn;
    twostep_tests::trace::Line: at text;
    twostep_tests::trace::Trace: now events;
    twostep_tests::world::Intercept: from to kind times copies;
    twostep_tests::world::Observed: at what;
    twostep_tests::world::World: scenario now trace snapshots_installed archived snapshot certified
        committed answered;
}

methods! {
    twostep_tests::byzantine::Strategy: on_receive on_send tick deadline;
    twostep_tests::factory::NodeFactory: machine without_state restored executor byzantine arrived
        lies;
}
