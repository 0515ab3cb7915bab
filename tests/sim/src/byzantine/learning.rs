//! Strategies of learners.

use std::collections::BTreeMap;

use twostep_crypto::Digest;
use twostep_engine::machine::To;
use twostep_engine::message::wire::write_replies;
use twostep_engine::message::{
    Message, Outcome, Reply, ReplyEntries, SignedCheckpoint, SignedSnapshot, Snapshot,
    SnapshotCertificate, SnapshotSignature, Status, Values,
};
use twostep_engine::types::{ClientId, Decree, Party, Regency, SessionId, Time, Timestamp};
use twostep_net::pool::Body;

use super::replica::Context;
use super::{Every, Strategy};

/// Other outcomes for the same requests.
pub fn other_replies(entries: ReplyEntries<'_>) -> Vec<u8> {
    let mut results = Vec::new();
    for reply in entries.iter().flatten() {
        let mut result = match reply.outcome {
            Outcome::Executed(result) => result.to_vec(),
            _ => Vec::new(),
        };
        match result.last_mut() {
            Some(last) => *last ^= 1,
            None => result.push(1),
        }
        results.push((reply, result));
    }
    let lies = results.iter().map(|(reply, result)| Reply {
        outcome: match reply.outcome {
            Outcome::Executed(_) => Outcome::Executed(result),
            Outcome::Opened(session) => Outcome::Opened(SessionId {
                index: session.index ^ 1,
                ..session
            }),
            Outcome::TooFar => Outcome::Stale,
            _ => Outcome::TooFar,
        },
        ..*reply
    });
    let mut bytes = Vec::new();
    write_replies(lies, &mut bytes);
    bytes
}

/// Lies to other learners, to the leader and to clients.
#[derive(Default)]
pub struct LyingLearner;

impl Strategy for LyingLearner {
    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        if !ctx.random.chance(700) {
            return false;
        }
        let limits = ctx.node.configuration.limits();
        let far = *ctx.random.pick(&[1, limits.window, u64::MAX]);
        let regency = Regency(u64::MAX);
        match message {
            Message::Pulled { first, values } => {
                let mut bytes = values.bytes().to_vec();
                bytes.iter_mut().step_by(32).for_each(|byte| *byte ^= 1);
                let values = Values::new(&bytes).expect("as long as before");
                ctx.lie_to(
                    to,
                    &Message::Pulled {
                        first: *first,
                        values,
                    },
                );
            }
            Message::Ack { learned, time } => {
                ctx.lie_to(
                    to,
                    &Message::Ack {
                        learned: learned.plus(far),
                        time: Timestamp(time.0.wrapping_add(far)),
                    },
                );
            }
            Message::Checkpoint(signed) => {
                let mut checkpoint = signed.checkpoint;
                match ctx.random.below(3) {
                    0 => checkpoint.chain = Digest([7; 32]),
                    1 => checkpoint.results = Digest([7; 32]),
                    _ => checkpoint.decree = checkpoint.decree.plus(limits.checkpoint_every),
                }
                let signed = SignedCheckpoint {
                    checkpoint,
                    learner: ctx.node.me,
                    signature: ctx.node.sign(checkpoint).signature,
                };
                ctx.lie_to(to, &Message::Checkpoint(signed));
            }
            Message::Status(status) => {
                let status = Status {
                    low: status.low.plus(far),
                    learned: status.learned.plus(far),
                    plan_held: true,
                    regency: status.regency,
                    abstaining: false,
                    went_back: false,
                    restarted: false,
                    voted: status.voted.plus(far),
                    journal_stuck: false,
                    diverged: false,
                    changes: status.changes + 1,
                    time: Timestamp(status.time.0.wrapping_add(far)),
                    clock: Timestamp(status.clock.0.wrapping_add(far)),
                    wake: Timestamp(far),
                };
                ctx.lie_to(to, &Message::Status(status));
            }
            Message::Fetched { decree, value, .. } => {
                let lie = Message::Fetched {
                    decree: *decree,
                    value: *value,
                    body: ctx.node.noop().body().clone(),
                };
                ctx.lie_to(to, &lie);
            }
            Message::Replies { entries, .. } => {
                let bytes = other_replies(*entries);
                let entries = ReplyEntries::new(&bytes);
                ctx.lie_to(to, &Message::Replies { regency, entries });
            }
            Message::RepliesDigest { digest, .. } => {
                let mut digest = *digest;
                digest.0[0] ^= 1;
                ctx.lie_to(to, &Message::RepliesDigest { regency, digest });
            }
            Message::Tentative {
                regency,
                decree,
                value,
                entries,
            } => {
                let (mut value, mut bytes) = (*value, entries.bytes().to_vec());
                if ctx.random.chance(500) {
                    value.0.0[0] ^= 1;
                } else {
                    bytes = other_replies(*entries);
                }
                let lie = Message::Tentative {
                    regency: *regency,
                    decree: *decree,
                    value,
                    entries: ReplyEntries::new(&bytes),
                };
                ctx.lie_to(to, &lie);
            }
            Message::Answer {
                number,
                decree,
                newest,
                reply,
            } => {
                let mut reply = reply.map(<[u8]>::to_vec);
                let mut decree = *decree;
                match ctx.random.below(4) {
                    // The right answer, from a wrong state.
                    0 => decree = Decree(decree.0.saturating_sub(ctx.random.between(1, 20))),
                    1 => decree = decree.plus(far),
                    // An invented answer.
                    2 => reply.iter_mut().flatten().for_each(|byte| *byte |= 1),
                    _ => reply = None,
                }
                let lie = Message::Answer {
                    number: *number,
                    decree,
                    newest: !newest,
                    reply: reply.as_deref(),
                };
                ctx.lie_to(to, &lie);
            }
            Message::Found { entries, .. } => {
                let bytes = other_replies(*entries);
                let entries = ReplyEntries::new(&bytes);
                ctx.lie_to(to, &Message::Found { regency, entries });
            }
            _ => return false,
        }
        true
    }
}

