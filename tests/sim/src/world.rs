//! A world: virtual time, a queue of events, nodes, clients, links, disks, and the checkers that
//! watch them.
//!
//! ```text
//! queue ─► next event ─► host, task or client core ─► messages, wake-ups ─► queue
//!                                      └─► checkers (after every step)
//! ```
//!
//! It runs in one thread, and a run depends only on its scenario and seed. Two runs are equal if
//! their [`World::trace_hash`] is.

mod about_order;
mod admin;
mod answer_times;
mod archive;
mod catching_up;
mod clients;
mod clock_jumps;
mod clocks;
mod connected;
mod copies;
pub(crate) mod current_follower;
mod day;
mod delivery;
mod distant;
mod drip;
#[cfg(test)]
mod ended_epochs;
mod epochs;
mod external;
#[cfg(test)]
mod false_alarms;
mod faults;
mod follower_links;
mod held;
mod identities;
mod judging;
mod last_reader;
mod late_messages;
mod lives;
mod long_order;
mod members;
mod mirror;
pub(crate) mod missing_links;
mod node;
mod nodes;
mod operator;
mod producers;
mod progress;
mod promptness;
mod queue;
mod records;
mod restoring;
mod retention;
mod retried;
pub(crate) mod rogue;
mod rot;
mod salvaging;
mod scale;
mod signing;
mod situations;
mod standstill;
mod states;
mod steadiness;
mod traffic;
#[cfg(test)]
mod unsynced_names;
pub(crate) mod waste;
mod watch;
mod watching;
mod wrong_program;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use twostep_engine::__private::order::KeyLimits;
use twostep_engine::clients::{Admins, ClientDirectory, ClientEntry};
use twostep_engine::configuration::Configuration;
use twostep_engine::execution::notes::ExecutedDecree;
use twostep_engine::machine::{Asker, Event};
use twostep_engine::message::wire::Bounds;
use twostep_engine::types::{ClientId, Decree, Digest, NodeId, NodeSet, Regency, Time};
use twostep_net::pool::Pool;

use self::admin::Admin;
use self::answer_times::AnswerTimes;
pub use self::clocks::CLOCKS_BEGIN;
use self::clocks::Clocks;
use self::current_follower::CurrentFollower;
use self::epochs::Epochs;
use self::judging::Judging;
pub(crate) use self::last_reader::Unread;
use self::late_messages::LateMessages;
use self::members::Members;
use self::mirror::SimMirror;
use self::node::Node;
use self::operator::Operator;
use self::producers::Producers;
use self::queue::{NodeEvent, Queue, ScheduledEvent};
use self::records::RecordKeeping;
use self::retention::Retaining;
use self::retried::RetriedRequests;
pub use self::standstill::{Goal, Milestones};
use self::traffic::Traffic;
use self::watch::SimWatch;
use crate::byzantine::clients::BAD_SIGNATURE;
use crate::checkers::history::HistoryChecker;
use crate::checkers::images::ImageChecker;
use crate::checkers::order::OrderChecker;
use crate::checkers::statements::StatementChecker;
use crate::checkers::{Finding, Violation};
use crate::client::{ClientAction, SimClient, is_trusted};
use crate::connections::Connections;
use crate::factory::NodeFactory;
use crate::membership::Membership;
use crate::network::{End, Network};
use crate::random::Random;
use crate::reached::Reached;
use crate::scenario::day::Day;
use crate::scenario::layout::{Layout, ScenarioInLayout};
use crate::scenario::resources::Resources;
use crate::scenario::{Fault, Scenario};
use crate::topology::{PerNode, client_identity, configuration_of, node_id};
use crate::trace::Trace;

/// A machine with more ticks than this at one time never rests.
const TICKS_AT_ONCE_MAX: usize = 1000;

