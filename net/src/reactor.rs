//! One loop on one thread: wait, read, deliver messages, let the service take its turn, write.
//!
//! ```text
//!            ┌──────────────────────── one turn ────────────────────────┐
//!  wait ───► │ clock │ read, open, deliver │ timers │ Service::turn │ flush │ ───► wait
//!            └──────────────────────────────────────────────────────────┘
//! ```
//!
//! The loop reads the clock once per turn. It seals and writes the messages of a turn once per
//! link, at the end of the turn. Each link delivers a bounded number of bytes per turn; if it has
//! more, the next turn starts at once.
//!
//! An idle loop blocks until an event, a deadline or a wake-up. [`Idle`](crate::Idle) can make it
//! poll instead.

mod reading;
mod together;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use twostep_crypto::{EphemeralKeys, Identity, MacKey, Party, Scope};

use self::reading::{READ_BYTES_MAX, read};
use crate::bind::tcp_listener;
use crate::choice;
use crate::clock::{Clock, ClockOffset};
use crate::config::ReactorConfig;
use crate::cookie::Cookies;
use crate::driver::Event;
use crate::hello::{Directory, Local};
use crate::link::LinkId;
use crate::net::Net;
use crate::pool::Body;
use crate::queue::WakeUp;
use crate::refusal::{LinkDown, RemoteEnd};

pub use self::together::run_together;

/// What runs on a loop. The loop's thread makes all calls, so none may block.
pub trait Service {
    fn message(&mut self, net: &mut Net, link: LinkId, from: Party, bytes: &[u8]);

    /// A message that has a buffer of its own. The service may keep it without a copy.
    fn large_message(&mut self, net: &mut Net, link: LinkId, from: Party, message: &Body) {
        self.message(net, link, from, message);
    }

    /// A link is up, and the peer has proved that it is `party`. The link of a node replaces its
    /// older one.
    fn link_up(&mut self, net: &mut Net, link: LinkId, party: Party);

    /// A connection has ended, in its handshake or later.
    fn link_down(&mut self, net: &mut Net, link: LinkId, end: RemoteEnd, why: &LinkDown);

    /// The end of each turn, after all messages. A deadline or a wake-up also starts a turn.
    fn turn(&mut self, net: &mut Net, now: Instant);

    /// Whether the service accepts messages now. While it does not, the loop reads no link, so that
    /// peers slow down; wake the loop when there is room again. The loop asks before each read. The
    /// messages of one read (at most 256 KiB and a rest of a packet) are delivered in any case.
    fn takes_messages(&self) -> bool {
        true
    }

    /// The latest time for the next turn.
    fn deadline(&self) -> Option<Instant>;

    /// Whether the loop shall end. The loop asks after each turn, once it has written all messages.
    fn stopping(&self) -> bool;
}

#[derive(Debug, thiserror::Error)]
pub enum NetError {
    #[error("cannot listen on {0}: the address is in use; stop the process that listens there")]
    AddressInUse(SocketAddr),
    #[error(
        "cannot listen on {0}: this machine has no such address; correct it in the cluster file, or set the option `listen` (config.toml, or `node --listen`) to \
         an address that the machine has, such as 0.0.0.0:{port}",
        port = .0.port()
    )]
    ForeignAddress(SocketAddr),
    #[error("cannot listen on {addr}: {source}")]
    Listen { addr: SocketAddr, source: io::Error },
    #[error("no random bytes from the operating system: {0}")]
    Random(getrandom::Error),
    #[error(
        "cannot pin the loop to core {core}: {source}; choose a core that this process may use"
    )]
    Pin { core: usize, source: io::Error },
    #[error("the event loop failed: {0}")]
    Driver(io::Error),
}

pub struct Reactor {
    net: Net,
    config: ReactorConfig,
    clock: Clock,
    wake_up: WakeUp,
    events: Vec<Event>,
    /// The links that this turn reads. It swaps places with `Net::ready`, so that neither
    /// allocates.
    reading: Vec<u32>,
    /// The loop reads into this buffer and opens packets in it. A link keeps only an incomplete
    /// packet.
    scratch: Box<[u8]>,
}

