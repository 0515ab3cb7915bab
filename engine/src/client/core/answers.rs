//! Handles the messages of nodes (protocol.md sections 5.1, 5.2). f+1 equal replies end a call.
//!
//! The client compares the replies to a decree as a whole (`matching.rs`), because all learners
//! send the same ones. It compares the answers to retries call by call (`tally.rs`), because each
//! learner may have executed other calls so far.

use std::time::Duration;

use super::{CallPlace, ClientCore};
use crate::client::hurry::Hurry;
use crate::client::session::State;
use crate::client::{CallOutcome, ClientEffects, OpenError, Rejection};
use crate::message::{Message, Outcome, Reply, ReplyEntries, TOO_EARLY};
use crate::protocol::vote::Vote;
use crate::types::{ClientId, Digest, NodeId, NodeSet, Regency, SessionId, Time};

impl ClientCore {
    /// Handles a message from the link to `from`.
    pub fn on_message(
        &mut self,
        now: Time,
        from: NodeId,
        message: &Message<'_>,
        fx: &mut dyn ClientEffects,
    ) {
        match message {
            Message::Replies { regency, entries } => {
                if self.is_learner(now, from, *regency) {
                    let digest = entries.digest(&self.scope);
                    self.on_replies(now, from, digest, Some(entries.bytes()), fx);
                }
            }
            Message::RepliesDigest { regency, digest } => {
                if self.is_learner(now, from, *regency) {
                    self.on_replies(now, from, *digest, None, fx);
                }
            }
            Message::Found { regency, entries } => {
                if self.is_learner(now, from, *regency) {
                    self.each_entry(*entries, |core, reply| {
                        core.on_found(now, from, reply, fx);
                    });
                }
            }
            Message::Tentative {
                regency,
                decree,
                value,
                entries,
            } => {
                self.on_regency(now, from, *regency);
                if self.sender.configuration.acceptors().contains(from) {
                    let vote = Vote::new(*regency, *decree, *value);
                    self.on_tentative(now, from, vote, *entries, fx);
                } else {
                    self.counters.refused += 1;
                }
            }
            Message::Status(status) => {
                self.newest.update(from, status.learned);
                if self.dates.on_clock(from, status.clock, now) {
                    self.retransmit_all(now);
                }
                self.on_regency(now, from, status.regency);
                if self.belief.retract(from, status.regency, self.links) {
                    self.on_new_leader(now);
                }
            }
            Message::Busy {
                retry_after_ms: TOO_EARLY,
                ..
            } => {
                if self.dates.on_objection(from, now) {
                    self.retransmit_all(now);
                } else if from == self.leader() || Some(from) == self.first_hop() {
                    self.retransmit_where(now, |call| call.sent == 1);
                }
            }
            Message::Busy {
                regency,
                retry_after_ms,
            } => {
                self.on_regency(now, from, *regency);
                if from == self.leader() {
                    let asked = Duration::from_millis(u64::from(*retry_after_ms));
                    self.pacer.hold_until(now + asked.min(self.tuning.retry));
                    self.counters.busy += 1;
                    let is_new = *regency > Regency(0) && !self.is_served;
                    if is_new || *regency != self.belief.get() {
                        // It does not lead yet, or no longer. Nodes keep a retry for whichever node leads next.
                        self.retransmit_where(now, |call| call.sent == 1);
                    }
                }
            }
            Message::Grant { regency, bytes } => {
                self.on_regency(now, from, *regency);
                if from == self.leader() {
                    self.pacer.on_grant(u64::from(*bytes), now);
                    self.room_at = Some(Time(0));
                }
            }
            Message::WantSignature { regency, bundle } => {
                self.on_regency(now, from, *regency);
                self.on_want_signature(now, from, *bundle, fx);
            }
            Message::Answer {
                number,
                decree,
                newest,
                reply,
            } => self.on_answer(now, from, (*number, *decree), *newest, *reply, fx),
            Message::Frontier { number, decree } => {
                self.on_frontier(now, from, *number, *decree, fx);
            }
            Message::Ping { number } => {
                fx.send(NodeSet::one(from), &Message::Pong { number: *number });
            }
            _ => self.counters.malformed += 1,
        }
    }

