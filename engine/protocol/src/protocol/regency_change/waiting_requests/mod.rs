//! The requests that wait, as far as a proposer knows. It suspects a leader that ignores them.
//!
//! | event | rule (protocol.md section 4, "No censorship") |
//! |---|---|
//! | a client's signed retry, or a relay of one | its requests are tracked and its bytes kept |
//! | a regency is entered | the new leader gets the kept bundles, so it need not wait for another retry |
//! | a request has waited for 4·T and 2 s, or four times as long if the leader served others in that time | overdue |
//! | W decrees were acknowledged since f+1 proposers had relayed a request | overdue: the leader serves others but not this client |
//! | a request is executed here, or f+1 learners say that it is settled | it is forgotten |
//! | the clocks go back below the least time of a kept bundle | its requests are forgotten, until the client sends them with an earlier one |
//! | the gate finds that a client has little headroom | it forgets all of its bundles but one, and postpones that |
//! | a client is neither in the list nor among those revoked last | its requests are forgotten |
//!
//! Only signed requests count (in mode `crash` all do), so that no client can depose leaders with
//! junk. They must be executable: an Open, or an operation in a session that may be open by now.
//!
//! Bounded: [`TRACKED_MAX`] requests and [`CLIENT_BYTES_MAX`] bytes of each client, and a number of
//! bytes in all. Other requests are served, but not tracked.

mod oldest;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use self::oldest::Oldest;
use crate::message::batch::{Bundle, Request};
use crate::message::{ReplyEntries, RequestNames};
use crate::types::{ClientId, Decree, Digest, NodeId, NodeSet, Seq, SessionId, Time, Timestamp};

/// The most tracked requests of one client (section 5.8).
pub const TRACKED_MAX: usize = crate::message::NAMES_MAX;

/// The most bytes of bundles that are kept for one client. Its first bundle is always kept.
pub const CLIENT_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub struct WaitingRequests {
    clients: BTreeMap<ClientId, WaitingClient>,
    bytes: usize,
    bytes_max: usize,
    relay_quorum: usize,
    /// None after each change of the requests.
    oldest: Option<Oldest>,
}

#[derive(Debug, Default)]
struct WaitingClient {
    requests: BTreeMap<RequestName, TrackedRequest>,
    /// Each bundle holds at least one tracked request.
    bundles: Vec<Bundle>,
    bytes: usize,
}

/// The session of a request, or [`SessionId::opening`] of an Open, and its number.
type RequestName = (SessionId, Seq);

