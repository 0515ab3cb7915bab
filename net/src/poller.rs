//! The operating system's readiness interface, by mio. The drivers for streams and for datagrams
//! share it.

use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::time::Duration;

use mio::event::Source;
use mio::{Events, Interest, Poll, Token, Waker};

use crate::driver::{Event, Key};
use crate::queue::WakeUp;

/// Most events of one wait. The next wait returns the others.
const EVENTS_MAX: usize = 1024;
const WAKE_TOKEN: Token = Token(usize::MAX);

pub(crate) struct Poller {
    poll: Poll,
    events: Events,
    wake_up: WakeUp,
}

impl Poller {
    pub fn new() -> io::Result<Self> {
        let poll = Poll::new()?;
        let waker = Waker::new(poll.registry(), WAKE_TOKEN)?;
        // Nobody can handle a failed wake-up here. The loop's next deadline then ends its sleep.
        let wake_up = WakeUp::new(move || drop(waker.wake()));
        Ok(Self {
            poll,
            events: Events::with_capacity(EVENTS_MAX),
            wake_up,
        })
    }

    pub fn register(&self, key: Key, source: &mut impl Source, what: Interest) -> io::Result<()> {
        let token = Token(key.0 as usize);
        self.poll.registry().register(source, token, what)
    }

    pub fn deregister(&self, source: &mut impl Source) {
        // Closing the descriptor ends the registration as well, so an error does not matter.
        drop(self.poll.registry().deregister(source));
    }

    /// Waits as [`Driver::wait`](crate::driver::Driver::wait) does, and adds what `event` makes of
    /// each event.
    pub fn wait(
        &mut self,
        timeout: Option<Duration>,
        events: &mut Vec<Event>,
        event: fn(Key, &mio::event::Event) -> Event,
    ) -> io::Result<()> {
        match self.poll.poll(&mut self.events, timeout) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(()),
            outcome => outcome?,
        }
        for one in self.events.iter().filter(|one| one.token() != WAKE_TOKEN) {
            let key = Key(u32::try_from(one.token().0).expect("tokens are keys"));
            events.push(event(key, one));
        }
        Ok(())
    }

    pub fn descriptor(&self) -> RawFd {
        self.poll.as_raw_fd()
    }

    pub fn wake_up(&self) -> WakeUp {
        self.wake_up.clone()
    }
}