    /// Takes the regency of a reply. Returns false if the sender is not a learner.
    fn is_learner(&mut self, now: Time, from: NodeId, regency: Regency) -> bool {
        self.on_regency(now, from, regency);
        let learner = self.learners.contains(from);
        self.counters.refused += u64::from(!learner);
        learner
    }

    fn on_regency(&mut self, now: Time, from: NodeId, regency: Regency) {
        if self.belief.update(from, regency) {
            self.on_new_leader(now);
        }
    }

    fn on_new_leader(&mut self, now: Time) {
        // The new leader has none of the old one's bundles, and the old one's wishes are void.
        self.pacer.on_new_leader();
        self.retry_time.forget();
        self.hurry = Hurry::new(self.tuning.retry);
        self.ended_bundle = self.next_bundle - 1;
        (self.is_served, self.room_at) = (false, Some(Time(0)));
        self.sender.sign_for_now(false);
        self.retransmit_all(now);
    }

    /// A node asks for the signature of a bundle, because some acceptors cannot verify its tags
    /// (protocol.md section 5.1). Any node gets it, but only the leader can make the client sign
    /// everything.
    fn on_want_signature(
        &mut self,
        now: Time,
        from: NodeId,
        bundle: Digest,
        fx: &mut dyn ClientEffects,
    ) {
        let client = self.client;
        let Some(signature) = self.sender.signature(client, bundle) else {
            self.counters.refused += 1;
            return;
        };
        self.counters.signed += 1;
        fx.send(
            NodeSet::one(from),
            &Message::BundleSignature {
                client,
                bundle,
                signature,
            },
        );
        if from == self.leader() && self.sender.sign_for_now(true) {
            // The leader refuses tags, and has dropped the waiting bundles.
            self.retransmit_all(now);
        }
    }

    /// Takes a learner's replies to a decree, or their digest. If enough learners agree, ends the
    /// calls.
    fn on_replies(
        &mut self,
        now: Time,
        from: NodeId,
        digest: Digest,
        full: Option<&[u8]>,
        fx: &mut dyn ClientEffects,
    ) {
        let Some(agreed) = self.matching.add(from, digest, full) else {
            return self.late_replies.on_lone(from, digest, now);
        };
        if self
            .late_replies
            .on_agreed(digest, self.pacer.quickest(), now)
        {
            self.ask_for_all_replies(fx);
        }
        self.each_entry(ReplyEntries::new(&agreed.content), |core, reply| {
            if let Some(at) = core.call_of(reply) {
                if core.may_be_executed(at, reply, agreed.senders, digest) {
                    core.look_up(now, at);
                } else {
                    core.conclude(now, at, reply, fx);
                }
            }
        });
        self.matching.give_back(agreed.content);
    }

    /// Whether a refused request may have been executed before, in another copy that a Byzantine
    /// leader ordered. The learners that refuse it may have reported that earlier.
    ///
    /// If the session is gone, one look-up is enough, since no learner will ever say more. Then
    /// `SessionLapsed` proves that nothing was executed, and `Stale` ends the call as unknown. A
    /// request to open a session executes nothing.
    fn may_be_executed(
        &self,
        at: CallPlace,
        reply: &Reply<'_>,
        senders: NodeSet,
        digest: Digest,
    ) -> bool {
        let session = &self.sessions[at.session as usize];
        let call = &session.calls[at.place];
        let doubtful = match reply.outcome {
            Outcome::TooFar | Outcome::SeqReused => true,
            Outcome::Stale | Outcome::SessionLapsed => !call.looked_up,
            _ => false,
        };
        let sure = || {
            let executed_by = call.tally.executed_by();
            self.matching.sure(senders, digest).minus(executed_by)
        };
        let opening = matches!(session.state, State::Opening(_));
        doubtful && !opening && sure().len() < self.reply_quorum
    }

    /// Retransmits a call at once, so that the learners answer from their session tables. Does so
    /// only once.
    fn look_up(&mut self, now: Time, at: CallPlace) {
        let call = &mut self.sessions[at.session as usize].calls[at.place];
        if !call.looked_up {
            call.looked_up = true;
            call.due = now;
            self.sweep_at = Some(now);
        }
    }

