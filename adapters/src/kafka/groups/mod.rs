//! Consumer groups. The holder of the lease keeps their members in memory, and the cluster keeps their
//! offsets (`engine/docs/groups.md`).

mod admin;
mod commits;
mod coordinator;
mod group;
mod membership;
mod merging;
#[cfg(test)]
mod tests;

pub(super) use self::admin::{delete, describe, list};
pub(super) use self::commits::committed;
pub(super) use self::coordinator::{Coordinator, keep};
pub(super) use self::membership::{heartbeat, join, leave, sync};
pub(super) use self::merging::Commits;
