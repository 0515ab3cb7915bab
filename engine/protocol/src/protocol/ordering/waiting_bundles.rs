//! The bundles that wait at the leader. Clients take turns, so that none delays the others by
//! sending more.
//!
//! | event | rule |
//! |---|---|
//! | a bundle arrives | it waits behind those of its client, if these take less room than is free |
//! | a tracked retry arrives | the same, in a queue and a room of its own: the other proposers judge a leader by them |
//! | a decree has room | the client that was served least, by cost, is next; its retries go first |
//! | retries are urgent | they go before the bundles of all clients, and their clients take turns |
//! | the next bundle would exceed its client's credit | the client waits, with its retries, until the gate has metered enough; one bundle may always go alone |
//! | the next bundle would exceed its client's share (`shares`) | the client is passed over, except for tracked retries, until f+1 learners acknowledge more |
//!
//! The turns are those of start-time fair queueing: a client's place rises by the cost of each of
//! its bundles, and a client that comes back, or was passed over, continues at the place that is served now.
//!
//! *Room.* N greedy clients leave one part in N + 1 free for others. *Cost:* a few look-ups for each
//! bundle, in maps of the clients, and one for each client that is passed over.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use crate::configuration::Tuning;
use crate::machine::Refusal;
use crate::message::batch::{BUNDLES_MAX, Bundle};
use crate::protocol::ordering::shares::{InFlight, Shares, cost_of};
use crate::types::{ClientId, Decree, Time};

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
    cost: usize,
}

/// The places in `queues` and `sizes`. Tracked retries go first.
const RETRIES: usize = 0;
const BUNDLES: usize = 1;

#[derive(Debug, Default)]
pub struct WaitingBundles {
    /// Only listed clients get an entry.
    clients: BTreeMap<ClientId, Client>,
    /// The clients that have a bundle waiting and credit for it, by their place.
    turns: BTreeSet<(u64, ClientId)>,
    /// The place that was served last.
    served: u64,
    sizes: [Size; 2],
    shares: Shares,
    active: usize,
    pub(super) retries_first: bool,
    /// The credit of the clients that have none of their own. None: nothing is metered.
    default_credit: Option<u64>,
    /// The clients whose next bundle exceeds their credit.
    held: BTreeSet<ClientId>,
}

#[derive(Debug, Default)]
struct Client {
    queues: [Queue; 2],
    place: u64,
    /// Whether it is among the turns.
    has_turn: bool,
    in_flight_bytes: usize,
    /// How many bundles were taken of it so far, and how many of these are done.
    taken: u64,
    done: u64,
    /// The bytes that were proposed, and that the gate has not reported back.
    unmetered_bytes: u64,
    credit: Option<u64>,
    /// The length of a long bundle of it, and what `taken` was with that one.
    long: (usize, u64),
}

#[derive(Debug, Default)]
struct Queue {
    waiting: VecDeque<Waiting>,
    size: Size,
}

impl Size {
    fn add(&mut self, waiting: &Waiting) {
        self.bundles += 1;
        self.bytes += waiting.bundle.len();
        self.cost += waiting.cost;
    }

    fn remove(&mut self, waiting: &Waiting) {
        self.bundles -= 1;
        self.bytes -= waiting.bundle.len();
        self.cost -= waiting.cost;
    }
}

impl Client {
    fn next(&self) -> Option<&Waiting> {
        self.queues.iter().find_map(|queue| queue.waiting.front())
    }

    /// About the length of its longest bundle that waits or is in flight.
    fn long_bytes(&self) -> usize {
        let (bytes, number) = self.long;
        if number > self.done { bytes } else { 0 }
    }