/// One simulated cluster with its clients.
pub struct World<'f> {
    pub scenario: Scenario,
    pub(crate) layout: Layout,
    pub(crate) resources: Resources,
    pub(crate) day: Option<Day>,
    factory: &'f dyn NodeFactory,
    /// That of the newest epoch.
    configuration: Arc<Configuration>,
    epochs: Epochs,
    admin: Admin,
    /// Only the worlds of mixed seeds have one.
    operator: Option<Operator>,
    disaster: Option<salvaging::Disaster>,
    late: Option<LateMessages>,
    producers: Producers,
    retaining: Retaining,
    records: RecordKeeping,
    members: Members,
    key_limits: KeyLimits,
    mirror: Option<SimMirror>,
    current_follower: Option<CurrentFollower>,
    watch: Option<SimWatch>,
    /// Whether the state of each learner is in another process.
    is_external: bool,
    bounds: Bounds,
    pool: Pool,
    pub now: Time,
    queue: Queue,
    nodes: PerNode<Node>,
    byzantine: NodeSet,
    clients: Vec<SimClient>,
    /// The next turn of each client.
    turns_at: Vec<Option<Time>>,
    /// The first process of each identity.
    client_places: BTreeMap<ClientId, usize>,
    /// The link of the newest message of a client to a node.
    asker: Asker,
    clocks: Clocks,
    network: Network,
    /// Only a day has them. Each message has the runs of its sender and its receiver.
    connections: Option<Connections<((u32, u32), ScheduledEvent)>>,
    traffic: Traffic,
    /// All decrees, once a test has asked for them.
    kept_order: Option<Vec<ExecutedDecree>>,
    execution_random: Random,
    snapshot_random: Random,
    /// For the messages about the order between nodes. Only a world with an operator carries them.
    order_random: Option<Random>,
    /// None if learners answer questions about the order at once.
    answer_times: Option<AnswerTimes>,
    /// How liars serve the order, if they do so truly; and correct nodes that a test lets do the same.
    drip: Option<drip::Drip>,
    drippers: NodeSet,
    /// The questions to these, by learner, asker and id.
    dripping: BTreeMap<(NodeId, NodeId, u64), twostep_engine::__private::order::Asked>,
    /// A node last asked for a window of empty decrees at this time. The node needs that window to erase
    /// expired decrees, or to supersede corrupt records in its journal.
    window_wanted_at: Option<Time>,
    /// The decrees whose last copy a fault or a change has taken before any repair.
    forfeited: BTreeSet<u64>,
    faults: Vec<Fault>,
    intercepts: Vec<Intercept>,
    /// Nodes that are down and will restart.
    restarting: usize,
    stuck_journals: usize,
    ticks_at_once: usize,
    pub trace: Trace,
    pub reached: Reached,
    order: OrderChecker,
    statements: StatementChecker,
    history: HistoryChecker,
    judging: Judging,
    pub images: ImageChecker,
    /// The digest of the state at each snapshot, from the first correct learner there.
    states: BTreeMap<(usize, Decree), Digest>,
    /// The same for the state machine alone, while an operator may restore a backup.
    backed_up: BTreeMap<Decree, Digest>,
    /// Nodes whose state was ever corrupted.
    corrupted: NodeSet,
    /// Nodes in whose name a test has sent messages.
    forged: NodeSet,
    pub snapshots_installed: u64,
    /// Questions that journals answered.
    pub archived: u64,
    /// The newest snapshot that any node knows to be certified.
    pub snapshot: Decree,
    /// A disk may have refused the snapshots up to here. No node writes one a second time.
    pub(crate) unwritten: Decree,
    /// By then each journal has tried its disk again. That pause does not shrink with T0.
    disks_retried_at: Time,
    regencies: BTreeSet<Regency>,
    retried: RetriedRequests,
    /// The newest checkpoint that any node knows to be certified.
    pub certified: Decree,
    /// The highest decree that a correct node learned. One without a state learns, and executes nothing.
    learned: Decree,
    /// The number of calls that clients know to be committed.
    pub committed: u64,
    /// The newest decree of such a call.
    pub answered: Decree,
    observed: Vec<Observed>,
    keeps_observed: bool,
    // Reused from step to step.
    woken: Vec<usize>,
    received: Vec<u8>,
    actions: Vec<ClientAction>,
    scratch: Vec<u8>,
}

/// Something that tests look at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Observed {
    pub at: Time,
    pub what: Observation,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Observation {
    Event(NodeId, Event),
    /// A client learned that its call was committed in this decree.
    Committed {
        client: usize,
        decree: Decree,
        called: Time,
    },
}

/// Loses or copies the next messages of one kind on some links.
#[derive(Clone, Debug)]
pub struct Intercept {
    pub from: Vec<End>,
    pub to: Vec<End>,
    pub kind: String,
    pub times: u32,
    /// How many copies of each arrive: 0 loses it.
    pub copies: usize,
}

