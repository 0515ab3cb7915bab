//! Loops on threads of their own, controlled by the tests.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use twostep_crypto::{ClusterId, Epoch, Identity, NodeId, Party, PublicIdentity, Scope};
use twostep_net::queue::{self, Receiver, Sender};
use twostep_net::{
    Counters, Directory, DriverChoice, Limits, LinkDown, LinkId, Net, Reactor, ReactorConfig,
    RemoteEnd, SendOutcome, Service,
};

/// Makes a test of each function, with the attributes that this crate's `driver_test!` gives it.
/// The compiler reports a function that the list lacks as unused.
macro_rules! link_tests {
    ($($name:ident),+ $(,)?) => {
        mod tests {
            $(driver_test!(fn $name() { super::$name() });)+
        }
    };
}

pub(crate) use link_tests;

/// How long a test waits for an expected event.
pub const PATIENCE: Duration = Duration::from_secs(20);

/// A free address that stays free while nobody listens there: no other test of this process gets
/// it, and the system gives higher ports to outgoing links and to listeners at port 0.
pub fn reserved_address() -> SocketAddr {
    static PASSED: AtomicU32 = AtomicU32::new(0);
    const PORTS: u32 = 7_000;
    let next = |_| {
        let offset = (std::process::id() + PASSED.fetch_add(1, Ordering::Relaxed)) % PORTS;
        SocketAddr::from((Ipv4Addr::LOCALHOST, 10_000 + u16::try_from(offset).unwrap()))
    };
    let is_free = |at: &SocketAddr| TcpListener::bind(at).is_ok() && UdpSocket::bind(at).is_ok();
    (0..PORTS).map(next).find(is_free).unwrap()
}

pub fn node(id: u16) -> Party {
    Party::Node(NodeId(id))
}

pub fn client(seed: u8) -> Party {
    Party::Client(identity(seed).public().client_id())
}

/// Node `n` has the identity of seed `n`.
pub fn identity(seed: u8) -> Identity {
    Identity::from_seed([seed; 32])
}

pub fn scope(cluster: u8) -> Scope {
    Scope::new(ClusterId([cluster; 32]), Epoch(0))
}

/// Nodes 1 to 9, and clients with the seeds 101 to 109.
pub fn directory(party: Party) -> Option<PublicIdentity> {
    match party {
        Party::Node(NodeId(id)) => (1..=9)
            .contains(&id)
            .then(|| identity(id.to_le_bytes()[0]).public()),
        Party::Client(_) => (101..=109)
            .map(identity)
            .map(|identity| identity.public())
            .find(|public| party == Party::Client(public.client_id())),
    }
}

/// The public page with this number has as many bytes.
pub fn page(number: u32) -> Vec<u8> {
    (0..251).cycle().take(number as usize).collect()
}

struct WithPages(fn(Party) -> Option<PublicIdentity>);

impl Directory for WithPages {
    fn public(&self, party: Party) -> Option<PublicIdentity> {
        self.0(party)
    }

    fn page(&self, number: u32) -> Option<Arc<[u8]>> {
        Some(page(number).into())
    }
}

#[derive(Debug)]
pub enum Seen {
    Up(Party, LinkId),
    Down(RemoteEnd, LinkDown),
    Message(Vec<u8>),
}

/// A loop reads nothing for [`PAUSE`] from a link that sends this.
pub const PAUSE_ME: &[u8] = b"pause me";
pub const PAUSE: Duration = Duration::from_millis(200);
/// The same for longer than any test waits.
pub const PAUSE_ME_FOR_GOOD: &[u8] = b"pause me for good";

type Command = Box<dyn FnOnce(&mut Net) + Send>;

struct Probe {
    commands: Receiver<Option<Command>>,
    seen: mpsc::Sender<Seen>,
    echoes: bool,
    is_full: Arc<AtomicBool>,
    full_after_one: bool,
    stopping: bool,
}

