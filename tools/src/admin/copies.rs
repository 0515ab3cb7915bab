//! Keeps a change of the nodes from taking the last copies of the order along.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use futures_util::future::join_all;
use twostep_engine::__private::{Holdings, Rule, ask_holdings, common_floor, copies, even_ranges};
use twostep_engine::client::{Client, Cluster};
use twostep_engine::configuration::Successor;
use twostep_engine::types::{NodeId, NodeSet};

use crate::connection::Connection;

const ASK_EVERY: Duration = Duration::from_millis(200);

/// Waits until the learners that stay have enough copies of each decree: f+1, since f may lie.
pub fn wait_for_copies(
    connection: &Connection,
    next: impl Fn(&Cluster) -> Result<Successor>,
) -> Result<()> {
    connection.with_client(async |client| {
        let (until, mut has_told) = (Instant::now() + connection.timeout, false);
        let staying = {
            let cluster = client.cluster();
            next(&cluster)?.staying_learners(&cluster.configuration).0
        };
        // The decrees after this first look are those of learners that keep up.
        let mut end = None;
        while let Some((range, found)) = endangered(client, staying, &mut end).await {
            let (first, last) = (range.start, range.end - 1);
            if Instant::now() > until {
                bail!(
                    "decrees {first} to {last} of the order have only {found} copies on the learners that stay. Wait until \
                     `twostep status` shows no repair, and start the nodes that are down. With --force these decrees may be lost"
                );
            }
            if !std::mem::replace(&mut has_told, true) {
                print_notice!("waiting for the repair of decrees {first} to {last}: too few of the learners that stay have them");
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
        Ok(())
    })
}

/// The first decrees that would keep too few copies, and that number.
async fn endangered(
    client: &Client,
    staying: NodeSet,
    end: &mut Option<u64>,
) -> Option<(Range<u64>, usize)> {
    let now = client.cluster().configuration;
    let (leaving, quorum) = (now.learners().minus(staying), now.quorums().reply);
    if leaving.is_empty() {
        return None;
    }
    let ask = async |node| Some((node, ask_holdings(client, node).await?));
    let told: Vec<_> = join_all(now.learners().iter().map(ask))
        .await
        .into_iter()
        .flatten()
        .collect();
    if told.len() + now.f() < now.learners().len() && !Rule::LinkedNotes.holds_in(now.version()) {
        print_notice!(
            "too few learners tell which decrees they have, so nobody has counted the copies; upgrade them"
        );
        return None;
    }
    let mut ends = Vec::from_iter(told.iter().map(|(_, holdings)| holdings.end));
    ends.sort_unstable();
    let end = *end.get_or_insert(
        ends.iter()
            .rev()
            .nth(quorum - 1)
            .copied()
            .unwrap_or(u64::MAX),
    );
    first_endangered(&told, (staying, leaving), quorum, end)
}

fn first_endangered(
    told: &[(NodeId, Holdings)],
    (staying, leaving): (NodeSet, NodeSet),
    quorum: usize,
    end: u64,
) -> Option<(Range<u64>, usize)> {
    let of = |nodes: NodeSet| {
        told.iter()
            .filter(move |it| nodes.contains(it.0))
            .map(|it| &it.1)
    };
    let all = of(staying.union(leaving));
    let ranges = even_ranges(all.clone(), common_floor(all, quorum)..end);
    ranges.into_iter().find_map(|range| {
        let found = copies(of(staying), range.start);
        // A learner that is silent may have it.
        let lacking = of(leaving).filter(|holdings| !holdings.has(range.start));
        (found < quorum.min(staying.len()) && lacking.count() < leaving.len())
            .then_some((range, found))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_learner_may_leave_unless_it_may_have_one_of_the_last_copies() {
        let has_from = |first| Holdings {
            floor: 1,
            end: 100,
            gaps: Vec::from_iter((first > 1).then_some(1..first)),
        };
        let told: Vec<_> = (0..)
            .map(NodeId)
            .zip([1, 1, 40, 60].map(has_from))
            .collect();
        let without = |told: &[_], node| {
            let (all, leaving) = (
                NodeSet::from_iter((0..4).map(NodeId)),
                NodeSet::one(NodeId(node)),
            );
            first_endangered(told, (all.minus(leaving), leaving), 2, 100)
        };
        assert_eq!(without(&told, 3), None);
        assert_eq!(without(&told, 0), Some((1..40, 1)));
        assert_eq!(without(&told[1..], 0), Some((1..40, 1)), "it is silent");
        assert_eq!(without(&told[1..], 3), None, "it has none of them");
    }
}
