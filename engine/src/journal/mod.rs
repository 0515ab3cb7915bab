//! The journal of a node: what it must remember after a restart (protocol.md section 5.5).
//!
//! ```text
//!   replica ── store ──► Recorder ── a chunk per turn ──► Writer ── one write, one sync ──► segments
//!           ◄─ Stored ──          ◄── durable, state ──              created ahead, recycled whole
//!
//!   start:  scan all segments ─► records ─► Replica::restore, executed again
//! ```
//!
//! *Rules.*
//!
//! - A record counts as durable once a sync that covers it has returned. Records that an earlier
//!   process wrote and did not sync are synced before they are used.
//! - The last write before a power cut may be missing. If it lacks only one page, the start repairs
//!   it (`parity`), because the node may have sent what it holds.
//! - A damaged journal is used only if no promise that still matters can be among the lost records (`damage`).
//! - Each body is written once, even if several records hold it ([`bodies`]).
//! - For some kinds of records only the newest one counts. Every segment repeats these records
//!   ([`preamble`]), so the journal can retire a whole segment when no role needs its decrees.
//! - The node's loop never waits for the disk, and [`recorder`] bounds what waits for it.
//!
//! *Cost.* Each record costs a copy and a checksum, each group one durable write with its parity.
//! A start reads everything twice: to check it, and to use it. A node that has kept its state reads only
//! the newest segments (`skipped`).
//!
//! | module | content |
//! |---|---|
//! | [`mod@format`], [`record`], [`preamble`] | the bytes of segments, entries and records |
//! | [`segment`], [`retired`] | the files, and how new segments get old ones |
//! | [`manifest`] | which segments there must be |
//! | [`scan`], [`records`] | checks a journal when it is opened, and reads its records |
//! | `parity` | repairs a destroyed page of the last write |
//! | `damage`, `checking` | which damage a start may pass over; finds it while the journal is written |
//! | [`opened`], [`appender`] | a journal that is open, and its writing end |
//! | [`writer`], [`recorder`] | forms groups and writes them; the node's side of that |
//! | `in_ring`, `pages` | the writer on a loop with `io_uring`; the memory of a write |
//! | [`archive`] | reads learned decrees back while the journal is written |

#![expect(
    clippy::disallowed_types,
    reason = "the journal is part of the host and may use files and times"
)]

pub mod appender;
pub mod archive;
pub mod bodies;
pub(crate) mod checking;
pub(crate) mod damage;
mod earlier_bodies;
mod error;
pub mod format;
mod in_ring;
mod layout;
mod maker;
pub mod manifest;
pub mod opened;
mod pages;
mod parity;
pub mod preamble;
pub mod record;
pub mod recorder;
pub mod records;
pub mod retired;
pub mod scan;
pub mod segment;
mod shared;
pub(crate) mod skipped;
pub mod writer;

pub use error::JournalError;
pub(crate) use error::start_without;
pub use layout::JournalLayout;
pub use opened::Journal;
pub use recorder::Recorder;
pub use shared::{HUNG_AFTER, JournalStats, SLOW_AFTER};
