//! The faults that `dev` injects at set times: its flags, in the order of their times.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use clap::ValueEnum;
use twostep_engine::configuration::Roles;
use twostep_engine::types::NodeId;
use twostep_sim::byzantine::live;

use crate::arguments::duration;
use crate::lab::cluster::NodeChange;
use crate::lab::faults::{FaultAction, Target};

#[derive(Clone, Debug, PartialEq)]
pub struct TimedFault {
    /// Since the load began.
    pub after: Duration,
    pub action: FaultAction,
}

/// Reads `3s=4`: when to kill which node.
pub fn kill_at(text: &str) -> Result<TimedFault, String> {
    let wrong = || format!("expected TIME=NODE such as 3s=4, found \"{text}\"");
    let (after, node) = text.split_once('=').ok_or_else(wrong)?;
    let node = NodeId(node.parse().map_err(|_| wrong())?);
    Ok(TimedFault {
        after: duration(after)?,
        action: FaultAction::Kill(vec![Target::Node(node)]),
    })
}

/// Reads `5s=replace`: when to change the nodes, and how.
pub fn reconfigure_at(text: &str) -> Result<(Duration, NodeChange), String> {
    let wrong = || format!("expected TIME=CHANGE such as 5s=replace, found \"{text}\"");
    let (after, change) = text.split_once('=').ok_or_else(wrong)?;
    let known = NodeChange::value_variants()
        .iter()
        .map(|change| change.name());
    let change = NodeChange::from_str(change, false).map_err(|_| {
        let known: Vec<String> = known.collect();
        format!("{}; the changes are {}", wrong(), known.join(", "))
    })?;
    Ok((duration(after)?, change))
}

/// The value of `--misbehave`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lie {
    strategy: String,
    node: Option<NodeId>,
}

/// Reads `double-voter` or `double-voter@4`.
pub fn lie(text: &str) -> Result<Lie, String> {
    let (strategy, node) = match text.split_once('@') {
        Some((strategy, node)) => {
            let wrong =
                |_| format!("expected STRATEGY@NODE such as double-voter@4, found \"{text}\"");
            (strategy, Some(NodeId(node.parse().map_err(wrong)?)))
        }
        None => (text, None),
    };
    live::parse(strategy, &Roles::ALL)?;
    Ok(Lie {
        strategy: strategy.to_owned(),
        node,
    })
}

impl Lie {
    /// Chooses the node if the flag names none: the leader for lies of leaders, or else the last
    /// node with a fitting role.
    pub fn resolve(&self, nodes: &[(NodeId, Roles)]) -> Result<FaultAction> {
        let strategy = &self.strategy;
        let fits = |roles: &Roles| live::parse(strategy, roles);
        let target = match self.node {
            Some(named) => {
                let node = nodes.iter().find(|(node, _)| *node == named);
                let (_, roles) = node.ok_or_else(|| {
                    let last = nodes.len() - 1;
                    anyhow!("--misbehave: there is no node {named}, only 0 to {last}")
                })?;
                fits(roles).map_err(|why| anyhow!("--misbehave {strategy}@{named}: {why}"))?;
                Target::Node(named)
            }
            None if live::is_for_leaders(strategy) => Target::Leader,
            None => {
                let node = nodes.iter().rfind(|(_, roles)| fits(roles).is_ok());
                let (node, _) =
                    node.ok_or_else(|| anyhow!("--misbehave {strategy}: no node fits"))?;
                Target::Node(*node)
            }
        };
        Ok(FaultAction::Misbehave(vec![(target, strategy.clone())]))
    }
}

