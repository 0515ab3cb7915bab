//! Holds the questions of one loop's links, and answers them from memory as decrees are executed.
//!
//! *Cost.* Nothing while no question is held. Otherwise, one message per decree and follower.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::time::Duration;

use twostep_net::{Body, WakeUp};

use super::client_links::{ClientLinks, QUEUED_BYTES_MAX};
use crate::execution::changes::Keys;
use crate::execution::link::digest_of_note;
use crate::execution::notes::ExecutedDecree;
use crate::execution::recent::SharedDecrees;
use crate::order::held::{CHANGE, Held};
use crate::order::messages::{Answer, Content, DECREES_MAX, PIECE_BYTES_MAX};
use crate::types::{ClientId, Time};

/// The maximum number of held questions, in total and per client.
const HELD_MAX: usize = 8192;
const CLIENT_HELD_MAX: usize = 1024;
/// A question that is not renewed expires after one to two of these periods.
const EXPIRY: Duration = Duration::from_secs(15);
/// One turn sends at most this many decrees per follower, and this many bytes in total. So lagging
/// followers do not delay the loop's other work.
const TURN_DECREES_MAX: usize = 8;
const TURN_BYTES_MAX: usize = 1 << 20;
/// The fixed cost of a message, charged against the turn's bytes.
const MESSAGE_BYTES: usize = 4 << 10;
/// The server handles decrees with more assembled bytes, because hashing them would stall the loop.
const ASSEMBLED_BYTES_MAX: usize = 64 << 10;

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
    Decrees {
        next: u64,
        below: u64,
        has_bodies: bool,
        decompresses: bool,
    },
    Change {
        keys: Keys,
        since: u64,
    },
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
            } => {
                let next = match before {
                    Some(Wanted::Decrees { next, .. }) if !is_anew => next.max(from),
                    _ => from,
                };
                let below = below.min(from.saturating_add(DECREES_MAX));
                self.has_unsent |= next <= executed;
                (
                    receipt(next),
                    Some(Wanted::Decrees {
                        next,
                        below,
                        has_bodies,
                        decompresses,
                    }),
                )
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
        drop(recent);
        let mut ended = self.send_decrees(net, executed);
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
        executed: u64,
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
                let Wanted::Decrees {
                    next,
                    below,
                    has_bodies,
                    decompresses,
                } = &mut held.wanted
                else {
                    continue;
                };
                let end = (executed + 1).min(*below);
                for _ in 0..TURN_DECREES_MAX {
                    if *next >= end
                        || bytes_left == 0
                        || net.queued_bytes(asker.link) >= QUEUED_BYTES_MAX
                    {
                        break;
                    }
                    let sent =
                        send_decree(net, *asker, &self.recent, *next, *has_bodies, *decompresses);
                    bytes_left = bytes_left.saturating_sub(MESSAGE_BYTES + sent.unwrap_or(0));
                    *next = sent.map_or(end, |_| *next + 1);
                    ended.extend(sent.is_none().then_some(*asker));
                }
                self.has_unsent |= *next < end;
                if *next < end && net.queued_bytes(asker.link) < QUEUED_BYTES_MAX {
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
    has_body: bool,
    decompresses: bool,
) -> Option<usize> {
    let recent = recent.lock();
    // The server decides who may still read an expired decree.
    let one = recent.get(decree).filter(|_| decree > recent.expired);
    let one = one.map(|(one, _)| one);
    let one = match one.filter(|one| one.note.assembled_bytes() <= ASSEMBLED_BYTES_MAX) {
        _ if recent.clients.is_order_withheld(asker.client) => Err(Content::Withheld),
        _ if !decompresses && recent.offsets.compressed.contains(&decree) => Err(Content::Withheld),
        one => one.cloned().ok_or(Content::Busy),
    };
    let executed = recent.executed;
    drop(recent);
    let (content, body) = match &one {
        Ok(one) => encode(one, has_body),
        Err(refusal) => (refusal.clone(), Body::empty()),
    };
    let is_sent = send(net, asker, Answer { executed, content }, &body);
    let note = one.ok().filter(|_| is_sent)?.note;
    Some(body.len() + note.assembled_bytes() + size_of_val(&note.skipped[..]))
}

/// Encodes a decree. Omits a body that does not fit in one answer.
fn encode(one: &ExecutedDecree, has_body: bool) -> (Content, Body) {
    let note = one.note.to_bytes();
    let body = one.batch.body();
    let mut head = [&one.note.decree.to_le_bytes()[..], &digest_of_note(&note)].concat();
    if !has_body || head.len() + note.len() + body.len() > PIECE_BYTES_MAX {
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
    net.send_answer(asker.link, &head, body)
}
