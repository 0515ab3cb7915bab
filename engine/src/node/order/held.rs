//! Holds the questions of one loop's links, and answers them from memory as decrees are executed.
//!
//! *Cost.* Nothing while no question is held. Otherwise, one message per decree and follower, and one more if
//! the decree is executed tentatively. The body travels once.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::time::Duration;

use twostep_net::{Body, WakeUp};

use super::client_links::{ClientLinks, QUEUED_BYTES_MAX};
use crate::execution::changes::Keys;
use crate::execution::link::digest_of_note;
use crate::execution::notes::ExecutedDecree;
use crate::execution::recent::SharedDecrees;
use crate::order::held::{CHANGE, ChainVote, Head, Held, Stripe};
use crate::order::messages::{Answer, Content, DECREES_MAX, PIECE_BYTES_MAX};
use crate::types::{ClientId, Time};

/// The maximum number of held questions, in total and per client.
const HELD_MAX: usize = 8192;
const CLIENT_HELD_MAX: usize = 1024;
/// A question that is not renewed expires after one to two of these periods.
const EXPIRY: Duration = Duration::from_secs(15);
/// One turn sends at most this many decrees per follower, and this many bytes in total. So lagging
/// followers do not delay the loop's other work.
const TURN_DECREES_MAX: usize = 32;
const TURN_BYTES_MAX: usize = 1 << 20;
/// The fixed cost of a message, charged against the turn's bytes.
const MESSAGE_BYTES: usize = 4 << 10;
/// The server handles decrees with more assembled bytes, because hashing them would stall the loop.
const ASSEMBLED_BYTES_MAX: usize = 64 << 10;
/// The most bytes of a vote, a digest, and a note without its lists.
const HEADS_BYTES_MAX: usize = 256;

/// Identifies a held question. The order of the fields is the order in which a turn serves them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct QuestionKey<L> {
    pub client: ClientId,
    pub link: L,
    pub id: u64,
}

struct HeldQuestion {
    wanted: Wanted,
    renewed_at: Time,
}

pub(super) struct HeldQuestions<L> {
    recent: SharedDecrees,
    waker: WakeUp,
    held: BTreeMap<QuestionKey<L>, HeldQuestion>,
    counts: BTreeMap<ClientId, usize>,
    /// The change counters of `recent` and of its key ranges, as the last turn saw them.
    steps: Option<u64>,
    changes: u64,
    /// Whether decrees wait for capacity on a link, or for the next turn.
    has_unsent: bool,
    /// Where the next turn resumes if the last one used up its bytes, so that no follower starves.
    next: Option<QuestionKey<L>>,
    sweep_at: Option<Time>,
}

enum Wanted {
    Decrees(Feed),
    Change { keys: Keys, since: u64 },
}

/// What a follower gets next.
#[derive(Clone, Copy)]
struct Feed {
    /// The first decree that it has not got as decided.
    next: u64,
    /// It has got those from `next` to below this one as tentative.
    ahead: u64,
    below: u64,
    bodies: Option<Stripe>,
    decompresses: bool,
    is_tentative: bool,
}

/// The newest decrees of the learner.
#[derive(Clone, Copy)]
struct Newest {
    executed: u64,
    tentative: u64,
}

impl Feed {
    /// The decree that is due, and whether it is tentative.
    fn due(&self, newest: Newest) -> Option<(u64, bool)> {
        let due = if self.next <= newest.executed {
            Some((self.next, false))
        } else {
            (self.is_tentative && self.ahead <= newest.tentative).then_some((self.ahead, true))
        };
        due.filter(|(decree, _)| *decree < self.below)
    }
}

impl<L: Copy + Ord> HeldQuestions<L> {
    pub fn new(recent: SharedDecrees, waker: WakeUp) -> HeldQuestions<L> {
        HeldQuestions {
            recent,
            waker,
            held: BTreeMap::new(),
            counts: BTreeMap::new(),
            steps: None,
            changes: 0,
            has_unsent: false,
            next: None,
            sweep_at: None,
        }
    }

    pub fn is_idle(&self) -> bool {
        self.sweep_at.is_none()
    }

