//! The replicated session table: learners execute each request exactly once, even if it is ordered
//! several times.
//!
//! A retry, a leader change or a faulty leader can order a request twice. Every learner keeps this
//! table, which is a pure function of the ordered batches (protocol.md section 5.1).
//!
//! ```text
//! session id = (decree, index) of its Open          never reused
//! per session: client, nonce of the Open, largest executed seq, one bit for each of the 64 seqs up to it,
//!              and per executed seq: fingerprint of the operation, decree, reply
//! ```
//!
//! | ordered request | result |
//! |---|---|
//! | Open with a known (client, nonce) | the same session again, or `SessionLapsed` if it was dropped |
//! | Open that names an old decree, or one that is not ordered yet | `Stale` |
//! | any other Open | a new session, which may replace the longest idle one |
//! | Close | drops the session, and answers `SessionLapsed` |
//! | session that was dropped before it executed this seq | `SessionLapsed` |
//! | any other unknown session, or one of another client | `Stale` |
//! | seq 0, or seq ≤ max − 64 | `Stale` |
//! | seq > max + 64 | `TooFar` |
//! | executed before, with the same operation | the stored reply and its decree |
//! | executed before, with another operation | `SeqReused` |
//! | any other | is executed |
//!
//! *Bounds.*
//! - An Open of a client with `sessions_per_client_max` sessions replaces the client's longest idle
//!   session. If the table holds `sessions_max` sessions, it replaces one of the client that has
//!   most of them. If each client has only one, it replaces the longest idle one.
//! - An Open is old after [`OPEN_DECREES_MAX`] decrees. It is old before that if the table has
//!   forgotten a session of its client that was opened later.
//! - A session that executed nothing in `session_decrees` whole decrees is dropped when the next
//!   one begins.
//! - A session stores at most `session_reply_bytes_max` of replies. Those of its smallest seqs go
//!   first.
//! - All sessions together store at most `reply_bytes_total_max`. The longest idle session gives up
//!   its replies. A retry of such a request is not executed again, but answered with
//!   `ExecutedReplyGone`.
//!
//! "Idle" counts from the last execution or the Open, by decree and position in the batch, so there
//! are no ties.
//!
//! *Memory.* `reply_bytes_total_max` counts only stored replies, since all learners must count
//! alike. Buffers take up to half as much again, and up to four times as much right after replies
//! were dropped. Each session has up to 64 entries of 48 bytes: 200 MB for 65,536 busy sessions.
//!
//! *Cost.* A run of new requests finds its session once, in O(log sessions) (`run.rs`). Warm sessions
//! allocate nothing.

mod fingerprint;
mod history;
mod image;
mod lapsed;
mod limits;
mod recency;
mod run;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::configuration::Limits;
use crate::message::Outcome;
use crate::message::batch::Request;
use crate::types::{ClientId, Decree, Seq, SessionId};

/// How many decrees after the one that it names an Open can be ordered.
pub const OPEN_DECREES_MAX: u64 = 65_536;

pub use fingerprint::Fingerprint;
pub use history::SEQS;
use history::{History, SeqState};
pub use image::{BadSessions, SessionImage, SessionReader};
use lapsed::{Lapsed, LapsedSessions};
use recency::{Ends, Links, Recency};

/// What to do with an ordered request.
#[derive(Debug, PartialEq, Eq)]
pub enum SessionVerdict<'a> {
    /// Execute it, then call [`SessionTable::record`].
    Execute(Ticket),
    /// Reply with this outcome of its earlier execution.
    Repeat {
        /// The decree that executed it.
        decree: Decree,
        outcome: Outcome<'a>,
    },
    /// Do not execute it, and reply with this outcome.
    Refuse(Outcome<'static>),
}

/// The permission to execute one request. [`SessionTable::record`] consumes it.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "a request that was executed must be recorded, or it is executed again"]
pub struct Ticket {
    slot: u32,
    session: SessionId,
    seq: Seq,
}

