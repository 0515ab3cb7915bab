//! Whether the cluster orders, judged by the statuses of its nodes.

#![allow(missing_docs, reason = "the names say it")]

use std::collections::BTreeMap;

use super::appends::common_hindrance;
use super::status::{MissingNode, NodeStatus};

/// Whether the cluster orders new operations, with the reason in one line. f+1 nodes must say so, or all nodes that
/// were asked if those are fewer.
pub fn in_one_line(nodes: &[&NodeStatus], asked: usize) -> (bool, String) {
    let Some(first) = nodes.first() else {
        return (false, "orders: unknown, no node answers".to_owned());
    };
    let says_yes = nodes.iter().filter(|node| node.orders).count();
    let f = tolerated_faults(nodes);
    let orders = says_yes >= asked.min(f.saturating_add(1));
    if !orders && says_yes > 0 && nodes.len() - says_yes <= f {
        let needed = asked.min(f.saturating_add(1));
        let why =
            format!("only {says_yes} of {asked} nodes that were asked say yes, {needed} needed");
        return (false, format!("orders: unknown, {why}"));
    } else if let Some(line) = without_execution(nodes).filter(|_| orders) {
        return (false, line);
    }
    let agreeing = nodes.iter().find(|node| node.orders == orders);
    let agreeing = agreeing.unwrap_or(first);
    // The role that fails next, or that lacks most.
    let next = agreeing
        .quorums
        .iter()
        .min_by_key(|role| role.serving as i128 - role.needed as i128);
    let Some(role) = next else {
        return (orders, "orders: this node does not say".to_owned());
    };
    let counts = format!(
        "{} of {} {}, {} needed",
        role.serving, role.members, role.role, role.needed
    );
    let line = match (orders, role.serving.saturating_sub(role.needed)) {
        (true, 0) => format!("orders: yes, {counts}: one more failure stops it"),
        (true, _) => format!("orders: yes, {counts}"),
        (false, _) if agreeing.without_disks.len() > agreeing.f => {
            let nodes = listed(&agreeing.without_disks);
            format!(
                "orders: NO, {counts}; nodes {nodes} lost their disks or run on old copies of \
                 their directories: more than f = {}, so they cannot come back by themselves. See \
                 \"More than f lost disks\" in docs/disks.md",
                agreeing.f
            )
        }
        (false, _) if role.serving >= role.needed => format!(
            "orders: NO, {counts}; enough nodes take part, but requests wait, and the nodes cannot \
             tell why. Look at their logs, and run `twostep doctor --dir NODE-DIR`"
        ),
        (false, _) => {
            let missing = missing_in_words(&agreeing.missing);
            format!("orders: NO, {counts}; {missing}")
        }
    };
    let needed = asked.min(f.saturating_add(1));
    if let Some(hindrance) = common_hindrance(nodes, needed).filter(|_| orders) {
        let cause = hindrance.in_words();
        return (false, format!("orders: NO, {counts}; but {cause}"));
    }
    match !orders && nodes.len() <= f {
        true => (
            false,
            format!("{line}. Other nodes may know better: those that answered may be cut off"),
        ),
        false => (orders, line),
    }
}

/// The median of what the nodes take for f, so that a minority can neither lower nor raise it.
pub(crate) fn tolerated_faults(nodes: &[&NodeStatus]) -> usize {
    median(nodes.iter().map(|node| node.f)).unwrap_or(0)
}

/// The higher one of two middle values.
fn median<T: Ord>(values: impl Iterator<Item = T>) -> Option<T> {
    let mut values = Vec::from_iter(values);
    values.sort_unstable();
    let middle = values.len() / 2;
    values.into_iter().nth(middle)
}

/// Nodes go on voting while their state machines wait, but clients get no answers from them.
fn without_execution(nodes: &[&NodeStatus]) -> Option<String> {
    let stalled = nodes.iter().filter(|node| node.stall().is_some());
    let stalled: Vec<u16> = stalled.map(|node| node.node).collect();
    let (needed, members) = median(nodes.iter().filter_map(|node| {
        let role = node
            .quorums
            .iter()
            .find(|it| it.role == "executing learners")?;
        Some((role.needed, role.members))
    }))?;
    let names = listed(&stalled);
    let executing = nodes
        .iter()
        .filter(|node| node.roles.contains("learner") && node.stall().is_none());
    if stalled.is_empty() || executing.count() >= needed {
        None
    } else if members.saturating_sub(stalled.len()) < needed {
        Some(format!(
            "orders: NO, the state machines of nodes {names} wait, so clients get no answers"
        ))
    } else {
        Some(format!(
            "orders: unknown, the state machines of nodes {names} wait; ask the other nodes"
        ))
    }
}

pub fn listed(nodes: &[u16]) -> String {
    let nodes: Vec<String> = nodes.iter().map(u16::to_string).collect();
    nodes.join(", ")
}

