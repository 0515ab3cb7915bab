//! Which bundles a node takes while disks are short, or clients waste them. `engine/docs/gate.md`
//! has the rules.
//!
//! The host writes to the [`GatePort`] before a tick, and reads it afterwards. It also carries the
//! notices, so the gate needs no input or message of its own.
//!
//! *Cost.* One notice to each node per interval.

mod debts;
mod held_bundles;
mod ledger;
mod notice;
#[cfg(test)]
mod tests;
mod throttle;
mod usage;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use self::debts::Allowances;
use self::ledger::Ledger;
use self::notice::{ACCUSED_MAX, Notices};
pub use self::notice::{Notice, Space};
pub use self::usage::{DECREE_COST_BYTES, Forecast, Usage, Waste, WastedBytes};
use crate::machine::Refusal;
use crate::message::batch::{Bundle, RequestKind};
use crate::protocol::member::Member;
use crate::protocol::ordering::{DiskHistory, Ordering};
use crate::protocol::regency_change::RegencyChange;
use crate::protocol::turn::Turn;
use crate::types::{ClientId, Decree, NodeId, Regency, Time};

/// The largest bundle of a client that passes while space is short.
const SMALL_BYTES_MAX: usize = 4 << 10;
/// Empty decrees at this pace cost less than the rate of replays.
const SLOW_FILL_EVERY: Duration = Duration::from_millis(80);
const NOTICE_INTERVALS: u32 = 6;
/// A client counts as throttled for this long after the leader has slowed it.
const THROTTLED_INTERVALS: u32 = 20;
/// Nodes release their reserves one interval earlier, so the snapshot finds space.
const SNAPSHOT_INTERVALS: u32 = 2;
const SNAPSHOT_OWED_INTERVALS: u32 = 64;

/// What the host knows about its own node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GateReadings {
    /// Whether the state of this learner has an agreed retention.
    pub is_agreed: bool,
    pub wants_snapshot: bool,
    /// None until the host has measured it.
    pub space: Option<Space>,
    pub allowances: Allowances,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GateReport {
    /// Whether the cluster has an agreed retention.
    pub is_active: bool,
    /// The level that holds for the cluster.
    pub space: Space,
    /// Whether the gate is open, and would shut without this node.
    pub needs_this_node: bool,
    pub may_use_reserve: bool,
    /// The clients that this node has lately slowed as leader, ascending.
    pub throttled: Vec<ClientId>,
    /// How often this node has suspected a leader for wasting space.
    pub suspicions: u64,
}

/// What the host and the gate pass to each other.
#[derive(Debug, Default)]
pub struct GatePort {
    pub readings: GateReadings,
    /// Of the decrees that were executed, and the bundles that were looked up, since the last tick.
    pub usages: Vec<Usage>,
    heard: BTreeMap<NodeId, Notice>,
    /// The host takes this, and sends it to all other nodes.
    pub notice: Option<Notice>,
    /// The host takes this. There is a new one at least once an interval.
    pub report: Option<GateReport>,
}

impl GatePort {
    /// Returns false if the notice is too long.
    pub fn hear(&mut self, from: NodeId, mut notice: Notice) -> bool {
        let is_bounded = std::mem::take(&mut notice.accused).len() <= ACCUSED_MAX;
        if is_bounded {
            self.heard.insert(from, notice);
        }
        is_bounded
    }
}

#[derive(Debug, Default)]
pub(crate) struct Gate {
    readings: GateReadings,
    notices: Notices,
    is_active: bool,
    space: Space,
    shut_since: Option<Time>,
    /// When the last round repeated the notice.
    round_at: Option<Time>,
    /// Counts the decrees of `regency`.
    ledger: Ledger,
    regency: Regency,
    suspicions: u64,
    /// With the time at which each was slowed last.
    throttled: BTreeMap<ClientId, Time>,
    /// Since when the learners wait for the next fill, and for this leader at all.
    snapshot_wanted_since: Option<Time>,
    snapshot_owed_since: Option<Time>,
    /// The checkpoint up to which a leader fills the order for a snapshot.
    pub snapshot_goal: Option<Decree>,
    slow_fill_at: Time,
    is_fill_waiting: bool,
}

impl Gate {
    /// Whether the disks have space for this bundle, so that proposers may judge the leader by it.
    pub fn passes(&self, bundle: &Bundle, member: &Member) -> bool {
        passes_at(self.space, bundle, member)
    }

    /// As leader: whether the bundles of this client need a lookup each.
    pub fn holds(&self, client: ClientId) -> bool {
        self.ledger.throttle.holds(client)
    }

    /// Takes a verified bundle of a client that it [holds](Self::holds). `relayer` is None if the client sent it.
    pub fn hold(
        &mut self,
        relayer: Option<NodeId>,
        bundle: Bundle,
        turn: &Turn<'_>,
    ) -> Result<(), Refusal> {
        self.ledger.throttle.hold(relayer, bundle, turn)
    }

