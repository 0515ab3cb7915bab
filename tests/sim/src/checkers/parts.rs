//! Puts operations in parts together, for the oracle of [`super::history`].

use std::collections::BTreeMap;

use twostep_engine::message::part::Part;
use twostep_engine::types::SessionId;

/// An operation is dropped after a minute without a part. Nanoseconds.
const IDLE_MAX_NS: u64 = 60_000_000_000;

/// By session: the agreed time of the newest part, and the bytes so far.
#[derive(Debug, Default)]
pub struct OpenOperations(BTreeMap<SessionId, (u64, Vec<u8>)>);

impl OpenOperations {
    /// Adds a new part. Returns the operation if it is whole now, and else no bytes. None if the part does not fit.
    pub fn add(&mut self, session: SessionId, now: u64, request: &[u8]) -> Option<Vec<u8>> {
        let open = self
            .0
            .remove(&session)
            .filter(|(at, _)| now < at + IDLE_MAX_NS);
        let (_, mut bytes) = open.unwrap_or_default();
        let part = Part::parse(request).filter(|part| part.offset as usize == bytes.len())?;
        bytes.extend_from_slice(part.bytes);
        if part.is_last {
            return Some(bytes);
        }
        self.0.insert(session, (now, bytes));
        Some(Vec::new())
    }
}