/// Gives the right answers to reads, as if from the oldest states that they may show.
#[derive(Default)]
pub struct BackdatingLearner {
    floors: BTreeMap<(ClientId, u64), Decree>,
}

impl Strategy for BackdatingLearner {
    fn on_receive(&mut self, from: Party, message: &Message<'_>, _: &mut Context<'_>) -> bool {
        if let (Party::Client(client), Message::Query { number, floor, .. }) = (from, message) {
            self.floors.insert((client, *number), *floor);
        }
        true
    }

    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let (To::Client(client), Message::Answer { number, .. }) = (to, message) else {
            return false;
        };
        let mut lie = message.clone();
        if let Message::Answer { decree, .. } = &mut lie {
            *decree = self.floors.remove(&(client, *number)).unwrap_or_default();
        }
        ctx.lie_to(to, &lie);
        true
    }
}

/// Signs snapshots of states that never existed, offers certificates that nobody signed, and sends
/// wrong chunks or none.
#[derive(Default)]
pub struct SnapshotLiar {
    every: Every,
}

impl Strategy for SnapshotLiar {
    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        match message {
            Message::Snapshot(signed) => {
                let mut snapshot = signed.snapshot;
                match ctx.random.below(3) {
                    0 => snapshot.root = Digest([7; 32]),
                    1 => snapshot.chain = Digest([7; 32]),
                    _ => snapshot.decree = Decree(snapshot.decree.0.saturating_mul(2)),
                }
                ctx.lie_to(to, &Message::Snapshot(signed_by(ctx, snapshot)));
            }
            Message::Chunk { .. } if ctx.random.chance(300) => ctx.withhold(to),
            Message::Chunk {
                decree,
                place,
                bytes,
            } => {
                let mut wrong = bytes.to_vec();
                let at = ctx.random.below(wrong.len().max(1) as u64);
                if let Some(byte) = wrong.get_mut(usize::try_from(at).unwrap_or(0)) {
                    *byte ^= 1;
                }
                let lie = Message::Chunk {
                    decree: *decree,
                    place: *place,
                    bytes: Body::from_vec(wrong),
                };
                ctx.lie_to(to, &lie);
            }
            _ => return false,
        }
        true
    }

    fn tick(&mut self, ctx: &mut Context<'_>) {
        if !self.every.due(ctx.now, ctx.node.t0) {
            return;
        }
        // Its own signature under the names of f+1 learners.
        let every = ctx.node.configuration.limits().snapshot_every;
        let snapshot = Snapshot {
            decree: Decree(every * ctx.random.between(1, 1000)),
            chain: Digest([7; 32]),
            results: Digest([7; 32]),
            root: Digest([7; 32]),
        };
        let own = SnapshotSignature::of(&signed_by(ctx, snapshot));
        let learners = ctx.node.configuration.learners();
        let signers = learners.iter().take(ctx.node.configuration.f() + 1);
        let certificate = SnapshotCertificate {
            snapshot,
            signatures: signers
                .map(|learner| SnapshotSignature { learner, ..own })
                .collect(),
        };
        ctx.lie(learners, &Message::SnapshotCertificate(certificate));
    }

    fn deadline(&self) -> Option<Time> {
        Some(self.every.0)
    }
}

fn signed_by(ctx: &Context<'_>, snapshot: Snapshot) -> SignedSnapshot {
    SignedSnapshot {
        snapshot,
        learner: ctx.node.me,
        signature: ctx.node.sign(snapshot).signature,
    }
}
