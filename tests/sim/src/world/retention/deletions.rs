//! Shows the judge each deletion of a correct learner, and asks it which decrees must remain.

use twostep_engine::__private::Holdings;
use twostep_engine::types::NodeId;

use super::limits_of;
use crate::checkers::{Finding, Property};
use crate::judge::kept::{Deletion, Limit, OwnLimits};
use crate::world::World;

impl World<'_> {
    /// What a node has before a turn of its upkeep. None if it owes nobody the order.
    pub(in crate::world) fn holdings_to_judge(&self, node: NodeId) -> Option<Holdings> {
        let is_judged = self.order_random.is_some()
            && !self.byzantine.contains(node)
            && self.cluster_of(node).learners().contains(node);
        is_judged.then(|| self.nodes[node].holdings())
    }

    /// The upkeep of a node has had a turn.
    pub(in crate::world) fn judge_deletion(
        &mut self,
        node: NodeId,
        before: &Holdings,
    ) -> Result<(), Finding> {
        let (executed, limits) = (before.end.saturating_sub(1), self.own_limits(node));
        let own = &mut self.retaining;
        let setting = own
            .ledger
            .setting()
            .filter(|_| own.ledger.is_agreed_at(executed));
        if setting.is_none() {
            own.intended.entry(node).or_default().clock_ns = limits.clock_ns;
        }
        let mut passed = before.floor.max(1)..self.nodes[node].holdings().floor.min(before.end);
        let Some(newest) = passed.rfind(|decree| before.has(*decree)) else {
            return Ok(());
        };
        self.trace
            .line(|| format!("n{} deletes up to d{newest}", node.0));
        self.reached.note("deletion judged");
        self.reached
            .note(match setting.map(|setting| setting.retention) {
                None => "deletion by node options",
                Some(Limit::Bytes(_)) => "deletion by an agreed size",
                Some(Limit::Age(_)) => "deletion by an agreed age",
                Some(Limit::Both(..)) => "deletion by an agreed age and size",
                Some(Limit::Forever) => "deletion by an earlier setting",
            });
        self.reached
            .note_times("deletion up to a consumer", own.ledger.is_held().into());
        let in_grace = own.ledger.is_held_by_grace();
        self.reached
            .note_times("deletion up to a place in grace", in_grace.into());
        let was_flooded = self.reached.times("append of a read-only client ordered") > 0;
        self.reached
            .note_times("deletion after refused appends", was_flooded.into());
        let deletion = Deletion {
            node: node.0,
            newest,
            executed,
            limits,
        };
        let judged = own.ledger.judge_deletion(deletion);
        judged.map_err(|breach| (Property::Durability, breach.to_string()))
    }

    /// The first decree that this learner must have, if the others can give it.
    pub(in crate::world) fn kept_from(&self, node: NodeId) -> u64 {
        self.retaining.ledger.kept_from(self.own_limits(node))
    }

    /// The first decree that this learner must give to followers if it has it. Only an age or a
    /// setting hides a decree that is still there.
    pub(in crate::world) fn served_from(&self, node: NodeId) -> u64 {
        let (ledger, limits) = (
            &self.retaining.ledger,
            OwnLimits {
                order_bytes: 0,
                ..self.own_limits(node)
            },
        );
        let agreed = ledger.kept_from(limits);
        if ledger.is_agreed_at(self.nodes[node].executed.0) {
            let earlier = OwnLimits {
                order_bytes: 0,
                ..self.retaining.intended[&node]
            };
            return agreed.max(ledger.kept_by_options_from(earlier));
        }
        agreed.max(ledger.kept_by_options_from(limits))
    }

    /// No setting and no intended option has ever let a learner delete a decree from this one on.
    pub(in crate::world) fn kept_by_all_from(&self) -> u64 {
        let own = &self.retaining;
        let learners = self
            .epochs
            .clusters
            .iter()
            .flat_map(|epoch| epoch.learners().minus(self.byzantine).iter());
        let by_options = learners.map(|node| own.ledger.kept_by_options_from(own.intended[&node]));
        by_options.fold(own.ledger.kept_from(OwnLimits::default()), u64::max)
    }

    fn own_limits(&self, node: NodeId) -> OwnLimits {
        OwnLimits {
            clock_ns: self.retaining.intended[&node]
                .clock_ns
                .max(self.wall_clock(node).0),
            ..limits_of(&self.nodes[node].options)
        }
    }
}
