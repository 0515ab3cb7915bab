//! The names of requests. Questions about requests carry these instead of the operations.

use crate::types::{ClientId, Seq, SessionId};

/// The length of one name: decree and index of the session, number of the request. Little endian.
pub const NAME_BYTES: usize = 8 + 4 + 8;
/// The most names in one message: those that a proposer remembers of one client.
pub const NAMES_MAX: usize = 64;

/// The names of some requests of one client, in the receive buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestNames<'a> {
    pub client: ClientId,
    names: &'a [u8],
}

impl<'a> RequestNames<'a> {
    /// Takes encoded names; none if the length is no multiple of [`NAME_BYTES`].
    pub fn new(client: ClientId, names: &'a [u8]) -> Option<RequestNames<'a>> {
        names
            .len()
            .is_multiple_of(NAME_BYTES)
            .then_some(RequestNames { client, names })
    }

    /// Appends a name. The name of an Open is its [`SessionId::opening`] and its nonce.
    pub fn write(session: SessionId, seq: Seq, out: &mut Vec<u8>) {
        out.extend_from_slice(&session.decree.0.to_le_bytes());
        out.extend_from_slice(&session.index.to_le_bytes());
        out.extend_from_slice(&seq.0.to_le_bytes());
    }

    pub fn len(&self) -> usize {
        self.names.len() / NAME_BYTES
    }

    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    pub fn bytes(&self) -> &'a [u8] {
        self.names
    }

    pub fn iter(&self) -> impl Iterator<Item = (SessionId, Seq)> + use<'a> {
        let names = self.names.as_chunks::<NAME_BYTES>().0.iter();
        names.map(|name| {
            let (decree, rest) = name.split_first_chunk().expect("20 bytes");
            let (index, rest) = rest.split_first_chunk().expect("12 bytes");
            let (seq, _) = rest.split_first_chunk().expect("8 bytes");
            let session = SessionId::new(u64::from_le_bytes(*decree), u32::from_le_bytes(*index));
            (session, Seq(u64::from_le_bytes(*seq)))
        })
    }
}
