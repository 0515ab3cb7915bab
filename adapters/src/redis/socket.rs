//! A client's socket with its buffers. An idle one has none.

use std::io::{self, ErrorKind};
use std::time::Duration;

use rustix::net::Shutdown;
use tokio::io::Interest;
use tokio::net::TcpStream;

use super::unsent::Unsent;
use crate::peer::{OpenPeer, STALLED_AFTER};

const READ_BYTES: usize = 32 << 10;
const LINGER: Duration = Duration::from_secs(2);

pub struct Socket {
    peer: OpenPeer,
    pub unsent: Unsent,
}

impl Socket {
    /// Some clients read only after they have sent a whole pipeline. Above this many unread bytes, the
    /// gateway executes nothing more for them.
    pub const UNSENT_BYTES_MAX: usize = 8 << 20;

    pub fn new(peer: OpenPeer) -> Socket {
        Socket {
            peer,
            unsent: Unsent::default(),
        }
    }

    /// Appends the next bytes to `input`, and sends replies meanwhile. False at the end. It also
    /// returns once long replies have left, so that the caller knows that it holds less.
    pub async fn receive(&mut self, input: &mut Vec<u8>) -> io::Result<bool> {
        // A client that never pauses must not starve the others.
        tokio::task::consume_budget().await;
        loop {
            let was_long = self.unsent.capacity() > READ_BYTES / 2;
            self.try_send()?;
            if was_long && self.unsent.is_empty() {
                return Ok(true);
            }
            let interest = if self.unsent.is_empty() {
                Interest::READABLE
            } else {
                Interest::READABLE | Interest::WRITABLE
            };
            self.stream().ready(interest).await?;
            let mut buffer = [0; READ_BYTES];
            match self.stream().try_read(&mut buffer) {
                Ok(count) => {
                    input.extend_from_slice(&buffer[..count]);
                    return Ok(count > 0);
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
    }

    pub async fn send_down_to(&mut self, bytes: usize) -> io::Result<()> {
        while self.unsent.len() > bytes {
            match tokio::time::timeout(STALLED_AFTER, self.stream().writable()).await {
                Ok(writable) => writable?,
                Err(_) => self.break_deadlock()?,
            }
            self.try_send()?;
        }
        Ok(())
    }

    /// A client that reads only after it has sent its whole pipeline would wait for the gateway,
    /// while the gateway waits for it.
    fn break_deadlock(&self) -> io::Result<()> {
        if let Some(stall) = self.peer.0.stall()
            && rustix::io::ioctl_fionread(self.stream())? >= READ_BYTES as u64
        {
            let why = "its further commands need the room of its replies; send shorter pipelines";
            self.peer.0.evict(stall, why);
            return Err(ErrorKind::TimedOut.into());
        }
        Ok(())
    }

    /// Unread input would reset the connection, and the client would miss the last error.
    pub async fn close(mut self) -> io::Result<()> {
        let discard = async {
            rustix::net::shutdown(self.stream(), Shutdown::Write)?;
            while self.receive(&mut Vec::new()).await? {}
            Ok(())
        };
        tokio::time::timeout(LINGER, discard).await?
    }

    pub fn try_send(&mut self) -> io::Result<()> {
        match self
            .unsent
            .drain(|bytes| self.peer.0.stream().try_write(bytes))
        {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(()),
            other => other,
        }
    }

    fn stream(&self) -> &TcpStream {
        self.peer.0.stream()
    }
}
