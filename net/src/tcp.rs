//! Socket options of TCP, and when to dial again.

pub(crate) mod bbr;
#[cfg(target_os = "linux")]
pub(crate) mod delivery;
pub(crate) mod segments;

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::net::sockopt;
use socket2::Type;

use twostep_crypto::SplitMix;

/// The shortest pause between two attempts to connect.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// After a link has lasted this long, the next pause is the shortest one.
const GOOD_AFTER: Duration = Duration::from_secs(1);
/// A silent connection is probed after this time, so that a vanished client does not keep its
/// place.
const KEEP_ALIVE_AFTER: Duration = Duration::from_secs(30);
/// If data stays unacknowledged for this time, the connection has failed.
const USER_TIMEOUT_MS: u32 = 10_000;

/// Most connections that wait to be accepted.
pub(crate) const BACKLOG: i32 = 1024;

/// Sends without delay, since the loop joins small writes itself, and detects dead peers.
pub(crate) fn configure(socket: impl AsFd) -> Result<(), Errno> {
    sockopt::set_tcp_nodelay(&socket, true)?;
    sockopt::set_socket_keepalive(&socket, true)?;
    sockopt::set_tcp_keepidle(&socket, KEEP_ALIVE_AFTER)?;
    // Not all kernels have this option. Without it keep-alive detects a dead peer, but later.
    #[cfg(target_os = "linux")]
    let _ = sockopt::set_tcp_user_timeout(&socket, USER_TIMEOUT_MS);
    bbr::choose(socket.as_fd());
    Ok(())
}

/// A non-blocking listener at an address that several listeners of this process share. The kernel
/// gives each connection to one of them.
pub(crate) fn listen_shared(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = crate::bind::bind(addr, Type::STREAM, |socket| {
        socket.set_nonblocking(true)?;
        socket.set_reuse_address(true)?;
        Ok(sockopt::set_socket_reuseport(socket, true)?)
    })?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// When to dial again. The pause doubles from 20 ms to 1 s, with jitter, so that restarted nodes do
/// not dial in step.
#[derive(Clone, Debug)]
pub(crate) struct Backoff {
    pause: Duration,
}

impl Backoff {
    pub fn new() -> Self {
        Self { pause: PAUSE_MIN }
    }

    /// When to try again after a failure at `now`: after half of the pause to all of it.
    pub fn next(&mut self, now: Instant, random: &mut SplitMix) -> Instant {
        let half = self.pause / 2;
        self.pause = (self.pause * 2).min(PAUSE_MAX);
        now + half + random.duration_up_to(half)
    }

    /// A link that came up at `since` has ended.
    pub fn was_up(&mut self, since: Instant, now: Instant) {
        if now.saturating_duration_since(since) >= GOOD_AFTER {
            *self = Self::new();
        }
    }
}

/// Sends as much of the joined `parts` as fits, and never waits.
pub(crate) fn send_parts(socket: &impl AsFd, parts: &[io::IoSlice<'_>]) -> io::Result<usize> {
    use rustix::net::{SendAncillaryBuffer, SendFlags, sendmsg};
    #[cfg(target_os = "linux")]
    let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
    #[cfg(not(target_os = "linux"))]
    let flags = SendFlags::DONTWAIT;
    Ok(sendmsg(
        socket,
        parts,
        &mut SendAncillaryBuffer::default(),
        flags,
    )?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_a_second_and_fall_back_after_a_good_link() {
        let mut backoff = Backoff::new();
        let mut random = SplitMix(1);
        let now = Instant::now();
        let mut bound = PAUSE_MIN;
        for _ in 0..12 {
            let pause = backoff.next(now, &mut random) - now;
            assert!(
                pause >= bound / 2 && pause <= bound,
                "{pause:?} of {bound:?}"
            );
            bound = (bound * 2).min(PAUSE_MAX);
        }
        backoff.was_up(now, now + Duration::from_millis(999));
        let pause = backoff.next(now, &mut random) - now;
        assert!(pause >= PAUSE_MAX / 2, "the link was not up for long");
        backoff.was_up(now, now + GOOD_AFTER);
        assert!(backoff.next(now, &mut random) - now <= PAUSE_MIN);
    }
}