#[derive(Debug)]
struct TrackedRequest {
    since: Time,
    /// What f+1 learners had acknowledged by then.
    since_decree: Decree,
    relayers: NodeSet,
    /// What f+1 learners had acknowledged when f+1 proposers had relayed it.
    relayed_at: Option<Decree>,
    /// When this proposer first told a leader of it. Each new leader is told at once.
    told_at: Option<Time>,
    settled_by: NodeSet,
    /// Whether the leader has got more time for it.
    has_grace: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct OverdueLimits {
    /// The longest that it may wait while the leader serves nobody: 4·T.
    pub time: Duration,
    /// The most decrees that may go by after f+1 proposers relayed it: W.
    pub decrees: u64,
    /// It is never overdue before this. A fast leader may order W decrees within one message delay.
    pub least: Duration,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Added {
    pub requests: bool,
    /// Its relayer is new for some of its requests.
    pub relayer: bool,
    /// All of its requests are tracked now, with this bundle or others.
    pub tracked: bool,
}

impl WaitingRequests {
    /// `bytes_max` bounds the bytes of all kept bundles. `relay_quorum` is f+1.
    pub fn new(bytes_max: usize, relay_quorum: usize) -> WaitingRequests {
        WaitingRequests {
            clients: BTreeMap::new(),
            bytes: 0,
            bytes_max,
            relay_quorum,
            oldest: None,
        }
    }

    /// Tracks the requests of a verified bundle. `relayer` is the proposer that sent it, or this
    /// one if the client did. `progress` is what f+1 learners acknowledged.
    pub fn track(
        &mut self,
        bundle: &Bundle,
        relayer: NodeId,
        now: Time,
        progress: Decree,
    ) -> Added {
        self.track_within(1, bundle, relayer, now, progress)
    }

    /// The same with `rooms` times the bounds of a client.
    pub(crate) fn track_within(
        &mut self,
        rooms: usize,
        bundle: &Bundle,
        relayer: NodeId,
        now: Time,
        progress: Decree,
    ) -> Added {
        self.oldest = None;
        let view = bundle.view();
        let waiting = self.clients.entry(view.client).or_default();
        let fits =
            waiting.bundles.is_empty() || waiting.bytes + bundle.len() <= CLIENT_BYTES_MAX * rooms;
        let room = fits && self.bytes + bundle.len() <= self.bytes_max;
        // What is executed of a kept bundle is not new when a late copy comes.
        let kept = (waiting.bundles.iter()).any(|kept| kept.digest() == bundle.digest());
        let before = waiting.requests.len();
        let mut added = Added::default();
        let names = view.requests().filter_map(|request| name(&request));
        let mut tracked_requests = 0;
        // A client uses a session only after f+1 learners have told it that the session is open.
        for name in names.filter(|(session, _)| session.decree <= progress) {
            if room && !kept && waiting.requests.len() < TRACKED_MAX * rooms {
                waiting.requests.entry(name).or_insert(TrackedRequest {
                    since: now,
                    since_decree: progress,
                    relayers: NodeSet::EMPTY,
                    relayed_at: None,
                    told_at: None,
                    settled_by: NodeSet::EMPTY,
                    has_grace: false,
                });
            }
            if let Some(tracked) = waiting.requests.get_mut(&name) {
                tracked_requests += 1;
                added.relayer |= tracked.relayers.insert(relayer);
                if tracked.relayers.len() >= self.relay_quorum && tracked.relayed_at.is_none() {
                    tracked.relayed_at = Some(progress);
                }
            }
        }
        added.tracked = tracked_requests == view.count;
        added.requests = waiting.requests.len() > before;
        if added.requests {
            waiting.bundles.push(bundle.clone());
            waiting.bytes += bundle.len();
            self.bytes += bundle.len();
        } else if waiting.requests.is_empty() {
            self.clients.remove(&view.client);
        }
        added
    }

    /// The kept bundle with this digest. Its signature was verified already.
    pub fn kept(&self, client: ClientId, digest: &Digest) -> Option<&Bundle> {
        let mut bundles = self.clients.get(&client)?.bundles.iter();
        bundles.find(|bundle| bundle.digest() == *digest)
    }

    /// The kept bundles that have a request in common with this one.
    pub fn holding(&self, bundle: &Bundle) -> impl Iterator<Item = &Bundle> {
        let view = bundle.view();
        let names: BTreeSet<_> = view.requests().filter_map(|one| name(&one)).collect();
        let bundles = self.clients.get(&view.client).map(|one| one.bundles.iter());
        bundles.into_iter().flatten().filter(move |kept| {
            let view = kept.view();
            let mut requests = view.requests().filter_map(|one| name(&one));
            requests.any(|name| names.contains(&name))
        })
    }

    /// Whether the kept bundles for which `counts` holds have all requests of this one, tracked or not. A client
    /// bundles and dates each retry anew, so the digest does not tell that.
    pub(crate) fn covers(&self, bundle: &Bundle, counts: impl Fn(&Bundle) -> bool) -> bool {
        let view = bundle.view();
        let mut lacking: BTreeSet<_> = view.requests().filter_map(|one| name(&one)).collect();
        let has_names = view.requests().all(|one| name(&one).is_some());
        let kept = self.clients.get(&view.client).map(|one| one.bundles.iter());
        for kept in kept.into_iter().flatten().filter(|kept| counts(kept)) {
            for name in kept.view().requests().filter_map(|one| name(&one)) {
                lacking.remove(&name);
            }
        }
        has_names && lacking.is_empty()
    }

    pub fn bundles(&self) -> impl Iterator<Item = &Bundle> {
        self.clients.values().flat_map(|waiting| &waiting.bundles)
    }

    /// The oldest comes first.
    pub(crate) fn bundles_of(&self, client: ClientId) -> impl Iterator<Item = &Bundle> {
        let waiting = self.clients.get(&client);
        waiting.into_iter().flat_map(|waiting| &waiting.bundles)
    }

    /// Forgets the requests of a kept bundle.
    pub(crate) fn forget_bundle(&mut self, client: ClientId, digest: &Digest) {
        if let Some(names) = self.kept(client, digest).map(names_in) {
            self.forget(client, |requests| {
                requests.retain(|name, _| !names.contains(name));
            });
        }
    }

    /// Forgets the requests that came after those of a kept bundle.
    pub(crate) fn forget_bundles_after(&mut self, client: ClientId, digest: &Digest) {
        let place = self
            .bundles_of(client)
            .position(|it| it.digest() == *digest);
        let Some(place) = place else {
            return;
        };
        let earlier = self.bundles_of(client).take(place + 1);
        let names = BTreeSet::from_iter(earlier.flat_map(names_in));
        self.forget(client, |requests| {
            requests.retain(|name, _| names.contains(name));
        });
    }

    /// The requests of a client begin to wait only at `start`. Each is postponed once.
    pub(crate) fn grant_time(&mut self, client: ClientId, start: Time) {
        let requests = self.clients.get_mut(&client).into_iter();
        for tracked in requests.flat_map(|waiting| waiting.requests.values_mut()) {
            if !std::mem::replace(&mut tracked.has_grace, true) {
                tracked.since = start;
                self.oldest = None;
            }
        }
    }

    /// The names of all tracked requests, by client, as [`RequestNames`] carry them.
    pub fn names(&self) -> impl Iterator<Item = (ClientId, Vec<u8>)> {
        let clients = self.clients.iter();
        clients.flat_map(|(client, waiting)| waiting.names().map(|names| (*client, names)))
    }

    pub fn names_of(&self, client: ClientId) -> Vec<u8> {
        self.name_lists(client).flatten().collect()
    }

    /// The same in lists that each fit into one [`RequestNames`].
    pub(crate) fn name_lists(&self, client: ClientId) -> impl Iterator<Item = Vec<u8>> {
        let waiting = self.clients.get(&client);
        waiting.into_iter().flat_map(WaitingClient::names)
    }

    /// Forgets requests that have a reply: they were executed, or ordered and refused.
    pub fn on_replies(&mut self, client: ClientId, entries: ReplyEntries<'_>) {
        self.forget(client, |requests| {
            for reply in entries.iter().flatten() {
                requests.remove(&(reply.session, reply.seq));
            }
        });
    }

    /// A learner says that these requests are settled. This counts once `quorum` learners do.
    pub fn on_settled(&mut self, learner: NodeId, names: RequestNames<'_>, quorum: usize) {
        self.forget(names.client, |requests| {
            for name in names.iter() {
                let Some(tracked) = requests.get_mut(&name) else {
                    continue;
                };
                tracked.settled_by.insert(learner);
                if tracked.settled_by.len() >= quorum {
                    requests.remove(&name);
                }
            }
        });
    }

    /// Forgets the requests of the bundles whose least time is later than `time`.
    pub fn forget_later_than(&mut self, time: Timestamp) {
        let is_later = |bundle: &&Bundle| !bundle.view().may_run_at(time);
        let later: Vec<Bundle> = self.bundles().filter(is_later).cloned().collect();
        for view in later.iter().map(Bundle::view) {
            self.forget(view.client, |requests| {
                for name in view.requests().filter_map(|request| name(&request)) {
                    requests.remove(&name);
                }
            });
        }
    }

    /// Forgets the requests of all other clients.
    pub(crate) fn keep_clients(&mut self, keeps: impl Fn(ClientId) -> bool) {
        let clients = self.clients.keys().copied();
        for client in Vec::from_iter(clients.filter(|client| !keeps(*client))) {
            self.forget(client, BTreeMap::clear);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    /// Whether some request is overdue. If so, all begin to wait anew.
    pub fn is_overdue(&mut self, now: Time, progress: Decree, limits: OverdueLimits) -> bool {
        self.oldest
            .take_if(|known| (known.progress, known.window) != (progress, limits.decrees));
        let oldest = self
            .oldest
            .unwrap_or_else(|| Oldest::of(self.requests(), progress, limits.decrees));
        self.oldest = Some(oldest);
        let overdue = oldest
            .ignored
            .is_some_and(|since| now.since(since) >= limits.least)
            || oldest.deadline(limits.time).is_some_and(|due| due <= now);
        if overdue {
            self.restart(now, progress);
        }
        overdue
    }

    /// All requests begin to wait anew: a new leader gets as much time as the old one had.
    pub fn restart(&mut self, now: Time, progress: Decree) {
        self.oldest = None;
        for waiting in self.clients.values_mut() {
            for tracked in waiting.requests.values_mut() {
                (tracked.since, tracked.since_decree) = (now, progress);
                tracked.relayed_at = tracked.relayed_at.map(|_| progress);
            }
        }
    }

    /// This much of the time that requests have waited does not count.
    pub(crate) fn postpone(&mut self, by: Duration, now: Time) {
        self.oldest = None;
        for waiting in self.clients.values_mut() {
            for tracked in waiting.requests.values_mut() {
                tracked.since = now.min(tracked.since + by).max(tracked.since);
            }
        }
    }

    /// When the first request will be overdue, if the leader serves nothing more. `time`: see
    /// [`OverdueLimits`].
    pub fn deadline(&self, progress: Decree, time: Duration) -> Option<Time> {
        let known = self.oldest.filter(|known| known.progress == progress);
        known
            .unwrap_or_else(|| Oldest::of(self.requests(), progress, u64::MAX))
            .deadline(time)
    }

    /// This proposer has told the leader of the requests of a bundle, or else of all.
    pub(crate) fn on_told(&mut self, bundle: Option<&Bundle>, now: Time) {
        self.oldest = None;
        let tell = |tracked: &mut TrackedRequest| tracked.told_at = tracked.told_at.or(Some(now));
        let Some(view) = bundle.map(Bundle::view) else {
            let all = self
                .clients
                .values_mut()
                .flat_map(|waiting| waiting.requests.values_mut());
            return all.for_each(tell);
        };
        let Some(waiting) = self.clients.get_mut(&view.client) else {
            return;
        };
        for name in view.requests().filter_map(|request| name(&request)) {
            waiting.requests.get_mut(&name).into_iter().for_each(tell);
        }
    }

    /// Since when the leader has known of the oldest request.
    pub(crate) fn oldest_told(&self) -> Option<Time> {
        self.oldest().told
    }

    /// The same for each client.
    pub(crate) fn told_since(&self) -> impl Iterator<Item = (ClientId, Time)> {
        self.clients.iter().filter_map(|(client, waiting)| {
            let requests = waiting.requests.values();
            Some((
                *client,
                requests.filter_map(TrackedRequest::told_since).min()?,
            ))
        })
    }

    /// The kept bundles, beginning with those of the client that has waited longest.
    pub(crate) fn bundles_by_age(&self) -> impl Iterator<Item = &Bundle> {
        let mut clients = Vec::from_iter(self.clients.values());
        clients.sort_by_cached_key(|client| client.requests.values().map(|one| one.since).min());
        clients.into_iter().flat_map(|client| &client.bundles)
    }

    /// The names of the tracked requests of a bundle.
    pub(crate) fn tracked_in(&self, bundle: &Bundle) -> BTreeSet<RequestName> {
        let view = bundle.view();
        let own = self.clients.get(&view.client);
        let names = view.requests().filter_map(|request| name(&request));
        names
            .filter(|name| own.is_some_and(|own| own.requests.contains_key(name)))
            .collect()
    }

    /// A proposer that has relayed a tracked request of the bundle, which its client has not sent to `me`.
    pub(crate) fn only_relayed_by(&self, bundle: &Bundle, me: NodeId) -> Option<NodeId> {
        let own = self.clients.get(&bundle.view().client)?;
        let names = names_in(bundle);
        let mut tracked = names.iter().filter_map(|name| own.requests.get(name));
        let relayed = tracked.find(|request| !request.relayers.contains(me))?;
        relayed.relayers.iter().next()
    }

    /// Since when the oldest request waits.
    pub(crate) fn since(&self) -> Option<Time> {
        self.oldest().of_all()
    }

    fn oldest(&self) -> Oldest {
        self.oldest
            .unwrap_or_else(|| Oldest::of(self.requests(), Decree::NONE, u64::MAX))
    }

    fn requests(&self) -> impl Iterator<Item = &TrackedRequest> {
        let clients = self.clients.values();
        clients.flat_map(|waiting| waiting.requests.values())
    }

    /// Lets `forget` remove requests of a client, then drops the bundles without tracked requests.
    fn forget(
        &mut self,
        client: ClientId,
        forget: impl FnOnce(&mut BTreeMap<RequestName, TrackedRequest>),
    ) {
        let Some(waiting) = self.clients.get_mut(&client) else {
            return;
        };
        let before = waiting.requests.len();
        forget(&mut waiting.requests);
        if waiting.requests.len() == before {
            return;
        }
        self.oldest = None;
        let requests = &waiting.requests;
        let waits = |bundle: &Bundle| {
            let view = bundle.view();
            let mut names = view.requests().filter_map(|request| name(&request));
            names.any(|name| requests.contains_key(&name))
        };
        waiting.bundles.retain(waits);
        let kept = waiting.bundles.iter().map(Bundle::len).sum();
        self.bytes -= waiting.bytes - kept;
        waiting.bytes = kept;
        if waiting.requests.is_empty() {
            self.clients.remove(&client);
        }
    }
}

impl TrackedRequest {
    fn told_since(&self) -> Option<Time> {
        self.told_at.map(|at| at.max(self.since))
    }
}

impl WaitingClient {
    fn names(&self) -> impl Iterator<Item = Vec<u8>> {
        let mut left = self.requests.keys();
        std::iter::from_fn(move || {
            let mut names = Vec::new();
            for (session, seq) in left.by_ref().take(TRACKED_MAX) {
                RequestNames::write(*session, *seq, &mut names);
            }
            Some(names).filter(|names| !names.is_empty())
        })
    }
}

fn names_in(bundle: &Bundle) -> BTreeSet<RequestName> {
    let view = bundle.view();
    view.requests()
        .filter_map(|request| name(&request))
        .collect()
}

/// An operation without a session has no name, because no learner will ever execute it.
fn name(request: &Request<'_>) -> Option<RequestName> {
    (request.session != SessionId::NONE).then_some((request.session, request.seq))
}

#[cfg(test)]
mod tests;
