//! What may change from one epoch to the next (protocol.md section 9).
//!
//! A consistent configuration is not enough: the state, the links and the calls under way stay.
//! Learners apply these rules to ordered changes. The admins' tool applies them before it signs.

use std::ops::RangeInclusive;

use thiserror::Error;

use crate::configuration::{Configuration, Limits, Successor};
use crate::message::wire::Bounds;
use crate::quorum::FaultModel;
use crate::types::NodeSet;

/// The longest message that every link carries, whichever limits its process started with. Two
/// bytes are left for the number of the epoch. Bytes.
const LINK_MESSAGE_BYTES: usize = (8 << 20) - 2;
/// Shorter sessions could end before an admin can use one to take the change back.
const SESSION_DECREES: RangeInclusive<u64> = 1024..=u64::MAX;
/// From a millisecond to a day.
const CLOCK_ERROR_US: RangeInclusive<u64> = 1000..=86_400_000_000;

/// Why a running cluster cannot go on with a configuration.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum UnsafeChange {
    #[error("{name} can only grow, because {why}; choose at least {now}")]
    Lowered {
        name: &'static str,
        now: u32,
        why: &'static str,
    },
    #[error("{name} = {found} could stop the cluster; the nearest safe value is {nearest}")]
    Range {
        name: &'static str,
        found: u64,
        nearest: u64,
    },
    #[error(
        "messages could have {needed} bytes, and the links of running nodes and clients take {limit}; \
         choose a smaller window, body_bytes_max or reply_bytes_max"
    )]
    Message { needed: usize, limit: usize },
}

/// Checks that `next` can take over what the cluster has made under `now`.
pub fn check(now: &Configuration, next: &Configuration) -> Result<(), UnsafeChange> {
    let why = "an older program may not understand what a newer one has stored";
    grows("version", now.version(), next.version(), why)?;
    grows("release", now.release(), next.release(), why)?;
    check_limits(now.limits(), next.limits())?;
    let needed = Bounds::of(next).message_bytes_max();
    let limit = Bounds::of(now).message_bytes_max().max(LINK_MESSAGE_BYTES);
    if needed > limit {
        return Err(UnsafeChange::Message { needed, limit });
    }
    Ok(())
}

/// The learners for which a change has to wait, if only `ready` are up and have the state. Empty if
/// it may begin. Learners cannot apply this rule, because the order does not say who is up.
pub(crate) fn awaited_learners(now: &Configuration, next: &Successor, ready: NodeSet) -> NodeSet {
    let (stay, mut needed) = next.staying_learners(now);
    if now.model() != FaultModel::Crash && next.model != FaultModel::Crash {
        // A learner that misses the end needs the first snapshot, which liars need not sign.
        needed = needed.max(next.holders(now).min(stay.len()));
    }
    let lacking = stay.minus(ready);
    if stay.len() - lacking.len() < needed {
        lacking
    } else {
        NodeSet::EMPTY
    }
}

fn check_limits(now: &Limits, next: &Limits) -> Result<(), UnsafeChange> {
    let why = "clients must be able to resend their calls";
    grows(
        "request_bytes_max",
        now.request_bytes_max,
        next.request_bytes_max,
        why,
    )?;
    let why = "clients must be able to read what they have stored";
    grows(
        "reply_bytes_max",
        now.reply_bytes_max,
        next.reply_bytes_max,
        why,
    )?;
    let why = "it also bounds snapshots and the list of clients";
    grows(
        "body_bytes_max",
        now.body_bytes_max,
        next.body_bytes_max,
        why,
    )?;
    let decrees = (now.session_decrees, next.session_decrees);
    within("session_decrees", decrees, &SESSION_DECREES)?;
    let error = (now.clock_error_max_us, next.clock_error_max_us);
    within("clock_error_max_us", error, &CLOCK_ERROR_US)
}

fn grows(name: &'static str, now: u32, next: u32, why: &'static str) -> Result<(), UnsafeChange> {
    if next < now {
        return Err(UnsafeChange::Lowered { name, now, why });
    }
    Ok(())
}

/// A value outside of the range may stay: the cluster runs with it.
fn within(
    name: &'static str,
    (now, found): (u64, u64),
    range: &RangeInclusive<u64>,
) -> Result<(), UnsafeChange> {
    let nearest = found.clamp(*range.start(), *range.end());
    if found != now && found != nearest {
        return Err(UnsafeChange::Range {
            name,
            found,
            nearest,
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::Admission;
    use crate::configuration::testing::{cluster, identity};
    use crate::types::{Decree, Digest, NodeId};

    fn unchanged(now: &Configuration) -> Successor {
        let addresses = vec!["127.0.0.1:1".to_owned(); now.members().len()];
        Successor::of(now, addresses, NodeId(0))
    }

    #[test]
    fn a_change_waits_for_an_absent_learner_if_a_liar_could_keep_the_state_from_it() {
        let absent = NodeSet::one(NodeId(1));
        let waits = |now: &Configuration, next: &Successor| {
            awaited_learners(now, next, now.nodes().minus(absent)) == absent
        };
        let four = cluster(FaultModel::Fab, 1, Admission::Mac, Limits::default());
        let mut next = unchanged(&four);
        assert!(!waits(&four, &next));
        next.members[3].roles.learner = false;
        assert!(waits(&four, &next));

        let (decree, chain) = (Decree(256), Digest::ZERO);
        let origin = crate::configuration::Origin { decree, chain };
        let three = four.succeed(&next.to_bytes(), origin, four.clients().clone());
        let three = three.unwrap();
        let mut next = unchanged(&three);
        assert!(waits(&three, &next));
        assert!(awaited_learners(&three, &next, three.nodes()).is_empty());
        next.replace(NodeId(1), identity(9).public(), "127.0.0.1:1".to_owned());
        assert!(!waits(&three, &next), "the absent one can be replaced");

        let crash = cluster(FaultModel::Crash, 1, Admission::Link, Limits::default());
        assert!(!waits(&crash, &unchanged(&crash)), "nobody lies");
    }

    #[test]
    fn links_take_what_these_rules_allow() {
        let links = twostep_net::Limits::default();
        assert!(LINK_MESSAGE_BYTES + size_of::<u16>() <= links.packet.message_bytes_max);
    }
}
