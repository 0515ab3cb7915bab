//! Event loops, authenticated links and pooled buffers of twostep.
//!
//! ```text
//!  other threads                     one loop, one thread
//!  ─────────────   queue    ┌───────────────────────────────────────────────────────────────┐
//!  commands ───► Sender ══► │ Service (a node's replica, a client, a load generator)         │
//!                 WakeUp    │   ▲ message, link_up, link_down, turn      │ Net: send, dial   │
//!                           │   │                                        ▼                   │
//!                           │ Reactor ── reads ── Link ── opens      Link ── seals ── Net    │
//!                           │   │        packet: header, MAC, frames, fragments      │ flush │
//!                           │   ▼                                                    ▼       │
//!                           │ Driver (mio, io_uring): sockets by key, edges, one wait        │
//!                           └───────────────────────────────────────────────────────────────┘
//! ```
//!
//! * [`pool`]: shared buffers behind counted handles; protocol roles use [`pool::Body`].
//! * [`queue`]: bounded lock-free queues into a loop, and its wake-up. [`sleeper`]: the wait of a
//!   loop without sockets.
//! * [`packet`]: framing and MACs. [`link`]: one authenticated peer. Neither does I/O. [`refusal`]:
//!   why links end.
//! * [`public_pages`]: what a node shows to parties that have no link.
//! * `bind`: which addresses a listener serves. `race`: how a thread tries the addresses of a name.
//! * `cookie`: what a stranger must return before we spend anything on it.
//! * On a stream, `large_packet` and `reassembly` receive large messages into the buffers that they
//!   keep. On datagrams: `replay` (counters already received), `fragments` (incomplete messages),
//!   `retransmission` (missing fragments) and `flow` (how much may be in flight).
//! * [`driver`]: the interface to the operating system, implemented by [`mio`], `uring` and, for
//!   datagrams, `udp`. [`choice`] selects one. `poller`, `by_key` and `tcp` are shared by drivers.
//! * [`net`](mod@net): the links of a loop. [`reactor`]: the loop. [`clock`]: monotonic time.
//!   [`fault`]: injected faults. [`counters`]: statistics.
//!
//! Anybody who reaches the port can send any bytes. If they do not verify, that connection ends
//! with a named, counted reason, and no other does. [`Limits`] bounds everything. Nothing blocks
//! the loop: a full send buffer drops the message, and the protocol retransmits what matters.

mod address;
mod bind;
mod by_key;
pub mod choice;
pub mod clock;
mod config;
mod cookie;
pub mod counters;
mod delegation;
#[cfg(test)]
mod dial_tests;
pub mod driver;
pub mod fault;
mod flow;
mod fragments;
mod hello;
mod huge_pages;
mod large_packet;
pub mod link;
pub mod mio;
pub mod net;
mod outbox;
pub mod packet;
mod pinning;
mod poller;
pub mod pool;
pub mod public_pages;
pub mod queue;
mod race;
pub mod reactor;
mod reassembly;
pub mod refusal;
mod replay;
mod retransmission;
pub mod sleeper;
mod tcp;
#[cfg(target_os = "linux")]
pub mod udp;
#[cfg(target_os = "linux")]
pub mod uring;

pub use address::{Address, BadAddress};
pub use clock::{CLOCK_OFFSET_MS_MAX, Clock, ClockOffset};
pub use config::{Carrier, DriverChoice, Idle, Limits, ReactorConfig, Transport, UnknownDriver};
pub use cookie::{COOKIE_BYTES, Cookies};
pub use counters::Counters;
pub use driver::FileWrite;
pub use fault::{Direction, FaultRule, Faults};
pub use hello::{DATAGRAM_HELLO_BYTES, Directory, HELLO_BYTES, MAGIC};
pub use link::{LinkId, PeerIdentity, SendOutcome, dials};
pub use net::{Net, PeerState};
pub use pool::{Body, BodyMut, Pool};
pub use queue::WakeUp;
pub use reactor::{NetError, Reactor, Service, free_address, pin, run_together};
pub use refusal::{LinkDown, Refusal, Refused, RemoteEnd};
pub use sleeper::Sleeper;

/// For the other crates of twostep only. It may change in any release.
#[doc(hidden)]
pub mod __private {
    pub use crate::bind::{is_local, listen_addresses, tcp_listener};
    pub use crate::delegation::{Delegate, Owner, Queues};
    pub use crate::net::origin::LinkOrigin;
    pub use crate::pinning::spawn_thread;
    pub use crate::pool::bounded::{pool_within, used_bytes};
    pub use crate::public_pages::size_probe::{LargePackets, probe_large_packets};
    pub use crate::public_pages::source::PageSource;
    use crate::queue::{SendError, Sender};
    pub use crate::race::{ADDRESSES_MAX, first_to_answer, race};
    #[cfg(target_os = "linux")]
    pub use crate::tcp::delivery::Delivery;

    /// Which memory gets transparent huge pages.
    pub mod huge_pages {
        pub use crate::huge_pages::{allow_everywhere, make_contiguous, restrict};
    }

    /// Loops that serve one node must show the same [`Net::boot`](crate::Net::boot).
    pub fn set_boot(net: &mut crate::Net, boot: [u8; 16]) {
        net.local.boot = boot;
    }

    /// A loop does not dial a node while another loop of its process has a link to that node.
    pub fn set_linked_elsewhere(
        net: &mut crate::Net,
        node: twostep_crypto::NodeId,
        is_linked: bool,
    ) {
        net.set_linked_elsewhere(node, is_linked);
    }

    /// Ends the links of the clients that the directory no longer lists, and tells them why.
    pub fn refuse_unlisted(net: &mut crate::Net) {
        net.refuse_unlisted();
    }

    /// Whether the peer has said that our keys are revoked.
    pub fn tells_of_revocation(why: &crate::LinkDown) -> bool {
        crate::refusal::tells_of_revocation(why)
    }

    /// As [`Sender::send`], but it wakes the loop only if `must_wake` says so once the item is queued.
    pub fn send_waking_if<T>(
        sender: &Sender<T>,
        item: T,
        must_wake: impl FnOnce() -> bool,
    ) -> Result<(), SendError<T>> {
        sender.send_waking_if(item, must_wake)
    }
}
