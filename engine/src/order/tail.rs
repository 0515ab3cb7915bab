//! A current follower gets each new decree as the learners execute it. Each learner that holds its question
//! sends a digest, and the decree's *source* also sends the body. The [`Reader`] fetches a wrong or late body.
//!
//! | event | rule |
//! |---|---|
//! | enough digests are equal (`note_tally.rs`), and the body fits | the follower has the decree |
//! | they are equal, and the body is wrong or two round trips late | the reader fetches it, and the source is suspended (`sources.rs`) |
//! | a body was late | it waits twice as long for the next ones, until one source has been quick for a while (`body_patience.rs`) |
//! | the source is still sending earlier bodies then | that time does not count, up to a bound |
//! | too few digests come, or too few learners hold the question | the reader asks all learners, less and less often |
//! | the learners are two windows ahead | its owner drops it, until the reader has caught up |
//! | a learner skips a decree | a message is lost, so it begins anew |
//! | the follower has taken a quarter of its window | it renews the question. So a slow one gets no more than it takes |

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use twostep_net::pool::Body;
use twostep_protocol::__private::Rule;

use super::body_patience::BodyPatience;
use super::decrees::check;
use super::held::{Head, Held, RENEW_EVERY, Stripe};
pub(crate) use super::links::PAUSE;
use super::messages::{Answer, Content, DECREES_MAX, PIECE_BYTES_MAX};
use super::note_tally::{NoteTally, Thresholds};
use super::reader::Reader;
use super::sources::Sources;
use super::subscription::{Subscription, View};
use super::unchecked_bodies::{Unchecked, UncheckedBodies};
use crate::configuration::Limits;
use crate::execution::link::NoteDigest;
use crate::execution::notes::ExecutedDecree;
use crate::types::{NodeId, Time};

/// The bodies that may be on their way, by the size of recent ones. It keeps twice as many from a single
/// source, or as many from each of several.
pub(crate) const WINDOW_BYTES: usize = 4 << 20;
/// The longest pause between polls, if nothing else would tell of a decree.
pub(crate) const POLL_PAUSE_MAX: Duration = Duration::from_millis(100);
/// A source that keeps sending gets this many times what late bodies have added to the patience.
const QUEUE_FACTOR: u32 = 16;

#[derive(Debug)]
pub enum TailStep {
    /// Empty if the learners have only said how far they are.
    Decrees(Vec<ExecutedDecree>),
    /// Until an answer comes, or until this time.
    Wait(Time),
    /// Let the reader read once.
    Read,
}

#[derive(Debug)]
pub struct Tail {
    subscription: Subscription,
    /// The next decree of the follower, and the one at which it renews the question.
    next: u64,
    renews_at: u64,
    /// Of recent decrees.
    bytes_each: usize,
    window_bytes: usize,
    /// None before the first step.
    thresholds: Option<Thresholds>,
    digests: BTreeMap<u64, NoteTally>,
    /// The next decree that each learner will send.
    expected: BTreeMap<NodeId, u64>,
    sources: Sources,
    bodies: UncheckedBodies,
    /// The source that has sent a wrong body for the next decree.
    liar: Option<NodeId>,
    /// Whether the learners know stripes. Earlier ones omit a body that is too long, without a mark.
    has_stripes: bool,
    /// The last decree that it has left to the reader.
    fetched: u64,
    has_receipt: bool,
    patience: BodyPatience,
    /// When the source last brought the next decree.
    taken_at: Time,
    /// Since when it waits for more digests of the next decree, and for how long.
    heard_at: Option<Time>,
    pause: Duration,
}

impl Tail {
    pub fn new(reader: &Reader) -> Tail {
        Tail {
            subscription: Subscription::new(reader.turn),
            next: reader.next_decree(),
            renews_at: reader.next_decree(),
            bytes_each: reader.fetcher.item_bytes().unwrap_or(WINDOW_BYTES / 64),
            window_bytes: WINDOW_BYTES,
            thresholds: None,
            digests: BTreeMap::new(),
            expected: BTreeMap::new(),
            sources: Sources::new(reader.turn),
            bodies: UncheckedBodies::default(),
            liar: None,
            has_stripes: false,
            fetched: 0,
            has_receipt: false,
            patience: BodyPatience::new(),
            taken_at: Time(0),
            heard_at: None,
            pause: PAUSE,
        }
    }

    pub fn is_held(&self) -> bool {
        self.subscription.is_held()
    }

    /// Whether the learners are so far ahead that the reader is quicker: its window is larger, and it
    /// depends on no single source.
    pub fn is_outrun(&self) -> bool {
        self.subscription.reached() > Some(self.next + 2 * self.window())
    }

