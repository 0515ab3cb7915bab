//! Keeps nodes with the same options off each other's cores and ports, in case they share a machine.
//!
//! A node obeys a list of cores as it stands, so the program that hands one list to all nodes
//! rotates it. `auto` is saved as that word, and becomes a list on the node's machine. So the node
//! rotates that itself.

use twostep_net::Transport;

use super::tunables::NodeOptions;
use crate::types::NodeId;

/// The options of one node, if all nodes of a cluster were given `all`.
pub fn options_of_node(all: &NodeOptions, node: NodeId, transport: Transport) -> NodeOptions {
    let mut options = all.clone();
    if let Some(ops) = options.ops.as_mut().filter(|ops| ops.port() != 0) {
        ops.set_port(ops.port().saturating_add(node.0));
    }
    options.rotate_cores(node, transport);
    options
}

impl NodeOptions {
    /// Lets the loops of this node begin after those of the nodes with lower numbers.
    pub(super) fn rotate_cores(&mut self, node: NodeId, transport: Transport) {
        let loops = match (self.lane_count(), transport) {
            (1, _) | (_, Transport::Udp) => 1,
            // The order loop and the execution loop follow the lanes.
            (lanes, Transport::Tcp) => lanes.saturating_add(2),
        };
        let cores = self.pin.as_mut_slice();
        if !cores.is_empty() {
            cores.rotate_left(first_place(node.0.into(), loops, cores.len()));
        }
    }
}

/// Where a node begins in a list of `cores` cores. Whenever the nodes would return to the same
/// places, they move on by one. Otherwise all order loops could share a core.
fn first_place(node: usize, loops: usize, cores: usize) -> usize {
    let step = loops % cores;
    let period = (1..cores).find(|nodes| (nodes * step).is_multiple_of(cores));
    let period = period.unwrap_or(cores);
    (node * step + node / period % (cores / period)) % cores
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::setup::tunables::Tunable;

    #[test]
    fn nodes_take_unused_cores_first_and_then_shift_their_loops() {
        let places = |loops, cores| [0, 1, 2, 3].map(|node| first_place(node, loops, cores));
        assert_eq!(places(1, 1), [0, 0, 0, 0]);
        assert_eq!(places(1, 2), [0, 1, 0, 1]);
        assert_eq!(places(1, 8), [0, 1, 2, 3]);
        assert_eq!(places(4, 16), [0, 4, 8, 12]);
        assert_eq!(places(4, 8), [0, 4, 1, 5]);
        assert_eq!(places(4, 2), [0, 1, 0, 1]);
        for (loops, cores) in (1..20).flat_map(|loops| (1..20).map(move |cores| (loops, cores))) {
            let mut all = Vec::from_iter((0..cores).map(|node| first_place(node, loops, cores)));
            all.sort_unstable();
            assert!(all.into_iter().eq(0..cores), "{loops} loops, {cores} cores");
        }
    }

    #[test]
    fn a_list_is_rotated_for_each_node_and_auto_is_left_to_the_node() {
        let tunable = Tunable::named("pin").unwrap();
        let of_second = |pin: &str, lanes| {
            let mut all = NodeOptions {
                lanes,
                ..NodeOptions::default()
            };
            (tunable.set)(&mut all, pin).unwrap();
            let own = options_of_node(&all, NodeId(1), Transport::Tcp);
            (tunable.show)(&own)
        };
        assert_eq!(of_second("1-6", 1), "2,3,4,5,6,1");
        assert_eq!(of_second("1-6", 2), "5,6,1,2,3,4");
        assert_eq!(of_second("auto", 1), "auto");
    }
}
