//! The size of TCP segments: how to ask for small ones, and how to see that large ones are lost.

#![expect(
    unsafe_code,
    reason = "the libraries used cannot set `TCP_MAXSEG` with their present features"
)]

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};

/// With all headers, such a segment fits into the 1,280 bytes that every IPv6 path carries.
pub(crate) const SMALL_SEGMENT_BYTES: u16 = 1200;
/// The kernel's time-out doubles from at least 200 ms, so this many in a row take 3 s or more.
const TIMEOUTS_MAX: u8 = 4;
/// So a receiver hears nothing for longer than this before a stalled sender resets the connection.
pub(crate) const STALL_MIN: Duration = Duration::from_secs(2);

/// What has become of the bytes that were written to a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delivery {
    /// No large segment is in flight or waits.
    Done,
    InFlight,
    /// The segments are large, and one of them is lost again and again.
    Stalled,
}

/// A socket that is not connected yet. It tells its peer the limit, so it holds in both directions.
pub(crate) fn socket(peer: SocketAddr, segment_bytes_max: Option<u16>) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(peer), Type::STREAM, Some(Protocol::TCP))?;
    if let Some(bytes) = segment_bytes_max.map(libc::c_int::from) {
        let length = libc::socklen_t::try_from(size_of_val(&bytes)).expect("an integer");
        // SAFETY: pointer and length describe `bytes`, which lives through the call. The kernel only
        // reads it. If it refuses the option, the connection has the usual segments.
        unsafe {
            libc::setsockopt(
                socket.as_raw_fd(),
                libc::IPPROTO_TCP,
                libc::TCP_MAXSEG,
                (&raw const bytes).cast(),
                length,
            );
        }
    }
    Ok(socket)
}

#[cfg(target_os = "linux")]
pub(crate) fn delivery(socket: BorrowedFd<'_>) -> Delivery {
    match super::bbr::tcp_info(socket) {
        Some(info) if info.tcpi_snd_mss > SMALL_SEGMENT_BYTES.into() => {
            if info.tcpi_retransmits >= TIMEOUTS_MAX {
                Delivery::Stalled
            } else if info.tcpi_unacked > 0 || info.tcpi_notsent_bytes > 0 {
                Delivery::InFlight
            } else {
                Delivery::Done
            }
        }
        _ => Delivery::Done,
    }
}

/// Other kernels end a stalled connection by themselves, though later.
#[cfg(not(target_os = "linux"))]
pub(crate) fn delivery(_: BorrowedFd<'_>) -> Delivery {
    Delivery::Done
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::TcpListener;
    use std::os::fd::AsFd;

    use super::*;
    use crate::tcp::bbr::tcp_info;

    #[test]
    fn the_limit_of_the_dialler_holds_in_both_directions() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        for limit in [None, Some(SMALL_SEGMENT_BYTES)] {
            let dialled = socket(address, limit).unwrap();
            dialled.connect(&address.into()).unwrap();
            let (accepted, _) = listener.accept().unwrap();
            for end in [dialled.as_fd(), accepted.as_fd()] {
                let bytes = tcp_info(end).unwrap().tcpi_snd_mss;
                assert_eq!(bytes <= SMALL_SEGMENT_BYTES.into(), limit.is_some());
                assert_eq!(delivery(end), Delivery::Done);
            }
        }
    }
}