/// All sessions with their latest requests. See the [module](self).
#[derive(Debug)]
pub struct SessionTable {
    sessions_max: usize,
    share_max: u32,
    idle_decrees_max: u64,
    session_reply_bytes_max: usize,
    reply_bytes_total_max: u64,
    /// Open and closed sessions, by slot. `free` lists the closed ones.
    sessions: Vec<Session>,
    free: Vec<u32>,
    by_id: BTreeMap<SessionId, u32>,
    by_open: BTreeMap<(ClientId, Seq), u32>,
    /// All open sessions by their last execution.
    idle: Recency,
    /// The same order within the sessions of each client. `shares` holds the ends of these lists.
    own: Links,
    /// The open sessions of each client, and unused places, which `free_shares` lists.
    shares: Vec<Share>,
    free_shares: Vec<u32>,
    share_of: BTreeMap<ClientId, u32>,
    /// The number of open sessions of each client. The client with most of them is the last.
    largest: BTreeSet<(u32, ClientId)>,
    /// The sessions with stored replies, in the same order.
    keeping: Recency,
    lapsed: LapsedSessions,
    reply_bytes: u64,
    /// The slot of the last request. The next one is likely of the same session.
    last: u32,
}

#[derive(Clone, Debug)]
struct Session {
    id: SessionId,
    client: ClientId,
    /// The place of the client in `shares`.
    share: u32,
    nonce: Seq,
    /// The decree of the last execution, or of the Open.
    active: Decree,
    /// Shared with images of the table until it changes.
    history: Arc<History>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Share {
    sessions: u32,
    ends: Ends,
}

impl SessionTable {
    pub fn new(limits: &Limits) -> SessionTable {
        SessionTable {
            sessions_max: limits.sessions_max as usize,
            share_max: limits.sessions_per_client_max,
            idle_decrees_max: limits.session_decrees,
            session_reply_bytes_max: limits.session_reply_bytes_max as usize,
            reply_bytes_total_max: limits.reply_bytes_total_max,
            sessions: Vec::new(),
            free: Vec::new(),
            by_id: BTreeMap::new(),
            by_open: BTreeMap::new(),
            idle: Recency::default(),
            own: Links::default(),
            shares: Vec::new(),
            free_shares: Vec::new(),
            share_of: BTreeMap::new(),
            largest: BTreeSet::new(),
            keeping: Recency::default(),
            lapsed: LapsedSessions::default(),
            reply_bytes: 0,
            last: 0,
        }
    }

    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub fn reply_bytes(&self) -> u64 {
        self.reply_bytes
    }

    /// Begins a decree: drops all sessions that were idle for too long. They expire only here, so
    /// that all learners drop them at the same decree.
    pub fn begin(&mut self, decree: Decree) {
        while let Some(slot) = self.expired(decree) {
            self.drop_session(slot);
        }
    }

    /// A session that `decree` drops when it begins.
    pub(in crate::execution) fn expired(&self, decree: Decree) -> Option<u32> {
        let slot = self.idle.oldest()?;
        let idle = decree.since(self.session(slot).active);
        (idle > self.idle_decrees_max).then_some(slot)
    }

    /// Opens the session `id` for `client`, or finds the session that the same Open created before.
    /// `recent` is the decree that the Open names, `share_max` the client's own limit of sessions. The error is
    /// the outcome of a refused Open.
    pub fn open(
        &mut self,
        client: ClientId,
        nonce: Seq,
        recent: Decree,
        id: SessionId,
        share_max: Option<u32>,
    ) -> Result<SessionId, Outcome<'static>> {
        if let Some(settled) = self.settled_open(client, nonce, recent, id.decree) {
            return settled;
        }
        if recent >= id.decree {
            return Err(Outcome::Stale);
        }
        // Several, if an admin has lowered the limit.
        let share_max = share_max.unwrap_or(u32::MAX).min(self.share_max);
        while let Some(slot) = self.in_the_way(client, share_max) {
            self.drop_session(slot);
        }
        let share = self.share(client);
        let session = Session {
            id,
            client,
            share,
            nonce,
            active: id.decree,
            history: Arc::default(),
        };
        self.enter(session);
        Ok(id)
    }

    /// Drops a session of this client, if it is open.
    pub fn close(&mut self, client: ClientId, id: SessionId) {
        if let Some(slot) = self.find(client, id) {
            self.drop_session(slot);
        }
    }

    pub(in crate::execution) fn is_open(&self, client: ClientId, id: SessionId) -> bool {
        self.find(client, id).is_some()
    }

    /// Whether this open session is dropped by `decree`, unless it executes something before.
    pub(in crate::execution) fn expires_by(
        &self,
        client: ClientId,
        id: SessionId,
        decree: Decree,
    ) -> bool {
        self.find(client, id)
            .is_some_and(|slot| decree.since(self.session(slot).active) > self.idle_decrees_max)
    }

