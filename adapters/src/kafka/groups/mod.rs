//! Consumer groups. The holder of the lease keeps their members in memory, and the cluster keeps their
//! offsets (`engine/docs/groups.md`).

mod admin;
mod changes;
mod commits;
mod membership;
mod merging;

pub(super) use self::admin::{delete, describe, list};
pub(super) use self::changes::keep;
pub(super) use self::commits::committed;
pub(super) use self::membership::{heartbeat, join, leave, sync};
pub(super) use self::merging::Commits;
