//! Runs many loops on one thread, for programs that play many clients.
//!
//! The thread waits for the descriptors of all drivers at once. A loop takes a turn when its
//! descriptor is readable, or when its deadline has come.

use std::io;
use std::time::{Duration, Instant};

use mio::Interest;
use mio::unix::SourceFd;

use super::{NetError, Reactor, Service};
use crate::clock::{Clock, ClockOffset};
use crate::driver::{Event, Key};
use crate::poller::Poller;

/// Runs each loop until its service is stopping. The loops must use TCP with the driver `mio`. They
/// neither spin nor pin the thread.
pub fn run_together(loops: &mut [(&mut Reactor, &mut dyn Service)]) -> Result<(), NetError> {
    let mut poller = watch(loops).map_err(NetError::Driver)?;
    let mut clock = Clock::new(ClockOffset::default());
    let mut due: Vec<Option<Instant>> = vec![Some(clock.read()); loops.len()];
    let (mut events, mut stopped) = (Vec::new(), vec![false; loops.len()]);
    while stopped.contains(&false) {
        let first = due.iter().flatten().min();
        let timeout = first.map(|at| at.saturating_duration_since(clock.read()));
        events.clear();
        let waited = poller.wait(timeout, &mut events, |key, _| Event {
            key,
            readable: true,
            writable: false,
            read_closed: false,
        });
        waited.map_err(NetError::Driver)?;
        let now = clock.read();
        for event in &events {
            due[event.key.0 as usize] = Some(now);
        }
        for (place, (reactor, service)) in loops.iter_mut().enumerate() {
            if due[place].take_if(|at| *at <= now).is_none() || stopped[place] {
                continue;
            }
            let began = reactor.wait(Some(Duration::ZERO))?;
            reactor.turn(*service, began);
            stopped[place] = service.stopping();
            if stopped[place] {
                reactor.close();
            } else if reactor.wake_up.may_sleep() {
                let timeout = reactor.timeout(*service, began, Duration::ZERO);
                due[place] = timeout.map(|timeout| began + timeout);
            } else {
                due[place] = Some(now);
            }
        }
    }
    Ok(())
}

fn watch(loops: &[(&mut Reactor, &mut dyn Service)]) -> io::Result<Poller> {
    let poller = Poller::new()?;
    for (key, (reactor, _)) in (0..).zip(loops) {
        let descriptor = reactor.net.driver.readiness().ok_or_else(|| {
            let why = "loops share a thread only over TCP, with the driver mio";
            io::Error::new(io::ErrorKind::Unsupported, why)
        })?;
        poller.register(Key(key), &mut SourceFd(&descriptor), Interest::READABLE)?;
    }
    Ok(poller)
}