    /// Drops all sessions of a client.
    pub fn drop_client(&mut self, client: ClientId) {
        while let Some(slot) = self.longest_idle(client) {
            self.drop_session(slot);
        }
    }

    /// What becomes of an Open at `decree` or later, unless it may open a session there.
    pub fn settled_open(
        &self,
        client: ClientId,
        nonce: Seq,
        recent: Decree,
        decree: Decree,
    ) -> Option<Result<SessionId, Outcome<'static>>> {
        if let Some(opened) = self.opened(client, nonce) {
            return Some(Ok(opened));
        }
        if self.lapsed.opened(client, nonce) {
            return Some(Err(Outcome::SessionLapsed));
        }
        let old = decree.since(recent) > OPEN_DECREES_MAX || recent < self.lapsed.forgotten(client);
        old.then_some(Err(Outcome::Stale))
    }

    /// The open session that an Open of `client` with `nonce` created.
    pub fn opened(&self, client: ClientId, nonce: Seq) -> Option<SessionId> {
        self.by_open
            .get(&(client, nonce))
            .map(|slot| self.session(*slot).id)
    }

    /// The fingerprint of a request. A first operation needs a hash only if the table holds one for its
    /// seq: an earlier copy had no mark, or another operation came first.
    pub(in crate::execution) fn fingerprint(
        &self,
        client: ClientId,
        request: &Request<'_>,
        is_first: bool,
    ) -> Fingerprint {
        let has_hash = |slot| {
            let known = self
                .session(slot)
                .history
                .find(request.seq, Fingerprint::FIRST);
            known == SeqState::Reused
        };
        if is_first && !self.find(client, request.session).is_some_and(has_hash) {
            return Fingerprint::FIRST;
        }
        Fingerprint::of(request.operation)
    }

    /// Decides what to do with an ordered request.
    #[inline]
    pub fn judge(
        &mut self,
        client: ClientId,
        session: SessionId,
        seq: Seq,
        operation: Fingerprint,
    ) -> SessionVerdict<'_> {
        let Some(slot) = self.find(client, session) else {
            return SessionVerdict::Refuse(self.refusal(client, session, seq));
        };
        self.last = slot;
        match self.session(slot).history.find(seq, operation) {
            SeqState::New => SessionVerdict::Execute(Ticket { slot, session, seq }),
            SeqState::Executed { decree, reply } => SessionVerdict::Repeat {
                decree,
                outcome: executed(reply),
            },
            SeqState::Stale => SessionVerdict::Refuse(Outcome::Stale),
            SeqState::TooFar => SessionVerdict::Refuse(Outcome::TooFar),
            SeqState::Reused => SessionVerdict::Refuse(Outcome::SeqReused),
        }
    }

    /// The outcome of a request that will execute nothing, now or later. Its decree is
    /// [`Decree::NONE`] unless the request was executed. `session` must not be a later one than the
    /// table can know.
    pub fn recall(
        &self,
        client: ClientId,
        session: SessionId,
        seq: Seq,
        operation: Fingerprint,
    ) -> Option<(Decree, Outcome<'_>)> {
        let refused = |why| Some((Decree::NONE, why));
        let Some(slot) = self.find(client, session) else {
            return refused(self.refusal(client, session, seq));
        };
        match self.session(slot).history.find(seq, operation) {
            SeqState::Executed { decree, reply } => Some((decree, executed(reply))),
            SeqState::Stale => refused(Outcome::Stale),
            SeqState::Reused => refused(Outcome::SeqReused),
            // Not too far for a learner that has executed more.
            SeqState::New | SeqState::TooFar => None,
        }
    }

    /// Whether ordering a request now would execute nothing. For an Open, see
    /// [`SessionTable::settled_open`].
    pub fn settled(&self, client: ClientId, session: SessionId, seq: Seq) -> bool {
        // The operation does not matter: a request with another one is refused.
        let any = Fingerprint::NONE;
        self.find(client, session)
            .is_none_or(|slot| !matches!(self.session(slot).history.find(seq, any), SeqState::New))
    }

    /// The decree that executed this request, if the table still knows it.
    pub(crate) fn executed_in(
        &self,
        client: ClientId,
        session: SessionId,
        seq: Seq,
    ) -> Option<Decree> {
        self.session(self.find(client, session)?)
            .history
            .executed_in(seq)
    }

    /// The decree that executed the request before this one, or else opened the session. None unless
    /// the table would execute this request.
    pub(in crate::execution) fn decree_before(
        &self,
        client: ClientId,
        session: SessionId,
        seq: Seq,
    ) -> Option<Decree> {
        let history = &self.session(self.find(client, session)?).history;
        let is_new = history.find(seq, Fingerprint::NONE) == SeqState::New;
        is_new.then(|| {
            history
                .executed_in(Seq(seq.0 - 1))
                .unwrap_or(session.decree)
        })
    }

    /// Notes that `decree` executed a request. `reply` is none if it is too long to be stored.
    /// Panics if the table has changed since it gave out the ticket.
    #[expect(
        clippy::needless_pass_by_value,
        reason = "a ticket is consumed, so that no request is recorded twice"
    )]
    pub fn record(
        &mut self,
        ticket: Ticket,
        decree: Decree,
        operation: Fingerprint,
        reply: Option<&[u8]>,
    ) {
        let Ticket { slot, session, seq } = ticket;
        let found = self.session(slot).id;
        assert_eq!(found, session, "a ticket is used before the table changes");
        self.session_mut(slot).active = decree;
        self.touch(slot);
        self.keep_reply(slot, seq, reply, |history| {
            history.execute(seq, operation, decree);
        });
    }

    /// Adds the reply to a request that was recorded without one, unless the table has dropped
    /// the request since.
    pub fn record_reply(&mut self, client: ClientId, session: SessionId, seq: Seq, reply: &[u8]) {
        if let Some(slot) = self.find(client, session)
            && !matches!(
                self.session(slot).history.find(seq, Fingerprint::NONE),
                SeqState::Stale
            )
        {
            self.touch(slot);
            self.keep_reply(slot, seq, Some(reply), |_| {});
        }
    }

    /// Calls `first`, then makes room for the reply and stores it. One access to the history does all that.
    fn keep_reply(
        &mut self,
        slot: u32,
        seq: Seq,
        reply: Option<&[u8]>,
        first: impl FnOnce(&mut History),
    ) {
        let fits = |reply: &&[u8]| {
            reply.len() <= self.session_reply_bytes_max
                && reply.len() as u64 <= self.reply_bytes_total_max
        };
        let Some(reply) = reply.filter(fits) else {
            self.change_history(slot, first);
            return;
        };
        let room = self.session_reply_bytes_max - reply.len();
        let has_room = self.reply_bytes + reply.len() as u64 <= self.reply_bytes_total_max;
        self.change_history(slot, |history| {
            first(history);
            history.forget_down_to(room);
            if has_room {
                history.keep(seq, reply);
            }
        });
        if has_room {
            return;
        }
        while self.reply_bytes + reply.len() as u64 > self.reply_bytes_total_max {
            let poorest = self.keeping.oldest();
            let poorest = poorest.expect("stored replies belong to a session");
            self.change_history(poorest, |history| history.forget_down_to(0));
        }
        self.change_history(slot, |history| history.keep(seq, reply));
    }

    /// Writes the content of the table, as in an [image](SessionTable::image). Equal tables give
    /// equal bytes at every learner.
    pub fn write_canonical(&self, mut sink: impl FnMut(&[u8])) {
        let mut image = self.image();
        let mut bytes = Vec::new();
        while image.next(&mut bytes) {
            sink(&bytes);
            bytes.clear();
        }
    }

    /// The outcome of a request to a session that is not open.
    fn refusal(&self, client: ClientId, session: SessionId, seq: Seq) -> Outcome<'static> {
        if self.lapsed.never_executed(client, session, seq) {
            Outcome::SessionLapsed
        } else {
            Outcome::Stale
        }
    }

    /// Adds an open session as the last used one, and returns its slot.
    fn enter(&mut self, session: Session) -> u32 {
        let (id, open, share) = (session.id, (session.client, session.nonce), session.share);
        let slot = if let Some(slot) = self.free.pop() {
            self.sessions[slot as usize] = session;
            slot
        } else {
            self.sessions.push(session);
            u32::try_from(self.sessions.len() - 1).expect("sessions_max fits 32 bits")
        };
        let before = self.by_id.insert(id, slot);
        assert!(before.is_none(), "each Open has its own position");
        self.by_open.insert(open, slot);
        self.shares[share as usize].sessions += 1;
        let sessions = self.shares[share as usize].sessions;
        self.largest.remove(&(sessions - 1, open.0));
        self.largest.insert((sessions, open.0));
        self.touch(slot);
        slot
    }

    /// Whether another session of the client would replace one of its own.
    fn is_at_share(&self, client: ClientId, share_max: u32) -> bool {
        self.share_of
            .get(&client)
            .is_some_and(|share| self.shares[*share as usize].sessions >= share_max)
    }

    fn longest_idle(&self, client: ClientId) -> Option<u32> {
        let share = self.share_of.get(&client)?;
        self.shares[*share as usize].ends.oldest()
    }

    /// The session that a new one of `client` must replace, if any.
    fn in_the_way(&self, client: ClientId, share_max: u32) -> Option<u32> {
        if self.is_at_share(client, share_max) {
            return self.longest_idle(client);
        }
        if self.by_id.len() < self.sessions_max {
            return None;
        }
        match self.largest.last()? {
            (1, _) => self.idle.oldest(),
            (_, largest) => self.longest_idle(*largest),
        }
    }

    /// The place of a client in `shares`. Adds one if necessary.
    fn share(&mut self, client: ClientId) -> u32 {
        *self.share_of.entry(client).or_insert_with(|| {
            self.free_shares.pop().unwrap_or_else(|| {
                self.shares.push(Share::default());
                u32::try_from(self.shares.len() - 1).expect("at most one for each session")
            })
        })
    }

    /// Makes a session the last used one.
    fn touch(&mut self, slot: u32) {
        if self.idle.newest() == Some(slot) {
            // So it is the newest one of its client, too.
            return;
        }
        self.idle.touch(slot);
        let share = self.session(slot).share;
        self.own.touch(&mut self.shares[share as usize].ends, slot);
    }

    /// The slot of an open session of this client.
    fn find(&self, client: ClientId, id: SessionId) -> Option<u32> {
        let slot = match self.sessions.get(self.last as usize) {
            Some(session) if session.id == id => self.last,
            _ => *self.by_id.get(&id)?,
        };
        (id != SessionId::NONE && self.session(slot).client == client).then_some(slot)
    }

    /// Changes the history of a session, and updates the sums.
    fn change_history(&mut self, slot: u32, change: impl FnOnce(&mut History)) {
        let history = Arc::make_mut(&mut self.session_mut(slot).history);
        let before = history.reply_bytes() as u64;
        change(history);
        let after = history.reply_bytes() as u64;
        self.reply_bytes = self.reply_bytes - before + after;
        if after == 0 {
            self.keeping.remove(slot);
        } else if self.idle.newest() == Some(slot) {
            self.keeping.touch(slot);
        }
    }

    fn drop_session(&mut self, slot: u32) {
        let history = std::mem::take(&mut self.session_mut(slot).history);
        let executed = history.executed();
        self.reply_bytes -= history.reply_bytes() as u64;
        self.keeping.remove(slot);
        self.idle.remove(slot);
        let at = self.session(slot).share;
        let share = &mut self.shares[at as usize];
        self.own.remove(&mut share.ends, slot);
        share.sessions -= 1;
        let (sessions, client) = (share.sessions, self.sessions[slot as usize].client);
        self.largest.remove(&(sessions + 1, client));
        if sessions == 0 {
            self.share_of.remove(&client);
            self.free_shares.push(at);
        } else {
            self.largest.insert((sessions, client));
        }
        let session = self.session_mut(slot);
        let (id, open) = (session.id, (session.client, session.nonce));
        let (client, nonce) = open;
        session.id = SessionId::NONE;
        self.by_id.remove(&id);
        self.by_open.remove(&open);
        self.lapsed.push(client, Lapsed::new(id, nonce, executed));
        self.free.push(slot);
    }

    fn session(&self, slot: u32) -> &Session {
        &self.sessions[slot as usize]
    }

    fn session_mut(&mut self, slot: u32) -> &mut Session {
        &mut self.sessions[slot as usize]
    }
}

impl Session {
    fn write_canonical(&self, sink: &mut impl FnMut(&[u8])) {
        sink(&self.id.decree.0.to_le_bytes());
        sink(&self.id.index.to_le_bytes());
        sink(&self.client.0);
        sink(&self.nonce.0.to_le_bytes());
        sink(&self.active.0.to_le_bytes());
        self.history.write_canonical(sink);
    }
}

fn executed(reply: Option<&[u8]>) -> Outcome<'_> {
    reply.map_or(Outcome::ExecutedReplyGone, Outcome::Executed)
}

#[cfg(test)]
mod tests;