    pub(crate) fn held_bytes(&self) -> usize {
        self.bodies.bytes()
    }

    /// How many decrees may be on their way.
    fn window(&self) -> u64 {
        ((self.window_bytes / self.bytes_each.max(1)) as u64).clamp(4, DECREES_MAX)
    }

    /// None stands for a lost link.
    pub fn on_answer(&mut self, node: NodeId, answer: Option<Answer>, now: Time) {
        if self
            .thresholds
            .is_some_and(|it| it.bare_voters().contains(node))
        {
            return self.on_bare_vote(node, answer, now);
        }
        let Some(bytes) = self.subscription.on_answer(node, answer, now) else {
            return;
        };
        let rest = &mut &bytes[..];
        let (Some(Head { decree, vote }), Some(thresholds)) = (Head::take(rest), &self.thresholds)
        else {
            return;
        };
        let digest: Option<NoteDigest> = rest.first_chunk().copied();
        if vote.is_some() {
            self.subscription.ask_all(now);
        } else {
            let after = decree + u64::from(digest.is_some());
            let expected = self.expected.insert(node, after).unwrap_or(0);
            if decree > expected.max(self.next) {
                self.subscription.begin_anew(node);
            }
        }
        let Some(digest) = digest else {
            self.has_receipt |= self.subscription.on_receipt(node, now);
            return;
        };
        if !(self.next..self.next + DECREES_MAX).contains(&decree) {
            return;
        }
        let tally = self.digests.entry(decree).or_default();
        tally.add(node, vote, Some(digest), thresholds, now);
        let body_at = bytes.len() - rest.len() + size_of::<NoteDigest>();
        // A new source sends bodies only after its receipt. A body that came with a tentative note does not come again.
        let is_omitted =
            !self.has_stripes && !self.subscription.awaits(node) && !tally.has_tentative_of(node);
        let sources = self.sources.all();
        if sources.contains(node) && (body_at < bytes.len() || is_omitted) {
            let body = Unchecked {
                bytes: Body::from_vec(bytes).slice(body_at..),
                is_tentative: vote.is_some(),
                arrived_at: now,
            };
            // Bodies differ in length, so a source may have more than its part of the window.
            let bytes_max = 2 * self.window_bytes / sources.len().min(2);
            self.bodies.add(decree, node, body, bytes_max);
        }
    }

    /// Nothing else depends on an acceptor that is no learner, so its receipts and refusals do not count.
    fn on_bare_vote(&mut self, node: NodeId, answer: Option<Answer>, now: Time) {
        if let Some(Content::Bytes(bytes)) = answer.map(|it| it.content)
            && let Some(Head { decree, vote }) = Head::take(&mut &bytes[..])
            && let Some(thresholds) = self.thresholds.filter(|_| vote.is_some())
            && (self.next..self.next + DECREES_MAX).contains(&decree)
        {
            self.digests
                .entry(decree)
                .or_default()
                .add(node, vote, None, &thresholds, now);
        }
    }

    /// Keeps `reader` at the next decree. `ask` sends a question to a learner.
    pub fn step(
        &mut self,
        reader: &mut Reader,
        (view, now): (&View, Time),
        mut ask: impl FnMut(NodeId, Held),
    ) -> TailStep {
        if self.subscription.enter((view, now), &mut ask) {
            (self.digests, self.expected) = Default::default();
            self.thresholds = Some(Thresholds::of(&view.0));
            self.has_stripes = Rule::StripedBodies.holds_in(view.0.version());
        }
        self.window_bytes = WINDOW_BYTES.min(reader.fetcher.bounds.window_bytes / 2);
        self.advance(reader.next_decree());
        let decrees = self.take(view.0.limits(), now);
        let next = if decrees.is_empty() {
            self.after(reader, now)
        } else {
            reader.go_to(self.next);
            Some(now)
        };
        self.choose_sources(view, now);
        self.ask_due(now, ask);
        reader.reached = self.subscription.reached();
        let is_news = std::mem::take(&mut self.has_receipt) && reader.reached.is_some();
        match next {
            None => TailStep::Read,
            Some(_) if is_news || !decrees.is_empty() => TailStep::Decrees(decrees),
            Some(until) => TailStep::Wait(until.min(self.subscription.due_at())),
        }
    }

    fn advance(&mut self, next: u64) {
        if next > self.next {
            (self.next, self.heard_at, self.pause) = (next, None, PAUSE);
            while let Some(old) = self.digests.first_entry().filter(|one| *one.key() < next) {
                old.remove();
            }
            while self.bodies.pop_through(next - 1).is_some() {}
            self.liar = None;
        }
    }

    fn agreed(&self, decree: u64) -> Option<(NoteDigest, Time)> {
        self.digests.get(&decree)?.agreed
    }

