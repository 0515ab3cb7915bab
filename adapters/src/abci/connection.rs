//! One socket to the application: protobuf messages, each behind its length as a varint.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::str::FromStr;
use std::time::{Duration, Instant};

use prost::Message;
use prost::bytes::{Buf, Bytes, BytesMut};
use rustix::net::sockopt::{self, Timeout};
use rustix::net::{RecvFlags, recv};
use tendermint_proto::v0_38::abci::{Request, RequestFlush, Response, request, response};
use tracing::warn;
use twostep_engine::__private::first_to_answer;
use twostep_engine::node::Stall;

use super::error::{AbciError, OptionsError};

/// The limit of CometBFT. Bytes.
pub const MESSAGE_BYTES_MAX: usize = 100 << 20;
const VARINT_BYTES_MAX: usize = 10;
/// How often a node that waits looks whether it ends.
pub const POLL_EVERY: Duration = Duration::from_millis(100);
/// After this time the status says that the node waits.
const SLOW_AFTER: Duration = Duration::from_secs(1);
/// A node that ends waits this long for the application to finish its block.
const FINISHES_WITHIN: Duration = Duration::from_secs(60);
/// The time between two TCP keep-alive probes.
const PROBE_EVERY: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub enum Address {
    Tcp(String),
    Unix(String),
}

impl FromStr for Address {
    type Err = OptionsError;

    fn from_str(url: &str) -> Result<Address, OptionsError> {
        let has_port = |address: &str| {
            address
                .rsplit_once(':')
                .is_some_and(|(_, port)| port.parse::<u16>().is_ok())
        };
        match url.split_once("://") {
            Some(("tcp", address)) if has_port(address) => Ok(Address::Tcp(address.to_owned())),
            Some(("unix", path)) if !path.is_empty() => Ok(Address::Unix(path.to_owned())),
            _ => Err(OptionsError::Address(url.to_owned())),
        }
    }
}

trait Stream: Read + Write + AsFd + Send {}
impl<T: Read + Write + AsFd + Send> Stream for T {}

pub struct Connection {
    stream: Box<dyn Stream>,
    buffer: Vec<u8>,
    received: BytesMut,
    stall: Stall,
    /// How long an exchange may take.
    patience: Duration,
    /// Whether the status does not say that it waits.
    is_quiet: bool,
    /// The application's port, if that is one of this machine.
    pub local_port: Option<u16>,
    /// Whether the present request is FinalizeBlock or Commit.
    is_in_block: bool,
    /// Since then the end of the node waits for a block.
    delays_end_since: Option<Instant>,
}

impl Connection {
    pub fn open(address: &Address, stall: &Stall, patience: Duration) -> io::Result<Connection> {
        let mut local_port = None;
        let stream: Box<dyn Stream> = match address {
            Address::Unix(path) => Box::new(UnixStream::connect(path)?),
            Address::Tcp(address) => {
                let connect = |at| TcpStream::connect_timeout(&at, SLOW_AFTER);
                let stream = first_to_answer(address.to_socket_addrs()?.collect(), connect)?;
                let (own, peer) = (stream.local_addr()?.ip(), stream.peer_addr()?);
                local_port = (peer.ip().is_loopback() || peer.ip() == own).then_some(peer.port());
                stream.set_nodelay(true)?;
                // A block has no time-out, so only this notices a machine that is gone.
                sockopt::set_socket_keepalive(&stream, true)?;
                sockopt::set_tcp_keepidle(&stream, PROBE_EVERY)?;
                sockopt::set_tcp_keepintvl(&stream, PROBE_EVERY)?;
                Box::new(stream)
            }
        };
        for direction in [Timeout::Recv, Timeout::Send] {
            sockopt::set_socket_timeout(&stream, direction, Some(POLL_EVERY))?;
        }
        Ok(Connection {
            stream,
            buffer: vec![0; 64 << 10],
            received: BytesMut::new(),
            stall: stall.clone(),
            patience,
            is_quiet: false,
            local_port,
            is_in_block: false,
            delays_end_since: None,
        })
    }

    /// For requests that no block waits for.
    pub fn quiet(self) -> Connection {
        Connection {
            is_quiet: true,
            ..self
        }
    }

    /// Between exchanges, an open connection has nothing to read.
    pub fn is_open(&self) -> bool {
        recv(
            &self.stream,
            &mut [0],
            RecvFlags::PEEK | RecvFlags::DONTWAIT,
        ) == Err(rustix::io::Errno::AGAIN)
    }

    pub fn has_delayed_end(&self) -> bool {
        self.delays_end_since.is_some()
    }

