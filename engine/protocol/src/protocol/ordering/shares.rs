//! How much each client may have in flight (protocol.md section 3, *Shares*).
//!
//! A proposed bundle delays all later ones, so a flood must wait at the leader, where others can
//! overtake it. The *share* is what the lightest client asks for. So a lone client has no bound,
//! equal clients hardly have one, and a light client waits for about one bundle of a flood.
//!
//! Only bundles in flight hold others back. So the leader never idles, and needs no timer.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use crate::message::batch::{Bundle, Request, RequestKind};
use crate::types::{ClientId, Decree, SessionId, Time};

/// What a bundle, and each of its calls, costs the cluster besides bytes, in bytes: checks, a
/// look at the session table, a reply.
pub(super) const BUNDLE_COST: usize = 16 << 10;
const CALL_COST: usize = 256;

/// The least share, in bytes by cost, and how much more for each microsecond that an acknowledgement
/// needs. So a client still gets up to 256 MB/s among distant nodes.
const SHARE_MIN: usize = 128 << 10;
const SHARE_PER_US: usize = 256;

/// How long the demand of an idle client counts. Otherwise a flood would fill the pipeline between
/// two of its calls. A client that calls once a second bounds the others for a tenth of the time.
pub(super) const DEMAND_LASTS: Duration = Duration::from_millis(100);
/// For this long, a lapsed demand still bounds the number of the others' small bundles. Otherwise
/// thousands of them could gather before its client's next call.
const LAPSED_LASTS: Duration = Duration::from_secs(10);

/// All amounts are bytes by cost.
#[derive(Debug, Default)]
pub(super) struct Shares {
    clients: BTreeMap<ClientId, Load>,
    /// The demands that count, the least first.
    demands: BTreeSet<(usize, ClientId)>,
    /// The demands that have lapsed lately, the least first.
    lapsed: BTreeSet<(usize, ClientId)>,
    /// What was proposed and not acknowledged, ascending by decree.
    in_flight: VecDeque<InFlight>,
    /// The decree in flight with a bundle that cost more than the share.
    oversize: Option<Decree>,
    /// The shortest time from a proposal to its acknowledgement.
    fastest: Option<Duration>,
    /// The recent round trip to a quorum. It shows if the route has become longer than `fastest`.
    pub ping: Duration,
}

#[derive(Debug, Default)]
struct Load {
    /// What waited or was in flight when its newest bundle arrived.
    demand: usize,
    in_flight: usize,
    /// How many bundles that is.
    bundles: usize,
    /// When a bundle last arrived or was acknowledged.
    active_at: Time,
}

#[derive(Debug)]
pub(super) struct InFlight {
    pub decree: Decree,
    pub client: ClientId,
    pub bytes: usize,
    pub cost: usize,
    pub since: Time,
}

/// What a bundle costs the cluster, in bytes. The members of a batch of appends have the session and
/// seq of their head, or no session behind the head of a named producer. A client gains no execution
/// by imitating that, because each seq runs at most once.
pub(super) fn cost_of(bundle: &Bundle) -> usize {
    let mut calls = 0;
    let mut head: Option<Request<'_>> = None;
    for request in bundle.view().requests() {
        let is_member = head.is_some_and(|head| {
            (request.session, request.seq) == (head.session, head.seq)
                || head.kind == RequestKind::Admin && request.session == SessionId::NONE
        });
        if !is_member {
            calls += 1;
            head = Some(request);
        }
    }
    bundle.len() + BUNDLE_COST + calls * CALL_COST
}

impl Shares {
    /// A bundle has arrived. `waiting`: the cost of all that waits of its client.
    pub fn on_arrival(&mut self, client: ClientId, waiting: usize, now: Time) {
        let load = self.clients.entry(client).or_default();
        self.demands.remove(&(load.demand, client));
        self.lapsed.remove(&(load.demand, client));
        load.demand = waiting + load.in_flight;
        load.active_at = now;
        self.demands.insert((load.demand, client));
    }

    /// Whether a bundle of this cost may be proposed now.
    pub fn allows(&self, client: ClientId, cost: usize) -> bool {
        let load = &self.clients[&client];
        let lapsed = self.lapsed.first().filter(|_| cost < SHARE_MIN);
        let is_crowded = lapsed.is_some_and(|(demand, _)| {
            (load.bundles + 1) * BUNDLE_COST > self.least_share().max(*demand)
        });
        load.in_flight + cost <= self.share() && !is_crowded
            || load.in_flight == 0 && self.oversize.is_none()
    }

    pub fn on_proposed(&mut self, bundle: InFlight) {
        if bundle.cost > self.share() {
            // Tracked retries do not wait for this place, and must not keep it taken.
            self.oversize.get_or_insert(bundle.decree);
        }
        let load = self.clients.get_mut(&bundle.client).expect("it arrived");
        load.in_flight += bundle.cost;
        load.bundles += 1;
        self.in_flight.push_back(bundle);
    }

    /// f+1 learners acknowledged everything up to `progress`. Calls `on_done` with each such bundle.
    pub fn on_progress(&mut self, progress: Decree, now: Time, mut on_done: impl FnMut(&InFlight)) {
        self.oversize.take_if(|decree| *decree <= progress);
        while let Some(done) = self.in_flight.pop_front_if(|one| one.decree <= progress) {
            let took = now.since(done.since);
            self.fastest = Some(self.fastest.map_or(took, |fastest| fastest.min(took)));
            let load = self.clients.get_mut(&done.client).expect("it arrived");
            load.in_flight -= done.cost;
            load.bundles -= 1;
            load.active_at = now;
            on_done(&done);
        }
        // Only the least demand matters, so the others lapse when they come first.
        while let Some(load) = self.demands.first().map(|(_, id)| &self.clients[id])
            && load.in_flight == 0
            && now.since(load.active_at) > DEMAND_LASTS
        {
            self.lapsed.extend(self.demands.pop_first());
        }
        while let Some(load) = self.lapsed.first().map(|(_, id)| &self.clients[id])
            && now.since(load.active_at) > LAPSED_LASTS
        {
            self.lapsed.pop_first();
        }
    }

    fn share(&self) -> usize {
        let least_demand = self.demands.first().map(|(demand, _)| *demand);
        least_demand.map_or(usize::MAX, |demand| demand.max(self.least_share()))
    }

    fn least_share(&self) -> usize {
        let round_trip = self.fastest.unwrap_or_default().max(self.ping);
        let micros = usize::try_from(round_trip.as_micros()).unwrap_or(usize::MAX);
        SHARE_MIN.saturating_add(micros.saturating_mul(SHARE_PER_US))
    }
}
