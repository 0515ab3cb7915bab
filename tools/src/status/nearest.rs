//! Which node would serve the present clients best, judged by round trips.

use twostep_engine::node::status::NodeStatus;

/// Another leader must save this part of the time, since a leader change costs some.
const SAVES_MIN: f64 = 0.2;
/// And this much. Milliseconds.
const SAVES_MS_MIN: f64 = 1.0;

/// A hint if another node that answers is clearly nearer to clients and acceptors than the leader.
///
/// A call goes from its client to the leader, and from there to a quorum of acceptors. The rest of
/// its way does not depend on the leader.
pub fn nearer_leader(nodes: &[&NodeStatus]) -> Option<String> {
    let distance = |node: &NodeStatus| Some((node.clients_ms? + node.quorum_ms?) / 2.0);
    let newest = nodes.iter().max_by_key(|node| (node.epoch, node.regency))?;
    let leader = nodes.iter().find(|node| node.node == newest.leader)?;
    let now = distance(leader)?;
    let able = nodes.iter().filter(|node| node.ready && node.may_lead);
    let known = able.filter_map(|node| Some((node.node, distance(node)?)));
    let (nearest, best) = known.min_by(|(_, one), (_, other)| one.total_cmp(other))?;
    let saves = now - best;
    (saves >= SAVES_MS_MIN && saves >= now * SAVES_MIN).then(|| {
        format!(
            "node {nearest} would serve the current clients about {saves:.0} ms sooner than node \
             {}: `twostep lead {nearest} --dir LEADER-DIR` lets it lead",
            leader.node
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use twostep_engine::node::testing::learner;

    fn node(node: u16, quorum_ms: f64, clients_ms: Option<f64>) -> NodeStatus {
        let mut status = learner(node, 9, "a");
        (status.ready, status.may_lead, status.leader) = (true, true, 0);
        (status.quorum_ms, status.clients_ms) = (Some(quorum_ms), clients_ms);
        status
    }

    #[test]
    fn a_hint_names_the_nearest_node_if_it_saves_much() {
        let hint = |nodes: &[NodeStatus]| nearer_leader(&nodes.iter().collect::<Vec<_>>());
        let mut nodes = [
            node(0, 80.0, Some(90.0)),
            node(1, 80.0, Some(10.0)),
            node(2, 80.0, Some(20.0)),
        ];
        let words = hint(&nodes).unwrap();
        assert!(words.starts_with("node 1 would serve the current clients about 40 ms sooner"));
        nodes[1].may_lead = false;
        assert!(hint(&nodes).unwrap().starts_with("node 2 "));
        nodes[2].ready = false;
        assert_eq!(hint(&nodes), None);
        assert_eq!(
            hint(&[node(0, 0.3, Some(0.4)), node(1, 0.1, Some(0.1))]),
            None,
            "a LAN"
        );
        assert_eq!(
            hint(&[node(0, 80.0, None), node(1, 1.0, None)]),
            None,
            "no clients"
        );
        assert_eq!(hint(&nodes[1..]), None, "the leader is elsewhere");
    }
}
