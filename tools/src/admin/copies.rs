//! Keeps a change of the nodes from taking the last copies of the order along.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use futures_util::future::join_all;
use twostep_engine::__private::{
    Holdings, Rule, ask_holdings, common_floor, copies, even_ranges, first_decree_under,
};
use twostep_engine::client::{Client, Cluster};
use twostep_engine::configuration::Successor;
use twostep_engine::types::{NodeId, NodeSet};

use crate::connection::Connection;

const ASK_EVERY: Duration = Duration::from_millis(200);
/// A leaving learner has at least this long to send the first of the decrees that only it claims.
const PROVES_WITHIN: Duration = Duration::from_secs(15);

/// What one look at the learners leaves to the next.
#[derive(Default)]
struct Search {
    /// The decrees before this one need no copies.
    start: u64,
    /// The end at the first look. Later decrees are those of learners that keep up.
    end: Option<u64>,
    /// The result of [`deleted_below`] at the first look, or 0 once a learner has refilled.
    unrefilled_below: Option<u64>,
    floors: BTreeMap<NodeId, u64>,
}

/// Waits until the learners that stay have enough copies of each decree: f+1, since f may lie. If the
/// change `is_forced`, it only warns.
pub fn wait_for_copies(
    connection: &Connection,
    is_forced: bool,
    next: impl Fn(&Cluster) -> Result<Successor>,
) -> Result<()> {
    connection.with_client(async |client| {
        let (began, mut has_told) = (Instant::now(), false);
        let staying = {
            let cluster = client.cluster();
            next(&cluster)?.staying_learners(&cluster.configuration).0
        };
        let mut search = Search::default();
        while let Some((range, found)) = endangered(client, staying, &mut search).await {
            let (first, last) = (range.start, range.end - 1);
            if is_forced {
                print_notice!("DECREES {first} TO {last} MAY BE LOST: they have only {found} copies on the learners that stay");
                break;
            }
            if began.elapsed() > connection.timeout {
                // One true copy of such a decree refills the others. So a claim that has refilled nothing may be a lie.
                let linked_from = first_decree_under(Rule::LinkedNotes, &connection.folder()?);
                let unproven = linked_from.unwrap_or(u64::MAX)..search.unrefilled_below.unwrap_or(0);
                if unproven.contains(&first) {
                    if began.elapsed() < PROVES_WITHIN {
                        tokio::time::sleep(ASK_EVERY).await;
                        continue;
                    }
                    print_notice!(
                        "a learner that leaves claims decrees {first} to {}, but has sent none of them. The retention of all others has deleted them, so the change continues",
                        unproven.end - 1
                    );
                    search.start = unproven.end;
                    continue;
                }
                bail!(
                    "decrees {first} to {last} of the order have only {found} copies on the \
                     learners that stay. Wait until `twostep status --dir NODE-DIR` shows no \
                     repair, and start the nodes that are down. With --force these decrees may be \
                     lost"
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
    search: &mut Search,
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
    let end = *search.end.get_or_insert(
        ends.iter()
            .rev()
            .nth(quorum - 1)
            .copied()
            .unwrap_or(u64::MAX),
    );
    let floor = deleted_below(&told, (staying, leaving), quorum);
    let unrefilled_below = search.unrefilled_below.get_or_insert(floor);
    for (node, holdings) in told.iter().filter(|it| staying.contains(it.0)) {
        if search.floors.insert(*node, holdings.floor) > Some(holdings.floor) {
            *unrefilled_below = 0;
        }
    }
    first_endangered(&told, (staying, leaving), quorum, search.start..end)
}

/// All learners that stay say that they have deleted the decrees below this one. 0 if more learners leave
/// than may lie.
fn deleted_below(
    told: &[(NodeId, Holdings)],
    (staying, leaving): (NodeSet, NodeSet),
    quorum: usize,
) -> u64 {
    let floor = |node| {
        told.iter()
            .find(|it| it.0 == node)
            .map_or(0, |it| it.1.floor)
    };
    let lowest = staying.iter().map(floor).min();
    lowest.filter(|_| leaving.len() < quorum).unwrap_or(0)
}

fn first_endangered(
    told: &[(NodeId, Holdings)],
    (staying, leaving): (NodeSet, NodeSet),
    quorum: usize,
    span: Range<u64>,
) -> Option<(Range<u64>, usize)> {
    let of = |nodes: NodeSet| {
        told.iter()
            .filter(move |it| nodes.contains(it.0))
            .map(|it| &it.1)
    };
    let all = of(staying.union(leaving));
    let floors = of(leaving).map(|holdings| holdings.floor);
    let oldest = floors.fold(common_floor(all.clone(), quorum), u64::min);
    let ranges = even_ranges(all, oldest.max(span.start).max(1)..span.end);
    ranges.into_iter().find_map(|range| {
        // Waiting is useless for a learner whose retention has passed these decrees.
        let expired = of(staying).filter(|one| range.start < one.floor && !one.has_room);
        let found = copies(of(staying), range.start);
        // A learner that is silent may have it.
        let lacking = of(leaving).filter(|holdings| !holdings.has(range.start));
        (found + expired.count() < quorum.min(staying.len()) && lacking.count() < leaving.len())
            .then_some((range, found))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_floor_counts_as_a_copy_only_if_retention_has_made_it() {
        let without_first = |has_room| {
            let one = |floor| Holdings {
                floor,
                end: 100,
                gaps: Vec::new(),
                has_room,
            };
            let told = Vec::from_iter((0..).map(NodeId).zip([1, 50, 50, 50].map(one)));
            let nodes = (
                NodeSet::from_iter((1..4).map(NodeId)),
                NodeSet::one(NodeId(0)),
            );
            first_endangered(&told, nodes, 2, 0..100)
        };
        assert_eq!(without_first(false), None);
        assert_eq!(without_first(true), Some((1..50, 0)));
    }

    #[test]
    fn a_learner_may_leave_unless_it_may_have_one_of_the_last_copies() {
        let has_from = |first| Holdings {
            floor: 1,
            end: 100,
            gaps: Vec::from_iter((first > 1).then_some(1..first)),
            has_room: false,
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
            first_endangered(told, (all.minus(leaving), leaving), 2, 0..100)
        };
        assert_eq!(without(&told, 3), None);
        assert_eq!(without(&told, 0), Some((1..40, 1)));
        assert_eq!(without(&told[1..], 0), Some((1..40, 1)), "it is silent");
        assert_eq!(without(&told[1..], 3), None, "it has none of them");
    }
}