impl Service for Probe {
    fn message(&mut self, net: &mut Net, link: LinkId, _: Party, bytes: &[u8]) {
        if self.echoes {
            assert_eq!(net.send(link, bytes), SendOutcome::Queued);
        } else {
            let _ = self.seen.send(Seen::Message(bytes.to_vec()));
        }
        if bytes == PAUSE_ME {
            net.pause(link, PAUSE);
        } else if bytes == PAUSE_ME_FOR_GOOD {
            net.pause(link, Duration::from_hours(1));
        }
        if self.full_after_one {
            self.is_full.store(true, Ordering::Release);
        }
    }

    fn link_up(&mut self, _: &mut Net, link: LinkId, party: Party) {
        let _ = self.seen.send(Seen::Up(party, link));
    }

    fn link_down(&mut self, _: &mut Net, _: LinkId, end: RemoteEnd, why: &LinkDown) {
        let why = match why {
            LinkDown::Refused(refused) => LinkDown::Refused(refused.clone()),
            LinkDown::RefusedUs(refused) => LinkDown::RefusedUs(refused.clone()),
            LinkDown::Closed => LinkDown::Closed,
            LinkDown::ClosedHere => LinkDown::ClosedHere,
            LinkDown::Io(error) => LinkDown::Io(error.kind().into()),
            LinkDown::Unresolved { address, source } => LinkDown::Unresolved {
                address: address.clone(),
                source: source.kind().into(),
            },
        };
        let _ = self.seen.send(Seen::Down(end, why));
    }

    fn turn(&mut self, net: &mut Net, _: Instant) {
        while let Some(command) = self.commands.receive() {
            match command {
                Some(command) => command(net),
                None => self.stopping = true,
            }
        }
    }

    fn takes_messages(&self) -> bool {
        !self.is_full.load(Ordering::Acquire)
    }

    fn deadline(&self) -> Option<Instant> {
        None
    }

    fn stopping(&self) -> bool {
        self.stopping
    }
}

pub struct Setup {
    pub me: Party,
    pub seed: u8,
    pub cluster: u8,
    pub echoes: bool,
    pub listen: SocketAddr,
    /// Whether other loops listen at the same address.
    pub shared: bool,
    /// While this is set, the loop accepts no messages.
    pub is_full: Arc<AtomicBool>,
    /// Whether each message sets `is_full`.
    pub full_after_one: bool,
    pub directory: fn(Party) -> Option<PublicIdentity>,
    pub config: ReactorConfig,
}

impl Setup {
    pub fn node(id: u8) -> Self {
        Self {
            me: node(id.into()),
            seed: id,
            cluster: 1,
            echoes: false,
            listen: "127.0.0.1:0".parse().unwrap(),
            shared: false,
            is_full: Arc::default(),
            full_after_one: false,
            directory,
            config: crate::config(),
        }
    }

    pub fn client(seed: u8) -> Self {
        Self {
            me: client(seed),
            seed,
            ..Self::node(0)
        }
    }

    pub fn echoing(mut self) -> Self {
        self.echoes = true;
        self
    }

    pub fn limits(mut self, change: impl FnOnce(&mut Limits)) -> Self {
        change(&mut self.config.limits);
        self
    }

    pub fn reactor(&self) -> Reactor {
        let (scope, identity) = (scope(self.cluster), identity(self.seed));
        let mut reactor = Reactor::new(
            self.config,
            scope,
            identity,
            self.me,
            WithPages(self.directory),
        )
        .unwrap();
        if self.config.driver == DriverChoice::Uring {
            // A loop falls back to mio, and the test would pass there.
            let net = reactor.net();
            assert_eq!(net.driver_name(), "io_uring", "{}", net.driver_why());
        }
        reactor
    }

