//! The bundles that wait at the leader. Clients take turns, so that none delays the others by
//! sending more.
//!
//! | event | rule |
//! |---|---|
//! | a bundle arrives | it waits behind those of its client, if these take less room than is free |
//! | a tracked retry arrives | the same, in a queue and a room of its own: the other proposers judge a leader by them |
//! | a decree has room | the client that was served least, by cost, is next; its retries go first |
//! | retries are urgent | they go before the bundles of all clients, the oldest first |
//! | the next bundle would exceed its client's credit | the client waits, with its retries, until the gate has metered enough; one bundle may always go alone |
//! | a client has its share in flight | it waits, except for tracked retries, until f+1 learners acknowledge some of it, and then as long again as that took, up to [`REST_MAX`] |
//!
//! The turns are those of start-time fair queueing: a client's place rises by the cost of each of
//! its bundles, and a client that comes back begins at the place that is served now.
//!
//! The last rule leaves time to clients that wait for a reply before they send more. It holds while
//! several clients are active: a lone client has the leader for itself. Only one client rests at a
//! time, so that heavy clients do not leave the cluster idle together.
//!
//! *Room.* N greedy clients leave one part in N + 1 free for others. *Cost:* a few look-ups for each
//! bundle, in maps of the clients.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use crate::configuration::Tuning;
use crate::machine::Refusal;
use crate::message::batch::{BUNDLES_MAX, Bundle};
use crate::types::{ClientId, Decree, Time};

/// What a bundle, and each of its requests, costs the cluster besides bytes, in bytes: checks, a
/// look at the session table, a reply.
const BUNDLE_COST: usize = 16 << 10;
const REQUEST_COST: usize = 256;

/// What a client may have in flight, in bytes by cost, and how much more for each microsecond of the
/// fastest acknowledgement. So distant nodes cost no throughput.
const SHARE: usize = 256 << 10;
const SHARE_PER_US: usize = 256;

/// The longest rest. Without it, a client would rest for as long as an outage lasted.
const REST_MAX: Duration = Duration::from_millis(100);

/// The shares end this long after the last bundle of another client.
const SHARED_FOR: Duration = Duration::from_secs(10);

/// An empty queue keeps memory for this many bundles.
const KEPT_MAX: usize = 64;

#[derive(Debug)]
pub struct Waiting {
    bundle: Bundle,
    cost: usize,
    pub since: Time,
}

impl Borrow<Bundle> for Waiting {
    fn borrow(&self) -> &Bundle {
        &self.bundle
    }
}

/// How much waits, of one client or of all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Size {
    bundles: usize,
    bytes: usize,
}

/// The places in `queues` and `sizes`. Tracked retries go first.
const RETRIES: usize = 0;
const BUNDLES: usize = 1;

#[derive(Debug, Default)]
pub struct WaitingBundles {
    /// Only listed clients get an entry.
    clients: BTreeMap<ClientId, Client>,
    /// The clients whose next bundle may be proposed, by their place.
    turns: BTreeSet<(u64, ClientId)>,
    /// The place that was served last.
    served: u64,
    sizes: [Size; 2],
    /// What was proposed and not acknowledged, ascending by decree.
    in_flight: VecDeque<InFlight>,
    /// The client that rests because it had its share in flight, and until when.
    resting: Option<(Time, ClientId)>,
    /// The shortest time from a proposal to its acknowledgement.
    fastest: Option<Duration>,
    newest: Option<ClientId>,
    active: usize,
    /// When the newest bundle came from another client than the one before.
    shared_at: Option<Time>,
    pub(super) retries_first: bool,
    /// The credit of the clients that have none of their own. None: nothing is metered.
    default_credit: Option<u64>,
    /// The clients whose next bundle exceeds their credit.
    held: BTreeSet<ClientId>,
    /// When a client was last lined up.
    lined_up_at: Option<Time>,
}

