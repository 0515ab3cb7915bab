//! A simulated client that comes and goes ([`Visit`]).

use twostep_engine::client::call_history;
use twostep_engine::types::{NodeSet, Time};

use super::numbers::OldNumbers;
use super::{SimClient, new_core};
use crate::visit::Visit;

impl SimClient {
    /// Follows the links of the visit. Once its calls are made, goes and comes back.
    pub(super) fn follow_visit(&mut self, now: Time, up: NodeSet) {
        let Some(visit) = &mut self.visit else { return };
        let nodes = self.fx.configuration.nodes();
        if self.busy && visit.calls_left == 0 {
            self.reached.note("client came back");
            let late_max = self.load.late_max.expect("it visits");
            *visit = Visit::draw(&mut self.random, now, nodes, late_max);
            let seed = self.random.word();
            self.core = new_core(
                &self.fx.configuration,
                &self.load,
                self.place,
                &self.identity,
                seed,
            );
            let unanswered = std::mem::take(&mut self.changes).into_values().next_back();
            self.change = self.change.take().or(unanswered);
            if let Some(numbers) = &mut self.fx.old_numbers {
                // Other clients keep their links, so they must ignore the answers to their last run.
                (*numbers, self.link) = (OldNumbers::default(), self.link + 1);
            }
            self.sessions.clear();
            self.reads.clear();
            self.fx.answers.clear();
            for call in std::mem::take(&mut self.calls).into_values() {
                let end = call_history::End::Unknown;
                let history = if call.is_store {
                    &mut self.store.history
                } else {
                    &mut self.history
                };
                history.push(call.ended(None, end));
            }
        }
        if !self.busy {
            visit.missing = None;
        }
        let links = visit.links(now, up);
        links.iter().for_each(|node| self.core.link_up(node));
        let down = nodes.minus(links);
        down.iter().for_each(|node| self.core.link_down(node, now));
    }
}
