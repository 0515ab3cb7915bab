//! Pages that a node shows to anybody at its address, without keys and without a link.
//!
//! A party that was away may know none of the present keys. So it cannot make a link to learn
//! them. Nothing here is authenticated: the content of a page must prove itself.
//!
//! ```text
//! question   header of kind AskPage, counter: page u32 | offset u32
//!            | zeros [166] | cookie [16] | note
//! answer     header of kind Page, the same counter | length of the page u32 | part of the page
//! ```
//!
//! A question has its cookie where a Hello has it. So over datagrams, too, a node
//! answers only senders who proved their address. The connection counts as a handshake: the same
//! limits bound their number and their time.

pub(crate) mod size_probe;
pub(crate) mod source;

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use crate::config::Transport;
use crate::cookie::COOKIE_BYTES;
use crate::hello::{DATAGRAM_HELLO_BYTES, Directory, HELLO_BYTES, MAGIC};
use crate::packet::{
    DATAGRAM_BYTES_MAX, HEADER_BYTES, Header, PACKET_BYTES_MIN, PacketKind, read_u32, wire_u32,
};
use crate::tcp::segments::{self, SMALL_SEGMENT_BYTES};
use size_probe::PROBE_PAGE;

/// The longest note that a question can bring to the node. Bytes.
pub const NOTE_BYTES_MAX: usize = 768;
/// The longest page that a reader takes. Bytes.
pub const PAGE_BYTES_MAX: usize = 4 << 20;

pub(crate) const QUESTION_BYTES_MAX: usize = DATAGRAM_HELLO_BYTES + NOTE_BYTES_MAX;
const PART_AT: usize = HEADER_BYTES + 4;
/// The longest answer on a stream. A datagram has at most [`PACKET_BYTES_MIN`]. Bytes.
const ANSWER_BYTES_MAX: usize = 64 << 10;
const RETRANSMIT_AFTER: Duration = Duration::from_millis(200);

/// Reads a page of the node at `address`, and brings it `note`. A page that does not exist is
/// empty. This blocks for at most `patience`, whatever the other side does.
///
/// # Errors
/// If the time is over, or if the other side is no node.
pub fn read(
    address: SocketAddr,
    transport: Transport,
    page: u32,
    note: &[u8],
    patience: Duration,
) -> io::Result<Vec<u8>> {
    let mut reader = PageReader::connect(address, transport, patience)?;
    let first = reader.ask(page.into(), note)?;
    reader.read_on(page, first)
}

struct PageReader {
    socket: Socket,
    cookie: [u8; COOKIE_BYTES],
    until: Instant,
    /// The length of the longest datagram that has arrived.
    longest_answer: usize,
}

enum Socket {
    Stream(TcpStream),
    Datagrams(UdpSocket),
}

impl PageReader {
    /// Pages are short and seldom read, so they travel in packets that every path carries.
    fn connect(
        address: SocketAddr,
        transport: Transport,
        patience: Duration,
    ) -> io::Result<PageReader> {
        Self::connect_with_segments(address, transport, Some(SMALL_SEGMENT_BYTES), patience)
    }

    fn connect_with_segments(
        address: SocketAddr,
        transport: Transport,
        segment_bytes_max: Option<u16>,
        patience: Duration,
    ) -> io::Result<PageReader> {
        let until = Instant::now() + patience;
        let socket = match transport {
            Transport::Tcp => {
                let socket = segments::socket(address, segment_bytes_max)?;
                socket.connect_timeout(&address.into(), patience)?;
                Socket::Stream(socket.into())
            }
            Transport::Udp => {
                let any = if address.is_ipv4() {
                    "0.0.0.0:0"
                } else {
                    "[::]:0"
                };
                let socket = UdpSocket::bind(any)?;
                socket.connect(address)?;
                socket.set_read_timeout(Some(RETRANSMIT_AFTER))?;
                Socket::Datagrams(socket)
            }
        };
        Ok(PageReader {
            socket,
            cookie: [0; COOKIE_BYTES],
            until,
            longest_answer: 0,
        })
    }

    /// Reads the rest of a page, after the first `answer`.
    fn read_on(&mut self, page: u32, mut answer: Vec<u8>) -> io::Result<Vec<u8>> {
        let mut content = Vec::new();
        loop {
            let length = read_u32(&answer, HEADER_BYTES) as usize;
            content.extend_from_slice(&answer[PART_AT..]);
            if content.len() == length {
                return Ok(content);
            }
            if answer.len() == PART_AT || content.len() > length || length > PAGE_BYTES_MAX {
                return Err(no_node());
            }
            answer = self.ask(u64::from(page) | (content.len() as u64) << 32, &[])?;
        }
    }

    /// Asks until the answer for this place comes.
    fn ask(&mut self, place: u64, note: &[u8]) -> io::Result<Vec<u8>> {
        let mut is_due = true;
        loop {
            if is_due {
                self.send(&question(place, self.cookie, note))?;
            }
            let Some(packet) = self.receive()? else {
                is_due = true;
                continue;
            };
            let header = Header::read(&packet);
            is_due = match PacketKind::from_code(header.kind) {
                Some(PacketKind::Page) if header.counter == place => return Ok(packet),
                // The answer to a retransmission. Asking again would double all further datagrams.
                Some(PacketKind::Page) => false,
                Some(PacketKind::Cookie) => {
                    let cookie = packet[HEADER_BYTES..].try_into().map_err(|_| no_node())?;
                    std::mem::replace(&mut self.cookie, cookie) != cookie
                }
                _ => return Err(no_node()),
            };
        }
    }