    /// Takes a learner's answer to a retry. If enough learners agree, ends the call.
    fn on_found(&mut self, now: Time, from: NodeId, reply: &Reply<'_>, fx: &mut dyn ClientEffects) {
        let Some(at) = self.call_of(reply) else {
            return;
        };
        let call = &mut self.sessions[at.session as usize].calls[at.place];
        if call.tally.add(self.reply_quorum, from, reply) {
            self.conclude(now, at, reply, fx);
        }
    }

    /// The call that a reply answers. `None` if there is none, or if the reply does not fit it.
    pub(super) fn call_of(&mut self, reply: &Reply<'_>) -> Option<CallPlace> {
        let Some(at) = self.find(reply) else {
            self.counters.late += 1;
            return None;
        };
        let session = &self.sessions[at.session as usize];
        let opening = matches!(session.state, State::Opening(_));
        let fits = match reply.outcome {
            Outcome::Opened(_) => opening,
            Outcome::Executed(bytes) if opening => bytes.len() == size_of::<ClientId>(),
            Outcome::Executed(bytes) => bytes.len() <= self.reply_bytes_max,
            Outcome::ExecutedDigest(_) | Outcome::ExecutedReplyGone => !opening,
            Outcome::Stale | Outcome::TooFar | Outcome::SeqReused | Outcome::SessionLapsed => true,
        };
        if session.calls[at.place].sent == 0 || !fits {
            self.counters.refused += 1;
            return None;
        }
        Some(at)
    }

    /// Ends a call with the reply that enough learners agree on.
    pub(super) fn conclude(
        &mut self,
        now: Time,
        at: CallPlace,
        reply: &Reply<'_>,
        fx: &mut dyn ClientEffects,
    ) {
        let decree = reply.decree;
        self.newest.raise(decree);
        self.reads.saw(decree);
        self.answered_at = Some(now);
        let call = &self.sessions[at.session as usize].calls[at.place];
        self.hurry.on_answer(call, self.unresolved, now);
        // The other calls of a bundle would measure the same again.
        if call.sent == 1 && self.measured != (call.bundle, decree) {
            self.measured = (call.bundle, decree);
            let (bundle, took) = (call.bundle, now.since(call.since));
            self.retry_time.answered(took);
            self.is_served = true;
            let freed = self.pacer.window.on_acknowledged(bundle, now);
            self.make_room(freed);
        }
        let session = &mut self.sessions[at.session as usize];
        let handle = session.handle(at.session);
        let call = &mut session.calls[at.place];
        let committed = |reply| CallOutcome::Committed { decree, reply };
        match reply.outcome {
            Outcome::Executed(bytes) if matches!(session.state, State::Opening(_)) => {
                let client = bytes.try_into().expect("the length was checked");
                self.open_as(now, at, ClientId(client));
            }
            Outcome::Executed(bytes) => {
                self.receipts.on_reply(bytes.len(), now);
                self.flights = (self.flights.0 + 1, self.flights.1 + now.since(call.since));
                fx.done(handle, call.token, committed(Some(bytes)));
                self.resolve(at, true);
            }
            Outcome::ExecutedReplyGone => {
                fx.done(handle, call.token, committed(None));
                self.resolve(at, true);
            }
            // The decree had too many bytes of replies for this one.
            Outcome::ExecutedDigest(_) => self.look_up(now, at),
            Outcome::Opened(id) => self.opened(at, id, fx),
            Outcome::Stale if matches!(session.state, State::Opening(_)) => self.reopen(now, at),
            Outcome::Stale => self.refused(at, Rejection::Stale, fx),
            Outcome::TooFar => self.refused(at, Rejection::TooFar, fx),
            Outcome::SeqReused => self.refused(at, Rejection::SeqReused, fx),
            Outcome::SessionLapsed => self.refused(at, Rejection::SessionLapsed, fx),
        }
    }

