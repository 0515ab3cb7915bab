//! Fetches the decrees that the shelf lacks, the newest first (protocol.md section 14).
//!
//! ```text
//!   gap ──────────────────────────────┐ the next decree, with the results before it
//!                 ◄── 1. summaries ───┤ from any learner, as far as they lead to those results
//!                 ─── 2. decrees ────►│ from the fastest learner that has them, into one part
//! ```
//!
//! *Bounds.* One piece is in flight, and the memory holds the summaries and notes of one part. After each
//! piece the repair rests for half the time that the piece took.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Mutex;
use std::time::Duration;

use tracing::{info, warn};

use super::history::History;
use super::part::{Place, Stored};
use super::part_writer::{NOTES_BYTES_MAX, PartWriter};
use super::retention::Retention;
use super::upkeep::Upkeep;
use crate::disk::lock;
use crate::equal_answers::EqualAnswers;
use crate::execution::link::Summary;
use crate::order::fetcher::Fetcher;
use crate::order::holdings::{Holdings, even_ranges};
use crate::order::inquiry::{Inquiry, inquire_all};
use crate::order::messages::Content;
use crate::order::read_certificate;
use crate::order::summaries::summaries_below;
use crate::platform;
use crate::types::{Digest, NodeId, NodeSet};

/// It looks for gaps this often. After rounds that bring nothing, the pause doubles up to the second time.
const PAUSES: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(8));
const REST_MAX: Duration = Duration::from_millis(50);
/// What a record has beside its note. Bytes.
const RECORD_BYTES: u64 = 128;
/// Once nobody has sent this many decrees of a span, it asks only for those that others claim to have.
const MISSED_MAX: u32 = 4;

/// Consecutive decrees with their true summaries, and the learners that say they have each.
struct Span {
    first: u64,
    decrees: Vec<(Summary, NodeSet)>,
}

struct Repair<'a> {
    upkeep: &'a Upkeep,
    retention: &'a Mutex<Retention>,
    history: History,
    /// The learners that are up.
    peers: NodeSet,
    /// The nanoseconds for each KiB in the last piece of each. One that was not asked yet comes first.
    slowness: BTreeMap<NodeId, u128>,
}

pub(super) async fn run(upkeep: &Upkeep, retention: &Mutex<Retention>) {
    let mut repair = Repair {
        upkeep,
        retention,
        history: History::new(&upkeep.order),
        peers: NodeSet::EMPTY,
        slowness: BTreeMap::new(),
    };
    let (mut pause, mut is_failing) = (PAUSES.0, false);
    let repaired = || upkeep.order.health.figures().repaired;
    loop {
        let (wanted, before) = (repair.wanted(), repaired());
        for range in &wanted {
            let filled = repair.fill(range.clone()).await;
            if let Err(error) = &filled
                && !is_failing
            {
                let folder = upkeep.shelf.folder.display();
                warn!(
                    "{folder}: cannot repair the order: {error}; the node retries until it works"
                );
            }
            is_failing = filled.is_err();
        }
        let fetched = repaired() - before;
        if fetched > 0 {
            info!("repaired the order: fetched {fetched} decrees from other learners");
            upkeep.tell_peers(false);
        }
        pause = match fetched == 0 && !wanted.is_empty() {
            true => PAUSES.1.min(2 * pause),
            false => PAUSES.0,
        };
        repair.slowness.clear();
        repair.history.release();
        upkeep.sleep(pause).await;
    }
}