    /// Whether its next bundle has to wait for the gate.
    fn lacks_credit(&self, default_credit: u64) -> bool {
        let next = self.next();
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
        self.first_turn().is_some()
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
        let id = bundle.view().client;
        let client = self.clients.entry(id).or_default();
        let place = if tracked { RETRIES } else { BUNDLES };
        let (queue, all) = (&mut client.queues[place], &mut self.sizes[place]);
        let free = tuning.waiting_bundles_max.saturating_sub(all.bundles);
        let free_bytes = tuning.waiting_bytes_max.saturating_sub(all.bytes);
        if queue.size.bundles >= free || queue.size.bytes + bundle.len() > free_bytes {
            return Err(Refusal::Full);
        }
        self.active += usize::from(client.taken == client.done);
        client.taken += 1;
        let bytes = bundle.len();
        let waiting = Waiting {
            cost: cost_of(&bundle),
            bundle,
            since: now,
        };
        queue.size.add(&waiting);
        all.add(&waiting);
        queue.waiting.push_back(waiting);
        if bytes * 2 >= client.long_bytes() {
            client.long = (bytes, client.taken);
        }
        let cost = client.queues.iter().map(|queue| queue.size.cost).sum();
        self.shares.on_arrival(id, cost, now);
        self.line_up(id);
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
        while let Some((first_place, first_id)) = self.first_turn() {
            let id = self.urgent_turn().unwrap_or(first_id);
            let client = self.clients.get_mut(&id).expect("it has a turn");
            let mut queues = client.queues.iter_mut().zip(&mut self.sizes);
            let next = queues.find(|(queue, _)| queue.size.bundles > 0);
            let (queue, all) = next.expect("it waits");
            let first = queue.waiting.front().expect("the size counts it");
            let (bytes, cost) = (first.bundle.len(), first.cost);
            if (bytes > room && !batch.is_empty()) || batch.len() == BUNDLES_MAX {
                return;
            }
            room = room.saturating_sub(bytes);
            queue.size.remove(first);
            all.remove(first);
            batch.extend(queue.waiting.pop_front());
            if queue.waiting.is_empty() && queue.waiting.capacity() > KEPT_MAX {
                queue.waiting.shrink_to(KEPT_MAX);
            }
            client.in_flight_bytes += bytes;
            if self.default_credit.is_some() {
                client.unmetered_bytes += bytes as u64;
            }
            self.turns.remove(&(client.place, id));
            client.has_turn = false;
            self.served = self.served.max(first_place);
            client.place = client.place.max(self.served) + cost as u64;
            self.shares.on_proposed(InFlight {
                decree,
                client: id,
                bytes,
                cost,
                since: now,
            });
            self.line_up(id);
        }
    }

    /// The first client whose next bundle may be proposed now.
    fn first_turn(&self) -> Option<(u64, ClientId)> {
        self.turns.iter().copied().find(|(_, id)| {
            let client = &self.clients[id];
            let cost = client.next().expect("it has a turn").cost;
            client.queues[RETRIES].size.bundles > 0 || self.shares.allows(*id, cost)
        })
    }

    /// The first client with a tracked retry, while these are urgent. If the oldest retry went first, one client's
    /// backlog would make all others late, and so excuse a lying successor.
    fn urgent_turn(&self) -> Option<ClientId> {
        if !self.retries_first || self.sizes[RETRIES].bundles == 0 {
            return None;
        }
        let mut clients = self.turns.iter().map(|(_, id)| *id);
        clients.find(|id| self.clients[id].queues[RETRIES].size.bundles > 0)
    }

    pub fn set_credit(&mut self, id: ClientId, bytes: u64) {
        self.clients.entry(id).or_default().credit = Some(bytes);
        self.line_up(id);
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
            self.line_up(id);
        }
    }

    pub fn on_metered(&mut self, id: ClientId, bytes: u64) {
        if let Some(client) = self.clients.get_mut(&id) {
            client.unmetered_bytes = client.unmetered_bytes.saturating_sub(bytes);
            self.line_up(id);
        }
    }

    pub fn unmetered_bytes(&self, id: ClientId) -> u64 {
        let client = self.clients.get(&id);
        client.map_or(0, |client| client.unmetered_bytes)
    }

    /// f+1 learners acknowledged everything up to `progress`.
    pub fn on_progress(&mut self, progress: Decree, now: Time) {
        self.shares.on_progress(progress, now, |done| {
            let client = self.clients.get_mut(&done.client).expect("it had a turn");
            client.in_flight_bytes -= done.bytes;
            client.done += 1;
            self.active -= usize::from(client.taken == client.done);
        });
    }

    /// The shortest recent ping to a quorum took this long.
    pub fn on_ping(&mut self, took: Duration) {
        self.shares.ping = took;
    }

    /// For each active client: its bytes that are in flight, or wait and have credit.
    pub fn loads(&self) -> impl Iterator<Item = usize> {
        let active = self.clients.values().filter(|one| one.taken > one.done);
        active.map(|client| {
            let ready = client.queues.iter().filter(|_| client.has_turn);
            client.in_flight_bytes + ready.map(|queue| queue.size.bytes).sum::<usize>()
        })
    }

    pub fn long_bytes(&self, id: ClientId) -> usize {
        self.clients.get(&id).map_or(0, Client::long_bytes)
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
                    queue.size.remove(waiting);
                    all.remove(waiting);
                }
                !dropped
            });
        }
        self.line_up(id);
    }

    /// Keeps a client among the turns exactly while it has a bundle waiting, and credit for that.
    fn line_up(&mut self, id: ClientId) {
        let client = self.clients.get_mut(&id).expect("it has an entry");
        let is_held = (self.default_credit).is_some_and(|credit| client.lacks_credit(credit));
        if is_held {
            self.held.insert(id);
        } else {
            self.held.remove(&id);
        }
        let has_turn = !is_held && client.next().is_some();
        if has_turn && !client.has_turn {
            client.place = client.place.max(self.served);
            self.turns.insert((client.place, id));
        } else if client.has_turn && !has_turn {
            self.turns.remove(&(client.place, id));
        }
        client.has_turn = has_turn;
    }
}

#[cfg(test)]
#[path = "waiting_bundles_tests.rs"]
mod tests;