    pub fn exchange(&mut self, request: request::Value) -> Result<response::Value, AbciError> {
        Ok(self.exchange_all(vec![request])?.remove(0))
    }

    /// Sends requests and a Flush in one piece, and reads all responses. All requests but the last must fit
    /// into the buffer of the socket. After an error the connection is useless.
    pub fn exchange_all(
        &mut self,
        requests: Vec<request::Value>,
    ) -> Result<Vec<response::Value>, AbciError> {
        self.exchange_with(requests, decode)
    }

    /// The same with another reader of each encoded `Response`.
    pub fn exchange_with<T>(
        &mut self,
        requests: Vec<request::Value>,
        read: impl Fn(Bytes) -> Result<T, AbciError>,
    ) -> Result<Vec<T>, AbciError> {
        self.is_in_block = matches!(
            requests[..],
            [request::Value::FinalizeBlock(_) | request::Value::Commit(_)]
        );
        let (count, mut frames) = (requests.len(), Vec::new());
        for value in requests
            .into_iter()
            .chain([request::Value::Flush(RequestFlush {})])
        {
            Request { value: Some(value) }
                .encode_length_delimited(&mut frames)
                .expect("a vector grows");
        }
        let (begun, mut sent) = (Instant::now(), 0);
        while sent < frames.len() {
            let written = self.stream.write(&frames[sent..]);
            sent += self.progress(written, begun)?;
        }
        let response = |_| read(self.receive()?);
        let responses = (0..count).map(response).collect::<Result<_, _>>()?;
        match decode(self.receive()?)? {
            response::Value::Flush(_) => Ok(responses),
            _ => Err(AbciError::Nonsense("it does not answer Flush".to_owned())),
        }
    }

    fn receive(&mut self) -> Result<Bytes, AbciError> {
        let mut begun = None;
        loop {
            let mut body = &self.received[..];
            match prost::decode_length_delimiter(&mut body) {
                Ok(length) if length <= body.len() => {
                    self.received.advance(self.received.len() - body.len());
                    return Ok(self.received.split_to(length).freeze());
                }
                Ok(length) if length > MESSAGE_BYTES_MAX => return Err(nonsense()),
                Err(_) if self.received.len() >= VARINT_BYTES_MAX => return Err(nonsense()),
                Ok(length) => self.received.reserve(length - body.len()),
                Err(_) => {}
            }
            let begun = *begun.get_or_insert_with(Instant::now);
            // Many applications hold back a second small write until the first one is acknowledged,
            // which would take 40 ms. A Unix socket refuses this option.
            #[cfg(target_os = "linux")]
            let _ = sockopt::set_tcp_quickack(&self.stream, true);
            let read = self.stream.read(&mut self.buffer);
            let count = self.progress(read, begun)?;
            self.received.extend_from_slice(&self.buffer[..count]);
        }
    }

    /// An application that holds half of a block would need a restart.
    fn delays_end(&mut self) -> bool {
        let begin = || {
            let seconds = FINISHES_WITHIN.as_secs();
            warn!("the node ends once the application has committed its block, or in {seconds} s");
            Instant::now()
        };
        self.is_in_block
            && self.delays_end_since.get_or_insert_with(begin).elapsed() < FINISHES_WITHIN
    }

    /// How many bytes a read or write moved, if the node may go on waiting.
    fn progress(&mut self, moved: io::Result<usize>, begun: Instant) -> Result<usize, AbciError> {
        let waited = begun.elapsed();
        if waited > SLOW_AFTER {
            if self.stall.is_interrupted() && !self.delays_end() {
                return Err(AbciError::Interrupted);
            }
            if !self.is_quiet {
                let reason = format!(
                    "the application has not answered for {} s",
                    waited.as_secs()
                );
                self.stall.replace(Some(reason));
            }
        }
        match moved {
            _ if waited > self.patience => Err(AbciError::Timeout),
            Ok(0) => Err(AbciError::closed()),
            Err(error)
                if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) =>
            {
                Ok(0)
            }
            moved => Ok(moved?),
        }
    }
}

fn nonsense() -> AbciError {
    AbciError::Nonsense("it sent bytes that are not a response".to_owned())
}

/// An exception is an error.
pub fn decode(response: Bytes) -> Result<response::Value, AbciError> {
    match Response::decode(response).ok().and_then(|it| it.value) {
        Some(response::Value::Exception(exception)) => {
            Err(AbciError::Exception(format!("{:.400}", exception.error)))
        }
        value => value.ok_or_else(nonsense),
    }
}