    /// A relayed retry that it held until its client had headroom again.
    pub fn take_released(&mut self) -> Option<(NodeId, Bundle)> {
        self.ledger.throttle.released.pop()
    }

    /// Forgets the debts, which belong to one leader.
    pub fn on_regency(&mut self, regency: Regency) {
        if std::mem::replace(&mut self.regency, regency) != regency {
            self.ledger.begin_regency();
            self.snapshot_owed_since = None;
        }
    }

    /// As leader: how far to fill now, if single nodes want the order filled up to `wanted`.
    pub fn pace_fill(
        &mut self,
        wanted: Option<Decree>,
        ordering: &Ordering,
        now: Time,
    ) -> Option<Decree> {
        self.is_fill_waiting = false;
        if wanted.is_none() || self.ledger.may_fill_freely(now) {
            return wanted;
        }
        let proposed = ordering.proposer.as_ref()?.proposed();
        self.is_fill_waiting = wanted > Some(proposed);
        (self.is_fill_waiting && self.slow_fill_at <= now).then(|| {
            self.slow_fill_at = now + SLOW_FILL_EVERY;
            proposed.next()
        })
    }

    /// How long a correct leader may need for the next empty decree, with a margin.
    pub fn fill_time(&self, now: Time) -> Duration {
        SLOW_FILL_EVERY * 2 * u32::from(self.ledger.may_pace_fills(now))
    }

    /// When [`pace_fill`](Self::pace_fill) allows the next decree, if one waits.
    pub fn fill_deadline(&self) -> Option<Time> {
        self.is_fill_waiting.then_some(self.slow_fill_at)
    }

    /// When a lookup is due.
    pub fn deadline(&self) -> Option<Time> {
        self.ledger.throttle.wake_at
    }

    pub fn on_tick(
        &mut self,
        port: &mut GatePort,
        ordering: &mut Ordering,
        change: &mut RegencyChange,
        turn: &mut Turn<'_>,
    ) {
        let (member, now) = (turn.member, turn.now);
        if !self.is_active && !port.readings.is_agreed && port.heard.is_empty() {
            return port.usages.clear();
        }
        self.on_regency(ordering.regency);
        let mut has_news = std::mem::replace(&mut self.readings, port.readings) != port.readings;
        self.ledger.throttle.allowances = self.readings.allowances;
        let is_shut = self.has_stayed_shut(turn);
        let usages = port.usages.drain(..);
        if self.readings.is_agreed && self.ledger.on_tick(usages, is_shut, ordering, change, turn) {
            self.suspect(turn);
        }
        has_news |= self.note_slowed(turn);
        while let Some((from, notice)) = port.heard.pop_first() {
            if notice.epoch == member.configuration.epoch().0 && member.others().contains(from) {
                has_news |= self.notices.0.get(&from).is_none_or(|it| it.0 != notice);
                self.notices.0.insert(from, (notice, now));
            }
        }
        let is_round = self
            .round_at
            .is_none_or(|at| now.since(at) >= member.interval());
        if is_round {
            self.begin_round(member, now);
        } else if !has_news {
            return;
        }
        let senders = self.notices.senders(member.learners(), |_| true);
        self.is_active = self.readings.is_agreed
            || !ordering.answers_questions() && senders.len() >= convincing(member);
        let before = self.notices.0.remove(&member.me).map(|(notice, _)| notice);
        if !self.is_active {
            // A liar's notices mean nothing in a cluster without an agreed retention.
            self.space = Space::Ample;
            return;
        }
        if ordering.disk_history != DiskHistory::LostDisk {
            let notice = self.own_notice(member);
            if self.readings.space.is_some() && (is_round || before.as_ref() != Some(&notice)) {
                port.notice = Some(notice.clone());
            }
            self.notices.0.insert(member.me, (notice, now));
        }
        self.follow_notices(ordering, change, turn);
        self.plan_snapshot(ordering, turn);
        let cluster = &member.configuration;
        let without_me = self.notices.space_if_only(member.others(), cluster);
        port.report = Some(GateReport {
            is_active: true,
            // The host must not report a shortage that nobody has measured.
            space: self.readings.space.map_or(Space::Ample, |_| self.space),
            needs_this_node: self.space == Space::Ample && without_me > Space::Ample,
            may_use_reserve: self.has_stayed_shut(turn),
            throttled: self.throttled.keys().copied().collect(),
            suspicions: self.suspicions,
        });
    }

    fn own_notice(&self, member: &Member) -> Notice {
        Notice {
            epoch: member.configuration.epoch().0,
            // The node may have restarted on a full disk.
            space: self.readings.space.unwrap_or(Space::Short),
            wants_snapshot: self.readings.wants_snapshot,
            accused: Vec::new(),
        }
    }