impl Reactor {
    /// Creates a loop for `me`, in the cluster and epoch of `scope`. `directory` lists who may
    /// connect. Panics if the limits contradict each other.
    pub fn new(
        config: ReactorConfig,
        scope: Scope,
        identity: impl Into<Arc<Identity>>,
        me: Party,
        directory: impl Directory + Send + 'static,
    ) -> Result<Self, NetError> {
        let mut opened = choice::open(config.driver, config.transport).map_err(NetError::Driver)?;
        let cookies = Cookies::draw().map_err(NetError::Random)?;
        opened.driver.ask_for_cookies(cookies);
        let mut boot = [0; 16];
        getrandom::fill(&mut boot).map_err(NetError::Random)?;
        let random_seed = getrandom::u64().map_err(NetError::Random)?;
        let mut nonce_key = [0; 32];
        getrandom::fill(&mut nonce_key).map_err(NetError::Random)?;
        let nonce_key = MacKey::from_bytes(nonce_key);
        let mut seed = [0; 32];
        getrandom::fill(&mut seed).map_err(NetError::Random)?;
        let wake_up = opened.driver.wake_up();
        let local = Local {
            scope,
            identity: identity.into(),
            me,
            boot,
            ephemeral_keys: config
                .encryption
                .then(|| EphemeralKeys::from_seed(seed).into()),
            directory: Box::new(directory),
        };
        let net = Net::new(local, opened, &config, random_seed, nonce_key);
        let scratch =
            vec![0; config.limits.packet.packet_bytes_max + READ_BYTES_MAX].into_boxed_slice();
        Ok(Self {
            net,
            config,
            clock: Clock::new(ClockOffset::default()),
            wake_up,
            events: Vec::new(),
            reading: Vec::new(),
            scratch,
        })
    }

    /// Listens at `addr` and returns the address in use, with a free port instead of port 0. `[::]`
    /// serves both families, or IPv4 on a machine without IPv6. A loop may listen at several addresses.
    pub fn listen(&mut self, addr: SocketAddr) -> Result<SocketAddr, NetError> {
        let listening = self.net.listen(|driver, key| driver.listen(key, addr));
        listening.map_err(|source| cannot_listen(addr, source))
    }

    /// Listens at an address that several loops of this process share. The operating system gives
    /// each connection to one of them. Find the address with [`free_address`]. Not all drivers
    /// support it.
    pub fn listen_shared(&mut self, addr: SocketAddr) -> Result<SocketAddr, NetError> {
        let listening = self
            .net
            .listen(|driver, key| driver.listen_shared(key, addr));
        listening.map_err(|source| cannot_listen(addr, source))
    }

    /// Wakes the loop from any thread. Give it to the [queues](crate::queue) into the loop.
    pub fn waker(&self) -> WakeUp {
        self.wake_up.clone()
    }

    /// Shifts the loop's clock by `offset` from now on. For tests.
    pub fn move_clock(&mut self, offset: ClockOffset) {
        self.clock = Clock::new(offset);
    }

    /// The links: to dial before the loop runs, and to read counters after it.
    pub fn net(&mut self) -> &mut Net {
        &mut self.net
    }

    /// Runs until the service is stopping.
    pub fn run(&mut self, service: &mut dyn Service) -> Result<(), NetError> {
        if let Some(core) = self.config.pin_core {
            pin(core)?;
        }
        let spin = Duration::from_micros(u64::from(self.config.idle.spin_us));
        let mut worked_at = self.clock.read();
        self.net.begin_turn(worked_at);
        while !service.stopping() {
            let timeout = self.timeout(service, worked_at, spin);
            let sleeps = timeout != Some(Duration::ZERO) && self.wake_up.may_sleep();
            let now = self.wait(if sleeps {
                timeout
            } else {
                Some(Duration::ZERO)
            })?;
            if !self.events.is_empty() || !self.net.ready.is_empty() || sleeps {
                worked_at = now;
            }
            self.turn(service, now);
        }
        self.close();
        Ok(())
    }

