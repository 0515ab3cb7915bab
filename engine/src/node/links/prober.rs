//! A learner's part in [`crate::discovery::reachability`]: it probes the new nodes of a change.
//!
//! It dials only addresses that admins have ordered. Each new node has a thread until the change
//! begins or is withdrawn, so the loop never waits.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread;
use std::time::Duration;

use twostep_crypto::PublicIdentity;
use twostep_net::Transport;

use crate::configuration::{Configuration, Successor};
use crate::discovery::reachability::{PROBES_PAGE, Probe};
use crate::execution::epoch_plan::PlannedSuccessor;
use crate::node::observe::public_pages::PublicPages;
use crate::platform::spawn_thread;

/// The pause between two probes of a node grows by this much, up to the longest one.
const PAUSE_STEP: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// By the number of the new node. Its threads end when it is dropped.
type Probes = Mutex<BTreeMap<usize, Probe>>;

pub(crate) struct Prober {
    planned: PlannedSuccessor,
    transport: Transport,
    /// The successor whose nodes it probes.
    probed: Option<Arc<[u8]>>,
    probes: Arc<Probes>,
}

impl Prober {
    pub fn new(planned: PlannedSuccessor, transport: Transport, pages: &PublicPages) -> Prober {
        let prober = Prober {
            planned,
            transport,
            probed: None,
            probes: Arc::default(),
        };
        prober.publish(pages);
        prober
    }

    /// Follows the plan, and shows the newest probes.
    pub fn poll(&mut self, now: &Configuration, pages: &PublicPages) {
        let planned = self.planned.get();
        if planned.is_none() && self.probed.is_none() {
            return;
        }
        if planned != self.probed {
            self.probes = Arc::default();
            let next = planned
                .as_ref()
                .and_then(|bytes| Successor::parse(bytes).ok());
            let started = next.is_none_or(|next| self.start(&next, now));
            // Without all threads, the next poll begins again.
            self.probed = planned.filter(|_| started);
        }
        self.publish(pages);
    }

    fn start(&self, next: &Successor, now: &Configuration) -> bool {
        let nodes = next.members.iter().zip(&next.addresses).enumerate();
        let mut new = nodes
            .filter(|(_, (member, _))| member.is_present() && now.find(&member.public).is_none());
        new.all(|(place, (member, address))| {
            let (probes, transport) = (Arc::downgrade(&self.probes), self.transport);
            let (keys, address) = (member.public, address.clone());
            let probe = move || probe(&probes, place, keys, &address, transport);
            spawn_thread("prober", probe).is_ok()
        })
    }

    fn publish(&self, pages: &PublicPages) {
        let probes = self.probes.lock().unwrap_or_else(PoisonError::into_inner);
        let page = serde_json::to_vec(&Vec::from_iter(probes.values()));
        pages.set(PROBES_PAGE, page.expect("a page has a form in JSON"));
    }
}

#[expect(clippy::disallowed_methods, reason = "it probes real sockets")]
fn probe(
    probes: &Weak<Probes>,
    place: usize,
    keys: PublicIdentity,
    address: &str,
    transport: Transport,
) {
    let mut pause = Duration::ZERO;
    while probes.strong_count() > 0 {
        let probe = Probe::take(keys, address, transport);
        if let Some(probes) = probes.upgrade() {
            probes
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .insert(place, probe);
        }
        pause = PAUSE_MAX.min(pause + PAUSE_STEP);
        thread::sleep(pause);
    }
}
