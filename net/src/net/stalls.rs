//! Streams on a path that drops large packets without a report.
//!
//! The kernel would retransmit the same large segment for ever, and a connection cannot change its
//! segments. So the sender resets a stalled connection, and the next one gets small segments. Only
//! the dialler can ask for those, and it may have been the receiver. So it asks after each link that
//! has timed out, or that was reset after a silence.
//!
//! An outage of the path or of the peer looks the same. It then costs the next link some more headers.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use rustix::net::sockopt;
use twostep_crypto::Party;

use super::Net;
use crate::driver::Key;
use crate::link::LinkId;
use crate::refusal::LinkDown;
use crate::tcp::segments::{self, Delivery, SMALL_SEGMENT_BYTES, STALL_MIN};

pub(super) const CHECK_EVERY: Duration = Duration::from_millis(500);
/// Linux remembers a reported path MTU for as long.
const DIAL_SMALL_FOR: Duration = Duration::from_mins(10);

impl Net {
    /// Checks the streams that have written much, until their peers have acknowledged it.
    pub(super) fn reset_stalled_streams(&mut self) {
        self.check_next = None;
        for index in 0..self.slots.len() {
            let Some((link, connection)) = self.link_in_slot(index) else {
                continue;
            };
            if !std::mem::take(&mut connection.may_stall) {
                continue;
            }
            let Some(socket) = self.driver.tcp_socket(Key(link.index())) else {
                continue;
            };
            match segments::delivery(socket) {
                Delivery::Done => {}
                Delivery::InFlight => {
                    self.check_next = Some(self.now + CHECK_EVERY);
                    if let Some(connection) = self.connection_mut(link) {
                        connection.may_stall = true;
                    }
                }
                Delivery::Stalled => {
                    // An orderly end would wait behind the lost segment.
                    let _ = sockopt::set_socket_linger(socket, Some(Duration::ZERO));
                    let words = "large packets do not arrive, so the path is down or its MTU is too small; `twostep doctor` tells which";
                    let error = io::Error::new(ErrorKind::TimedOut, words);
                    self.drop_connection(link, LinkDown::Io(error));
                }
            }
        }
    }

    /// Notes whether the end of this link, which was up, looks like a stall of either side.
    pub(super) fn note_stall(&mut self, link: LinkId, party: Party, why: &LinkDown) {
        let (LinkDown::Io(error), Some(connection)) = (why, self.connection(link)) else {
            return;
        };
        let was_silent = self.now >= connection.liveness.received_at + STALL_MIN;
        let has_stalled = match error.kind() {
            ErrorKind::TimedOut => true,
            ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => was_silent,
            _ => false,
        };
        // Clients have no entry among the peers, so they cannot fill this table.
        if has_stalled && !self.datagrams && self.peers.contains_key(&party) {
            self.stalled_at.insert(party, self.now);
            tracing::info!(
                "the link to {party} has stalled, so the next one asks for segments of {SMALL_SEGMENT_BYTES} bytes"
            );
        }
    }

    /// Starts to connect, with small segments if a link to `party` has stalled lately.
    pub(super) fn connect_to(
        &mut self,
        party: Party,
        key: Key,
        addr: SocketAddr,
    ) -> io::Result<()> {
        match self.stalled_at.get(&party) {
            Some(at) if self.now < *at + DIAL_SMALL_FOR => {
                self.driver
                    .connect_with_segments(key, addr, SMALL_SEGMENT_BYTES)
            }
            _ => self.driver.connect(key, addr),
        }
    }
}
