//! Signatures take time, in a world that has a cost for them. Each node and each client has one core for
//! them. Its messages and the end of its turn wait until that core is done.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use twostep_engine::machine::{Effects, Input, Machine};
use twostep_engine::message::batch::{Authenticator, Bundle};
use twostep_engine::protocol::Replica;
use twostep_engine::types::{NodeId, Time};

use super::World;
use crate::network::End;
use crate::scenario::resources::SignatureCosts;

/// Charges a node for what its replica counts. A liar that hides its replica pays nothing.
struct Charged {
    machine: Box<dyn Machine>,
    costs: SignatureCosts,
    charged_ns: u64,
    unpaid_ns: Rc<Cell<u64>>,
}

impl Charged {
    fn total_ns(&self) -> u64 {
        let replica = self.__replica().and_then(|any| any.downcast_ref());
        replica.map(Replica::report).map_or(0, |report| {
            report.made.total() * self.costs.make_ns + report.checked.total() * self.costs.check_ns
        })
    }
}

impl Machine for Charged {
    fn step(&mut self, now: Time, input: Input<'_>, fx: &mut dyn Effects) {
        self.machine.step(now, input, fx);
        let total_ns = self.total_ns();
        let added_ns = total_ns.saturating_sub(std::mem::replace(&mut self.charged_ns, total_ns));
        self.unpaid_ns.set(self.unpaid_ns.get() + added_ns);
    }

    fn deadline(&self) -> Option<Time> {
        self.machine.deadline()
    }

    fn __replica(&self) -> Option<&dyn std::any::Any> {
        self.machine.__replica()
    }
}

impl World<'_> {
    pub(super) fn charged(&self, node: NodeId, machine: Box<dyn Machine>) -> Box<dyn Machine> {
        let Some(costs) = self.resources.signatures else {
            return machine;
        };
        let mut charged = Charged {
            machine,
            costs,
            charged_ns: 0,
            unpaid_ns: Rc::clone(&self.nodes[node].unpaid_ns),
        };
        // The verifier of bundles may have served an earlier epoch.
        charged.charged_ns = charged.total_ns();
        Box::new(charged)
    }

    /// When the core has done all signatures so far, so that a message can leave.
    pub(super) fn ready_at(&mut self, end: End) -> Time {
        if self.resources.signatures.is_none() {
            return self.now;
        }
        match end {
            End::Client(client) => self.clients[client].busy_until.max(self.now),
            End::Node(node) => {
                self.pay_for_signatures(node);
                self.nodes[node].busy_until.max(self.now)
            }
        }
    }

    pub(super) fn pay_for_signatures(&mut self, node: NodeId) {
        let own = &mut self.nodes[node];
        let lasting = Duration::from_nanos(own.unpaid_ns.take());
        if !lasting.is_zero() {
            own.worked += lasting;
            own.busy_until = own.busy_until.max(self.now) + lasting;
            self.reached.note("signature took time");
        }
    }

    pub(super) fn charge_client(&mut self, client: usize, bundle: &Bundle) {
        let is_signed = !matches!(
            bundle.view().authenticator,
            Authenticator::None | Authenticator::Mac(_)
        );
        if let Some(costs) = self.resources.signatures.filter(|_| is_signed) {
            let busy_until = &mut self.clients[client].busy_until;
            *busy_until = self.now.max(*busy_until) + Duration::from_nanos(costs.make_ns);
        }
    }
}
