//! Replaces the decrees that a node saved while it had diverged. Their checksums are right, but
//! their links name wrong results.
//!
//! ```text
//!   right ── right ── wrong ── wrong ─╳─ right ── right        ╳  a seam that does not fit
//! ```
//!
//! Seams lie where a start or a snapshot has replaced the state, and the pass over the order finds
//! all others. A seam does not tell which side is wrong. So a saved decree is refuted only if f+1
//! other learners agree on another summary, and that summary leads to this node's later results.
//! The scrub of the order then drops it, and the repair fetches it. That happens for one part at a
//! time, the newest first, so the repair always begins with true results.

use std::collections::BTreeMap;
use std::time::Duration;

use twostep_protocol::__private::Rule;

use crate::disk::lock;
use crate::disk::scrub_budget::SHORT_PERIOD;
use crate::execution::link::Summary;
use crate::execution::notes::Note;
use crate::node::order::history::History;
use crate::node::order::part::Stored;
use crate::node::order::upkeep::Upkeep;
use crate::order::links::Timeout;
use crate::order::summaries::Summaries;
use crate::types::Digest;

const POLL_EVERY: Duration = Duration::from_secs(1);

enum Seam {
    /// No decree before the seam is known to be wrong.
    Settled,
    /// The node lacks the decree on one side of the seam, or too few learners agree.
    Open,
    /// The saved decrees in `wrong` are refuted. `part` is the first decree of their part.
    Refutes {
        part: u64,
        wrong: BTreeMap<u64, Summary>,
    },
}

pub(super) async fn run(upkeep: &Upkeep) {
    let state = &upkeep.scrub;
    let mut seen = None;
    loop {
        let (resumed, replaced) = {
            let recent = upkeep.order.recent.lock();
            (recent.resumed, recent.replaced)
        };
        if seen.replace((resumed, replaced)) != Some((resumed, replaced)) {
            state.add_seam(state.first_of_run);
            state.add_seam(replaced + 1);
        }
        let mut pause = POLL_EVERY;
        let seams = lock(&state.seams).clone();
        for (seam, oldest_refuted) in seams.into_iter().rev() {
            match check_seam(upkeep, seam).await {
                Seam::Settled => {
                    lock(&state.seams).remove(&seam);
                    oldest_refuted.into_iter().for_each(|it| state.add_seam(it));
                }
                Seam::Open if oldest_refuted.is_none() => pause = SHORT_PERIOD,
                Seam::Open => {}
                Seam::Refutes { part, wrong } => {
                    lock(&state.seams).insert(seam, wrong.keys().next().copied());
                    *lock(&state.refuted) = wrong;
                    upkeep.shelf.lock().suspect(part);
                    upkeep.order.peers.wake_upkeep();
                    break;
                }
            }
        }
        upkeep.sleep(pause).await;
    }
}

pub(super) fn summary_of(stored: &Stored<'_>) -> Option<Summary> {
    Some(Summary::of(
        &Note::parse(stored.note)?,
        stored.note,
        stored.link,
    ))
}

async fn check_seam(upkeep: &Upkeep, seam: u64) -> Seam {
    let order = &upkeep.order;
    let floor = upkeep.shelf.lock().floor().max(1);
    if seam <= floor || !order.configuration().learners().contains(order.me) {
        return Seam::Settled;
    }
    let Some(part) = upkeep.shelf.lock().part_of(seam - 1) else {
        return Seam::Open;
    };
    let mut history = History::new(order);
    let mut results = match history.summary(seam).map(|next| next.link) {
        Some(None) => return Seam::Settled,
        Some(Some(link)) => Some(link.before),
        None => present_results(upkeep, seam - 1),
    };
    let mut saved = |decree| summary_of(&history.shelf.as_mut()?.decree(decree)?);
    let Some(last) = results.and_then(|_| saved(seam - 1)) else {
        return Seam::Open;
    };
    if last.results() == results || !order.had_rule(Rule::LinkedNotes, seam - 1) {
        return Seam::Settled;
    }
    let peers = upkeep.peer_holdings().iter().map(|it| it.0).collect();
    // Do not use this node's results as the proof: if they are wrong, one liar could confirm them.
    let mut summaries = Summaries::new(part.max(floor)..seam, None);
    let agreed = summaries
        .next_row(&mut &*upkeep, peers, &mut Timeout::default())
        .await;
    if agreed.first().is_some_and(|it| it.0 == last) {
        return Seam::Settled;
    }
    let quorum = order.configuration().quorums().reply;
    let mut wrong = BTreeMap::new();
    for (decree, (truth, holders)) in (part.max(floor)..seam).rev().zip(agreed) {
        let is_proven = results.is_some() && truth.results() == results && holders.len() >= quorum;
        let Some(own) = saved(decree).filter(|own| is_proven && *own != truth) else {
            break;
        };
        wrong.insert(decree, own);
        results = truth.link.map(|link| link.before);
    }
    if wrong.is_empty() {
        Seam::Open
    } else {
        Seam::Refutes { part, wrong }
    }
}

/// The results of the node's state, if this decree is the last that it has executed.
fn present_results(upkeep: &Upkeep, decree: u64) -> Option<Digest> {
    let recent = upkeep.order.recent.lock();
    recent.results.filter(|_| recent.executed == decree)
}
