//! A node's part in [`crate::discovery`]: it keeps its public pages up to date, and looks for
//! missing nodes.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use twostep_crypto::Identity;
use twostep_net::{Address, WakeUp};

use super::listening::LinkDirectory;
use super::prober::Prober;
use crate::configuration::{Configuration, PROTOCOL_VERSION, Renewal};
use crate::discovery::held_snapshot::HeldSnapshot;
use crate::discovery::pages::{
    CLUSTER_FILE_PAGE, FIRST_BIRTH_PAGE, NODE_PAGE, NodePage, encode_birth,
};
use crate::discovery::profile::Profile;
use crate::discovery::{Announcement, Discovery, News, SignedAnnouncement};
use crate::execution::epoch_plan::PlannedSuccessor;
use crate::message::Birth;
use crate::node::setup::cluster::ClusterFile;
use crate::platform;
use crate::types::{NodeId, NodeSet, Time};

/// How often the node looks at notes, at answers, and at who is missing.
const POLL_EVERY: Duration = Duration::from_millis(100);
/// A node that is still behind after this time tells its operator. No timer of an epoch lasts as long.
const BEHIND_MAX: Duration = Duration::from_secs(40);

pub(crate) struct NodeDiscovery {
    discovery: Discovery,
    pub directory: Arc<LinkDirectory>,
    configuration: Arc<Configuration>,
    identity: Arc<Identity>,
    own: Announcement,
    profile: Profile,
    /// If this node has moved: those that do not show it yet. Clients learn from them where it is.
    uninformed: NodeSet,
    holds_snapshot: bool,
    /// The learners of the next epoch that say the same.
    later_holders: NodeSet,
    /// Since when other nodes show a later epoch, or since the last warning of that.
    behind_since: Option<Time>,
    poll_at: Time,
    prober: Prober,
}

/// What the host has to act on.
#[derive(Default)]
pub(crate) struct Discovered {
    /// Nodes that are ahead, and the birth that each showed.
    pub ahead: Vec<(NodeId, Birth)>,
    /// Whether a correct learner of a later epoch has a certified state, so that it needs nothing more from this one.
    pub is_state_safe: bool,
    /// All addresses, if one has changed.
    pub addresses: Option<Vec<(NodeId, Address)>>,
}

/// What a node that starts now says about itself.
pub(crate) fn announcement(node: NodeId, address: Option<&Address>, release: u32) -> Announcement {
    let clock = platform::wall_clock()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    Announcement {
        node,
        number: u64::try_from(clock.as_millis()).unwrap_or(0),
        address: address.map(Address::to_string),
        version: PROTOCOL_VERSION,
        release,
    }
}

impl NodeDiscovery {
    /// `clusters`: all epochs, the present one last. `births`: how the others ended.
    pub fn new(
        clusters: &[ClusterFile],
        births: &[Birth],
        (own, profile): (Announcement, Profile),
        identity: &Arc<Identity>,
        (directory, planned): (Arc<LinkDirectory>, PlannedSuccessor),
        waker: WakeUp,
    ) -> NodeDiscovery {
        let present = clusters.last().expect("there is the first epoch");
        directory
            .pages
            .set(CLUSTER_FILE_PAGE, clusters[0].text().into_bytes());
        let (me, transport) = (Some(own.node), present.carrier.transport);
        let mut made = NodeDiscovery {
            discovery: Discovery::new(
                &present.configuration,
                present.nodes(),
                me,
                transport,
                waker,
            ),
            prober: Prober::new(planned, transport, &directory.pages),
            directory,
            configuration: Arc::clone(&present.configuration),
            identity: Arc::clone(identity),
            own,
            profile,
            uninformed: NodeSet::default(),
            holds_snapshot: false,
            later_holders: NodeSet::EMPTY,
            behind_since: None,
            poll_at: Time(0),
        };
        made.enter(present, births, identity);
        made
    }