    fn take(&mut self, limits: &Limits, now: Time) -> Vec<ExecutedDecree> {
        let (mut decrees, mut taken) = (Vec::new(), 0);
        while taken < PIECE_BYTES_MAX
            && let Some((digest, agreed_at)) = self.agreed(self.next)
            && let Some((from, body)) = self.bodies.pop_through(self.next)
        {
            let bytes = &body.bytes;
            let Some(decree) = check(bytes, &digest, limits) else {
                self.liar = self.liar.or((!body.is_tentative).then_some(from));
                continue;
            };
            taken += bytes.len();
            self.bytes_each = (self.bytes_each * 7 + bytes.len()) / 8;
            self.sources.on_body(bytes.len());
            let took = body.arrived_at.since(agreed_at);
            self.patience.on_body(from, took, now);
            self.taken_at = now;
            self.advance(self.next + 1);
            decrees.push(decree);
        }
        decrees
    }

    /// Until when to wait for the next decree. None if the reader must get it.
    fn after(&mut self, reader: &mut Reader, now: Time) -> Option<Time> {
        let round_trips = self.subscription.round_trip() * 2;
        if reader.is_fetching() {
            return None;
        }
        if let Some((_, agreed_at)) = self.agreed(self.next) {
            let patience = self.patience.wait.max(round_trips);
            // In a burst, a body waits behind earlier ones. On a fast link no source has an excuse.
            let queued_max =
                RENEW_EVERY.min(self.patience.wait.saturating_sub(PAUSE) * QUEUE_FACTOR);
            let queued = self.taken_at.since(agreed_at).min(queued_max);
            let until = agreed_at + queued + patience;
            if now >= until {
                self.patience.on_late(patience);
            } else if self.liar.is_none() {
                return Some(until);
            }
            let row = (self.next..).map_while(|decree| self.agreed(decree));
            let digests: VecDeque<_> = row.map(|(digest, ..)| digest).collect();
            let source = self.liar.take().or_else(|| self.sources.of(self.next));
            reader.fetch(digests, source);
            // If the reader fails, too, it asks all learners.
            self.digests.insert(self.next, NoteTally::default());
            self.fetched = self.next;
            if let Some(source) = source {
                self.sources.suspend(source, now);
                self.subscription.begin_anew(source);
            }
            return None;
        }
        let is_held = self.is_held();
        // A tentative answer alone does not say that the decree will be decided.
        let is_claimed = self
            .digests
            .get(&self.next)
            .is_some_and(NoteTally::is_claimed);
        if is_held && !is_claimed && self.fetched != self.next {
            self.heard_at = None;
            return Some(now + RENEW_EVERY);
        }
        let most = if is_held { RENEW_EVERY } else { POLL_PAUSE_MAX };
        let until = *self.heard_at.get_or_insert(now) + self.pause.max(round_trips).min(most);
        if now < until {
            return Some(until);
        }
        (self.heard_at, self.pause) = (None, most.min(self.pause * 2));
        None
    }

    fn choose_sources(&mut self, (_, leader): &View, now: Time) {
        let sound = self.subscription.sound().collect();
        if self.sources.choose(sound, *leader, self.has_stripes, now) {
            self.bodies.keep_those_of(self.sources.all());
            self.subscription.renew();
            for node in self.sources.all().iter() {
                self.subscription.begin_anew(node);
            }
        }
    }

    fn ask_due(&mut self, now: Time, mut ask: impl FnMut(NodeId, Held)) {
        let (from, window) = (self.next, self.window());
        if from >= self.renews_at {
            self.renews_at = from + window / 4;
            self.subscription.renew();
        }
        let question = |stripe: Option<Stripe>, is_anew| Held::Decrees {
            from,
            below: from + window,
            has_bodies: stripe.is_some(),
            is_anew,
            decompresses: true,
            is_tentative: true,
            stripe: stripe.unwrap_or_default(),
        };
        let mut has_asked = false;
        self.subscription.ask_due(now, |node, is_anew| {
            has_asked = true;
            ask(node, question(self.sources.stripe(node), is_anew));
        });
        if !has_asked {
            return;
        }
        // Longer bodies shrink the window. It must not end before the follower renews it.
        self.renews_at = self.renews_at.min(from + window / 4);
        // An acceptor drops a question that the follower does not renew, so the follower sends it no end.
        let voters = self.thresholds.filter(|_| self.subscription.asks_all(now));
        for node in voters.map_or_default(|it| it.bare_voters()).iter() {
            ask(node, question(None, false));
        }
    }
}

#[cfg(test)]
#[path = "tail_tests.rs"]
mod tests;
