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
//! | `credentials` | what a tail proves, whether its node lies or not |
//! | `hearing` | what all backups say of one decree |
//! | `settlement` | finds the value of each decree |
//! | `audit` | checks those values as if f backups lied |
//! | `merged` | what a new cluster takes from several backups |
//! | `replay` | the first state of a new learner |

mod audit;
pub(crate) mod capture;
mod credentials;
pub(crate) mod hearing;
pub(crate) mod merged;
pub(crate) mod replay;
pub(crate) mod settlement;
pub(crate) mod source;
mod tail;
