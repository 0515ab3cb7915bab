//! A simulated client that comes and goes ([`Visit`]).

use twostep_engine::types::{NodeId, NodeSet, Time};

use super::SimClient;
use crate::visit::Visit;

impl SimClient {
    pub(crate) fn set_unreached(&mut self, node: Option<NodeId>, now: Time) {
        let before = std::mem::replace(&mut self.unreached, node);
        if let Some(back) = before.filter(|_| before != node) {
            self.core.link_up(back);
        }
        if let Some(node) = node {
            self.core.link_down(node, now);
        }
    }

    /// Follows the links of the visit. Once its calls are made, goes and comes back.
    pub(super) fn follow_visit(&mut self, now: Time, up: NodeSet) {
        let Some(visit) = &mut self.visit else { return };
        let nodes = self.fx.configuration.nodes();
        if self.busy && visit.calls_left == 0 {
            self.reached.note("client came back");
            let late_max = self.load.late_max.expect("it visits");
            *visit = Visit::draw(&mut self.random, now, nodes, late_max);
            self.replace_process(now);
        }
        let visit = self.visit.as_mut().expect("it visits");
        if !self.busy {
            visit.missing = None;
        }
        let links = visit.links(now, up);
        links.iter().for_each(|node| self.core.link_up(node));
        let down = nodes.minus(links);
        down.iter().for_each(|node| self.core.link_down(node, now));
    }
}
