//! The answer to "can the cluster append?" in the status of a node. It travels among the counters.

use serde_json::{Value, json};

use super::space::SpaceStatus;
use super::status::{NodeStatus, QuorumStatus};
use super::watchdog::Work;
use crate::hindrance::Hindrance;

/// The code of the hindrance, or 0. Releases before 0.5.0 lack it.
pub(crate) const HINDRANCE: &str = "appends.hindrance";
const REPLYING_ROLE: &str = "executing learners";

/// What a node knows about the cluster's ability to append.
pub(crate) struct Circumstances<'a> {
    pub quorums: &'a [QuorumStatus],
    pub is_gate_shut: bool,
    /// How many of the executing learners lag, or wait for their state machine.
    pub late_learners: usize,
    /// Whether requests wait, and nothing is decided or executed.
    pub is_stalled: bool,
    pub chain_stands: bool,
}

impl Circumstances<'_> {
    pub fn hindrance(&self) -> Option<Hindrance> {
        let lacks_replies = |role: &QuorumStatus| {
            role.role == REPLYING_ROLE
                && role.serving.saturating_sub(self.late_learners) < role.needed
        };
        let holds = |one: &Hindrance| match one {
            Hindrance::NoQuorum => self.quorums.iter().any(|it| it.serving < it.needed),
            Hindrance::NoSpace => self.is_gate_shut,
            Hindrance::Lag => self.quorums.iter().any(lacks_replies),
            Hindrance::Stalled => self.is_stalled,
            Hindrance::ChainStands => self.chain_stands,
        };
        Hindrance::ALL.into_iter().find(holds)
    }
}

pub(crate) fn counter(hindrance: Option<Hindrance>) -> (&'static str, u64) {
    (HINDRANCE, hindrance.map_or(0, |one| one as u64))
}

/// Why the cluster cannot append, in the view of this node. None if it can.
pub fn hindrance(status: &NodeStatus) -> Option<Hindrance> {
    match status.counters.get(HINDRANCE) {
        Some(0) => None,
        // A later release may know more causes.
        Some(code) => Hindrance::with_code(*code).or(Some(Hindrance::Stalled)),
        None => of_earlier_release(status).hindrance(),
    }
}

fn of_earlier_release(status: &NodeStatus) -> Circumstances<'_> {
    Circumstances {
        quorums: &status.quorums,
        is_gate_shut: SpaceStatus::of(status).is_some_and(|it| it.is_gate_shut),
        late_learners: 0,
        is_stalled: !status.orders || Work::Decrees.stalled_seconds(status) > 0,
        chain_stands: status.chain_stands(),
    }
}

/// The hindrance that most of these nodes name, if at least `needed` of them name one.
pub(super) fn common_hindrance(nodes: &[&NodeStatus], needed: usize) -> Option<Hindrance> {
    let mut named = Vec::from_iter(nodes.iter().filter_map(|node| hindrance(node)));
    named.sort_unstable();
    let count = |one: &Hindrance| named.iter().filter(|other| *other == one).count();
    let most_named = named.iter().rev().copied().max_by_key(count);
    most_named.filter(|_| named.len() >= needed)
}

/// The status with the field `appends`, for which the frozen [`NodeStatus`] has no room.
pub fn status_json(status: &NodeStatus) -> Value {
    let mut value = json!(status);
    value["appends"] = hindrance(status).map_or("yes", Hindrance::name).into();
    value
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::observe::testing::sound;

    #[test]
    fn each_cause_alone_hinders_appends_and_the_first_one_counts() {
        let status = sound(0, 1);
        let answer = |change: fn(&mut Circumstances<'_>)| {
            let mut all = of_earlier_release(&status);
            change(&mut all);
            all.hindrance().map_or("yes", Hindrance::name)
        };
        assert_eq!(answer(|_| {}), "yes");
        assert_eq!(answer(|it| it.late_learners = 2), "yes");
        assert_eq!(answer(|it| it.late_learners = 3), "lag");
        assert_eq!(answer(|it| it.is_gate_shut = true), "no_space");
        assert_eq!(answer(|it| it.is_stalled = true), "stalled");
        assert_eq!(answer(|it| it.chain_stands = true), "chain_stands");
        let both = |it: &mut Circumstances<'_>| (it.is_stalled, it.is_gate_shut) = (true, true);
        assert_eq!(answer(both), "no_space");
    }

    #[test]
    fn the_json_has_the_answer_of_old_and_new_nodes() {
        let mut status = sound(0, 1);
        assert_eq!(status_json(&status)["appends"], "yes");
        status.quorums[0].serving = 2;
        assert_eq!(status_json(&status)["appends"], "no_quorum");
        status.counters.insert(HINDRANCE.to_owned(), 3);
        assert_eq!(status_json(&status)["appends"], "lag");
    }
}