    /// These births have begun the epoch `present`.
    pub fn enter(&mut self, present: &ClusterFile, births: &[Birth], identity: &Arc<Identity>) {
        for birth in births {
            self.directory
                .pages
                .set(FIRST_BIRTH_PAGE + birth.epoch.0, encode_birth(birth));
        }
        self.configuration = Arc::clone(&present.configuration);
        self.identity = Arc::clone(identity);
        self.holds_snapshot = false;
        self.later_holders = NodeSet::EMPTY;
        self.behind_since = None;
        if self.own.address.is_some() {
            self.uninformed = present.configuration.nodes();
            self.uninformed.remove(self.own.node);
        }
        self.discovery
            .enter(&present.configuration, present.nodes());
        self.publish();
    }

    /// This learner holds a certified snapshot of the present epoch.
    pub fn show_snapshot(&mut self) {
        if !std::mem::replace(&mut self.holds_snapshot, true) {
            self.publish();
        }
    }

    /// Does what is due. `is_missing`: whether some node does not take part.
    pub fn poll(&mut self, now: Time, is_missing: impl FnOnce() -> bool) -> Option<Discovered> {
        if now < self.poll_at {
            return None;
        }
        self.poll_at = now + POLL_EVERY;
        self.prober.poll(&self.configuration, &self.directory.pages);
        self.discovery
            .on_turn(now, !self.uninformed.is_empty() || is_missing());
        let notes = self.directory.pages.take_notes().into_iter();
        let mut heard: Vec<SignedAnnouncement> = notes
            .filter_map(|note| serde_json::from_slice(&note).ok())
            .collect();
        let mut found = Discovered::default();
        while let Some(news) = self.discovery.next_news() {
            if news.announcement(self.own.node) == Some(&self.own) {
                self.uninformed.remove(news.renewal.node);
            }
            found.is_state_safe |= self.shows_safe_state(&news);
            match news.births.into_iter().next() {
                Some(birth) => found.ahead.push((news.renewal.node, birth)),
                None => heard.extend(news.announcements),
            }
        }
        if !found.ahead.is_empty() {
            self.warn_if_long_behind(now);
        }
        if !heard.is_empty() {
            found.addresses = self.on_announcements(heard);
        }
        Some(found)
    }

    fn warn_if_long_behind(&mut self, now: Time) {
        if now.since(*self.behind_since.get_or_insert(now)) >= BEHIND_MAX {
            self.behind_since = Some(now);
            tracing::warn!(
                "other nodes have begun the next epoch, and this one waits until the state is safe there; keep the old and the \
                 new nodes running, and see \"A node stays in the old epoch\" in docs/membership.md"
            );
        }
    }

    fn shows_safe_state(&mut self, news: &News) -> bool {
        match news.births.len() {
            1 if news.holds_snapshot => {
                self.later_holders.insert(news.renewal.node);
                self.later_holders.len() > news.configuration.f()
            }
            0 | 1 => false,
            // Learners with the state have signed the end of the next epoch.
            _ => true,
        }
    }

    /// Returns all addresses if one has changed.
    fn on_announcements(
        &mut self,
        heard: Vec<SignedAnnouncement>,
    ) -> Option<Vec<(NodeId, Address)>> {
        let (before, mut is_new) = (self.discovery.addresses(), false);
        for announcement in heard {
            is_new |= self.discovery.on_announcement(announcement);
        }
        if is_new {
            self.publish();
        }
        Some(self.discovery.addresses()).filter(|after| *after != before)
    }

    fn publish(&mut self) {
        let (present, me) = (&self.configuration, self.own.node);
        if let Some(known) = self.discovery.announcements().get(&me)
            && known.content != self.own
        {
            // An earlier run announced a higher number.
            self.own.number = known.content.number.saturating_add(1);
        }
        self.discovery
            .on_announcement(self.own.clone().sign(present, &self.identity));
        let page = NodePage {
            epoch: present.epoch().0,
            renewal: Renewal::new(&present.scope(), me, &self.identity),
            announcements: self.discovery.announcements().values().cloned().collect(),
            profile: (present.learners().contains(me))
                .then(|| self.profile.sign(present, me, &self.identity)),
            snapshot: (self.holds_snapshot)
                .then(|| HeldSnapshot::sign(present, me, &self.identity)),
        };
        let page = serde_json::to_vec(&page).expect("a page has a form in JSON");
        self.directory.pages.set(NODE_PAGE, page);
    }
}