#[derive(Debug, Default)]
struct Client {
    queues: [Queue; 2],
    place: u64,
    /// Whether it is among the turns.
    has_turn: bool,
    in_flight: usize,
    /// How many bundles were taken of it so far, and how many of these are done.
    taken: u64,
    done: u64,
    /// When it was told how much it may have in flight.
    granted_at: Option<Time>,
    /// The bytes that were proposed, and that the gate has not reported back.
    unmetered_bytes: u64,
    credit: Option<u64>,
}

#[derive(Debug, Default)]
struct Queue {
    waiting: VecDeque<Waiting>,
    size: Size,
}

#[derive(Debug)]
struct InFlight {
    decree: Decree,
    client: ClientId,
    cost: usize,
    since: Time,
}

impl Size {
    fn add(&mut self, bundle: &Bundle) {
        self.bundles += 1;
        self.bytes += bundle.len();
    }

    fn remove(&mut self, bundle: &Bundle) {
        self.bundles -= 1;
        self.bytes -= bundle.len();
    }
}

impl Client {
    fn waits(&self) -> bool {
        self.queues.iter().any(|queue| queue.size.bundles > 0)
    }

    /// Whether its next bundle has to wait for the gate.
    fn lacks_credit(&self, default_credit: u64) -> bool {
        let next = self.queues.iter().find_map(|queue| queue.waiting.front());
        let credit = self.credit.unwrap_or(default_credit);
        self.unmetered_bytes > 0
            && next.is_some_and(|next| self.unmetered_bytes + next.bundle.len() as u64 > credit)
    }
}

impl WaitingBundles {
    pub fn len(&self) -> usize {
        self.sizes.iter().map(|size| size.bundles).sum()
    }

    pub fn bytes(&self) -> usize {
        self.sizes.iter().map(|size| size.bytes).sum()
    }

    /// The bytes that wait, without those of clients that lack credit.
    pub fn ready_bytes(&self) -> usize {
        let held = self.held.iter().flat_map(|id| &self.clients[id].queues);
        self.bytes() - held.map(|queue| queue.size.bytes).sum::<usize>()
    }

    /// Whether a client waits that may be served now.
    pub fn has_turns(&self) -> bool {
        !self.turns.is_empty()
    }

    /// Refuses the bundle if its client has more waiting than there is room for others.
    /// `tracked`: whether it is a retry that other proposers track.
    pub fn add(
        &mut self,
        bundle: Bundle,
        tracked: bool,
        now: Time,
        tuning: &Tuning,
    ) -> Result<(), Refusal> {
        let (view, len) = (bundle.view(), bundle.len());
        let (id, cost) = (view.client, len + BUNDLE_COST + view.count * REQUEST_COST);
        let client = self.clients.entry(id).or_default();
        let place = if tracked { RETRIES } else { BUNDLES };
        let (queue, all) = (&mut client.queues[place], &mut self.sizes[place]);
        let free = tuning.waiting_bundles_max.saturating_sub(all.bundles);
        let free_bytes = tuning.waiting_bytes_max.saturating_sub(all.bytes);
        if queue.size.bundles >= free || queue.size.bytes + len > free_bytes {
            return Err(Refusal::Full);
        }
        self.active += usize::from(client.taken == client.done);
        client.taken += 1;
        queue.size.add(&bundle);
        all.add(&bundle);
        queue.waiting.push_back(Waiting {
            bundle,
            cost,
            since: now,
        });
        if self.newest.replace(id).is_some_and(|newest| newest != id) {
            self.shared_at = Some(now);
        }
        self.line_up(id, now);
        Ok(())
    }