impl Repair<'_> {
    /// The gaps, the newest first. Then what others have below the floor.
    fn wanted(&mut self) -> Vec<Range<u64>> {
        let (order, peers) = (&self.upkeep.order, self.upkeep.peer_holdings());
        self.peers = peers.iter().map(|(node, _)| *node).collect();
        if !order.configuration().learners().contains(order.me) {
            return Vec::new();
        }
        let (saved, contents) = (order.saved().0, self.upkeep.shelf.lock());
        let gaps = contents.gaps().iter().filter(|gap| gap.end <= saved + 1);
        let mut wanted = Vec::from_iter(gaps.rev().cloned());
        let oldest = peers.iter().map(|(_, it)| it.floor.max(1)).min();
        // Older decrees wait for a gap at the floor, unless no learner can fill it.
        let lost = contents.lost().get(&contents.floor());
        if contents.first_part() == Some(lost.map_or(contents.floor(), |lost| lost.end)) {
            wanted.extend(oldest.map(|oldest| oldest..contents.floor()));
        }
        let offers = |gap: &Range<u64>| {
            peers.iter().any(|(_, it)| {
                let kept = gap.start.max(it.floor)..gap.end.min(it.end);
                let covers =
                    |lacking: &Range<u64>| lacking.start <= kept.start && kept.end <= lacking.end;
                !kept.is_empty() && !it.gaps.iter().any(covers)
            })
        };
        wanted.retain(offers);
        wanted
    }

    async fn fill(&mut self, range: Range<u64>) -> io::Result<()> {
        let is_extra = range.end <= self.upkeep.shelf.lock().floor();
        let (mut below, mut unproven) = (range.end, Vec::new());
        loop {
            let has_room = lock(self.retention).apply(self.upkeep);
            let oldest = match has_room {
                _ if self.upkeep.order.health.figures().is_low_on_space() => return Ok(()),
                Some(true) if is_extra => range.start,
                Some(_) => range.start.max(self.upkeep.shelf.lock().floor()),
                None => return Ok(()),
            };
            if below <= oldest {
                return Ok(());
            }
            let span = self.agree(oldest..below).await;
            if !span.decrees.is_empty() {
                self.fetch(&span, is_extra).await?;
                (below, unproven) = (span.first, Vec::new());
            } else {
                below = self.skip(oldest..below, &mut unproven);
            }
        }
    }

    /// Nothing proves the last decree of this range. Returns the end of the next decrees that other learners
    /// claim to have than those that proved nothing. So a liar costs few questions.
    fn skip(&self, range: Range<u64>, unproven: &mut Vec<NodeSet>) -> u64 {
        let peers = self.upkeep.peer_holdings();
        let holders = |decree| holders_of(&peers, decree);
        unproven.push(holders(range.end - 1));
        let is_new = |holders: NodeSet| {
            unproven
                .iter()
                .all(|tried| !holders.minus(*tried).is_empty())
        };
        let mut ranges =
            even_ranges(peers.iter().map(|it| &it.1), range.start..range.end - 1).into_iter();
        ranges
            .rfind(|one| is_new(holders(one.start)))
            .map_or(range.start, |one| one.end)
    }

    /// The results of this decree, if the node knows them.
    fn results(&mut self, decree: u64) -> Option<Digest> {
        let recent = self.upkeep.order.recent.lock();
        let own = recent.results.filter(|_| recent.executed == decree);
        drop(recent);
        own.or_else(|| Some(self.history.summary(decree + 1)?.link?.before))
    }

    /// The last decrees of this range, as far as they are proven, and at most those of one part.
    async fn agree(&mut self, range: Range<u64>) -> Span {
        let bytes_max = lock(self.retention).part_limits().bytes;
        let (mut first, mut results) = (range.end, self.results(range.end - 1));
        let (mut decrees, mut bytes, mut notes) = (Vec::new(), 0, 0);
        'span: while first > range.start {
            let found = summaries_below(self.upkeep, self.peers, (first, results)).await;
            if found.is_empty() {
                break;
            }
            for (summary, holders) in found {
                (first, results) = (first - 1, summary.link.map(|link| link.before));
                bytes += summary.bytes();
                notes += summary.bytes() - u64::from(summary.body_bytes) + RECORD_BYTES;
                decrees.push((summary, holders));
                if first == range.start || bytes >= bytes_max || notes >= NOTES_BYTES_MAX as u64 {
                    break 'span;
                }
            }
        }
        decrees.reverse();
        Span { first, decrees }
    }

    /// Writes one part, or one for each run of decrees that somebody sends.
    async fn fetch(&mut self, span: &Span, is_extra: bool) -> io::Result<()> {
        let (folder, mut fetcher) = (&self.upkeep.shelf.folder, Fetcher::new(span.first));
        fetcher.agreed = span.decrees.iter().map(|(one, _)| one.note).collect();
        let (mut part, mut missed) = (PartWriter::incoming(folder, span.first)?, 0);
        let (mut failed, mut withholding) = (NodeSet::EMPTY, NodeSet::EMPTY);
        while !fetcher.agreed.is_empty() {
            let rest = &span.decrees[span.decrees.len() - fetcher.agreed.len()..];
            // Holders that answered late are not among those of the span.
            let mut choices = [rest[0].1, self.peers]
                .map(|nodes| nodes.minus(failed))
                .into_iter();
            let holders = choices
                .find(|nodes| !nodes.is_empty())
                .unwrap_or(NodeSet::EMPTY)
                .iter();
            let Some(source) = holders.min_by_key(|node| self.slowness.get(node)) else {
                self.keep(part, is_extra).await?;
                let (peers, next) = (self.upkeep.peer_holdings(), fetcher.next);
                withholding = withholding.union(holders_of(&peers, next));
                (missed, failed) = (missed + 1, NodeSet::EMPTY);
                let is_hopeless = |decree: &u64| {
                    missed >= MISSED_MAX
                        && holders_of(&peers, *decree).minus(withholding).is_empty()
                };
                let later = next + 1..next + rest.len() as u64;
                let skipped = 1 + later.take_while(is_hopeless).count();
                fetcher.agreed.drain(..skipped);
                fetcher.next += skipped as u64;
                part = PartWriter::incoming(folder, fetcher.next)?;
                continue;
            };
            let (asked_at, before) = (platform::now(), part.bytes);
            let Some(decrees) = fetcher.fetch(self.upkeep, source).await else {
                failed.insert(source);
                self.slowness.insert(source, u128::MAX);
                continue;
            };
            let took = platform::since(asked_at);
            for (one, (summary, _)) in decrees.iter().zip(rest) {
                part.add(Stored {
                    note: &one.note.to_bytes(),
                    length: one.note.length,
                    body: Place::Here(one.batch.body()),
                    link: summary.link,
                })?;
            }
            let slowness = took.as_nanos() * 1024 / u128::from(part.bytes - before);
            self.slowness.insert(source, slowness);
            failed = NodeSet::EMPTY;
            self.upkeep.sleep(REST_MAX.min(took / 2)).await;
        }
        self.keep(part, is_extra).await
    }

    async fn keep(&self, mut part: PartWriter, is_extra: bool) -> io::Result<()> {
        let (decrees, bytes, shelf) = (part.decrees.clone(), part.bytes, &self.upkeep.shelf);
        if !decrees.is_empty() {
            for (decree, bytes) in self.certificates(decrees.clone()).await {
                part.add_certificate(decree, &bytes);
            }
        }
        if !decrees.is_empty() && !shelf.lock().makes_room_for(&decrees) {
            self.upkeep.order.peers.wake_upkeep();
            return Ok(());
        }
        shelf.take(part)?;
        let mut contents = shelf.lock();
        if is_extra && !decrees.is_empty() {
            contents.lower_floor(decrees.start);
            contents.fill_gap(decrees.clone());
        }
        drop(contents);
        let mut figures = self.upkeep.order.health.figures();
        figures.repaired += decrees.end - decrees.start;
        figures.repaired_bytes += bytes;
        drop(figures);
        shelf.save()
    }

    /// The valid certificates of these decrees that any learner sends. Proofs need them.
    async fn certificates(&self, decrees: Range<u64>) -> BTreeMap<u64, Vec<u8>> {
        let (from, below) = (decrees.start, decrees.end);
        let asked = (self.peers, Inquiry::Certificates { from, below });
        let quorum = self.upkeep.order.configuration().quorums().reply;
        let has_any = |answer: &Content| matches!(answer, Content::Bytes(list) if list.len() > 1);
        let is_enough = |answers: &EqualAnswers<_>| answers.senders(has_any).len() >= quorum;
        let answers = inquire_all(self.upkeep, asked, is_enough).await;
        let (epochs, mut valid) = (
            lock(&self.upkeep.order.configurations).clone(),
            BTreeMap::new(),
        );
        for answer in answers.iter() {
            let Content::Bytes(list) = answer else {
                continue;
            };
            for (decree, bytes) in
                postcard::from_bytes::<Vec<(u64, Vec<u8>)>>(list).unwrap_or_default()
            {
                if !decrees.contains(&decree) || valid.contains_key(&decree) {
                    continue;
                }
                if read_certificate(&epochs, &bytes).is_none_or(|it| it.decree.0 != decree) {
                    // A liar costs one check.
                    break;
                }
                valid.insert(decree, bytes);
            }
        }
        valid
    }
}

/// Those that claim to have the decree.
fn holders_of(peers: &[(NodeId, Holdings)], decree: u64) -> NodeSet {
    let holders = peers.iter().filter(|(_, holdings)| holdings.has(decree));
    holders.map(|(node, _)| *node).collect()
}
