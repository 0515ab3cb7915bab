//! How a client turns records into calls, and when it compresses them (`engine/docs/records.md`).

pub(crate) mod compression_choice;
pub(crate) mod content;
pub(crate) mod draft;
pub(crate) mod json;
pub(crate) mod permission;