    /// Moves the bundles that are next into `batch`: at most `bytes_max` bytes or one, and at most
    /// [`BUNDLES_MAX`].
    pub fn take(
        &mut self,
        decree: Decree,
        now: Time,
        bytes_max: usize,
        batch: &mut VecDeque<Waiting>,
    ) {
        let mut room = bytes_max;
        while let Some((place, id)) = self.next_turn() {
            let client = self.clients.get_mut(&id).expect("it has a turn");
            let mut queues = client.queues.iter_mut().zip(&mut self.sizes);
            let next = queues.find(|(queue, _)| queue.size.bundles > 0);
            let (queue, all) = next.expect("it waits");
            let first = queue.waiting.front().expect("the size counts it");
            let (len, cost) = (first.bundle.len(), first.cost);
            if (len > room && !batch.is_empty()) || batch.len() == BUNDLES_MAX {
                return;
            }
            room = room.saturating_sub(len);
            queue.size.remove(&first.bundle);
            all.remove(&first.bundle);
            batch.extend(queue.waiting.pop_front());
            if queue.waiting.is_empty() && queue.waiting.capacity() > KEPT_MAX {
                queue.waiting.shrink_to(KEPT_MAX);
            }
            client.in_flight += cost;
            if self.default_credit.is_some() {
                client.unmetered_bytes += len as u64;
            }
            client.place = place + cost as u64;
            client.has_turn = false;
            self.served = self.turns.first().map_or(place, |(first, _)| *first);
            self.in_flight.push_back(InFlight {
                decree,
                client: id,
                cost,
                since: now,
            });
            self.turns.remove(&(place, id));
            self.line_up(id, now);
        }
    }

    fn next_turn(&self) -> Option<(u64, ClientId)> {
        if !self.retries_first || self.sizes[RETRIES].bundles == 0 {
            return self.turns.first().copied();
        }
        let oldest = self.turns.iter().filter_map(|turn @ (_, id)| {
            let retry = self.clients[id].queues[RETRIES].waiting.front()?;
            Some((retry.since, turn))
        });
        let oldest = oldest.min().map(|(_, turn)| turn);
        oldest.or(self.turns.first()).copied()
    }

    pub fn set_credit(&mut self, id: ClientId, bytes: u64, now: Time) {
        self.clients.entry(id).or_default().credit = Some(bytes);
        self.line_up(id, now);
    }

    pub fn default_credit(&self) -> Option<u64> {
        self.default_credit
    }

    /// None also forgets the credit and the count of each client.
    pub fn set_default_credit(&mut self, bytes: Option<u64>) {
        if std::mem::replace(&mut self.default_credit, bytes) == bytes {
            return;
        }
        if bytes.is_none() {
            for client in self.clients.values_mut() {
                client.credit = None;
                client.unmetered_bytes = 0;
            }
        }
        let ids: Vec<_> = self.clients.keys().copied().collect();
        for id in ids {
            self.line_up(id, self.lined_up_at.unwrap_or(Time(0)));
        }
    }

    pub fn on_metered(&mut self, id: ClientId, bytes: u64, now: Time) {
        if let Some(client) = self.clients.get_mut(&id) {
            client.unmetered_bytes = client.unmetered_bytes.saturating_sub(bytes);
            self.line_up(id, now);
        }
    }

    pub fn unmetered_bytes(&self, id: ClientId) -> u64 {
        let client = self.clients.get(&id);
        client.map_or(0, |client| client.unmetered_bytes)
    }

    /// f+1 learners acknowledged everything up to `progress`.
    pub fn on_progress(&mut self, progress: Decree, now: Time) {
        if let Some((_, id)) = self.resting.take_if(|(end, _)| *end <= now) {
            self.line_up(id, now);
        }
        while let Some(done) = self.in_flight.pop_front_if(|one| one.decree <= progress) {
            let took = now.since(done.since);
            self.fastest = Some(self.fastest.map_or(took, |fastest| fastest.min(took)));
            let share = self.share(now);
            let client = self.clients.get_mut(&done.client).expect("it had a turn");
            if client.in_flight >= share && self.resting.is_none() {
                self.resting = Some((now + took.min(REST_MAX), done.client));
            }
            client.in_flight -= done.cost;
            client.done += 1;
            self.active -= usize::from(client.taken == client.done);
            self.line_up(done.client, now);
        }
    }

