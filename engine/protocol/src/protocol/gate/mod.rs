//! Which bundles a node takes while disks are short, or clients waste them. `engine/docs/gate.md`
//! has the rules.
//!
//! The host writes to the [`GatePort`] before a tick, and reads it afterwards. It also carries the
//! notices, so the gate needs no input or message of its own.
//!
//! *Cost.* Two comparisons for each bundle while the gate is open, and one notice to each node per interval.

mod ledger;
mod notice;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use self::ledger::Ledger;
pub use self::ledger::{DECREE_COST_BYTES, Usage};
use self::notice::{ACCUSED_MAX, Notices};
pub use self::notice::{Notice, Space};
use crate::message::batch::{Bundle, RequestKind};
use crate::message::part::TRANSACTION_BYTES_MAX;
use crate::protocol::member::Member;
use crate::protocol::ordering::proposer::Proposer;
use crate::protocol::ordering::{DiskHistory, Ordering};
use crate::protocol::regency_change::RegencyChange;
use crate::protocol::turn::Turn;
use crate::types::{ClientId, Decree, NodeId, Regency, Time};

/// Each debt falls, and each credit rises, by this much in a second.
const TRICKLE_BYTES: u64 = 4 << 10;
/// The largest bundle of a client that passes while space is short.
const SMALL_BYTES_MAX: usize = 4 << 10;
/// One lost bundle makes gaps of all that a correct producer has in flight: 64 batches of 256 KiB.
/// An operation in parts earns nothing before its last part. So this allowance cannot shrink with the disk.
const WRITER_ALLOWANCE_BYTES: u64 = TRANSACTION_BYTES_MAX as u64 + (64 << 20);
const ACCUSATION_LASTS: Duration = Duration::from_hours(24);
/// Empty decrees at this pace cost less than the trickle.
const SLOW_FILL_EVERY: Duration = Duration::from_millis(80);
const NOTICE_INTERVALS: u32 = 6;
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
    /// What a read-only client, or empty decrees, may waste on this disk.
    pub allowance_bytes: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GateReport {
    /// Whether the cluster has an agreed retention.
    pub is_active: bool,
    /// The level that holds for the cluster.
    pub space: Space,
    pub may_use_reserve: bool,
    pub rationed: Vec<ClientId>,
    /// How often this node has suspected a leader for wasting space.
    pub suspicions: u64,
}

/// What the host and the gate pass to each other.
#[derive(Debug, Default)]
pub struct GatePort {
    pub readings: GateReadings,
    /// Of the decrees that were executed since the last tick.
    pub usages: Vec<Usage>,
    heard: BTreeMap<NodeId, Notice>,
    /// The host takes this, and sends it to all other nodes.
    pub notice: Option<Notice>,
    /// The host takes this. There is a new one at least once an interval.
    pub report: Option<GateReport>,
}

impl GatePort {
    /// Returns false if the notice is too long.
    pub fn hear(&mut self, from: NodeId, notice: Notice) -> bool {
        let is_bounded = notice.accused.len() <= ACCUSED_MAX;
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
    /// When the last round forgave debts and repeated the notice.
    round_at: Option<Time>,
    /// Counts the decrees that this node proposed.
    own_ledger: Ledger,
    /// Counts the decrees of `regency`.
    leader_ledger: Ledger,
    /// Takes its place while the gate is shut.
    shut_ledger: Ledger,
    regency: Regency,
    suspicions: u64,
    /// With the end of each accusation.
    accused: BTreeMap<ClientId, Time>,
    /// The rationed clients, with their credits in bytes.
    credits: BTreeMap<ClientId, i64>,
    /// Since when the learners wait for the next fill, and for this leader at all.
    snapshot_wanted_since: Option<Time>,
    snapshot_owed_since: Option<Time>,
    /// The checkpoint up to which a leader fills the order for a snapshot.
    pub snapshot_goal: Option<Decree>,
    slow_fill_at: Time,
    is_fill_waiting: bool,
}

impl Gate {
    /// Whether the gate takes every bundle.
    fn is_wide_open(&self) -> bool {
        self.space == Space::Ample && self.credits.is_empty()
    }