    /// Waits for events, and begins a turn. Returns its time.
    fn wait(&mut self, timeout: Option<Duration>) -> Result<Instant, NetError> {
        self.events.clear();
        let waited = self.net.driver.wait(timeout, &mut self.events);
        waited.map_err(NetError::Driver)?;
        self.wake_up.woke();
        let now = self.clock.read();
        self.net.begin_turn(now);
        Ok(now)
    }

    fn close(&mut self) {
        self.net.close_all();
        self.net.driver.flush();
    }

    /// How long to wait for events: not at all if there is something to read or to report.
    fn timeout(
        &self,
        service: &dyn Service,
        worked_at: Instant,
        spin: Duration,
    ) -> Option<Duration> {
        let now = self.net.now();
        let spins = self.config.idle.busy_poll || now.saturating_duration_since(worked_at) < spin;
        let reads = !self.net.ready.is_empty() && service.takes_messages();
        if spins || reads || !self.net.downs.is_empty() {
            return Some(Duration::ZERO);
        }
        let deadline = [self.net.deadline(), service.deadline()]
            .into_iter()
            .flatten()
            .min();
        deadline.map(|deadline| deadline.saturating_duration_since(now))
    }

    fn turn(&mut self, service: &mut dyn Service, now: Instant) {
        self.take_events();
        self.read_links(service);
        while let Some(held) = self.net.timers() {
            if self.net.is_up(held.link) {
                self.net.counters.messages_in += 1;
                service.message(&mut self.net, held.link, held.party, &held.bytes);
            }
        }
        report_downs(&mut self.net, service);
        service.turn(&mut self.net, now);
        self.net.flush();
    }

    /// Reads the links that have data, each its share. It asks the service before each read,
    /// because the data of thousands of clients must not pile up in a service that is full.
    fn read_links(&mut self, service: &mut dyn Service) {
        std::mem::swap(&mut self.net.ready, &mut self.reading);
        let mut taken = 0;
        while taken < self.reading.len() && service.takes_messages() {
            if let Some(link) = self.net.link_at(self.reading[taken]) {
                read(&mut self.net, &mut self.scratch, service, link);
            }
            taken += 1;
        }
        self.reading.drain(..taken);
        if !self.reading.is_empty() {
            // They are the first in the next turn, so that a service that is full in each turn
            // still serves every link.
            self.reading.append(&mut self.net.ready);
            std::mem::swap(&mut self.net.ready, &mut self.reading);
        }
    }

    fn take_events(&mut self) {
        for event in &self.events {
            if self.net.is_listener(event.key) {
                self.net.accept_all(event.key);
            } else if let Some(link) = self.net.link_at(event.key.0) {
                if event.writable {
                    self.net.on_writable(link);
                }
                if event.readable {
                    self.net.mark_readable(link, event.read_closed);
                }
            }
        }
    }
}

fn report_downs(net: &mut Net, service: &mut dyn Service) {
    while let Some((link, end, why)) = net.downs.pop_front() {
        service.link_down(net, link, end, &why);
    }
}

/// Replaces port 0 in `addr` by a free port, and checks that no other process uses the address.
/// Loops that [share](Reactor::listen_shared) an address cannot notice this themselves.
pub fn free_address(addr: SocketAddr) -> Result<SocketAddr, NetError> {
    let listener = tcp_listener(addr, 1);
    let found = listener.and_then(|listener| listener.local_addr());
    found.map_err(|source| cannot_listen(addr, source))
}

fn cannot_listen(addr: SocketAddr, source: io::Error) -> NetError {
    match source.kind() {
        io::ErrorKind::AddrInUse => NetError::AddressInUse(addr),
        io::ErrorKind::AddrNotAvailable => NetError::ForeignAddress(addr),
        _ => NetError::Listen { addr, source },
    }
}

pub fn pin(core: usize) -> Result<(), NetError> {
    crate::pinning::pin(core).map_err(|source| NetError::Pin { core, source })
}