    pub fn on_question(
        &mut self,
        net: &mut impl ClientLinks<L>,
        asker: QuestionKey<L>,
        question: Held,
        now: Time,
    ) {
        let before = self.held.remove(&asker).map(|held| held.wanted);
        let count = self.counts.entry(asker.client).or_default();
        *count -= usize::from(before.is_some());
        let has_room = *count < CLIENT_HELD_MAX && self.held.len() < HELD_MAX;
        self.sweep_at.get_or_insert(now + EXPIRY);
        let mut recent = self.recent.lock();
        let executed = recent.executed;
        let receipt = |next: u64| Content::Bytes(next.to_le_bytes().into());
        let (content, wanted) = match question {
            Held::End => return,
            _ if !has_room => (Content::Busy, None),
            Held::Decrees { .. } if recent.clients.is_order_withheld(asker.client) => {
                (Content::Withheld, None)
            }
            Held::Decrees {
                from,
                below,
                has_bodies,
                is_anew,
                decompresses,
                is_tentative,
                stripe,
            } => {
                let [next, ahead] = match before {
                    Some(Wanted::Decrees(feed)) if !is_anew => {
                        [feed.next, feed.ahead].map(|it| it.max(from))
                    }
                    _ => [from; 2],
                };
                let feed = Feed {
                    next,
                    ahead,
                    below: below.min(from.saturating_add(DECREES_MAX)),
                    bodies: has_bodies.then_some(stripe),
                    decompresses,
                    is_tentative,
                };
                self.has_unsent |= next <= executed.max(recent.tentative.newest());
                (receipt(next), Some(Wanted::Decrees(feed)))
            }
            Held::Change { keys, .. } if !recent.ranges.add(&keys, executed, now) => {
                (Content::Busy, None)
            }
            Held::Change { keys, since } if recent.ranges.may_have_changed(&keys, since) => {
                (Content::Bytes(CHANGE.into()), None)
            }
            Held::Change { keys, since } => {
                (receipt(executed + 1), Some(Wanted::Change { keys, since }))
            }
        };
        drop(recent);
        let is_sent = send(net, asker, Answer { executed, content }, &Body::empty());
        if is_sent && let Some(wanted) = wanted {
            *count += 1;
            self.held.insert(
                asker,
                HeldQuestion {
                    wanted,
                    renewed_at: now,
                },
            );
        }
    }

    /// Sends the decrees and change notices that are new since the last turn.
    pub fn turn(&mut self, net: &mut impl ClientLinks<L>, now: Time) {
        if self.sweep_at.take_if(|at| *at <= now).is_some() {
            self.sweep(now);
        }
        if self.held.is_empty() || !self.has_unsent && self.steps == Some(self.recent.steps()) {
            return;
        }
        let mut recent = self.recent.lock();
        let steps = Some(self.recent.steps());
        if std::mem::replace(&mut self.steps, steps) != steps {
            recent.holding.push(self.waker.clone());
        }
        let has_changes =
            std::mem::replace(&mut self.changes, recent.ranges.changes) != recent.ranges.changes;
        let executed = recent.executed;
        let tentative = recent.tentative.newest();
        drop(recent);
        let mut ended = self.send_decrees(
            net,
            Newest {
                executed,
                tentative,
            },
        );
        for (asker, held) in self.held.iter().take_while(|_| has_changes) {
            if let Wanted::Change { keys, since } = &held.wanted
                && self.recent.lock().ranges.may_have_changed(keys, *since)
            {
                let content = Content::Bytes(CHANGE.into());
                send(net, *asker, Answer { executed, content }, &Body::empty());
                ended.push(*asker);
            }
        }
        for asker in ended {
            self.held.remove(&asker);
            self.counts
                .entry(asker.client)
                .and_modify(|count| *count -= 1);
        }
    }

    /// Returns the questions that have ended.
    fn send_decrees(
        &mut self,
        net: &mut impl ClientLinks<L>,
        newest: Newest,
    ) -> Vec<QuestionKey<L>> {
        let mut ended = Vec::new();
        let mut bytes_left = TURN_BYTES_MAX;
        let first = self.next.take();
        let ranges = [
            Some((first.map_or(Unbounded, Included), Unbounded)),
            first.map(|first| (Unbounded, Excluded(first))),
        ];
        self.has_unsent = false;
        for range in ranges.into_iter().flatten() {
            for (asker, held) in self.held.range_mut(range) {
                let Wanted::Decrees(feed) = &mut held.wanted else {
                    continue;
                };
                for _ in 0..TURN_DECREES_MAX {
                    let has_room =
                        bytes_left > 0 && net.queued_bytes(asker.link) < QUEUED_BYTES_MAX;
                    let Some((decree, is_tentative)) = feed.due(newest).filter(|_| has_room) else {
                        break;
                    };
                    let sent = if is_tentative {
                        send_tentative(net, *asker, &self.recent, decree, feed)
                    } else {
                        send_decree(net, *asker, &self.recent, decree, feed)
                    };
                    bytes_left = bytes_left.saturating_sub(MESSAGE_BYTES + sent.unwrap_or(0));
                    if sent.is_none() {
                        feed.below = 0;
                        ended.push(*asker);
                    }
                }
                let is_due = feed.due(newest).is_some();
                self.has_unsent |= is_due;
                if is_due && net.queued_bytes(asker.link) < QUEUED_BYTES_MAX {
                    self.waker.wake();
                }
                if bytes_left == 0 && self.next.is_none() {
                    self.next = Some(QuestionKey {
                        id: asker.id.saturating_add(1),
                        ..*asker
                    });
                }
            }
        }
        ended
    }

    fn sweep(&mut self, now: Time) {
        self.held
            .retain(|_, held| now.since(held.renewed_at) < EXPIRY);
        self.counts.clear();
        for asker in self.held.keys() {
            *self.counts.entry(asker.client).or_default() += 1;
        }
        // All loops share the key ranges, so a range must outlive any loop's question about it.
        let has_ranges = self.recent.lock().ranges.keep_asked_within(EXPIRY * 3, now);
        self.sweep_at = (has_ranges || !self.held.is_empty()).then_some(now + EXPIRY);
    }
}

