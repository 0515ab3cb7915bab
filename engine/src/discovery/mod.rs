//! Finds the cluster again when keys or addresses have changed (protocol.md section 9).
//!
//! A link needs the present keys and address of its other end. So a node or client that misses a
//! link reads the [public pages](twostep_net::public_pages) at all addresses that it knows.
//!
//! | it finds | it checks | then |
//! |---|---|---|
//! | births | each certificate, with the keys of the epoch before | it enters these epochs |
//! | announcements | the signature of the node | it dials the node at the address in the newest one |
//!
//! A node brings its own announcement along, because the others may not know where to ask for it.
//! A node that has moved asks until all others show that announcement.
//!
//! *Cost.* After that, nothing while all links are up. Otherwise one short connection to each node after a
//! pause that doubles up to 4 s. Threads of their own read the pages, so the loop never waits.

#![deny(missing_docs)]

mod announcement;
mod census;
pub(crate) mod held_snapshot;
pub(crate) mod pages;
pub(crate) mod profile;
pub(crate) mod reachability;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use twostep_net::__private::PageSource;
use twostep_net::{Address, Transport, WakeUp};

pub use self::announcement::{Announcement, SignedAnnouncement};
pub use self::pages::News;
pub use self::reachability::Reachability;
use crate::configuration::{Configuration, Successor};
use crate::platform;
use crate::timing::round_trip::RetryTime;
use crate::types::{NodeId, Time};

const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(4);

/// The longest wait for a page. A node closes the connection of a reader before that.
const PATIENCE_MAX: Duration = Duration::from_secs(6);

/// Who was asked, the time from question to answer, and the answer.
type Answer = (Address, Range<Time>, io::Result<News>);

/// Where the nodes of the present epoch are, and the search for those that are missing.
pub(crate) struct Discovery {
    transport: Transport,
    waker: WakeUp,
    configuration: Arc<Configuration>,
    /// The addresses that the epoch names.
    named: Vec<(NodeId, Address)>,
    announcements: BTreeMap<NodeId, SignedAnnouncement>,
    /// The node that searches. None for a client.
    me: Option<NodeId>,
    /// Who showed the last births. All nodes of an epoch in between may be gone.
    last_birth_source: Option<Address>,
    /// Where the members of the next epoch are, and the number of the announcement that says so.
    successors: BTreeMap<NodeId, (u64, Address)>,
    asked: Vec<Address>,
    answers: (Sender<Answer>, Receiver<Answer>),
    /// When to ask next. None while nobody is missing.
    due: Option<Time>,
    pause: Duration,
    page_timeout: RetryTime,
}

impl Discovery {
    pub fn new(
        configuration: &Arc<Configuration>,
        named: Vec<(NodeId, Address)>,
        me: Option<NodeId>,
        transport: Transport,
        waker: WakeUp,
    ) -> Discovery {
        Discovery {
            transport,
            waker,
            configuration: Arc::clone(configuration),
            named,
            announcements: BTreeMap::new(),
            me,
            last_birth_source: None,
            successors: BTreeMap::new(),
            asked: Vec::new(),
            answers: channel(),
            due: None,
            pause: PAUSE_MIN,
            page_timeout: RetryTime::new(pages::PATIENCE, pages::PATIENCE, PATIENCE_MAX),
        }
    }

    /// Another epoch has begun.
    pub fn enter(&mut self, configuration: &Arc<Configuration>, named: Vec<(NodeId, Address)>) {
        (self.configuration, self.named) = (Arc::clone(configuration), named);
        self.announcements.clear();
        self.successors.clear();
        (self.due, self.pause) = (None, PAUSE_MIN);
    }

    /// Where to dial each node.
    pub fn addresses(&self) -> Vec<(NodeId, Address)> {
        let present = |(node, named): &(NodeId, Address)| {
            let moved = self
                .announcements
                .get(node)
                .and_then(|one| one.content.moved_to());
            (*node, moved.unwrap_or_else(|| named.clone()))
        };
        self.named.iter().map(present).collect()
    }

    /// The newest announcement of each node that made one.
    pub fn announcements(&self) -> &BTreeMap<NodeId, SignedAnnouncement> {
        &self.announcements
    }

    /// Keeps an announcement if it is newer and valid in this epoch. Returns whether it is.
    pub fn on_announcement(&mut self, signed: SignedAnnouncement) -> bool {
        let Announcement { node, number, .. } = signed.content;
        let known = self.announcements.get(&node);
        let counts = known.is_none_or(|known| known.content.number < number)
            && signed.is_valid(&self.configuration);
        if counts {
            self.announcements.insert(node, signed);
        }
        counts
    }

