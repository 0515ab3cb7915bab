//! As leader: the bundles of a client without headroom, which wait for their lookups.
//!
//! Each proposer may judge the leader by one retry of the client. So the client and the proposers
//! have a queue each, and take turns.

use std::collections::{BTreeMap, VecDeque};

use crate::message::batch::Bundle;
use crate::types::{Digest, NodeId, Time};

/// The retry that a proposer tracks, and one that it has given up since it relayed it.
const RELAYED_MAX: usize = 2;
const OWN_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct HeldBundles {
    /// By the proposer that relayed them. None is the client. No queue is empty.
    queues: BTreeMap<Option<NodeId>, VecDeque<Bundle>>,
    /// The source whose bundle was looked up last.
    served: Option<NodeId>,
    /// The bundle that is looked up. It is the first of `served`.
    pub asked: Option<Digest>,
    /// When to look a bundle up, unless an answer or a new bundle comes before.
    pub ask_at: Time,
    pub bytes: usize,
}

impl HeldBundles {
    pub fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Returns false if there is no room. As in the leader's queue, a client leaves as much free as it takes.
    pub fn add(&mut self, relayer: Option<NodeId>, bundle: Bundle, free_bytes: usize) -> bool {
        let queue = self.queues.get(&relayer);
        let length = queue.map_or(0, VecDeque::len);
        let has_room = match relayer {
            Some(_) => length < RELAYED_MAX && bundle.len() <= free_bytes,
            None => length < OWN_MAX && self.bytes + bundle.len() <= free_bytes,
        };
        let mut relayed = queue.filter(|_| relayer.is_some()).into_iter().flatten();
        if relayed.any(|held| held.digest() == bundle.digest()) {
            return true;
        }
        if has_room {
            if length == 0 && self.asked.is_none() {
                self.ask_at = Time(0);
            }
            self.bytes += bundle.len();
            self.queues.entry(relayer).or_default().push_back(bundle);
        }
        has_room
    }

    /// The first bundle of the next source. It stays here until it is [taken](Self::take_asked).
    pub fn ask_next(&mut self) -> Option<&Bundle> {
        let mut later = self.queues.iter().filter(|(from, _)| **from > self.served);
        let (from, queue) = later.next().or(self.queues.first_key_value())?;
        self.served = *from;
        self.asked = Some(queue[0].digest());
        queue.front()
    }

    /// Returns the bundle that was looked up, and whether a proposer relayed it.
    pub fn take_asked(&mut self) -> (Bundle, bool) {
        let queue = self.queues.get_mut(&self.served);
        let queue = queue.expect("the bundle stays while it is looked up");
        let bundle = queue.pop_front().expect("no queue is empty");
        assert_eq!(self.asked.take(), Some(bundle.digest()));
        if queue.is_empty() {
            self.queues.remove(&self.served);
        }
        self.bytes -= bundle.len();
        self.ask_at = Time(0);
        (bundle, self.served.is_some())
    }

    /// Puts the bundle that was looked up behind the others of its source. Returns whether there are
    /// other bundles.
    pub fn postpone_asked(&mut self) -> bool {
        self.asked = None;
        let queue = self.queues.get_mut(&self.served);
        let queue = queue.expect("the bundle stays while it is looked up");
        queue.rotate_left(1);
        queue.len() > 1 || self.queues.len() > 1
    }

    /// The client's own bundles come first. Each has the proposer that relayed it.
    pub fn into_bundles(self) -> impl Iterator<Item = (Option<NodeId>, Bundle)> {
        let queues = self.queues.into_iter();
        queues.flat_map(|(from, queue)| queue.into_iter().map(move |bundle| (from, bundle)))
    }
}