/// Sends one decree. Returns roughly how many bytes were hashed, or None if the question has ended.
fn send_decree<L: Copy>(
    net: &mut impl ClientLinks<L>,
    asker: QuestionKey<L>,
    recent: &SharedDecrees,
    decree: u64,
    feed: &mut Feed,
) -> Option<usize> {
    let recent = recent.lock();
    let is_new = decree >= feed.ahead || decree <= recent.tentative.last_replaced();
    let has_body = is_new && feed.bodies.is_some_and(|it| it.has(decree));
    feed.next = decree + 1;
    feed.ahead = feed.ahead.max(feed.next);
    // The server decides who may still read an expired decree.
    let one = recent.get(decree).filter(|_| decree > recent.expired);
    let one = one.map(|(one, _)| one);
    let one = match one.filter(|one| one.note.assembled_bytes() <= ASSEMBLED_BYTES_MAX) {
        _ if recent.clients.is_order_withheld(asker.client) => Err(Content::Withheld),
        _ if !feed.decompresses && recent.offsets.compressed.contains(&decree) => {
            Err(Content::Withheld)
        }
        one => one.cloned().ok_or(Content::Busy),
    };
    let executed = recent.executed;
    drop(recent);
    let (content, body) = match &one {
        Ok(one) if has_body && is_too_long(one) => encode_omitted(one, feed.decompresses),
        Ok(one) => encode(one, None, has_body),
        Err(refusal) => (refusal.clone(), Body::empty()),
    };
    let is_sent = send(net, asker, Answer { executed, content }, &body);
    let note = one.ok().filter(|_| is_sent)?.note;
    Some(body.len() + note.assembled_bytes() + size_of_val(&note.skipped[..]))
}

/// The same for a decree that is executed tentatively.
fn send_tentative<L: Copy>(
    net: &mut impl ClientLinks<L>,
    asker: QuestionKey<L>,
    recent: &SharedDecrees,
    decree: u64,
    feed: &mut Feed,
) -> Option<usize> {
    let recent = recent.lock();
    if let Some((epoch, vote)) = recent.tentative.bare_vote_from(decree) {
        let executed = recent.executed;
        drop(recent);
        feed.ahead = vote.decree.0 + 1;
        let head = Head {
            decree: vote.decree.0,
            vote: Some(ChainVote::of(epoch, vote)),
        };
        let content = Content::Bytes(head.to_bytes());
        return send(net, asker, Answer { executed, content }, &Body::empty()).then_some(0);
    }
    let found = recent.tentative.get(decree);
    let found = found
        .filter(|(one, _)| !is_too_long(one) && !recent.clients.is_order_withheld(asker.client));
    let found = found.map(|(one, vote)| (one.clone(), vote));
    let executed = recent.executed;
    drop(recent);
    let Some((one, vote)) = found else {
        // The decision brings this decree, or the refusal.
        feed.is_tentative &= decree <= executed;
        return Some(0);
    };
    let vote = ChainVote::of(one.note.epoch, vote);
    let (content, body) = encode(
        &one,
        Some(vote),
        feed.bodies.is_some_and(|it| it.has(decree)),
    );
    feed.ahead = decree + 1;
    send(net, asker, Answer { executed, content }, &body).then_some(body.len())
}

/// Whether a decree may not fit in one answer.
fn is_too_long(one: &ExecutedDecree) -> bool {
    let note = size_of_val(&one.note.skipped[..]) * 2
        + one.note.assembled_bytes()
        + one.note.assembled.len() * 16;
    HEADS_BYTES_MAX + note + one.batch.body().len() > PIECE_BYTES_MAX
}

/// Encodes the digest of a decree whose body the follower must fetch. Followers of earlier releases get no mark.
fn encode_omitted(one: &ExecutedDecree, has_mark: bool) -> (Content, Body) {
    let (content, none) = encode(one, None, false);
    (
        content,
        if has_mark {
            Body::from_static(&[0])
        } else {
            none
        },
    )
}

fn encode(one: &ExecutedDecree, vote: Option<ChainVote>, has_body: bool) -> (Content, Body) {
    let note = one.note.to_bytes();
    let body = one.batch.body();
    let decree = one.note.decree;
    let mut head = Head { decree, vote }.to_bytes();
    head.extend(digest_of_note(&note));
    if !has_body {
        return (Content::Bytes(head), Body::empty());
    }
    head.extend(note);
    (Content::Bytes(head), body.clone())
}

/// Returns whether the link has accepted the answer.
fn send<L>(
    net: &mut impl ClientLinks<L>,
    asker: QuestionKey<L>,
    answer: Answer,
    body: &Body,
) -> bool {
    let (mut head, bytes) = answer.into_parts(asker.id);
    head.extend(bytes);
    net.send_verifiable(asker.link, &head, body)
}
