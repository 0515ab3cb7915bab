//! A client's socket with its buffers. An idle one has none.

use std::io::{self, ErrorKind};
use std::time::Duration;

use tokio::io::Interest;
use tokio::net::TcpStream;

const READ_BYTES: usize = 32 << 10;
/// Some clients read only after they have sent a whole pipeline. Above this many unread bytes, the
/// gateway executes nothing more for them.
const UNSENT_BYTES_MAX: usize = 8 << 20;
/// Then it closes the connection if the client reads nothing for this long.
const PATIENCE: Duration = Duration::from_secs(30);

pub struct Socket {
    stream: TcpStream,
    pub unsent: Vec<u8>,
}

impl Socket {
    pub fn new(stream: TcpStream) -> Socket {
        // This fails only if the connection has ended.
        let _ = stream.set_nodelay(true);
        Socket {
            stream,
            unsent: Vec::new(),
        }
    }

    /// Appends the next bytes to `input`, and sends replies meanwhile. False at the end.
    pub async fn receive(&mut self, input: &mut Vec<u8>) -> io::Result<bool> {
        // A client that never pauses must not starve the others.
        tokio::task::consume_budget().await;
        loop {
            self.try_send()?;
            let interest = if self.unsent.is_empty() {
                Interest::READABLE
            } else {
                Interest::READABLE | Interest::WRITABLE
            };
            self.stream.ready(interest).await?;
            let mut buffer = [0; READ_BYTES];
            match self.stream.try_read(&mut buffer) {
                Ok(count) => {
                    input.extend_from_slice(&buffer[..count]);
                    return Ok(count > 0);
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
    }

    pub async fn wait_for_room(&mut self) -> io::Result<()> {
        self.send_down_to(UNSENT_BYTES_MAX).await
    }

    pub async fn send_down_to(&mut self, bytes: usize) -> io::Result<()> {
        while self.unsent.len() > bytes {
            tokio::time::timeout(PATIENCE, self.stream.writable()).await??;
            self.try_send()?;
        }
        Ok(())
    }

    fn try_send(&mut self) -> io::Result<()> {
        if self.unsent.is_empty() {
            return Ok(());
        }
        match self.stream.try_write(&self.unsent) {
            Ok(count) if count == self.unsent.len() => self.unsent = Vec::new(),
            Ok(count) => drop(self.unsent.drain(..count)),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
