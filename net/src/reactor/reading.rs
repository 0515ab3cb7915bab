//! Reads one link, opens its packets, and delivers their messages.
//!
//! Small packets are read into the loop's scratch buffer, and opened there. The payloads of large
//! ones go from the socket into buffers of the pool (`large_packet`). So the first read of a link is
//! short: it shows which kind comes.

use std::io;

use twostep_crypto::Party;

use super::{Service, report_downs};
use crate::large_packet::{Content, LARGE_BYTES_MIN};
use crate::link::{LinkId, Reassembled, Step};
use crate::net::Net;
use crate::packet::{FRAGMENT_HEADER_BYTES, Frame, HEADER_BYTES, LIST_BYTES_MAX};
use crate::pool::Body;

pub(super) const READ_BYTES_MAX: usize = 256 * 1024;
/// A read of a payload goes on for this many bytes: up to the payload of the next packet.
const BEHIND_PAYLOAD_BYTES: usize = LIST_BYTES_MAX + HEADER_BYTES + FRAGMENT_HEADER_BYTES;

/// Reads `link` until it is empty or has used its share of the turn.
pub(super) fn read(net: &mut Net, scratch: &mut [u8], service: &mut dyn Service, link: LinkId) {
    let mut share = net.limits().read_bytes_per_turn;
    let mut wanted = LARGE_BYTES_MIN;
    net.unmark_readable(link);
    loop {
        let Some(connection) = net.connection_mut(link) else {
            return;
        };
        if connection.paused.is_some() {
            return;
        }
        let (held, read_closed) = (connection.rest.len(), connection.read_closed);
        if std::mem::take(&mut connection.unopened) {
            scratch[..held].copy_from_slice(&connection.rest);
            connection.rest.clear();
            open(net, service, link, &mut scratch[..held]);
            continue;
        }
        let payload = connection.link.payload_room().len();
        let room = match payload {
            0 if connection.link.receives_in_parts() => wanted,
            0 => READ_BYTES_MAX,
            _ => BEHIND_PAYLOAD_BYTES,
        };
        let room = room.min(scratch.len() - held);
        // Small messages that fill a read are many.
        wanted = (room * 8).clamp(LARGE_BYTES_MIN, READ_BYTES_MAX);
        let count = match net.read(link, &mut scratch[held..held + room]) {
            Ok(0) => return net.ended(link),
            Ok(count) => count,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
            Err(error) => return net.read_failed(link, error),
        };
        if let Some(connection) = net.connection_mut(link) {
            scratch[..held].copy_from_slice(&connection.rest);
            connection.rest.clear();
        }
        let end = held + count.saturating_sub(payload);
        open(net, service, link, &mut scratch[..end]);
        if count < payload + room && !read_closed {
            // A short read has emptied the socket. New bytes will raise an event.
            return;
        }
        share = share.saturating_sub(count);
        if share == 0 || !service.takes_messages() {
            return net.mark_readable(link, read_closed);
        }
    }
}

/// Opens each packet in `bytes`, delivers its messages, and keeps an incomplete packet.
fn open(net: &mut Net, service: &mut dyn Service, link: LinkId, bytes: &mut [u8]) {
    let mut at = 0;
    while let Some(step) = net.step(link, &mut bytes[at..]) {
        let goes_on = match step {
            Step::Incomplete => {
                if let Some(connection) = net.connection_mut(link) {
                    connection.rest.extend_from_slice(&bytes[at..]);
                }
                return;
            }
            Step::Handshake(length) | Step::Done(length) | Step::Stray(length) => {
                at += length;
                continue;
            }
            Step::Up(length) => {
                at += length;
                if let Some(party) = net.came_up(link) {
                    report_downs(net, service);
                    service.link_up(net, link, party);
                }
                continue;
            }
            Step::Data(length, frames) => {
                at += length;
                deliver_all(net, service, link, frames.map(Content::Frame))
            }
            Step::Large(length, packet) => {
                at += length;
                let goes_on = deliver_all(net, service, link, packet.contents());
                if let Some(connection) = net.connection_mut(link) {
                    connection.link.reuse(packet);
                }
                goes_on
            }
            Step::Partial | Step::RefusedUs(_) | Step::Closed => return,
        };
        if !goes_on {
            let connection = net.connection_mut(link);
            if let Some(connection) = connection.filter(|connection| connection.is_up()) {
                connection.rest.extend_from_slice(&bytes[at..]);
                connection.unopened = true;
            }
            return;
        }
    }
}

/// Delivers the messages of one packet. Returns false if the link was paused or has ended.
fn deliver_all<'a>(
    net: &mut Net,
    service: &mut dyn Service,
    link: LinkId,
    contents: impl Iterator<Item = Content<'a>>,
) -> bool {
    let Some(party) = net.peer(link).map(|peer| peer.party) else {
        return false;
    };
    let mut paused = false;
    for content in contents {
        let mut deliver = |net: &mut Net, bytes: &[u8], body: Option<&Body>| {
            if !paused {
                deliver(net, service, (link, party), bytes, body);
            }
        };
        match content {
            Content::Frame(Frame::Whole(message)) => deliver(net, message, None),
            Content::Message(body) => deliver(net, &body, Some(&body)),
            Content::Frame(Frame::Fragment(fragment)) => match net.reassemble(link, &fragment) {
                Some(Reassembled::Stream(body)) => deliver(net, &body, Some(&body)),
                Some(Reassembled::Datagrams(message)) => {
                    deliver(net, &message, None);
                    if let Some(connection) = net.connection_mut(link) {
                        connection.link.give_back(message);
                    }
                }
                None => {}
            },
        }
        match net.connection(link) {
            Some(connection) if connection.is_up() => paused = connection.paused.is_some(),
            _ => return false,
        }
    }
    !paused
}

/// `body`: the same bytes, if they have a buffer of their own.
fn deliver(
    net: &mut Net,
    service: &mut dyn Service,
    (link, party): (LinkId, Party),
    bytes: &[u8],
    body: Option<&Body>,
) {
    for _ in 0..net.deliveries_now(link, party, bytes) {
        if net.is_up(link) {
            net.counters.messages_in += 1;
            match body {
                Some(body) => service.large_message(net, link, party, body),
                None => service.message(net, link, party, bytes),
            }
        }
    }
}
