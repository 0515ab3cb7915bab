//! Reads the pages of a node that may have several addresses.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use super::PageReader;
use crate::address::Address;
use crate::config::Transport;
use crate::race::first_to_answer;

pub struct PageSource {
    /// The one that answered last is the first, so only the first page waits for a dead address.
    addresses: Vec<SocketAddr>,
    transport: Transport,
}

impl PageSource {
    /// This blocks while the name server is asked.
    pub fn resolve(address: &Address, transport: Transport) -> io::Result<PageSource> {
        Ok(PageSource {
            addresses: address.resolve()?,
            transport,
        })
    }

    /// The address that answered last, or else the one that the system prefers.
    pub fn address(&self) -> SocketAddr {
        self.addresses[0]
    }

    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// As [`read`](super::read), with `patience` for each address. Only the first address that
    /// answers is asked for the rest of a long page.
    pub fn read(&mut self, page: u32, note: &[u8], patience: Duration) -> io::Result<Vec<u8>> {
        let (transport, note) = (self.transport, note.to_vec());
        let (answered, mut reader, first) = first_to_answer(self.addresses.clone(), move |at| {
            let mut reader = PageReader::connect(at, transport, patience)?;
            let first = reader.ask(page.into(), &note)?;
            Ok((at, reader, first))
        })?;
        self.addresses.sort_by_key(|at| *at != answered);
        reader.read_on(page, first)
    }
}
