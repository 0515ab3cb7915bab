//! The other end of an HTTP or Redis connection, and the eviction of peers that do not read.
//!
//! A slow reader looks like one that has stopped: its kernel keeps the window closed until a large
//! part of its buffer is free, which can take minutes. So no timer ends a connection of a live peer.
//!
//! | event | what happens |
//! |---|---|
//! | a caller lacks a connection, a stream or memory | it evicts the longest stalled peers that hold such room |
//! | a peer's machine stops answering | its connection ends |
//! | a connection ends with unsent bytes | the socket stays open until they have left |

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::{Shutdown, sockopt};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedWriteHalf;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};
use twostep_engine::__private::Delivery;

/// A peer is stalled if it has taken none of its waiting bytes for this long.
pub(crate) const STALLED_AFTER: Duration = Duration::from_secs(30);
/// Below `STALLED_AFTER`, so that each stalled peer is listed in time.
const WATCH_EVERY: Duration = Duration::from_secs(10);
const LINGER_CHECK_EVERY: Duration = Duration::from_secs(1);
/// Keep-alive finds the dead peer of an idle connection within a minute.
const KEEP_ALIVE_AFTER: Duration = Duration::from_secs(30);
const KEEP_ALIVE_EVERY: Duration = Duration::from_secs(10);
const KEEP_ALIVE_PROBES: u32 = 3;

static NEXT_ID: AtomicU64 = AtomicU64::new(0);
/// The peers with waiting bytes, and when each last took some. Like the budget, it spans all ports.
static WAITING: Mutex<BTreeMap<u64, (Instant, Weak<Peer>)>> = Mutex::new(BTreeMap::new());

#[derive(Debug)]
pub(crate) struct Peer {
    id: u64,
    address: SocketAddr,
    socket: OwnedWriteHalf,
    /// Its place among the connections, and among the streams.
    slots: Mutex<Vec<OwnedSemaphorePermit>>,
    /// What its accounts have taken from the budget. None once an eviction has given that to others.
    charged: Mutex<Option<usize>>,
    is_disconnected: AtomicBool,
    watcher: AbortHandle,
}

/// The connection ends when this drops.
pub(crate) struct OpenPeer(pub Arc<Peer>);

/// A slot that its peer loses if it is evicted.
#[cfg(feature = "order")]
pub(crate) struct HeldSlot {
    peer: Arc<Peer>,
    slots: Arc<Semaphore>,
}

impl OpenPeer {
    pub fn new(socket: OwnedWriteHalf, address: SocketAddr, slot: OwnedSemaphorePermit) -> Self {
        // This fails only if the connection has ended.
        let _ = tune(socket.as_ref());
        // The watcher first looks at its peer after `WATCH_EVERY`.
        OpenPeer(Arc::new_cyclic(|peer| Peer {
            id: NEXT_ID.fetch_add(1, Relaxed),
            address,
            socket,
            slots: Mutex::new(vec![slot]),
            charged: Mutex::new(Some(0)),
            is_disconnected: AtomicBool::new(false),
            watcher: tokio::spawn(watch(Weak::clone(peer))).abort_handle(),
        }))
    }
}

impl Peer {
    pub fn stream(&self) -> &TcpStream {
        self.socket.as_ref()
    }

    pub fn charged(&self) -> MutexGuard<'_, Option<usize>> {
        lock(&self.charged)
    }

    #[cfg(feature = "order")]
    pub fn hold(self: &Arc<Self>, slot: OwnedSemaphorePermit) -> HeldSlot {
        let slots = Arc::clone(slot.semaphore());
        lock(&self.slots).push(slot);
        let peer = Arc::clone(self);
        HeldSlot { peer, slots }
    }

    /// For how long it has taken nothing, if it is stalled.
    pub fn stall(&self) -> Option<Duration> {
        match Delivery::of(self.stream()) {
            Delivery::Waiting(time) if time >= STALLED_AFTER => Some(time),
            _ => None,
        }
    }

    /// Ends its connection. `why` completes the line in the log.
    pub fn evict(&self, stall: Duration, why: &str) {
        let (address, seconds) = (self.address, stall.as_secs());
        warn!("evicted the reader at {address}, which has taken nothing for {seconds} s: {why}");
        self.disconnect();
    }

    /// The task of the connection wakes with an error. The peer gets a reset, so that it cannot take
    /// a part of an answer for the whole.
    fn disconnect(&self) {
        self.is_disconnected.store(true, Relaxed);
        let _ = sockopt::set_socket_linger(self.stream(), Some(Duration::ZERO));
        let _ = rustix::net::shutdown(self.stream(), Shutdown::Both);
    }

    fn has_slot(&self, slots: &Arc<Semaphore>) -> bool {
        let held = lock(&self.slots);
        held.iter().any(|it| Arc::ptr_eq(it.semaphore(), slots))
    }

    fn take_slot(&self, slots: &Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
        let mut held = lock(&self.slots);
        held.extract_if(.., |it| Arc::ptr_eq(it.semaphore(), slots))
            .next()
    }

    /// A peer that still sends needs the reset, or it could block for ever.
    fn must_linger(&self) -> bool {
        matches!(Delivery::of(self.stream()), Delivery::Waiting(_))
            && !self.is_disconnected.load(Relaxed)
            && rustix::io::ioctl_fionread(self.stream()) == Ok(0)
    }
}

