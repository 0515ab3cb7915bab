//! Backups that reach beyond their snapshot, and clusters that begin with them (protocol.md section 17).
//!
//! ```text
//! survivor ── capture ──► backup with a tail ─┐
//! survivor ── capture ──► backup with a tail ─┴─ settle ──► one backup ──► each new learner replays it
//! ```
//!
//! | module | content |
//! |---|---|
//! | `tail` | the file with the decrees and votes after the snapshot |
//! | `capture` | reads them from the folder of a node |
//! | `source` | opens and checks one backup |
//! | `settlement` | finds the value of each decree |
//! | `merged` | what a new cluster takes from several backups |
//! | `replay` | the first state of a new learner |

pub(crate) mod capture;
pub(crate) mod merged;
pub(crate) mod replay;
pub(crate) mod settlement;
pub(crate) mod source;
mod tail;