    fn begin_round(&mut self, member: &Member, now: Time) {
        self.round_at = Some(now);
        let clients = member.verifier.directory();
        let is_listed = |client| clients.get(client).is_some();
        self.ledger.throttle.keep_clients(is_listed);
        let lasts = member.interval() * THROTTLED_INTERVALS;
        self.throttled
            .retain(|client, at| now.since(*at) <= lasts && is_listed(*client));
        let lasts = member.interval() * NOTICE_INTERVALS;
        self.notices.0.retain(|_, (_, at)| now.since(*at) <= lasts);
    }

    /// Tells the clients that the leader has slowed to wait. Returns whether one of them is new.
    fn note_slowed(&mut self, turn: &mut Turn<'_>) -> bool {
        let mut has_news = false;
        while let Some(client) = self.ledger.throttle.slowed.pop_first() {
            turn.send_busy(client, self.regency);
            has_news |= self.throttled.insert(client, turn.now).is_none();
        }
        has_news
    }

    /// Shuts or opens the gate, and drops what it takes no longer.
    fn follow_notices(
        &mut self,
        ordering: &mut Ordering,
        change: &mut RegencyChange,
        turn: &Turn<'_>,
    ) {
        let member = turn.member;
        let space = self.notices.space(&member.configuration);
        let is_tighter = space > std::mem::replace(&mut self.space, space);
        self.shut_since = (space > Space::Ample).then(|| self.shut_since.unwrap_or(turn.now));
        if !is_tighter {
            return;
        }
        let passes = |bundle: &Bundle| passes_at(space, bundle, member);
        self.ledger.throttle.drop_held(|bundle| !passes(bundle));
        if let Some(proposer) = &mut ordering.proposer {
            for (client, _) in member.verifier.directory().iter() {
                proposer.drop_waiting(client, |bundle| !passes(bundle));
            }
        }
        if let Some(suspicion) = &mut change.suspicion {
            let bundles = suspicion.waiting.bundles();
            let refused = bundles.filter(|bundle| !passes(bundle));
            let clients = BTreeSet::from_iter(refused.map(|bundle| bundle.view().client));
            suspicion
                .waiting
                .keep_clients(|client| !clients.contains(&client));
        }
    }

    fn plan_snapshot(&mut self, ordering: &Ordering, turn: &mut Turn<'_>) {
        let (member, now) = (turn.member, turn.now);
        let wanting = self
            .notices
            .senders(member.learners(), |notice| notice.wants_snapshot);
        if wanting.len() < convincing(member) || self.notices.worst_space() == Space::Ample {
            self.snapshot_wanted_since = None;
            self.snapshot_owed_since = None;
            return;
        }
        if is_due(
            &mut self.snapshot_wanted_since,
            member.interval() * SNAPSHOT_INTERVALS,
            now,
        ) {
            let every = member.configuration.limits().checkpoint_every;
            let next = ordering.progress(member).next();
            self.snapshot_goal = Some(Decree(next.0.next_multiple_of(every)));
        }
        if self.space == Space::Ample {
            self.snapshot_owed_since = None;
        } else if is_due(
            &mut self.snapshot_owed_since,
            member.interval() * SNAPSHOT_OWED_INTERVALS,
            now,
        ) {
            self.suspect(turn);
        }
    }

    fn has_stayed_shut(&self, turn: &Turn<'_>) -> bool {
        self.shut_since
            .is_some_and(|since| turn.now.since(since) >= turn.member.interval())
    }

    fn suspect(&mut self, turn: &mut Turn<'_>) {
        if !turn.member.crash_only() && turn.outbox.is_writable() {
            self.suspicions += 1;
            turn.agenda.suspect = true;
        }
    }
}

/// How many nodes include a correct one.
fn convincing(member: &Member) -> usize {
    if member.crash_only() {
        1
    } else {
        member.quorums().f + 1
    }
}

/// Starts the timer unless it runs. Returns true, and restarts it, once it has run for `period`.
fn is_due(since: &mut Option<Time>, period: Duration, now: Time) -> bool {
    let has_run = since.take_if(|since| now.since(*since) >= period).is_some();
    since.get_or_insert(now);
    has_run
}

fn passes_at(space: Space, bundle: &Bundle, member: &Member) -> bool {
    let has_space = match space {
        Space::Ample => true,
        Space::Short => bundle.len() <= SMALL_BYTES_MAX && !has_operations(bundle),
        Space::Exhausted => false,
    };
    has_space || is_administration(bundle, member)
}

/// A compressed batch has its operations in an annex, which repeats the session and seq of its head.
fn has_operations(bundle: &Bundle) -> bool {
    let mut before = None;
    bundle.view().requests().any(|request| {
        let name = Some((request.session, request.seq));
        let is_repeat = std::mem::replace(&mut before, name) == name;
        matches!(request.kind, RequestKind::Operation | RequestKind::Part)
            || request.kind == RequestKind::Admin && is_repeat
    })
}

fn is_administration(bundle: &Bundle, member: &Member) -> bool {
    member
        .configuration
        .admins()
        .get(bundle.view().client)
        .is_some()
        && !has_operations(bundle)
}