/// Sorts the faults by time. Refuses them if they make more than `f` nodes faulty.
pub fn schedule(
    mut faults: Vec<TimedFault>,
    nodes: usize,
    f: usize,
) -> Result<VecDeque<TimedFault>> {
    let mut named = BTreeSet::new();
    let mut leaders = 0;
    for timed in &faults {
        let (targets, is_kill): (Vec<Target>, bool) = match &timed.action {
            FaultAction::Kill(targets) => (targets.clone(), true),
            FaultAction::Misbehave(lies) => (lies.iter().map(|(node, _)| *node).collect(), false),
            _ => continue,
        };
        for target in targets {
            match target {
                Target::Leader => leaders += 1,
                Target::Node(node) if usize::from(node.0) >= nodes => {
                    bail!(
                        "--kill-at: there is no node {node}, only 0 to {}",
                        nodes - 1
                    )
                }
                Target::Node(node) if named.insert(node) => {}
                Target::Node(node) if is_kill => {
                    bail!(
                        "--kill-at: node {node} is killed or lies already; each node is faulty once"
                    )
                }
                Target::Node(node) => bail!(
                    "--misbehave: node {node} is killed or lies already; join several lies of one node with a plus, \
                     such as silent+double-voter@4"
                ),
            }
        }
    }
    let faulty = named.len() + leaders;
    if faulty > f {
        bail!(
            "--kill-at, --kill-leader-at and --misbehave: at most f = {f} nodes may be faulty, that is down or lying, \
             and these are {faulty}; raise --f"
        );
    }
    faults.sort_by_key(|timed| timed.after);
    Ok(faults.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64, action: FaultAction) -> TimedFault {
        TimedFault {
            after: Duration::from_millis(ms),
            action,
        }
    }

    fn kill(ms: u64, node: u16) -> TimedFault {
        at(ms, FaultAction::Kill(vec![Target::Node(NodeId(node))]))
    }

    fn six() -> Vec<(NodeId, Roles)> {
        let roles = |node: u16| {
            if node < 4 {
                Roles::ALL
            } else {
                Roles::ACCEPTOR
            }
        };
        (0..6).map(|node| (NodeId(node), roles(node))).collect()
    }

    #[test]
    fn a_kill_has_a_time_and_a_node() {
        assert_eq!(kill_at("3s=4"), Ok(kill(3000, 4)));
        for (text, expected) in [
            ("3s", "expected TIME=NODE such as 3s=4, found \"3s\""),
            ("3s=x", "expected TIME=NODE"),
            ("soon=4", "expected a time"),
        ] {
            let error = kill_at(text).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn a_lie_finds_its_node() {
        for (text, strategy, target) in [
            ("equivocating-leader", "equivocating-leader", Target::Leader),
            ("double-voter", "double-voter", Target::Node(NodeId(5))),
            ("lying-learner", "lying-learner", Target::Node(NodeId(3))),
            ("flooder:3@2", "flooder:3", Target::Node(NodeId(2))),
        ] {
            let found = lie(text).unwrap().resolve(&six()).unwrap();
            let expected = FaultAction::Misbehave(vec![(target, strategy.to_owned())]);
            assert_eq!(found, expected);
        }
        for (text, expected) in [
            ("silent@6", "there is no node 6, only 0 to 5"),
            ("lying-learner@5", "for nodes with another role"),
        ] {
            let error = lie(text).unwrap().resolve(&six()).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        let unknown = lie("liar").unwrap_err();
        assert!(unknown.contains("there is no strategy `liar`"), "{unknown}");
        assert!(lie("silent@x").unwrap_err().contains("STRATEGY@NODE"));
    }

    #[test]
    fn at_most_f_nodes_become_faulty_in_the_order_of_their_times() {
        let lies = |ms, target| {
            at(
                ms,
                FaultAction::Misbehave(vec![(target, "silent".to_owned())]),
            )
        };
        let faults = vec![
            kill(3, 1),
            lies(1, Target::Leader),
            at(2, FaultAction::Heal),
        ];
        let order = schedule(faults, 6, 2).unwrap();
        let times: Vec<u128> = order.iter().map(|one| one.after.as_millis()).collect();
        assert_eq!(times, [1, 2, 3]);
        let too_many = "at most f = 1 nodes may be faulty";
        for (faults, expected) in [
            (vec![kill(1, 6)], "there is no node 6"),
            (vec![kill(1, 1), kill(2, 2)], too_many),
            (vec![kill(1, 1), kill(2, 1)], "each node is faulty once"),
            (vec![kill(1, 1), lies(2, Target::Leader)], too_many),
            (
                vec![kill(1, 1), lies(2, Target::Node(NodeId(1)))],
                "with a plus",
            ),
        ] {
            let error = schedule(faults, 6, 1).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
