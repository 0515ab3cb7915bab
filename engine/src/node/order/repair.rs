//! Fetches the decrees that the shelf lacks, the newest first (protocol.md section 14).
//!
//! ```text
//!   gap ──────────────────────────────┐ the next decree, with the results before it
//!                 ◄── 1. summaries ───┤ from any learner, as far as they lead to those results
//!                 ─── 2. decrees ────►│ from the quickest learners that have them, into one part
//! ```
//!
//! Only each second round waits for the last f learners. So a liar that keeps silent, or claims decrees that nobody has,
//! does not hold up what correct learners can send. If decrees that only f learners claim take long, each learner gets a
//! turn. So a slow liar does not hold that up either.
//!
//! *Bounds.* The memory holds the fetcher's window, and the summaries and notes of one part.
//! A missing copy matters more than latency, so the repair takes all that [`RepairRate`] allows.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tracing::{info, warn};
use twostep_protocol::__private::AuthenticatorBound;

use super::census::Recipients;
use super::history::History;
use super::part::{Place, Stored};
use super::part_writer::{NOTES_BYTES_MAX, PartWriter};
use super::repair_rate::RepairRate;
use super::retention::Retention;
use super::upkeep::Upkeep;
use crate::configuration::Configuration;
use crate::disk::lock;
use crate::equal_answers::EqualAnswers;
use crate::execution::link::Summary;
use crate::execution::notes::ExecutedDecree;
use crate::order::decrees::Agreed;
use crate::order::fetcher::{Bounds, Fetcher};
use crate::order::holdings::{Holdings, even_ranges};
use crate::order::inquiry::Inquiry;
use crate::order::links::{Asked, Links, Timeout, drive};
use crate::order::messages::Answer;
use crate::order::read_certificate;
use crate::order::summaries::Summaries;
use crate::order::survey::{Survey, bytes_of};
use crate::types::{Digest, NodeId, NodeSet, Time};

/// The pause between two searches for gaps. It doubles after each round that fails to fetch any.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(8);
/// The overhead of a record, in addition to its note.
const RECORD_BYTES: u64 = 128;
/// After this many failed decrees in a span, the repair asks only for decrees that an untried
/// learner claims to hold.
const MISSED_MAX: u32 = 4;
/// How long the repair stays with decrees that only liars may have, while other learners offer some.
const TURN_MAX: Duration = Duration::from_secs(6);

/// Consecutive decrees with their verified summaries.
struct Span {
    first: u64,
    decrees: Vec<Summary>,
}

struct Repair<'a> {
    upkeep: &'a Upkeep,
    retention: &'a Mutex<Retention>,
    history: History,
    /// The learners that are up.
    peers: NodeSet,
    fetcher: Fetcher<ExecutedDecree>,
    timeout: Timeout,
    rate: RepairRate,
    /// Whether this round waits for each learner.
    is_patient: bool,
    /// The learners that have claimed a decree and not sent it, since the order was last whole.
    withholding: NodeSet,
    /// When the work on the present span began.
    span_began: Time,
    turn_ends: Time,
    /// The repair ended the present turn early, before it asked for this decree.
    cut_at: Option<u64>,
    /// The last range failed with an error. The repair logs only the first of such errors.
    is_failing: bool,
}

pub(super) async fn run(upkeep: &Upkeep, retention: &Mutex<Retention>) {
    let mut repair = Repair {
        upkeep,
        retention,
        history: History::new(&upkeep.order),
        peers: NodeSet::EMPTY,
        fetcher: new_fetcher(upkeep),
        timeout: Timeout::default(),
        rate: RepairRate::default(),
        is_patient: false,
        withholding: NodeSet::EMPTY,
        span_began: Time(0),
        turn_ends: Time(0),
        cut_at: None,
        is_failing: false,
    };
    let mut pause = PAUSE_MIN;
    let repaired = || upkeep.order.health.figures().repaired;
    loop {
        let wanted = repair.wanted();
        let before = repaired();
        repair.take_turn(&wanted).await;
        if let Some(decree) = repair.cut_at {
            repair.give_each_learner_a_turn(decree).await;
        }
        let fetched = repaired() - before;
        if fetched > 0 {
            info!("repaired the order: fetched {fetched} decrees from other learners");
            upkeep.send_bulletin(Recipients::Upgraded);
        }
        let is_stuck = fetched == 0 && !wanted.is_empty();
        pause = match (is_stuck, repair.is_patient) {
            (true, true) => PAUSE_MAX.min(2 * pause),
            (true, false) => pause,
            (false, _) => PAUSE_MIN,
        };
        repair.is_patient = !wanted.is_empty() && !repair.is_patient;
        if wanted.is_empty() {
            repair.withholding = NodeSet::EMPTY;
        }
        repair.fetcher = new_fetcher(upkeep);
        repair.history.release();
        upkeep.sleep(pause).await;
    }
}

