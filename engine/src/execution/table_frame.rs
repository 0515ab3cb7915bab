//! The tables of protocol version 5 and later in a snapshot: `FRAME_PREFIX | TableFrame`, in
//! postcard's format.
//!
//! A new table needs only a variant at the end, and a line in `OpenTransactions::feed`.

use std::io;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::history::Entry;
use super::members::MembersFrame;
use super::offsets::Offsets;
use super::producers::IdFrame;
use super::retention::grace::Grace;
use super::retention::groups::GroupFrame;
use super::retention::wire::ConsumerId;
use super::settings::AgreedSettings;
use super::usage::UsageFrame;
use crate::serialization::malformed_frame;

/// Clients of earlier releases skip such a frame, as they skip those of producers.
pub(super) const FRAME_PREFIX: [u8; 33] = {
    let mut prefix = super::producers::FRAME_PREFIX;
    prefix[31] = 0xfd;
    prefix
};

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum TableFrame {
    Usage(UsageFrame),
    /// Absent while all settings have their defaults.
    Settings(AgreedSettings),
    Members(MembersFrame),
    History(Arc<Entry>),
    Grace(ConsumerId, Grace),
    Offsets(Offsets),
    Id(IdFrame),
    Group(GroupFrame),
}

impl TableFrame {
    pub fn write(&self, frame: &mut Vec<u8>) -> io::Result<()> {
        frame.extend_from_slice(&FRAME_PREFIX);
        postcard::to_extend(self, frame).map_err(io::Error::other)
    }

    /// Reads what follows the prefix. Returns None for a table of a later protocol version. Only
    /// clients get that far, and they need no tables: nodes and mirrors refuse the version.
    pub fn parse(bytes: &[u8]) -> io::Result<Option<TableFrame>> {
        const KNOWN_TABLES: u8 = 8;
        if bytes.first().is_some_and(|table| *table >= KNOWN_TABLES) {
            return Ok(None);
        }
        postcard::from_bytes(bytes)
            .map(Some)
            .map_err(malformed_frame)
    }
}