impl<'f> World<'f> {
    /// `keep_lines` keeps a line of text for each event.
    pub fn new(
        scenario: Scenario,
        seed: u64,
        factory: &'f dyn NodeFactory,
        keep_lines: bool,
    ) -> World<'f> {
        World::with_operator(
            ScenarioInLayout::by_topology(scenario),
            seed,
            factory,
            (keep_lines, false),
        )
    }

    /// With an operator, the seed also draws the options of the nodes, a distant client, and an ending.
    pub(crate) fn with_operator(
        ScenarioInLayout {
            mut scenario,
            layout,
            resources,
            day,
        }: ScenarioInLayout,
        seed: u64,
        factory: &'f dyn NodeFactory,
        (keep_lines, has_operator): (bool, bool),
    ) -> World<'f> {
        let producing = if has_operator {
            scenario.add_producers(seed)
        } else {
            0..0
        };
        let mut retaining = if has_operator {
            Retaining::draw(&mut scenario, seed)
        } else {
            Retaining::plain(seed)
        };
        if resources.members.is_some() {
            retaining.add_consumers();
        }
        let next_place = scenario.clients.count + usize::from(retaining.hostile.is_some());
        let members = Members::new(resources.members, &mut scenario, next_place, seed);
        let (model, f, roles) = (scenario.model, scenario.f, layout.roles(&scenario));
        let plan = resources.records;
        let needs_admin = retaining.needs_admin() || plan.is_some_and(|it| it.has_admin);
        let mut configuration =
            first_configuration(&scenario, layout, &retaining, &members, needs_admin);
        if plan.is_some_and(|it| it.is_founded_with_compression) {
            configuration = records::founded_with_compression(&configuration);
        }
        let configuration = Arc::new(configuration);
        let mix = scenario.clients.mix;
        let (nodes, byzantine) = (roles.len() + scenario.spares, factory.byzantine());
        let first = Membership { model, f, roles };
        let pool = Pool::default();
        let client = |place| {
            let strategy = scenario.strategy_of(place);
            SimClient::new(
                &configuration,
                scenario.clients,
                place,
                strategy,
                &pool,
                seed,
            )
        };
        let mut clients: Vec<SimClient> = (0..scenario.clients.count).map(client).collect();
        for client in &mut clients[producing] {
            client.add_producers(scenario.links.delay_max_ns, seed);
        }
        let is_external =
            has_operator && scenario.tuning.snapshots_may_differ && !scenario.tuning.tentative;
        for client in &mut clients {
            client.orders_questions = !is_external;
            if let Some(plan) = plan {
                client.add_records(plan, seed);
            }
        }
        let mut statements =
            StatementChecker::new(&first, nodes, scenario.limits.window, byzantine);
        statements.set_version(configuration.version());
        let mut history = HistoryChecker::new(&scenario.limits);
        for (operation, counter) in clients.iter().flat_map(SimClient::operations) {
            history.counts(&operation, counter);
        }
        history.keeps_requests = mix.store_per_mille > 0;
        let places = clients.iter().enumerate().rev();
        let mut world = World {
            factory,
            epochs: Epochs::new(&configuration),
            admin: Admin::new(&scenario, layout, seed),
            operator: has_operator.then(|| Operator::draw(seed)),
            disaster: salvaging::Disaster::draw(seed).filter(|_| has_operator),
            late: None,
            producers: Producers::new(seed),
            retaining,
            records: RecordKeeping::new(plan, seed),
            members,
            key_limits: KeyLimits::STATED,
            mirror: None,
            current_follower: None,
            watch: (mix.store_per_mille > 0).then(|| SimWatch::new(seed)),
            is_external,
            bounds: Bounds::of(&configuration),
            now: Time(0),
            queue: Queue::default(),
            nodes: PerNode(Vec::new()),
            byzantine,
            turns_at: vec![None; clients.len()],
            client_places: places.map(|(place, client)| (client.id(), place)).collect(),
            asker: Asker::default(),
            clients,
            clocks: Clocks::new(&scenario.clocks, nodes),
            network: Network::new(scenario.links, Random::fork(seed, "network")),
            connections: day.as_ref().map(|day| Connections::new(day.link_rate)),
            traffic: Traffic::default(),
            kept_order: None,
            execution_random: Random::fork(seed, "execution"),
            snapshot_random: Random::fork(seed, "keeping"),
            order_random: has_operator.then(|| Random::fork(seed, "about the order")),
            drip: drip::Drip::of_world(seed).filter(|_| has_operator),
            drippers: NodeSet::EMPTY,
            dripping: BTreeMap::new(),
            window_wanted_at: None,
            answer_times: AnswerTimes::draw(seed, nodes, byzantine).filter(|_| has_operator),
            forfeited: BTreeSet::new(),
            faults: scenario.faults.clone(),
            intercepts: Vec::new(),
            restarting: 0,
            stuck_journals: 0,
            ticks_at_once: 0,
            trace: Trace::new(keep_lines),
            reached: Reached::default(),
            order: OrderChecker::new(nodes),
            statements,
            history,
            judging: Judging::default(),
            images: ImageChecker::default(),
            states: BTreeMap::new(),
            backed_up: BTreeMap::new(),
            corrupted: NodeSet::EMPTY,
            forged: NodeSet::EMPTY,
            snapshots_installed: 0,
            archived: 0,
            snapshot: Decree::NONE,
            unwritten: Decree::NONE,
            disks_retried_at: Time(0),
            regencies: BTreeSet::new(),
            retried: RetriedRequests::default(),
            certified: Decree::NONE,
            learned: Decree::NONE,
            committed: 0,
            answered: Decree::NONE,
            observed: Vec::new(),
            keeps_observed: false,
            woken: Vec::new(),
            received: Vec::new(),
            actions: Vec::new(),
            scratch: Vec::new(),
            configuration,
            pool,
            scenario,
            layout,
            resources,
            day,
        };
        if has_operator {
            world.draw_late_messages(seed);
        }
        if world.scenario.scale.is_none() {
            world.mirror = world.draw_mirror(seed);
            world.draw_current_follower(seed);
        }
        if has_operator {
            world.draw_distance(seed);
            world.add_hostile_client(seed);
        }
        world.add_members(seed);
        for id in (0..nodes).map(node_id) {
            let mut node = world.new_node(id, seed);
            world.retaining.add_node(id, &mut node.options);
            world.nodes.0.push(node);
        }
        for id in first.nodes().iter() {
            world.found(id, true);
            world.load(id).expect("a new node starts");
            world.schedule(id, Time(0), NodeEvent::Begin);
        }
        for client in 0..world.clients.len() {
            world.schedule_turn(client, Time(0));
        }
        world
    }

    /// Handles the next event. Returns false if there is none.
    pub fn step(&mut self) -> Result<bool, Violation> {
        let Some((at, event)) = self.queue.pop() else {
            return Ok(false);
        };
        assert!(at >= self.now, "time does not go back");
        if at > self.now {
            self.ticks_at_once = 0;
        }
        self.advance(at);
        let handled = self.handle(event).and_then(|()| self.inject_faults());
        let handled = handled.and_then(|()| self.salvage_if_due());
        handled.map_err(|finding| self.violation(finding))?;
        self.tend_mirror();
        self.tend_current_follower();
        self.tend_watch();
        Ok(true)
    }

    /// Steps until `done` returns true, or for this long. Returns whether `done` did.
    pub fn run(
        &mut self,
        lasting: Duration,
        mut done: impl FnMut(&World<'f>) -> bool,
    ) -> Result<bool, Violation> {
        let until = self.now + lasting;
        while !done(self) {
            if self.next_at().is_none_or(|next| next > until) {
                self.advance(until);
                return Ok(false);
            }
            self.step()?;
        }
        Ok(true)
    }

    pub fn next_at(&self) -> Option<Time> {
        self.queue.next_at()
    }

    fn advance(&mut self, now: Time) {
        (self.now, self.trace.now) = (now, now);
    }

    fn violation(&self, (property, what): Finding) -> Violation {
        Violation {
            property,
            at: self.now,
            what,
        }
    }
}

