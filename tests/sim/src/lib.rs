//! The deterministic simulator of `twostep`: whole clusters in one thread, in virtual time.
//!
//! To test a state machine of your own, you need only [`simulate`] and [`Random`].
//!
//! A [`world::World`] runs the host of a real node, with its journal and its other files, and the
//! cores of real clients. The seed
//! determines its links, disks and clocks. Every message passes through the wire codec. After every
//! step, [`checkers`] judge what nodes sent, stored and delivered, with formulas of their own
//! (protocol.md section 7).
//!
//! | module | what it is |
//! |---|---|
//! | [`scenario`] | what a seed draws: topology, window, links, disks, faults, clients |
//! | [`world`], [`client`] | the event loop with its nodes, a client in it |
//! | [`node`], [`snapshot_disk`] | parts for tests that step a machine by themselves |
//! | [`membership`] | the members of an epoch, and how a seed draws the next ones |
//! | [`factory`] | how a world makes its nodes |
//! | [`byzantine`] | Byzantine nodes: named strategies around real replicas |
//! | [`network`], [`disk`], [`random`] | virtual links, the fates of disks, and the only source of chance |
//! | [`regions`] | the delays between five regions |
//! | [`scale`] | how fast large clusters can be: processors, narrow links, and who sends bodies |
//! | [`checkers`] | agreement, order, validity, exactly once, chosen, durability, I3′ |
//! | `judge` | the guarantees, judged only by what users saw |
//! | [`trace`], [`describe`] | the hash of a run, and its transcript for people |
//! | [`reached`] | how often a run reached each situation |
//! | [`runner`] | runs one seed, or a range of them on all cores, for `twostep sim` |
//! | [`rules`], [`mutants`] | wrong rules, and clusters in which the checkers must find them |
//! | [`lesson`], [`trusted_learners`] | five algorithms on one decree, as stories for students |
//! | [`script`] | small scripts with their expected transcripts (`tests/scripts`) |
//!
//! To replay a failing seed, run `twostep sim --seed N --trace`. The same seed gives the same run
//! and trace hash.

pub mod application;
pub mod byzantine;
pub mod checkers;
pub mod client;
mod computer;
mod connections;
pub mod describe;
pub mod disk;
pub mod factory;
mod file_system;
mod judge;
pub mod lesson;
mod lies;
pub mod membership;
pub mod mutants;
pub mod network;
pub mod node;
pub mod random;
pub mod reached;
pub mod regions;
mod requests;
pub mod rules;
pub mod runner;
pub mod scale;
#[doc(hidden)]
pub mod scale_model;
pub mod scenario;
pub mod script;
pub mod snapshot_disk;
pub mod testing;
pub mod topology;
pub mod trace;
pub mod trusted_learners;
mod visit;
pub mod workload;
pub mod world;

/// What our other crates need. It may change in any release.
#[doc(hidden)]
pub mod __private {
    use std::time::Duration;

    use twostep_engine::types::{Decree, NodeId, Time};

    use crate::scenario::Mix;
    pub use crate::scenario::day::{Burst, Day, DayEvent};
    pub use crate::scenario::layout::{Layout, ScenarioInLayout};
    pub use crate::scenario::resources::{
        Flaw, MembersPlan, RecordsPlan, Resources, SignatureCosts,
    };
    use crate::world::World;
    pub use crate::world::missing_links::MissingLink;
    pub use crate::world::rogue::Rogue;
    pub mod waste {
        pub use crate::world::rogue::send;
        pub use crate::world::waste::*;
    }
    pub mod judge {
        pub use crate::judge::*;
    }

    /// Those of [`MUTANTS`](crate::mutants::MUTANTS), and later ones.
    pub fn all_mutants() -> impl Iterator<Item = &'static crate::mutants::Mutant> {
        crate::mutants::all()
    }

    /// From now on a follower takes each decree as early as it can.
    pub fn add_current_follower(world: &mut World<'_>, seed: u64) {
        world.add_current_follower(seed);
    }

    /// When that follower has got each decree since the last call.
    pub fn take_followed(world: &mut World<'_>) -> Vec<(Decree, Time)> {
        world.take_followed()
    }

    /// What `twostep sim --faults all` runs for a seed.
    pub fn draw_mixed(mix: &Mix, seed: u64) -> ScenarioInLayout {
        mix.draw(seed)
    }

    /// The same world before the seed draws members and records.
    pub fn draw_without_members(mix: &Mix, seed: u64) -> ScenarioInLayout {
        mix.draw_without_members(seed)
    }

    /// # Errors
    /// If what users have seen so far breaks a guarantee.
    pub fn judge_guarantees(world: &mut World<'_>) -> Result<(), crate::checkers::Violation> {
        world.judge_guarantees()
    }

    /// Lets a world with members draw leases, groups and ids.
    pub fn add_gateways_for_kafka(world: &mut World<'_>) {
        world.add_gateways_for_kafka();
    }

    /// The ordinary day of a seed, also if [`draw_mixed`] gives that seed another world.
    pub fn draw_day(seed: u64) -> ScenarioInLayout {
        ScenarioInLayout::of_day(seed)
    }

    pub fn jump_timers(world: &mut World<'_>, node: NodeId, by: Duration) {
        world.jump_timers(node, by);
    }

    pub fn fill_disk(world: &mut World<'_>, node: NodeId, lasting: Duration) {
        world.stick_journal(node, twostep_engine::machine::JournalState::Full, lasting);
    }

    pub fn slow_down(world: &mut World<'_>, node: NodeId, by_ns: u64, lasting: Duration) {
        world.slow_down(node, by_ns, lasting);
    }

    /// # Errors
    /// If true backups are refused, or a lie succeeds.
    pub fn salvage_beside_a_liar(world: &mut World<'_>, seed: u64) -> Result<(), String> {
        world.salvage_beside_a_liar(seed)
    }

    pub fn vote_ahead(world: &World<'_>, node: NodeId) -> Option<Duration> {
        world.vote_ahead(node)
    }
}

pub use self::application::{Finding, simulate, simulate_upgrade};
pub use self::random::Random;