/// A free slot, or that of the longest stalled peer. `what` names such a slot in the log.
pub(crate) fn find_slot(slots: &Arc<Semaphore>, what: &str) -> Option<OwnedSemaphorePermit> {
    Arc::clone(slots).try_acquire_owned().ok().or_else(|| {
        stalled(|peer| peer.has_slot(slots)).find_map(|(peer, stall)| {
            let slot = peer.take_slot(slots)?;
            peer.evict(stall, &format!("another caller needs its {what}"));
            Some(slot)
        })
    })
}

/// Evicts peers that hold at least `shortage` bytes together, or none. Returns the bytes that they
/// held, which the caller must return to the budget.
pub(crate) fn evict_for_memory(shortage: usize, asker: Option<&Peer>) -> usize {
    let held = |peer: &Peer| peer.charged().unwrap_or(0);
    let is_other = |peer: &Peer| asker.is_none_or(|asker| asker.id != peer.id);
    let mut candidates = stalled(|peer| is_other(peer) && held(peer) > 0);
    let (mut victims, mut bytes) = (Vec::new(), 0);
    while bytes < shortage {
        let Some((peer, stall)) = candidates.next() else {
            return 0;
        };
        bytes += held(&peer);
        victims.push((peer, stall));
    }
    let freed = victims.iter().filter_map(|(peer, stall)| {
        let bytes = peer.charged().take()?;
        peer.evict(*stall, "another caller needs its memory");
        Some(bytes)
    });
    freed.sum()
}

/// Evicts the longest stalled peer if a listener lacks a file descriptor.
pub(crate) fn on_accept_error(error: &io::Error) {
    if matches!(
        Errno::from_io_error(error),
        Some(Errno::MFILE | Errno::NFILE)
    ) && let Some((peer, stall)) = stalled(|_| true).next()
    {
        peer.evict(stall, "another caller needs its file descriptor");
    }
}

/// The stalled peers with this property, the longest stalled first. The list may be outdated, so
/// this asks the kernel about each peer that it yields.
fn stalled(has_room: impl Fn(&Peer) -> bool) -> impl Iterator<Item = (Arc<Peer>, Duration)> {
    let now = Instant::now();
    let mut listed: Vec<(Instant, Arc<Peer>)> = lock(&WAITING)
        .values()
        .filter(|(since, _)| *since + STALLED_AFTER <= now)
        .filter_map(|(since, peer)| Some((*since, peer.upgrade()?)))
        .collect();
    // A peer that drops locks the list, so this comes after the lock's release.
    listed.retain(|(_, peer)| !peer.is_disconnected.load(Relaxed) && has_room(peer));
    listed.sort_by_key(|(since, _)| *since);
    listed
        .into_iter()
        .filter_map(|(_, peer)| peer.stall().map(|stall| (peer, stall)))
}

async fn watch(watched: Weak<Peer>) {
    loop {
        sleep(WATCH_EVERY).await;
        let Some(peer) = watched.upgrade() else {
            return;
        };
        match Delivery::of(peer.stream()) {
            Delivery::Sent => drop(lock(&WAITING).remove(&peer.id)),
            Delivery::Waiting(time) => {
                let since = Instant::now() - time;
                lock(&WAITING).insert(peer.id, (since, Weak::clone(&watched)));
            }
            Delivery::PeerIsDead => {
                info!("disconnected {}, which no longer answers", peer.address);
                return peer.disconnect();
            }
        }
    }
}

fn tune(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, KEEP_ALIVE_AFTER)?;
    sockopt::set_tcp_keepintvl(stream, KEEP_ALIVE_EVERY)?;
    Ok(sockopt::set_tcp_keepcnt(stream, KEEP_ALIVE_PROBES)?)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The kernel gives up on a closed socket after a few minutes of a closed window. The end of a long
/// answer would then never reach a slow reader.
impl Drop for OpenPeer {
    fn drop(&mut self) {
        if self.0.must_linger()
            && let Ok(runtime) = Handle::try_current()
        {
            let peer = Arc::clone(&self.0);
            let _ = rustix::net::shutdown(peer.stream(), Shutdown::Write);
            runtime.spawn(async move {
                while peer.must_linger() {
                    sleep(LINGER_CHECK_EVERY).await;
                }
            });
        }
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.watcher.abort();
        lock(&WAITING).remove(&self.id);
    }
}

#[cfg(feature = "order")]
impl Drop for HeldSlot {
    fn drop(&mut self) {
        self.peer.take_slot(&self.slots);
    }
}