    /// Calls `handle` for each entry, up to the first malformed one.
    pub(super) fn each_entry(
        &mut self,
        entries: ReplyEntries<'_>,
        mut handle: impl FnMut(&mut ClientCore, &Reply<'_>),
    ) {
        for entry in entries.iter() {
            match entry {
                Ok(reply) => handle(self, &reply),
                Err(_) => {
                    self.counters.malformed += 1;
                    return;
                }
            }
        }
    }

    fn opened(&mut self, at: CallPlace, id: SessionId, fx: &mut dyn ClientEffects) {
        let session = &self.sessions[at.session as usize];
        let (handle, call) = (session.handle(at.session), &session.calls[at.place]);
        let (nonce, token) = (call.seq, call.token);
        self.resolve(at, false);
        self.by_nonce.remove(&nonce);
        self.by_id.insert(id, at.session);
        self.claims.sessions.push(id);
        self.sessions[at.session as usize].state = State::Open(id);
        fx.opened(handle, token, Ok(id));
    }

    /// The keys belong to a client with another id. Repeats the Open in its name.
    fn open_as(&mut self, now: Time, at: CallPlace, client: ClientId) {
        self.sender.name_client(client);
        let session = &mut self.sessions[at.session as usize];
        let call = &mut session.calls[at.place];
        self.pacer.window.forget(call.bundle);
        self.room_at = Some(Time(0));
        (call.sent, call.looked_up) = (0, false);
        (call.due, call.hurried_at) = (now + self.retry_time.wait(), None);
        call.tally.reset();
        session.unsent |= 1 << at.place;
        self.list(at.session);
    }

    /// The Open names a decree that is too old. Sends another Open, at once if the client knows a
    /// newer decree.
    fn reopen(&mut self, now: Time, at: CallPlace) {
        let nonce = self.nonce();
        let session = &mut self.sessions[at.session as usize];
        let call = &mut session.calls[at.place];
        self.pacer.window.forget(call.bundle);
        self.room_at = Some(Time(0));
        self.by_nonce.remove(&call.seq);
        self.by_nonce.insert(nonce, at.session);
        (call.seq, call.sent, call.looked_up) = (nonce, 0, false);
        (call.due, call.hurried_at) = (now + self.retry_time.wait(), None);
        call.tally.reset();
        session.state = State::Opening(nonce);
        if session.recent < self.newest.get() {
            session.unsent |= 1 << at.place;
            self.list(at.session);
        }
    }

    /// f+1 learners refused the request after it was ordered.
    fn refused(&mut self, at: CallPlace, why: Rejection, fx: &mut dyn ClientEffects) {
        let session = &mut self.sessions[at.session as usize];
        let (handle, call) = (session.handle(at.session), &session.calls[at.place]);
        let (token, seq, again) = (call.token, call.seq, call.sent > 1);
        // The client keeps to the window of its session, so only a dropped session makes its
        // request too old.
        let lapsed = matches!(why, Rejection::SessionLapsed | Rejection::Stale);
        match session.state {
            State::Opening(_) => {
                self.end_open(at, OpenError::Rejected(why), fx);
                return;
            }
            State::Open(id) if lapsed => session.state = State::Lapsed(id),
            _ => {}
        }
        // `SessionLapsed` proves that no copy was executed. `Stale` says that the learners no longer
        // know: a Byzantine leader may order a single copy twice.
        let doubtful = why == Rejection::Stale || (again && why == Rejection::TooFar);
        let outcome = match session.state {
            State::Open(id) | State::Lapsed(id) if doubtful => {
                CallOutcome::Unknown { session: id, seq }
            }
            _ => CallOutcome::Rejected(why),
        };
        fx.done(handle, token, outcome);
        self.resolve(at, false);
    }

    /// The unresolved call with the number in a reply.
    fn find(&mut self, reply: &Reply<'_>) -> Option<CallPlace> {
        let session = if reply.session.is_opening() {
            *self.by_nonce.get(&reply.seq)?
        } else if self.last.0 == reply.session {
            self.last.1
        } else {
            let index = *self.by_id.get(&reply.session)?;
            self.last = (reply.session, index);
            index
        };
        let place = self.sessions[session as usize].find(reply.seq)?;
        Some(CallPlace { session, place })
    }
}