    /// Whether to tell a client how much it may have in flight: at most once in this time.
    pub fn grants(&mut self, id: ClientId, every: Duration, now: Time) -> bool {
        let client = self.clients.entry(id).or_default();
        let due = client.granted_at.is_none_or(|at| now.since(at) >= every);
        if due {
            client.granted_at = Some(now);
        }
        due
    }

    /// Forgets the grant of a client. Returns whether it had one.
    pub fn ends_grant(&mut self, id: ClientId) -> bool {
        let client = self.clients.get_mut(&id);
        client.is_some_and(|client| client.granted_at.take().is_some())
    }

    /// How many clients have bundles that wait or are in flight.
    pub fn active(&self) -> usize {
        self.active
    }

    /// How many bundles of a client were taken so far.
    pub fn taken(&self, id: ClientId) -> u64 {
        self.clients.get(&id).map_or(0, |client| client.taken)
    }

    /// How many bundles of a client were acknowledged or dropped so far.
    pub fn done(&self, id: ClientId) -> u64 {
        self.clients.get(&id).map_or(0, |client| client.done)
    }

    /// When the next client has rested, if bundles wait.
    pub fn deadline(&self) -> Option<Time> {
        let resting = self.resting.filter(|_| self.len() > 0);
        resting.map(|(end, _)| end)
    }

    /// Drops those bundles of a client for which `drops` is true.
    pub fn drop_of(&mut self, id: ClientId, mut drops: impl FnMut(&Bundle) -> bool) {
        let Some(client) = self.clients.get_mut(&id) else {
            return;
        };
        for (queue, all) in client.queues.iter_mut().zip(&mut self.sizes) {
            queue.waiting.retain(|waiting| {
                let dropped = drops(&waiting.bundle);
                if dropped {
                    client.done += 1;
                    self.active -= usize::from(client.taken == client.done);
                    queue.size.remove(&waiting.bundle);
                    all.remove(&waiting.bundle);
                }
                !dropped
            });
        }
        if !client.waits() && std::mem::take(&mut client.has_turn) {
            self.turns.remove(&(client.place, id));
        }
        self.line_up(id, self.lined_up_at.unwrap_or(Time(0)));
    }

    /// Gives a client its turn, if it waits for one and may have it.
    fn line_up(&mut self, id: ClientId, now: Time) {
        let share = self.share(now);
        self.lined_up_at = Some(now);
        let client = self.clients.get_mut(&id).expect("it sent a bundle");
        if self
            .default_credit
            .is_some_and(|credit| client.lacks_credit(credit))
        {
            self.held.insert(id);
            if std::mem::take(&mut client.has_turn) {
                self.turns.remove(&(client.place, id));
            }
            return;
        }
        self.held.remove(&id);
        let tracked = client.queues[RETRIES].size.bundles > 0;
        let rests = self.resting.is_some_and(|(_, resting)| resting == id);
        let allowed = tracked || client.in_flight < share && !rests;
        if allowed && client.waits() && !client.has_turn {
            client.place = client.place.max(self.served);
            client.has_turn = true;
            self.turns.insert((client.place, id));
        }
    }

    /// A client gets no turn while it has this much in flight, by cost.
    fn share(&self, now: Time) -> usize {
        let shared = |at: Time| now.since(at) < SHARED_FOR;
        if !self.shared_at.is_some_and(shared) {
            return usize::MAX;
        }
        let fastest = self.fastest.unwrap_or_default().as_micros();
        let fastest = usize::try_from(fastest).unwrap_or(usize::MAX);
        SHARE.saturating_add(fastest.saturating_mul(SHARE_PER_US))
    }
}

#[cfg(test)]
#[path = "waiting_bundles_tests.rs"]
mod tests;
