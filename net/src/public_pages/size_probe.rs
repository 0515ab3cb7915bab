//! Shows whether large packets reach a node and come back, for `twostep doctor`.
//!
//! A *probe* asks for the page [`PROBE_PAGE`]. Its offset is the length that the answer should have.
//! Over datagrams a probe may be as long as any packet, and its answer is never longer than it.
//! Releases up to 0.4.0 answer a short probe with an empty page, and ignore a long one.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::{ANSWER_BYTES_MAX, PART_AT, PageReader, question};
use crate::config::{Carrier, Transport};
use crate::hello::{DATAGRAM_HELLO_BYTES, MAGIC};
use crate::packet::{Header, PacketKind, read_u32};
use crate::tcp::segments::STALL_MIN;

/// The engine numbers its pages from both ends of the range.
pub(super) const PROBE_PAGE: u32 = 1 << 31;
/// More than a jumbo frame holds, so the first segment of this many bytes is full.
const STREAM_PROBE_BYTES: usize = 10_000;
/// Large datagrams count as dropped after they have failed in this many rounds.
const ROUNDS: usize = 8;
/// A node ends the connection of a reader after 5 s.
const PATIENCE: Duration = Duration::from_secs(4);

/// What happens to the largest packets of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LargePackets {
    Arrive,
    /// In at least one direction, while small ones arrive.
    AreDropped,
    /// The node is of a release that does not answer probes.
    Unknown,
}

/// Probes the path to the node at `address`. This blocks, and each answer may take 4 s.
///
/// # Errors
/// If small packets get no answer either.
pub fn probe_large_packets(address: SocketAddr, carrier: Carrier) -> io::Result<LargePackets> {
    let transport = carrier.transport;
    let mut reader = PageReader::connect_with_segments(address, transport, None, PATIENCE)?;
    if transport == Transport::Udp {
        return probe_datagrams(&mut reader, carrier.mtu);
    }
    let began = Instant::now();
    match probe_stream(&mut reader) {
        // A stall ends with our time-out or with the node's reset. If the same bytes pass in small
        // segments, their size is the cause.
        Err(_) if began.elapsed() >= STALL_MIN => {
            probe_stream(&mut PageReader::connect(address, transport, PATIENCE)?)?;
            Ok(LargePackets::AreDropped)
        }
        found => found,
    }
}

/// Appends the answer to a probe.
pub(super) fn answer(probe: &[u8], datagrams: bool, out: &mut Vec<u8>) {
    let most = if datagrams {
        probe.len()
    } else {
        ANSWER_BYTES_MAX
    };
    let length = (read_u32(probe, 12) as usize).clamp(PART_AT, most);
    let header = Header::new(PacketKind::Page, length, Header::read(probe).counter, MAGIC);
    let end = out.len() + length;
    out.extend_from_slice(&header.to_bytes());
    out.resize(end, 0);
}

/// Sends a full segment of questions. The answer to the first one fills a segment, too.
fn probe_stream(reader: &mut PageReader) -> io::Result<LargePackets> {
    let ask = |answer_bytes| question(place(answer_bytes), reader.cookie, &[]);
    let filler = ask(PART_AT).repeat(STREAM_PROBE_BYTES / DATAGRAM_HELLO_BYTES);
    let questions = [ask(STREAM_PROBE_BYTES), filler].concat();
    reader.send(&questions)?;
    Ok(match reader.receive()? {
        Some(answer) if answer.len() == STREAM_PROBE_BYTES => LargePackets::Arrive,
        _ => LargePackets::Unknown,
    })
}

/// In each round a large probe leaves, and then a small one is asked until it is answered.
fn probe_datagrams(reader: &mut PageReader, mtu: usize) -> io::Result<LargePackets> {
    // This also fetches the cookie.
    if reader.ask(place(PART_AT + 1), &[])?.len() == PART_AT {
        return Ok(LargePackets::Unknown);
    }
    let padding = vec![0; mtu - DATAGRAM_HELLO_BYTES];
    for round in 1..=ROUNDS {
        reader.until = Instant::now() + PATIENCE;
        reader.send(&question(place(mtu), reader.cookie, &padding))?;
        // Its own place tells this round's answer from a late one.
        reader.ask(place(PART_AT + 1 + round), &[])?;
        if reader.longest_answer == mtu {
            return Ok(LargePackets::Arrive);
        }
    }
    Ok(LargePackets::AreDropped)
}

fn place(answer_bytes: usize) -> u64 {
    u64::from(PROBE_PAGE) | (answer_bytes as u64) << 32
}

#[cfg(test)]
mod tests {
    use twostep_crypto::Party;

    use super::*;
    use crate::public_pages::{self, is_question, note};

    #[test]
    fn the_answer_to_a_probe_is_bounded_and_no_datagram_is_amplified() {
        let most = u32::MAX as usize;
        for (padding, wanted, datagrams, expected) in [
            (0, most, true, 214),
            (1258, most, true, 1472),
            (1258, 100, true, 100),
            (0, 0, true, PART_AT),
            (0, most, false, ANSWER_BYTES_MAX),
        ] {
            let probe = question(place(wanted), [0; 16], &vec![0; padding]);
            assert_eq!(probe[8..12], [0, 0, 0, 128]);
            assert!(is_question(&probe) && note(&probe).is_none());
            let mut answer = Vec::new();
            public_pages::answer(&probe, &|_: Party| None, datagrams, &mut answer);
            assert_eq!(answer.len(), expected);
            assert_eq!(Header::read(&answer).length as usize, expected);
        }
        assert!(!is_question(&question(1, [0; 16], &[0; 1258])));
    }
}