fn first_configuration(
    scenario: &Scenario,
    layout: Layout,
    retaining: &Retaining,
    members: &Members,
    needs_admin: bool,
) -> Configuration {
    let configuration = configuration_of(
        scenario.model,
        scenario.f,
        layout.roles(scenario),
        scenario.limits,
    );
    let configuration = configuration.map(|one| one.with_version(scenario.version));
    let mix = scenario.clients.mix;
    let owners = (0..scenario.clients.count).filter(|place| mix.identity_of(*place) == *place);
    let entries = owners.map(|place| ClientEntry {
        trusted: scenario
            .strategy_of(place)
            .map_or(is_trusted(place), |name| name == BAD_SIGNATURE.name),
        ..ClientEntry::new(client_identity(place).public())
    });
    let hostile = retaining.hostile.map(|place| ClientEntry {
        trusted: is_trusted(place),
        ..ClientEntry::new(client_identity(place).public())
    });
    let clients = ClientDirectory::new(entries.chain(hostile).chain(members.first_client()));
    let ends = scenario.faults.iter().any(|fault| fault.what.ends_epoch());
    let has_admin = ends || mix.revoked.is_some() || scenario.spares > 0 || needs_admin;
    let admins = has_admin.then(|| Admins {
        identities: vec![client_identity(0).public()],
        needed: 1,
    });
    let admins = members.first_admins().or(admins);
    let configuration =
        configuration.and_then(|one| one.with_clients(clients, admins.unwrap_or_default()));
    configuration.expect("a scenario's numbers fit each other")
}