fn new_fetcher(upkeep: &Upkeep) -> Fetcher<ExecutedDecree> {
    Fetcher::new(0, upkeep.order.me.0.into(), Bounds::NODE)
}

impl Repair<'_> {
    /// The ranges to fetch: the gaps, newest first, and then what peers hold below this node's
    /// floor.
    fn wanted(&mut self) -> Vec<Range<u64>> {
        let order = &self.upkeep.order;
        let peers = self.upkeep.peer_holdings();
        self.peers = peers.iter().map(|(node, _)| *node).collect();
        if !order.configuration().learners().contains(order.me) {
            return Vec::new();
        }
        let saved = order.saved().0;
        let contents = self.upkeep.shelf.lock();
        let gaps = contents.gaps().iter().filter(|gap| gap.end <= saved + 1);
        let mut wanted = Vec::from_iter(gaps.rev().cloned());
        let oldest = peers.iter().map(|(_, it)| it.floor.max(1)).min();
        // Older decrees wait for a gap at the floor, unless no learner can fill it.
        let lost = contents.lost().get(&contents.floor());
        if contents.first_part() == Some(lost.map_or(contents.floor(), |lost| lost.end)) {
            wanted.extend(oldest.map(|oldest| oldest..contents.floor()));
        }
        wanted.retain(|gap| peers.iter().any(|(_, it)| it.has_any(gap)));
        wanted
    }

    /// Adds the learners that have reported since the round began. Otherwise a liar whose bulletin
    /// came first would stay the only source.
    fn add_new_peers(&mut self) {
        for (node, _) in self.upkeep.peer_holdings() {
            self.peers.insert(node);
        }
    }

    /// Fills these ranges, until the turn is over.
    async fn take_turn(&mut self, ranges: &[Range<u64>]) {
        self.turn_ends = self.upkeep.now() + TURN_MAX;
        self.cut_at = None;
        for range in ranges {
            let filled = self.fill(range.clone()).await;
            if let Err(error) = &filled
                && !self.is_failing
            {
                let folder = self.upkeep.shelf.folder.display();
                warn!(
                    "{folder}: cannot repair the order: {error}; the node retries until it works"
                );
            }
            self.is_failing = filled.is_err();
            if self.cut_at.is_some() {
                return;
            }
        }
    }

    /// The turn of a correct learner has only decrees that it can send, so no liar can waste it.
    /// The holders of the decree that was too `slow` come last.
    async fn give_each_learner_a_turn(&mut self, slow: u64) {
        let mut peers = self.upkeep.peer_holdings();
        peers.sort_by_key(|(_, holdings)| holdings.has(slow));
        let was_patient = std::mem::replace(&mut self.is_patient, true);
        for (_, holdings) in peers {
            let wanted = self.wanted().into_iter();
            let pieces = wanted.flat_map(|gap| even_ranges([&holdings], gap).into_iter().rev());
            let claimed = Vec::from_iter(pieces.filter(|piece| holdings.has(piece.start)));
            self.fetcher = new_fetcher(self.upkeep);
            self.take_turn(&claimed).await;
        }
        self.is_patient = was_patient;
    }

    /// Whether the turn ends before the repair asks for the decree `next`.
    fn ends_turn(&mut self, next: u64) -> bool {
        if self.upkeep.now() < self.turn_ends {
            return false;
        }
        let peers = self.upkeep.peer_holdings();
        if holders_of(&peers, next).len() > self.liars() {
            return false;
        }
        let wanted = self.wanted();
        let mut others = peers.iter().filter(|(_, it)| !it.has(next));
        let ends = others.any(|(_, it)| wanted.iter().any(|gap| it.has_any(gap)));
        if ends {
            self.cut_at.get_or_insert(next);
        }
        ends
    }

    fn liars(&self) -> usize {
        let epoch = self.upkeep.order.configuration();
        epoch.model().liars(epoch.f())
    }

    async fn fill(&mut self, range: Range<u64>) -> io::Result<()> {
        let is_below_floor = range.end <= self.upkeep.shelf.lock().floor();
        let mut below = range.end;
        let mut unproven = Vec::new();
        loop {
            let has_room = lock(self.retention).apply(self.upkeep);
            let oldest = match has_room {
                _ if self.upkeep.order.health.figures().is_low_on_space() => return Ok(()),
                Some(true) if is_below_floor => range.start,
                Some(_) => range.start.max(self.upkeep.shelf.lock().floor()),
                None => return Ok(()),
            };
            if below <= oldest {
                return Ok(());
            }
            self.span_began = self.upkeep.now();
            let span = self.agree(oldest..below).await;
            if !span.decrees.is_empty() {
                if self.cut_at.is_some() {
                    // The summaries have used up the turn. Without time for their decrees they would be wasted.
                    self.turn_ends = self.upkeep.now() + TURN_MAX;
                }
                self.fetch(&span, is_below_floor).await?;
                below = span.first;
                unproven = Vec::new();
            } else {
                below = self.skip(oldest..below, &mut unproven);
            }
            if self.cut_at.is_some() || below > oldest && self.ends_turn(below - 1) {
                return Ok(());
            }
        }
    }

    /// Skips decrees after the last one of `range` could not be verified. Returns the end of the
    /// newest range that different learners claim to hold. So a liar costs only a few questions.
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

    /// For how many answers a survey of this round waits in any case.
    fn patient_for(&self) -> usize {
        let epoch = self.upkeep.order.configuration();
        let liars = self.liars();
        if self.is_patient || liars == 0 {
            usize::MAX
        } else {
            epoch.learners().len() - 1 - liars
        }
    }

    /// The first decree from `first` on that some learner claims which is not among `withholding`.
    fn first_offered(&self, first: u64, end: u64, withholding: NodeSet) -> u64 {
        let peers = self.upkeep.peer_holdings();
        let is_offered = |decree: &u64| !holders_of(&peers, *decree).minus(withholding).is_empty();
        (first..end).find(is_offered).unwrap_or(end)
    }

    /// The results of this decree, if the node knows them.
    fn results(&mut self, decree: u64) -> Option<Digest> {
        let recent = self.upkeep.order.recent.lock();
        let own = recent.results.filter(|_| recent.executed == decree);
        drop(recent);
        own.or_else(|| Some(self.history.summary(decree + 1)?.link?.before))
    }

    /// Fetches and verifies summaries backwards from the end of `range`, for at most one part.
    async fn agree(&mut self, range: Range<u64>) -> Span {
        let bytes_max = lock(self.retention).part_limits().bytes;
        let mut first = range.end;
        let mut summaries = Summaries::new(range.clone(), self.results(range.end - 1));
        summaries.patient_for = self.patient_for();
        let mut decrees = Vec::new();
        let mut bytes = 0;
        let mut notes = 0;
        'span: while first > range.start {
            self.add_new_peers();
            let found = summaries
                .next_row(&mut self.upkeep, self.peers, &mut self.timeout)
                .await;
            if found.is_empty() {
                break;
            }
            for (summary, _) in found {
                first -= 1;
                bytes += summary.bytes();
                notes += summary.bytes() - u64::from(summary.body_bytes) + RECORD_BYTES;
                decrees.push(summary);
                if first == range.start || bytes >= bytes_max || notes >= NOTES_BYTES_MAX as u64 {
                    break 'span;
                }
            }
            if self.ends_turn(first - 1) {
                break;
            }
        }
        decrees.reverse();
        Span { first, decrees }
    }

    /// Fetches the decrees of a span into one part. Begins a new part after each unavailable
    /// decree.
    async fn fetch(&mut self, span: &Span, is_below_floor: bool) -> io::Result<()> {
        let folder = &self.upkeep.shelf.folder;
        let agreed = Agreed::new(
            span.first,
            span.decrees.iter().map(|one| one.note).collect(),
        );
        let mut part = PartWriter::incoming(folder, span.first)?;
        let mut missed = 0;
        let mut withholding = NodeSet::EMPTY;
        self.fetcher.go_to(span.first);
        while self.fetcher.next() < agreed.end() {
            self.add_new_peers();
            let next = self.fetcher.next();
            // Each span gets at least one question, so that even the slowest source is of use.
            if next > span.first && self.ends_turn(next) {
                break;
            }
            let offered = match self.is_patient {
                true if missed >= MISSED_MAX => self.first_offered(next, agreed.end(), withholding),
                false if missed > 0 || !self.withholding.is_empty() => {
                    self.first_offered(next, agreed.end(), self.withholding)
                }
                _ => next,
            };
            if offered > next {
                self.keep(part, is_below_floor).await?;
                self.fetcher.go_to(offered);
                part = PartWriter::incoming(folder, offered)?;
                continue;
            }
            let epoch = self.upkeep.order.configuration();
            let catalog = agreed.within(epoch.limits());
            let decrees = drive(&mut self.upkeep, |links| {
                self.fetcher.step(links, self.peers, &catalog)
            })
            .await;
            if decrees.is_empty() {
                self.keep(part, is_below_floor).await?;
                let peers = self.upkeep.peer_holdings();
                missed += 1;
                withholding = withholding.union(holders_of(&peers, next));
                self.withholding = self.withholding.union(withholding);
                self.fetcher.go_to(next + 1);
                part = PartWriter::incoming(folder, self.fetcher.next())?;
                continue;
            }
            let summaries = &span.decrees[agreed.place(next)..];
            let bytes_before = part.bytes;
            store(&mut part, &decrees, summaries, self.authenticator_bound())?;
            self.upkeep.on_fetched(&(next..part.decrees.end));
            let paused_at = self.upkeep.now();
            self.rate
                .spend(self.upkeep, part.bytes - bytes_before)
                .await;
            self.turn_ends = self.turn_ends + self.upkeep.now().since(paused_at);
        }
        self.keep(part, is_below_floor).await
    }

    /// A span may have decrees of several epochs.
    fn authenticator_bound(&self) -> AuthenticatorBound {
        let epochs = lock(&self.upkeep.order.configurations);
        let bounds = epochs.iter().map(|epoch| AuthenticatorBound::of(epoch));
        bounds.max().expect("there is a first epoch")
    }

    async fn keep(&mut self, mut part: PartWriter, is_below_floor: bool) -> io::Result<()> {
        let decrees = part.decrees.clone();
        let bytes = part.bytes;
        let shelf = &self.upkeep.shelf;
        if !decrees.is_empty() {
            for (decree, bytes) in self.certificates(decrees.clone()).await {
                part.add_certificate(decree, &bytes);
            }
        }
        lock(&self.upkeep.repair).on_part_ended();
        if !decrees.is_empty() && !shelf.lock().can_add_part(&decrees) {
            self.upkeep.order.peers.wake_upkeep();
            return Ok(());
        }
        shelf.take(part)?;
        let mut contents = shelf.lock();
        if is_below_floor && !decrees.is_empty() {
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
    async fn certificates(&mut self, decrees: Range<u64>) -> BTreeMap<u64, Vec<u8>> {
        let from = decrees.start;
        let below = decrees.end;
        let links = &mut &*self.upkeep;
        let epoch = self.upkeep.order.configuration();
        let asked = Asked::Inquiry(Inquiry::Certificates { from, below });
        let mut survey = Survey::new(links, self.peers, asked);
        survey.patient_for = self.patient_for();
        // Nothing asks for them again, and a learner that has sent the decrees answers within their time.
        survey.grace = links.now().since(self.span_began);
        let every = epoch.limits().checkpoint_every;
        let quorum = epoch.quorums().reply;
        let due = (from.div_ceil(every)..below.div_ceil(every)).map(|number| number * every);
        let epochs = lock(&self.upkeep.order.configurations).clone();
        let mut valid = BTreeMap::new();
        let is_enough = |answers: &EqualAnswers<Answer>| {
            add_certificates(&mut valid, answers, &epochs, &decrees);
            // Learners may have skipped a checkpoint.
            due.clone().all(|decree| valid.contains_key(&decree))
                || answers.senders(|one| bytes_of(one).len() > 1).len() >= quorum
        };
        survey.settle(links, &mut self.timeout, is_enough).await;
        survey.linger(links).await;
        add_certificates(&mut valid, &survey.answers, &epochs, &decrees);
        valid
    }
}

fn store(
    part: &mut PartWriter,
    decrees: &[ExecutedDecree],
    summaries: &[Summary],
    bound: AuthenticatorBound,
) -> io::Result<()> {
    decrees
        .iter()
        .zip(summaries)
        .try_for_each(|(one, summary)| {
            part.add(Stored {
                note: &one.note.to_bytes(),
                length: one.note.length,
                body: Place::Here(bound.trim(one.batch.clone()).body()),
                link: summary.link,
            })
        })
}

fn add_certificates(
    valid: &mut BTreeMap<u64, Vec<u8>>,
    answers: &EqualAnswers<Answer>,
    epochs: &[Arc<Configuration>],
    decrees: &Range<u64>,
) {
    for list in answers.iter().map(bytes_of) {
        for (decree, bytes) in postcard::from_bytes::<Vec<(u64, Vec<u8>)>>(list).unwrap_or_default()
        {
            if !decrees.contains(&decree) || valid.contains_key(&decree) {
                continue;
            }
            if read_certificate(epochs, &bytes).is_none_or(|it| it.decree.0 != decree) {
                // Drop the rest of this list, so that a liar costs only one signature check.
                break;
            }
            valid.insert(decree, bytes);
        }
    }
}

/// The peers that claim to hold the decree.
fn holders_of(peers: &[(NodeId, Holdings)], decree: u64) -> NodeSet {
    let holders = peers.iter().filter(|(_, holdings)| holdings.has(decree));
    holders.map(|(node, _)| *node).collect()
}