    /// Whether each node takes this bundle, so that proposers may judge the leader by it.
    pub fn passes(&self, bundle: &Bundle, member: &Member) -> bool {
        self.is_wide_open()
            || is_administration(bundle, member)
            || self.has_space_for(bundle) && !self.credits.contains_key(&bundle.view().client)
    }

    /// As leader: takes a bundle of a rationed client if its credit allows that.
    pub fn take_on_credit(&mut self, bundle: &Bundle) -> bool {
        let has_space = self.has_space_for(bundle);
        match self.credits.get_mut(&bundle.view().client) {
            Some(credit) if has_space && *credit >= 0 => {
                *credit = credit.saturating_sub_unsigned(bundle.len() as u64 + DECREE_COST_BYTES);
                true
            }
            _ => false,
        }
    }

    fn has_space_for(&self, bundle: &Bundle) -> bool {
        match self.space {
            Space::Ample => true,
            Space::Short => bundle.len() <= SMALL_BYTES_MAX && !has_operations(bundle),
            Space::Exhausted => false,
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
        if wanted.is_none() || self.own_ledger.debt(None) <= self.readings.allowance_bytes {
            return wanted;
        }
        let proposed = ordering.proposer.as_ref()?.proposed();
        self.is_fill_waiting = wanted > Some(proposed);
        (self.is_fill_waiting && self.slow_fill_at <= now).then(|| {
            self.slow_fill_at = now + SLOW_FILL_EVERY;
            proposed.next()
        })
    }

    /// When [`pace_fill`](Self::pace_fill) allows the next decree, if one waits.
    pub fn fill_deadline(&self) -> Option<Time> {
        self.is_fill_waiting.then_some(self.slow_fill_at)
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
        if std::mem::replace(&mut self.regency, ordering.regency) != ordering.regency {
            self.leader_ledger = Ledger::default();
            self.shut_ledger = Ledger::default();
            self.snapshot_owed_since = None;
        }
        let mut has_news = std::mem::replace(&mut self.readings, port.readings) != port.readings;
        let accused = self.accused.len();
        for usage in port.usages.drain(..) {
            self.on_usage(usage, ordering, change, turn);
        }
        has_news |= self.accused.len() != accused;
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
            self.credits.clear();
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
        port.report = Some(GateReport {
            is_active: true,
            // The host must not report a shortage that nobody has measured.
            space: self.readings.space.map_or(Space::Ample, |_| self.space),
            may_use_reserve: self.has_stayed_shut(turn),
            rationed: self.credits.keys().copied().collect(),
            suspicions: self.suspicions,
        });
    }

    fn own_notice(&self, member: &Member) -> Notice {
        Notice {
            epoch: member.configuration.epoch().0,
            // The node may have restarted on a full disk.
            space: self.readings.space.unwrap_or(Space::Short),
            wants_snapshot: self.readings.wants_snapshot,
            accused: self.accused.keys().map(|client| client.0).collect(),
        }
    }

    fn begin_round(&mut self, member: &Member, now: Time) {
        let passed = now.since(self.round_at.replace(now).unwrap_or(now));
        let trickle = passed.as_millis() * u128::from(TRICKLE_BYTES) / 1000;
        let trickle = u64::try_from(trickle).unwrap_or(u64::MAX);
        self.own_ledger.forgive(trickle);
        self.leader_ledger.forgive(trickle);
        self.shut_ledger
            .forgive(self.shut_since.map_or(u64::MAX, |_| trickle));
        for credit in self.credits.values_mut() {
            add_credit(credit, trickle, self.readings.allowance_bytes);
        }
        let clients = member.verifier.directory();
        self.accused
            .retain(|client, until| now < *until && clients.get(*client).is_some());
        let lasts = member.interval() * NOTICE_INTERVALS;
        self.notices.0.retain(|_, (_, at)| now.since(*at) <= lasts);
    }

    fn on_usage(
        &mut self,
        mut usage: Usage,
        ordering: &Ordering,
        change: &RegencyChange,
        turn: &mut Turn<'_>,
    ) {
        let member = turn.member;
        // A leader that executes nothing could accuse nobody, and would be replaced again and again.
        if !member.proposers().minus(member.learners()).is_empty() {
            return;
        }
        if member.leads(ordering.regency) {
            let began_above = ordering.proposer.as_ref().map(Proposer::began_above);
            if change.is_leading() && began_above.is_some_and(|top| top < usage.decree) {
                self.on_own_usage(usage, turn);
            }
            return;
        }
        let is_shut = self.has_stayed_shut(turn);
        if is_shut {
            usage.earned_bytes = 0;
        }
        let is_old = || usage.decree.plus(member.window()) < ordering.progress(member);
        if usage.earned_bytes < usage.cost_bytes && is_old() {
            return;
        }
        let is_excessive = if is_shut {
            self.shut_ledger.charge(usage) > 2 * self.readings.allowance_bytes
        } else {
            let debt = self.leader_ledger.charge(usage);
            self.exceeds_allowance(debt / 2, usage.client, member)
        };
        if is_excessive {
            self.leader_ledger = Ledger::default();
            self.shut_ledger = Ledger::default();
            self.suspect(turn);
        }
    }

    fn exceeds_allowance(&self, debt: u64, client: Option<ClientId>, member: &Member) -> bool {
        let is_read_only = |client| member.verifier.directory().is_read_only(client);
        debt > WRITER_ALLOWANCE_BYTES
            || debt > self.readings.allowance_bytes && client.is_none_or(is_read_only)
    }

    fn on_own_usage(&mut self, usage: Usage, turn: &Turn<'_>) {
        let (debt, allowance) = (self.own_ledger.charge(usage), self.readings.allowance_bytes);
        let Some(client) = usage.client else {
            return;
        };
        if let Some(credit) = self.credits.get_mut(&client) {
            add_credit(credit, usage.earned_bytes, allowance);
        }
        if self.exceeds_allowance(debt, usage.client, turn.member)
            && usage.earned_bytes < usage.cost_bytes
            && self.accused.len() < ACCUSED_MAX
        {
            self.accused.insert(client, turn.now + ACCUSATION_LASTS);
        }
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
        let mut convicted = self
            .notices
            .convicted(member.proposers(), convincing(member));
        self.credits.retain(|client, _| convicted.remove(client));
        self.credits
            .extend(convicted.iter().map(|client| (*client, 0)));
        if !is_tighter && convicted.is_empty() {
            return;
        }
        if let Some(proposer) = &mut ordering.proposer {
            for (client, _) in member.verifier.directory().iter() {
                proposer.drop_waiting(client, |bundle| !self.passes(bundle, member));
            }
        }
        if let Some(suspicion) = &mut change.suspicion {
            let bundles = suspicion.waiting.bundles();
            let refused = bundles.filter(|bundle| !self.passes(bundle, member));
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

fn add_credit(credit: &mut i64, bytes: u64, allowance_bytes: u64) {
    *credit = credit
        .saturating_add_unsigned(bytes)
        .min(allowance_bytes.cast_signed());
}

fn has_operations(bundle: &Bundle) -> bool {
    let mut requests = bundle.view().requests();
    requests.any(|request| matches!(request.kind, RequestKind::Operation | RequestKind::Part))
}

fn is_administration(bundle: &Bundle, member: &Member) -> bool {
    member
        .configuration
        .admins()
        .get(bundle.view().client)
        .is_some()
        && !has_operations(bundle)
}