    fn send(&mut self, question: &[u8]) -> io::Result<()> {
        match &mut self.socket {
            Socket::Stream(stream) => {
                stream.set_write_timeout(Some(time_left(self.until)?))?;
                stream.write_all(question)
            }
            Socket::Datagrams(socket) => socket.send(question).map(drop),
        }
    }

    /// The next packet, with at least [`PART_AT`] bytes. None if a datagram may be lost.
    fn receive(&mut self) -> io::Result<Option<Vec<u8>>> {
        time_left(self.until)?;
        match &mut self.socket {
            Socket::Stream(stream) => {
                let mut packet = vec![0; PART_AT];
                fill(stream, &mut packet, self.until)?;
                let length = read_u32(&packet, 0) as usize;
                if !(PART_AT..=ANSWER_BYTES_MAX).contains(&length) {
                    return Err(no_node());
                }
                packet.resize(length, 0);
                fill(stream, &mut packet[PART_AT..], self.until)?;
                Ok(Some(packet))
            }
            Socket::Datagrams(socket) => {
                let mut packet = vec![0; DATAGRAM_BYTES_MAX];
                match socket.recv(&mut packet) {
                    Ok(length) if length < PART_AT => Err(no_node()),
                    Ok(length) => {
                        self.longest_answer = self.longest_answer.max(length);
                        Ok(Some(packet[..length].to_vec()))
                    }
                    Err(error) if is_wait(&error) => Ok(None),
                    Err(error) => Err(error),
                }
            }
        }
    }
}

impl Drop for PageReader {
    fn drop(&mut self) {
        if let Socket::Datagrams(socket) = &self.socket {
            // If this is lost, the node closes the connection after some seconds.
            let _ = socket.send(&Header::new(PacketKind::Close, HEADER_BYTES, 0, MAGIC).to_bytes());
        }
    }
}

/// Whether this packet asks for a page. All protocol versions have the same questions.
pub(crate) fn is_question(packet: &[u8]) -> bool {
    packet.len() >= DATAGRAM_HELLO_BYTES && {
        let header = Header::read(packet);
        let fits = packet.len() <= QUESTION_BYTES_MAX || is_probe(packet);
        header.tag == MAGIC && header.kind == PacketKind::AskPage as u16 && fits
    }
}

fn is_probe(question: &[u8]) -> bool {
    read_u32(question, 8) == PROBE_PAGE
}

/// The note that a question brings.
pub(crate) fn note(question: &[u8]) -> Option<&[u8]> {
    Some(&question[DATAGRAM_HELLO_BYTES..]).filter(|note| !note.is_empty() && !is_probe(question))
}

/// Appends the answer to a question.
pub(crate) fn answer(
    question: &[u8],
    directory: &dyn Directory,
    datagrams: bool,
    out: &mut Vec<u8>,
) {
    if is_probe(question) {
        return size_probe::answer(question, datagrams, out);
    }
    let (page, offset) = (read_u32(question, 8), read_u32(question, 12) as usize);
    let content = directory.page(page).unwrap_or_default();
    let room = if datagrams {
        PACKET_BYTES_MIN
    } else {
        ANSWER_BYTES_MAX
    } - PART_AT;
    let rest = content.get(offset..).unwrap_or_default();
    let part = &rest[..rest.len().min(room)];
    let place = Header::read(question).counter;
    let header = Header::new(PacketKind::Page, PART_AT + part.len(), place, MAGIC);
    out.extend_from_slice(&header.to_bytes());
    out.extend_from_slice(&wire_u32(content.len()).to_le_bytes());
    out.extend_from_slice(part);
}

fn question(place: u64, cookie: [u8; COOKIE_BYTES], note: &[u8]) -> Vec<u8> {
    let length = DATAGRAM_HELLO_BYTES + note.len();
    let header = Header::new(PacketKind::AskPage, length, place, MAGIC);
    let zeros = [0; HELLO_BYTES - HEADER_BYTES];
    [&header.to_bytes()[..], &zeros, &cookie, note].concat()
}

/// Like `read_exact`, but a peer that sends byte by byte cannot stretch the time.
fn fill(stream: &mut TcpStream, mut buffer: &mut [u8], until: Instant) -> io::Result<()> {
    while !buffer.is_empty() {
        stream.set_read_timeout(Some(time_left(until)?))?;
        match stream.read(buffer) {
            Ok(0) => return Err(no_node()),
            Ok(count) => buffer = &mut buffer[count..],
            Err(error) if is_wait(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn is_wait(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted
    )
}

fn time_left(until: Instant) -> io::Result<Duration> {
    let left = until.saturating_duration_since(Instant::now());
    if left.is_zero() {
        return Err(io::Error::new(io::ErrorKind::TimedOut, "no answer in time"));
    }
    Ok(left)
}

fn no_node() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "it does not answer as a node of twostep does",
    )
}

#[cfg(test)]
mod tests {
    use twostep_crypto::Party;

    use super::*;

    #[test]
    fn the_bytes_of_question_and_answer_are_pinned() {
        let asked = question(7 | 2 << 32, [9; 16], b"hi");
        let head = [216, 0, 0, 0, 3, 0, 9, 0, 7, 0, 0, 0, 2, 0, 0, 0];
        assert_eq!(
            asked,
            [&head[..], &MAGIC, &[0; 166], &[9; 16], b"hi"].concat()
        );
        let mut answered = Vec::new();
        answer(&asked, &|_: Party| None, true, &mut answered);
        let head = [36, 0, 0, 0, 3, 0, 10, 0, 7, 0, 0, 0, 2, 0, 0, 0];
        assert_eq!(answered, [&head[..], &MAGIC, &[0; 4]].concat());
    }
}
