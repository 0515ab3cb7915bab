//! The round trips that Linux has measured on a TCP connection (`TCP_INFO`).

#![expect(
    unsafe_code,
    reason = "the option has no safe form in the libraries used"
)]

use std::mem;
use std::os::fd::{AsFd, AsRawFd};
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
pub(super) struct RoundTrips {
    /// The average of the last few.
    pub usual: Duration,
    /// The shortest one of the last five minutes.
    pub shortest: Duration,
}

impl RoundTrips {
    /// None if this is no TCP socket.
    pub fn of(socket: impl AsFd) -> Option<RoundTrips> {
        // SAFETY: this is a plain C struct of integers, for which all zeros are a valid value.
        let mut info: libc::tcp_info = unsafe { mem::zeroed() };
        let mut length = libc::socklen_t::try_from(size_of_val(&info)).ok()?;
        // SAFETY: pointer and length describe `info`, which lives through the call. The kernel writes no
        // more than this length.
        let outcome = unsafe {
            libc::getsockopt(
                socket.as_fd().as_raw_fd(),
                libc::IPPROTO_TCP,
                libc::TCP_INFO,
                (&raw mut info).cast(),
                &raw mut length,
            )
        };
        (outcome == 0).then(|| RoundTrips {
            usual: Duration::from_micros(info.tcpi_rtt.into()),
            shortest: Duration::from_micros(info.tcpi_min_rtt.into()),
        })
    }

    /// Whether BBR, if it begins with the shortest round trip, can fill the route as it is now. Its window
    /// covers twice that time. Busy processors add a millisecond on any route.
    pub fn suit_a_restart(self) -> bool {
        self.usual <= self.shortest * 2 + Duration::from_millis(1)
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream, UdpSocket};

    use super::*;

    #[test]
    fn the_kernel_knows_the_round_trip_of_a_handshake() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let times = RoundTrips::of(&stream).unwrap();
        assert!(!times.shortest.is_zero(), "{times:?}");
        assert!(times.suit_a_restart(), "{times:?}");
        assert!(RoundTrips::of(UdpSocket::bind("127.0.0.1:0").unwrap()).is_none());
    }

    #[test]
    fn a_queue_suits_a_restart_and_a_much_longer_route_does_not() {
        let after = |ms| RoundTrips {
            usual: Duration::from_millis(ms),
            shortest: Duration::from_millis(20),
        };
        assert!(after(40).suit_a_restart());
        assert!(!after(50).suit_a_restart());
    }
}