    pub fn start(self) -> Loop {
        let mut reactor = self.reactor();
        let addr = if self.shared {
            reactor.listen_shared(self.listen).unwrap()
        } else {
            reactor.listen(self.listen).unwrap()
        };
        let boot = reactor.net().boot();
        let (commands, receiver) = queue::bounded(1024, reactor.waker());
        let (seen, events) = mpsc::channel();
        let mut probe = Probe {
            commands: receiver,
            seen,
            echoes: self.echoes,
            is_full: self.is_full,
            full_after_one: self.full_after_one,
            stopping: false,
        };
        let thread = std::thread::spawn(move || reactor.run(&mut probe).unwrap());
        Loop {
            me: self.me,
            addr,
            boot,
            commands,
            events,
            thread: Some(thread),
        }
    }
}

pub struct Loop {
    pub me: Party,
    pub addr: SocketAddr,
    pub boot: [u8; 16],
    commands: Sender<Option<Command>>,
    pub events: mpsc::Receiver<Seen>,
    thread: Option<JoinHandle<()>>,
}

impl Loop {
    /// Runs `work` on the loop and returns its result.
    pub fn ask<T: Send + 'static>(&self, work: impl FnOnce(&mut Net) -> T + Send + 'static) -> T {
        let (answer, answers) = mpsc::channel();
        let command: Command = Box::new(move |net| answer.send(work(net)).unwrap());
        self.commands
            .send(Some(command))
            .ok()
            .expect("the queue has room");
        answers.recv_timeout(PATIENCE).expect("the loop answers")
    }

    pub fn tell(&self, work: impl FnOnce(&mut Net) + Send + 'static) {
        let outcome = self.commands.send(Some(Box::new(work)));
        assert!(outcome.is_ok(), "the queue has room");
    }

    pub fn dial(&self, other: &Loop) {
        let (party, addr) = (other.me, other.addr);
        self.ask(move |net| net.dial(party, addr));
    }

    pub fn counters(&self) -> Counters {
        self.ask(|net| net.counters())
    }

    pub fn next(&self) -> Seen {
        self.events
            .recv_timeout(PATIENCE)
            .expect("something happens in time")
    }

    pub fn until_up(&self, party: Party) -> LinkId {
        loop {
            if let Seen::Up(up, link) = self.next()
                && up == party
            {
                return link;
            }
        }
    }

    pub fn until_down(&self) -> (RemoteEnd, LinkDown) {
        loop {
            if let Seen::Down(end, why) = self.next() {
                return (end, why);
            }
        }
    }

    pub fn until_message(&self) -> Vec<u8> {
        loop {
            if let Seen::Message(bytes) = self.next() {
                return bytes;
            }
        }
    }

    pub fn until(&self, what: &str, holds: impl Fn(&mut Net) -> bool + Clone + Send + 'static) {
        let end = Instant::now() + PATIENCE;
        while !self.ask(holds.clone()) {
            assert!(Instant::now() < end, "{what} did not happen in time");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    pub fn send(&self, link: LinkId, message: Vec<u8>) {
        assert_eq!(self.try_send(link, message), SendOutcome::Queued);
    }

    pub fn try_send(&self, link: LinkId, message: Vec<u8>) -> SendOutcome {
        self.ask(move |net| net.send(link, &message))
    }

    pub fn stop(mut self) {
        self.end();
    }

    fn end(&mut self) {
        if let Some(thread) = self.thread.take() {
            let _ = self.commands.send(None);
            let outcome = thread.join();
            let fine = outcome.is_ok() || std::thread::panicking();
            assert!(fine, "the loop panicked");
        }
    }
}

/// Two connected loops, and the first one's link to the second.
pub fn pair(a: Setup, b: Setup) -> (Loop, Loop, LinkId) {
    let (a, b) = (a.start(), b.start());
    a.dial(&b);
    let link = a.until_up(b.me);
    b.until_up(a.me);
    (a, b, link)
}

impl Drop for Loop {
    fn drop(&mut self) {
        self.end();
    }
}
