//! BBR, the congestion control of TCP links, and when a link restarts it.
//!
//! BBR measures what a link carries. Others take each lost packet for a full link, so that 1 % loss costs
//! most of the throughput. Not all kernels have it.
//!
//! Every 10 s, BBR almost stops a connection for 200 ms, to measure the round trip without a queue. That
//! would delay two calls in a hundred. So a link restarts BBR before then, with the window that it has.
//!
//! A new BBR takes over the kernel's shortest round trip of the last five minutes, and its window covers
//! twice that. On a route that has become longer still, it throttles the link. A full queue looks the same
//! as such a route, but leaders empty the queues every 20 s. So a link restarts BBR only if it has lately
//! seen a short round trip. Otherwise BBR pauses and measures by itself.

#![expect(
    unsafe_code,
    reason = "the libraries used cannot read `TCP_INFO`, and allocate to read `TCP_CONGESTION`"
)]

use std::os::fd::BorrowedFd;
use std::time::{Duration, Instant};

const RESTART_EVERY: Duration = Duration::from_secs(8);
/// How long a short round trip shows that the route is the same.
const ROUTE_KNOWN_FOR: Duration = Duration::from_secs(30);
/// While round trips are long, the link looks this often. An emptied queue soon fills again.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// When one link restarts BBR.
#[derive(Debug)]
pub(crate) struct Restarts {
    look_at: Instant,
    restart_at: Instant,
    route_known_until: Instant,
}

impl Restarts {
    pub fn new(now: Instant) -> Restarts {
        Restarts {
            look_at: now + RESTART_EVERY,
            restart_at: now + RESTART_EVERY,
            route_known_until: now + ROUTE_KNOWN_FOR,
        }
    }

    /// Restarts BBR if that is due. It seldom asks for the socket, which is None if the link has none.
    pub fn tend<'a>(&mut self, now: Instant, socket: impl FnOnce() -> Option<BorrowedFd<'a>>) {
        if now < self.look_at {
            return;
        }
        let Some(socket) = socket().filter(|socket| kernel::uses_bbr(*socket)) else {
            self.look_at = now + RESTART_EVERY;
            return;
        };
        if self.is_due(now, kernel::is_round_trip_short(socket)) {
            kernel::restart(socket);
        }
    }

    fn is_due(&mut self, now: Instant, is_round_trip_short: bool) -> bool {
        if is_round_trip_short {
            self.route_known_until = now + ROUTE_KNOWN_FOR;
        }
        let is_due = now >= self.restart_at && now < self.route_known_until;
        if is_due {
            self.restart_at = now + RESTART_EVERY;
        }
        self.look_at = if is_round_trip_short {
            self.restart_at
        } else {
            now + LOOK_EVERY
        };
        is_due
    }
}

pub(super) use kernel::choose;
#[cfg(target_os = "linux")]
pub(super) use kernel::tcp_info;

#[cfg(target_os = "linux")]
mod kernel {
    use std::mem;
    use std::os::fd::{AsRawFd, BorrowedFd};

    use rustix::net::sockopt;

    /// Busy processors lengthen a round trip by this much on any route. Microseconds.
    const NOISE_US: u64 = 1000;

    /// Uses BBR if the kernel has it.
    pub fn choose(socket: BorrowedFd<'_>) {
        let _ = sockopt::set_tcp_congestion(socket, "bbr");
    }

    pub fn uses_bbr(socket: BorrowedFd<'_>) -> bool {
        let (mut name, mut length) = ([0u8; 4], 4);
        // SAFETY: pointer and length describe `name`, which lives through the call. The kernel writes no
        // more than this length.
        let outcome = unsafe {
            libc::getsockopt(
                socket.as_raw_fd(),
                libc::IPPROTO_TCP,
                libc::TCP_CONGESTION,
                name.as_mut_ptr().cast(),
                &raw mut length,
            )
        };
        outcome == 0 && name == *b"bbr\0"
    }

    /// Only a change of the algorithm restarts it, and every kernel has Reno.
    pub fn restart(socket: BorrowedFd<'_>) {
        let _ = sockopt::set_tcp_congestion(socket, "reno");
        choose(socket);
    }

    /// Whether the last few round trips took at most twice the shortest one.
    pub fn is_round_trip_short(socket: BorrowedFd<'_>) -> bool {
        tcp_info(socket).is_some_and(|info| {
            u64::from(info.tcpi_rtt) <= u64::from(info.tcpi_min_rtt) * 2 + NOISE_US
        })
    }

    pub fn tcp_info(socket: BorrowedFd<'_>) -> Option<libc::tcp_info> {
        // SAFETY: this is a plain C struct of integers, for which all zeros are a valid value.
        let mut info: libc::tcp_info = unsafe { mem::zeroed() };
        let mut length = libc::socklen_t::try_from(size_of_val(&info)).expect("a small struct");
        // SAFETY: pointer and length describe `info`, which lives through the call. The kernel writes no
        // more than this length.
        let outcome = unsafe {
            libc::getsockopt(
                socket.as_raw_fd(),
                libc::IPPROTO_TCP,
                libc::TCP_INFO,
                (&raw mut info).cast(),
                &raw mut length,
            )
        };
        (outcome == 0).then_some(info)
    }
}

/// Other kernels keep their own congestion control.
#[cfg(not(target_os = "linux"))]
mod kernel {
    use std::os::fd::BorrowedFd;

    pub fn choose(_: BorrowedFd<'_>) {}

    pub fn uses_bbr(_: BorrowedFd<'_>) -> bool {
        false
    }

    pub fn restart(_: BorrowedFd<'_>) {}

    pub fn is_round_trip_short(_: BorrowedFd<'_>) -> bool {
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which a busy link restarts BBR in its first minute. `is_short` gets milliseconds.
    fn restarts(is_short: impl Fn(u64) -> bool) -> Vec<u64> {
        let began = Instant::now();
        let mut restarts = Restarts::new(began);
        let is_due = |ms: &u64| {
            let now = began + Duration::from_millis(*ms);
            now >= restarts.look_at && restarts.is_due(now, is_short(*ms))
        };
        (0..60_000).filter(is_due).map(|ms| ms / 1000).collect()
    }

    #[test]
    fn a_link_restarts_before_each_pause_if_its_queue_empties_now_and_then() {
        let all = [8, 16, 24, 32, 40, 48, 56];
        assert_eq!(restarts(|_| true), all);
        assert_eq!(restarts(|ms| ms % 20_000 < 100), all);
    }

    #[test]
    fn a_link_stops_its_restarts_for_as_long_as_its_route_is_longer() {
        assert_eq!(restarts(|ms| ms < 3000), [8, 16, 24]);
        let detour = 3000..45_000;
        assert_eq!(restarts(|ms| !detour.contains(&ms)), [8, 16, 24, 45, 53]);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_connection_has_bbr_if_the_kernel_does_also_after_a_restart() {
        use std::net::{TcpListener, TcpStream};
        use std::os::fd::AsFd;

        use rustix::net::sockopt::set_tcp_congestion;

        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let socket = stream.as_fd();
        let has_bbr = set_tcp_congestion(socket, "bbr").is_ok();
        set_tcp_congestion(socket, "reno").unwrap();
        crate::tcp::configure(socket).unwrap();
        assert_eq!(kernel::uses_bbr(socket), has_bbr);
        kernel::restart(socket);
        assert_eq!(kernel::uses_bbr(socket), has_bbr);
        assert!(kernel::is_round_trip_short(socket), "it has measured once");
    }
}
