//! The bodies of format 2.
//!
//! ```text
//! body      count u32 | bundle …
//! bundle    content length u32 | kind u8 | authenticator length u16 | content | authenticator
//! content   client [16] | count u16 | request …
//! request   is open u8 | session decree u64 | session index u32 | seq u64 | length u32 | operation
//! ```

use twostep_crypto::{Context, Scope};

use crate::types::{ClientId, Decree, Digest, Seq, SessionId};

#[derive(Clone, Copy)]
pub struct Request<'a> {
    pub client: ClientId,
    pub is_open: bool,
    pub session: SessionId,
    pub seq: Seq,
    pub operation: &'a [u8],
}

/// The requests of a body, in their order. None if it is malformed.
pub fn all(body: &[u8]) -> Option<Vec<Request<'_>>> {
    let mut requests = Vec::new();
    for content in contents(body)? {
        let mut content = Bytes(content);
        let client = ClientId(content.array()?);
        for _ in 0..content.u16()? {
            let (is_open, session, seq) =
                (content.u8()? == 1, content.session()?, Seq(content.u64()?));
            let len = content.u32()? as usize;
            let operation = content.take(len)?;
            requests.push(Request {
                client,
                is_open,
                session,
                seq,
                operation,
            });
        }
    }
    Some(requests)
}

/// The value for which acceptors voted. None if the body is malformed.
pub fn value(body: &[u8], scope: &Scope) -> Option<Digest> {
    let mut hasher = scope.hasher(Context::Value);
    for content in contents(body)? {
        hasher.update(&scope.digest(Context::Bundle, content).0);
    }
    Some(hasher.finish())
}

fn contents(body: &[u8]) -> Option<Vec<&[u8]>> {
    let mut body = Bytes(body);
    let count = body.u32()?;
    let next = |_| {
        let (len, _kind, authenticator) = (body.u32()?, body.u8()?, body.u16()?);
        let content = body.take(len as usize)?;
        body.take(authenticator.into()).map(|_| content)
    };
    (0..count).map(next).collect()
}

/// Bytes that are not read yet. Numbers are little endian.
pub struct Bytes<'a>(pub &'a [u8]);

impl<'a> Bytes<'a> {
    pub fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        self.0.split_off(..len)
    }

    pub fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    pub fn u8(&mut self) -> Option<u8> {
        self.array().map(u8::from_le_bytes)
    }

    pub fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_le_bytes)
    }

    pub fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    pub fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    pub fn session(&mut self) -> Option<SessionId> {
        let (decree, index) = (Decree(self.u64()?), self.u32()?);
        Some(SessionId { decree, index })
    }
}