    /// Asks all nodes if one has been missing for a while.
    pub fn on_turn(&mut self, now: Time, is_missing: bool) {
        if !is_missing {
            (self.due, self.pause) = (None, PAUSE_MIN);
        } else if *self.due.get_or_insert(now + self.pause) <= now {
            self.pause = PAUSE_MAX.min(self.pause * 2);
            self.due = Some(now + self.pause);
            let is_other =
                |node: NodeId| Some(node) != self.me && self.configuration.nodes().contains(node);
            let others = self
                .addresses()
                .into_iter()
                .filter(|(node, _)| is_other(*node));
            let addresses: Vec<Address> = others
                .map(|(_, address)| address)
                .chain(self.last_birth_source.clone())
                .chain(self.successors.values().map(|(_, address)| address.clone()))
                .collect();
            addresses
                .into_iter()
                .for_each(|address| self.ask(address, now));
        }
    }

    /// A node showed other keys than expected, so the cluster may have changed. Shortens the pause.
    pub fn hurry(&mut self, now: Time) {
        let has_asked = self.pause > PAUSE_MIN;
        let soon = if has_asked { now + PAUSE_MIN } else { now };
        self.due = Some(self.due.map_or(soon, |due| due.min(soon)));
    }

    /// When [`on_turn`](Self::on_turn) has work.
    pub fn deadline(&self) -> Option<Time> {
        self.due
    }

    /// The next answer. Its births begin with the end of the present epoch.
    pub fn next_news(&mut self) -> Option<News> {
        while !self.asked.is_empty() {
            let (address, took, answer) = self.answers.1.try_recv().ok()?;
            self.asked.retain(|asked| *asked != address);
            match answer {
                Ok(mut news) => {
                    self.page_timeout.answered(took.end.since(took.start));
                    news.births
                        .retain(|birth| birth.epoch >= self.configuration.epoch());
                    if !news.births.is_empty() {
                        self.last_birth_source = Some(address);
                    }
                    self.note_successors(&news);
                    return Some(news);
                }
                Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                    let before = self.page_timeout.timeouts();
                    self.page_timeout.timed_out(took.start, took.end);
                    if (before, self.page_timeout.timeouts()) == (1, 2) {
                        tracing::warn!(
                            "no node shows its pages in time; still looking for the cluster"
                        );
                    }
                    tracing::debug!("no news from {address}: {error}");
                }
                Err(error) => tracing::debug!("no news from {address}: {error}"),
            }
        }
        None
    }

    /// A late learner stays in its epoch until f′+1 learners of the next one hold the state. New nodes may be among them.
    fn note_successors(&mut self, news: &News) {
        let [birth] = &news.births[..] else {
            return;
        };
        let Ok(next) = Successor::parse(&birth.successor) else {
            return;
        };
        for (node, named) in (0..).map(NodeId).zip(&next.addresses) {
            let moved = news.announcement(node);
            let moved = moved.and_then(|it| Some((it.number, it.moved_to()?)));
            let found = moved.or_else(|| Some((0, named.parse().ok()?)));
            let known = self.successors.get(&node);
            if let Some(found) = found.filter(|new| known.is_none_or(|old| old.0 < new.0)) {
                self.successors.insert(node, found);
            }
        }
    }

    fn ask(&mut self, address: Address, now: Time) {
        if self.asked.contains(&address) {
            return;
        }
        let own = self.me.and_then(|me| self.announcements.get(&me));
        let mut note = own
            .and_then(|own| serde_json::to_vec(own).ok())
            .unwrap_or_default();
        let (known, transport) = (Arc::clone(&self.configuration), self.transport);
        let (at, answers, waker) = (address.clone(), self.answers.0.clone(), self.waker.clone());
        let patience = self.page_timeout.wait();
        let started = platform::spawn_thread("discovery", move || {
            let asked = platform::now();
            let news = PageSource::resolve(&at, transport).and_then(|mut source| {
                News::read(&known, |page| {
                    source.read(page, &std::mem::take(&mut note), patience)
                })
            });
            // The loop may have ended meanwhile.
            let _ = answers.send((at, now..now + platform::since(asked), news));
            waker.wake();
        });
        // Without a thread, the next round tries again.
        if started.is_ok() {
            self.asked.push(address);
        }
    }
}
