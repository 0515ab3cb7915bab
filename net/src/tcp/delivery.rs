//! What the kernel knows of the bytes that a TCP socket has yet to deliver.
//!
//! `TCP_USER_TIMEOUT` cannot serve peers that may read slowly, because it also counts the time for
//! which a live peer keeps its window closed. This tells the two cases apart.

use std::os::fd::AsFd;
use std::time::Duration;

use super::bbr::tcp_info;

/// The kernel's `TCP_CLOSE`. Such a socket still counts the bytes that it has discarded.
const STATE_CLOSED: u8 = 7;
/// A peer is dead only after this much silence, and after several unanswered packets.
const SILENCE_MIN: Duration = Duration::from_secs(30);
/// The pause doubles from 200 ms, so these take at least 25 s.
const RETRANSMISSIONS_MIN: u8 = 7;
/// The kernel probes a closed window at least every two minutes.
const PROBES_MIN: u8 = 3;

/// The state of the bytes that a program has written to a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// The kernel has sent them all, or the connection has ended.
    Sent,
    /// Some wait, and the peer has taken none for this long.
    Waiting(Duration),
    /// The peer's machine no longer answers.
    PeerIsDead,
}

impl Delivery {
    /// Asks the kernel.
    pub fn of(socket: impl AsFd) -> Delivery {
        tcp_info(socket.as_fd()).map_or(Delivery::Sent, |info| Delivery::judge(&info))
    }

    fn judge(info: &libc::tcp_info) -> Delivery {
        let since_ack = Duration::from_millis(info.tcpi_last_ack_recv.into());
        let since_data = Duration::from_millis(info.tcpi_last_data_sent.into());
        // A live peer without memory drops retransmissions, but it answers each of them.
        let is_unanswered = info.tcpi_retransmits >= RETRANSMISSIONS_MIN && since_data < since_ack
            || info.tcpi_probes >= PROBES_MIN;
        if info.tcpi_state == STATE_CLOSED {
            Delivery::Sent
        } else if is_unanswered && since_ack >= SILENCE_MIN {
            Delivery::PeerIsDead
        } else if info.tcpi_notsent_bytes > 0 {
            Delivery::Waiting(since_data)
        } else {
            Delivery::Sent
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn only_unanswered_packets_show_a_dead_peer() {
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let judge = |retransmits, probes, since_ack_s: u32, since_data_s: u32| {
            let mut info = tcp_info(socket.as_fd()).unwrap();
            info.tcpi_notsent_bytes = 1;
            info.tcpi_retransmits = retransmits;
            info.tcpi_probes = probes;
            info.tcpi_last_ack_recv = since_ack_s * 1000;
            info.tcpi_last_data_sent = since_data_s * 1000;
            Delivery::judge(&info)
        };
        let waiting = |seconds| Delivery::Waiting(Duration::from_secs(seconds));
        // A window that has been closed for an hour, and one lost probe.
        assert_eq!(judge(0, 0, 119, 3600), waiting(3600));
        assert_eq!(judge(0, 1, 239, 3600), waiting(3600));
        // A short outage after a long pause, and a peer that answers what it drops.
        assert_eq!(judge(3, 0, 31, 1), waiting(1));
        assert_eq!(judge(9, 0, 50, 50), waiting(50));
        assert_eq!(judge(7, 0, 31, 5), Delivery::PeerIsDead);
        assert_eq!(judge(0, 3, 360, 3600), Delivery::PeerIsDead);
    }
}
