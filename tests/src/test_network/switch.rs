//! Takes frames from the taps of all hosts, and delivers each one when it is due.

use std::collections::BTreeMap;
use std::io;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rustix::event::{Timespec, epoll};
use tappers::linux::Tap;
use twostep_sim::random::Random;

use super::links::Links;

/// The switch looks at least this often whether it must end.
const LOOK_EVERY: Duration = Duration::from_millis(100);
const FRAME_BYTES_MAX: usize = 2048;
/// How many frames of one host it takes before it delivers again.
const FRAMES_AT_ONCE: usize = 64;

#[derive(Debug)]
pub(super) struct Switch {
    thread: Option<JoinHandle<()>>,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    ends: AtomicBool,
    /// By host.
    sent_bytes: Vec<AtomicU64>,
}

struct Forwarding {
    taps: Vec<Tap>,
    links: Links,
    random: Random,
    shared: Arc<Shared>,
    /// By the time at which they are due, and their number.
    waiting: BTreeMap<(Duration, u64), (usize, Vec<u8>)>,
    count: u64,
    /// By sender and receiver: when the last frame is due.
    last: Vec<Vec<Duration>>,
}

impl Switch {
    pub fn start(taps: Vec<Tap>, links: Links) -> io::Result<Switch> {
        let hosts = taps.len();
        let shared = Arc::new(Shared {
            ends: AtomicBool::new(false),
            sent_bytes: (0..hosts).map(|_| AtomicU64::new(0)).collect(),
        });
        let mut forwarding = Forwarding {
            taps,
            links,
            random: Random::new(1),
            shared: Arc::clone(&shared),
            waiting: BTreeMap::new(),
            count: 0,
            last: vec![vec![Duration::ZERO; hosts]; hosts],
        };
        let events = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        for (host, tap) in (0..).zip(&forwarding.taps) {
            epoll::add(
                &events,
                tap,
                epoll::EventData::new_u64(host),
                epoll::EventFlags::IN,
            )?;
        }
        let run = move || {
            // A late switch looks like a slow network. Without the right to it, it is only less exact.
            let _ = rustix::process::setpriority_process(None, -15);
            let _ = rustix::thread::set_current_timer_slack(NonZeroU64::new(1));
            let started = Instant::now();
            let mut ready = Vec::with_capacity(hosts);
            while !forwarding.shared.ends.load(Ordering::Relaxed) {
                let wait = forwarding.deliver(started.elapsed());
                let wait = Timespec::try_from(wait).expect("it is short");
                ready.clear();
                let buffer = rustix::buffer::spare_capacity(&mut ready);
                if epoll::wait(&events, buffer, Some(&wait)).is_err() {
                    continue;
                }
                for event in &ready {
                    let host = usize::try_from(event.data.u64()).expect("a host");
                    forwarding.take(host, started.elapsed());
                }
            }
        };
        let thread = thread::Builder::new()
            .name("switch".to_owned())
            .spawn(run)?;
        Ok(Switch {
            thread: Some(thread),
            shared,
        })
    }

    pub fn sent_bytes(&self, host: usize) -> u64 {
        self.shared.sent_bytes[host].load(Ordering::Relaxed)
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        self.shared.ends.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // A panic of the thread has been printed.
            let _ = thread.join();
        }
    }
}

impl Forwarding {
    /// Delivers the frames that are due. Returns the time until the next one.
    fn deliver(&mut self, now: Duration) -> Duration {
        while let Some(first) = self.waiting.first_entry() {
            let at = first.key().0;
            if at > now {
                return (at - now).min(LOOK_EVERY);
            }
            let (to, frame) = first.remove();
            // A host that takes no frames loses them.
            let _ = self.taps[to].send(&frame);
        }
        LOOK_EVERY
    }

    /// Takes frames of a host, and decides when each one arrives.
    fn take(&mut self, from: usize, now: Duration) {
        for _ in 0..FRAMES_AT_ONCE {
            let mut frame = vec![0; FRAME_BYTES_MAX];
            let Ok(len) = self.taps[from].recv(&mut frame) else {
                return;
            };
            frame.truncate(len);
            self.shared.sent_bytes[from].fetch_add(len as u64, Ordering::Relaxed);
            // Hosts know each other's addresses, so nothing is for all of them.
            let to = frame.get(..6).filter(|to| to[..2] == [0x02, 0x77]);
            let to = to.map(|to| usize::from(to[5]));
            let Some(to) = to.filter(|to| *to < self.taps.len() && *to != from) else {
                continue;
            };
            if self.links.is_blocked(from, to, &frame) {
                continue;
            }
            let route = self.links.route(from, to);
            let left = self.links.uplink(from).departure(now, len);
            let Some(left) = left.filter(|_| !self.random.chance(route.loss_per_mille)) else {
                continue;
            };
            let jitter = u64::try_from(route.jitter.as_nanos()).expect("short");
            let jitter = Duration::from_nanos(self.random.below(jitter + 1));
            let last = &mut self.last[from][to];
            *last = (left + route.delay_at(left) + jitter).max(*last);
            self.count += 1;
            self.waiting.insert((*last, self.count), (to, frame));
        }
    }
}