/// Names the learners whose digests differ at one decree.
pub fn differing_states(nodes: &[&NodeStatus]) -> Option<String> {
    type States<'a> = BTreeMap<(&'a str, &'a str), Vec<u16>>;
    let mut decrees: BTreeMap<u64, States<'_>> = BTreeMap::new();
    let has_digests = nodes.iter().any(|node| node.digests.is_some());
    for node in nodes {
        let (decree, state) = match (&node.digests, &node.results) {
            (Some(digests), _) => (
                digests.decree,
                (digests.results.as_str(), digests.state.as_str()),
            ),
            (None, Some((decree, results))) if !has_digests => (*decree, (results.as_str(), "")),
            _ => continue,
        };
        decrees
            .entry(decree)
            .or_default()
            .entry(state)
            .or_default()
            .push(node.node);
    }
    let (decree, states) = decrees.into_iter().rfind(|(_, states)| states.len() > 1)?;
    let groups = states
        .values()
        .map(|nodes| format!("nodes {}", listed(nodes)));
    let groups: Vec<String> = groups.collect();
    Some(format!(
        "DIVERGED: at decree {decree} the results or states of these learners differ: {}",
        groups.join(" against ")
    ))
}

pub fn missing_in_words(missing: &[MissingNode]) -> String {
    let one = |node: &MissingNode| format!("node {}: {}", node.node, node.why);
    missing.iter().map(one).collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::observe::status::{Digests, MissingNode, QuorumStatus};

    use crate::node::observe::testing::learner;

    fn role(role: &str, serving: usize, needed: usize, members: usize) -> QuorumStatus {
        QuorumStatus {
            role: role.to_owned(),
            serving,
            needed,
            members,
        }
    }

    /// A node that hears this many acceptors of six.
    fn hears(node: u16, acceptors: usize) -> NodeStatus {
        let mut status = learner(node, 9, "a");
        status.orders = acceptors >= 5;
        status.quorums = vec![
            role("acceptors", acceptors, 5, 6),
            role("proposers", 4, 3, 4),
        ];
        if acceptors < 6 {
            let why = "its journal takes no records: check its disk".to_owned();
            status.missing = vec![MissingNode { node: 5, why }];
        }
        status
    }

    #[test]
    fn the_first_line_says_whether_the_cluster_orders_and_what_is_missing() {
        let line = |acceptors: usize| {
            let nodes = [0, 1, 2].map(|node| hears(node, acceptors));
            in_one_line(&nodes.iter().collect::<Vec<_>>(), 6)
        };
        let yes = |words: &str| (true, format!("orders: yes, {words}"));
        assert_eq!(line(6), yes("6 of 6 acceptors, 5 needed"));
        let last = "5 of 6 acceptors, 5 needed: one more failure stops it";
        assert_eq!(line(5), yes(last));
        let no = "orders: NO, 4 of 6 acceptors, 5 needed; \
                  node 5: its journal takes no records: check its disk";
        assert_eq!(line(4), (false, no.to_owned()));
        assert!(!in_one_line(&[], 6).0);
        let mut lost = hears(0, 4);
        lost.without_disks = vec![1, 3];
        let (orders, words) = in_one_line(&[&lost], 1);
        assert!(
            !orders && words.contains("nodes 1, 3 lost their disks or run on old copies"),
            "{words}"
        );
    }

    #[test]
    fn one_node_that_is_cut_off_does_not_speak_for_the_cluster_and_one_liar_neither() {
        let (good, bad) = (hears(0, 6), hears(1, 2));
        assert!(in_one_line(&[&bad, &good, &good], 6).0);
        assert!(!in_one_line(&[&bad, &good, &bad], 6).0);
        assert!(in_one_line(&[&good], 1).0, "only one folder was named");
        assert!(
            in_one_line(&[&good], 6)
                .1
                .starts_with("orders: unknown, only 1 of 6")
        );
        assert!(
            in_one_line(&[&good, &bad], 2)
                .1
                .starts_with("orders: unknown")
        );
        assert!(in_one_line(&[&bad], 1).1.ends_with("may be cut off"));
        assert!(in_one_line(&[&bad, &bad], 6).1.ends_with("check its disk"));
    }

    #[test]
    fn a_cluster_whose_state_machines_wait_does_not_say_yes() {
        let line = |asked: u16, stalled: u16| {
            let node = |node| {
                let mut status = hears(node, 6);
                status.roles = "learner".to_owned();
                status.quorums.push(role("executing learners", 4, 2, 4));
                status.with_stall((node < stalled).then(|| "HALTED".to_owned()))
            };
            let nodes = Vec::from_iter((0..asked).map(node));
            let (_, line) = in_one_line(&Vec::from_iter(&nodes), asked.into());
            line.split(',').next().unwrap().to_owned()
        };
        let lines = [line(4, 2), line(4, 3), line(1, 1), line(1, 0)];
        assert_eq!(
            lines,
            ["yes", "NO", "unknown", "yes"].map(|word| format!("orders: {word}"))
        );
    }

    #[test]
    fn different_digests_at_one_decree_are_called_diverged() {
        let mut nodes = vec![learner(0, 9, "a"), learner(1, 9, "a"), learner(2, 8, "x")];
        assert_eq!(differing_states(&nodes.iter().collect::<Vec<_>>()), None);
        nodes.push(learner(3, 9, "b"));
        let words = differing_states(&nodes.iter().collect::<Vec<_>>()).unwrap();
        assert!(words.starts_with("DIVERGED: at decree 9"), "{words}");
        assert!(words.ends_with("nodes 0, 1 against nodes 3"), "{words}");
        let digests: &mut Digests = nodes[3].digests.as_mut().unwrap();
        digests.state = "a".to_owned();
        assert_eq!(differing_states(&nodes.iter().collect::<Vec<_>>()), None);
    }
}
