//! One session of a client: a ring of unresolved calls, which have numbers from 1 on.
//!
//! The learners execute a number only if it is above `max − 64` and at most `max + 64`, where `max`
//! is the largest number that they have executed (protocol.md section 5.1). So the client uses only
//! numbers below the oldest unresolved number + 64, and at most 64 above the largest number whose
//! commit it knows.

use std::sync::Arc;

use crate::execution::session::Fingerprint;
use crate::message::batch::{Request, RequestKind};
use crate::types::{Decree, Seq, SessionId, Time};

use super::tally::Tally;
use super::{CallRefused, SessionHandle};

/// When a call ends, the client keeps up to this much of its buffer for the next call.
const KEPT_BYTES_MAX: usize = 8192;

/// The most unresolved numbers of one session (protocol.md section 5.1).
pub(super) const UNRESOLVED_MAX: u64 = 64;
/// The widest window of a session.
pub(super) const WINDOW_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Closed,
    /// The Open with this nonce is under way.
    Opening(Seq),
    Open(SessionId),
    Lapsed(SessionId),
}

/// An unresolved call, or a free slot.
#[derive(Debug, Default)]
pub(super) struct Call {
    pub(super) seq: Seq,
    /// The host's name for it.
    pub(super) token: u64,
    /// When it was made, and when it was sent.
    pub(super) begun: Time,
    pub(super) since: Time,
    /// When it was retried before its time-out. None again once the answer is late.
    pub(super) hurried_at: Option<Time>,
    /// When a receipt showed that its first copy had arrived. Only a large call asks for one.
    pub(super) arrived_at: Option<Time>,
    /// Whether its first copy is known to be useless, so that nothing waits for its arrival.
    pub(super) is_void: bool,
    /// When the call ends without an answer.
    pub(super) deadline: Time,
    /// When the client sends it to all nodes.
    pub(super) due: Time,
    /// The number of copies sent, including those of earlier calls under the same number.
    pub(super) sent: u32,
    /// Whether it was retransmitted for a reply in the session tables, not because the answer is
    /// late.
    pub(super) looked_up: bool,
    /// The first bundle with this call.
    pub(super) bundle: u64,
    /// Whether it applies an operation, asks a question, or is about the cluster itself.
    pub(super) kind: RequestKind,
    /// A short one stays after the call has ended.
    pub(super) operation: Vec<u8>,
    /// The batch of a producer, in place of `operation`.
    pub(super) shared: Option<Arc<Vec<u8>>>,
    /// The first operation that was sent under this number, unless `operation` still holds it.
    first: Option<Fingerprint>,
    /// Whether `operation` is that one. Only then may learners go without its fingerprint.
    pub(super) is_first: bool,
    pub(super) tally: Tally,
}

impl Call {
    pub(super) fn bytes(&self) -> &[u8] {
        self.shared.as_deref().unwrap_or(&self.operation)
    }

    pub(super) fn set_operation(&mut self, operation: &[u8]) {
        let first = || {
            self.first
                .unwrap_or_else(|| Fingerprint::of(&self.operation))
        };
        self.first = (self.sent > 0).then(first);
        self.is_first = self
            .first
            .is_none_or(|first| first == Fingerprint::of(operation));
        self.operation.clear();
        self.operation.extend_from_slice(operation);
    }

    /// Frees the memory of a long operation.
    fn shrink(&mut self) {
        self.shared = None;
        if self.operation.capacity() > KEPT_BYTES_MAX {
            self.first
                .get_or_insert_with(|| Fingerprint::of(&self.operation));
            self.operation.clear();
            self.operation.shrink_to(KEPT_BYTES_MAX);
        }
    }
}

#[derive(Debug)]
pub(super) struct Session {
    pub(super) generation: u32,
    pub(super) state: State,
    pub(super) calls: Box<[Call]>,
    /// The slots with an unresolved call, one bit each.
    pub(super) active: u64,
    /// The slots with a call that was never sent.
    pub(super) unsent: u64,
    /// The slots with a number that was never sent, so that another call can use it.
    returned: u64,
    /// Whether the core lists this session among those with unsent calls.
    pub(super) listed: bool,
    next: u64,
    /// The oldest unresolved number; `next` if there is none.
    oldest: u64,
    /// The largest number whose commit is known.
    committed: u64,
    /// The decree that the Open names.
    pub(super) recent: Decree,
}

impl Session {
    /// A closed session for up to `window` unresolved calls.
    pub(super) fn new(window: usize) -> Session {
        assert!(
            (1..=WINDOW_MAX).contains(&window),
            "a session has 1 to 64 unresolved calls"
        );
        Session {
            generation: 0,
            state: State::Closed,
            calls: (0..window).map(|_| Call::default()).collect(),
            active: 0,
            unsent: 0,
            returned: 0,
            listed: false,
            next: 1,
            oldest: 1,
            committed: 0,
            recent: Decree::NONE,
        }
    }

    /// Gives a closed session another window.
    pub(super) fn set_window(&mut self, window: usize) {
        assert!(self.state == State::Closed, "an open session has calls");
        if self.calls.len() != window {
            self.calls = Session::new(window).calls;
        }
    }

    /// The handle of this session, which is the core's session number `index`.
    pub(super) fn handle(&self, index: u32) -> SessionHandle {
        SessionHandle {
            index,
            generation: self.generation,
        }
    }

    /// Starts to open. Returns the place of the Open.
    pub(super) fn begin(&mut self, nonce: Seq) -> usize {
        assert!(
            self.active == 0 && self.state == State::Closed,
            "only a closed session can open"
        );
        self.state = State::Opening(nonce);
        (self.next, self.oldest, self.committed) = (1, 1, 0);
        self.returned = 0;
        (self.calls[0].seq, self.calls[0].sent) = (nonce, 0);
        self.calls[0].set_operation(&[]);
        self.activate(0);
        0
    }

    /// The number of calls that it can take now.
    pub(super) fn room(&self) -> usize {
        let new = self.limit().saturating_sub(self.next);
        usize::try_from(new).unwrap_or(usize::MAX) + self.returned.count_ones() as usize
    }

    /// The first number that may not be used yet.
    fn limit(&self) -> u64 {
        (self.oldest + self.calls.len() as u64).min(self.committed + UNRESOLVED_MAX + 1)
    }

    /// Takes a number that was returned, or the next one. Returns the place of the call.
    pub(super) fn take_next(&mut self) -> Result<usize, CallRefused> {
        if let Some(place) = self.in_order(self.returned).next() {
            self.oldest = self.oldest.min(self.calls[place].seq.0);
            self.activate(place);
            return Ok(place);
        }
        if self.next >= self.limit() {
            return Err(if self.active == 0 {
                CallRefused::Exhausted
            } else {
                CallRefused::WouldBlock
            });
        }
        let place = self.place(self.next);
        (self.calls[place].seq, self.calls[place].sent) = (Seq(self.next), 0);
        self.next += 1;
        self.activate(place);
        Ok(place)
    }

    /// Reopens the call with an old number that has ended.
    pub(super) fn take_again(&mut self, seq: Seq) -> Result<usize, CallRefused> {
        let place = self.place(seq.0);
        let known = self.calls[place].seq == seq && self.active & (1 << place) == 0;
        // The learners may have executed any number up to the last one, so this one must be within
        // the window below it.
        if !known || seq.0 == 0 || seq.0 >= self.next || self.next - seq.0 > UNRESOLVED_MAX {
            return Err(CallRefused::NotAgain(seq));
        }
        self.oldest = self.oldest.min(seq.0);
        self.activate(place);
        Ok(place)
    }

    /// The place of the unresolved call with this number.
    pub(super) fn find(&self, seq: Seq) -> Option<usize> {
        let place = match self.state {
            State::Opening(_) => 0,
            _ => self.place(seq.0),
        };
        (self.active & (1 << place) != 0 && self.calls[place].seq == seq).then_some(place)
    }

    /// Resolves the call at `place`.
    pub(super) fn resolve(&mut self, place: usize, committed: bool) {
        assert!(
            self.active & (1 << place) != 0,
            "only an unresolved call can be resolved"
        );
        self.active &= !(1 << place);
        self.unsent &= !(1 << place);
        let call = &mut self.calls[place];
        call.tally.reset();
        call.shrink();
        if matches!(self.state, State::Opening(_)) {
            // The number of an Open is a nonce, and must not look like a number that can be called
            // again.
            call.seq = Seq(0);
            return;
        }
        if committed {
            self.committed = self.committed.max(call.seq.0);
        }
        while self.oldest < self.next && !self.unresolved(self.oldest) {
            self.oldest += 1;
        }
    }

    /// The resolved call at `place` was never sent, so another one can have its number. Otherwise the
    /// numbers would soon be too far above those that are committed.
    pub(super) fn give_back(&mut self, place: usize) {
        self.returned |= 1 << place;
    }

    /// The call at `place` is sent once more. An Open names the newest decree that the client knows
    /// when it sends the first copy.
    pub(super) fn count_copy(&mut self, place: usize, newest: Decree) {
        let call = &mut self.calls[place];
        if call.sent == 0 {
            self.recent = newest;
        }
        call.sent = call.sent.saturating_add(1);
    }

    /// The request that closes the session. Its number is one that no call has.
    pub(super) fn closing(&self) -> Option<Request<'static>> {
        let State::Open(session) = self.state else {
            return None;
        };
        Some(Request {
            kind: RequestKind::Close,
            session,
            seq: Seq(self.next),
            operation: &[],
        })
    }

    /// The call at `place` as a request, and whether it is the first operation under its number.
    pub(super) fn request(&self, place: usize) -> (Request<'_>, bool) {
        let call = &self.calls[place];
        let (kind, session) = match self.state {
            State::Open(session) | State::Lapsed(session) => (call.kind, session),
            State::Opening(_) | State::Closed => {
                (RequestKind::Open, SessionId::opening(self.recent))
            }
        };
        let request = Request {
            kind,
            session,
            seq: call.seq,
            operation: call.bytes(),
        };
        (request, call.is_first)
    }

    /// The places whose bit is set in `bits`, in the order of their numbers.
    pub(super) fn in_order(&self, bits: u64) -> impl Iterator<Item = usize> + use<> {
        let start = self.place(self.oldest);
        let low = (1_u64 << start) - 1;
        let mut parts = [bits & !low, bits & low];
        std::iter::from_fn(move || {
            let part = parts.iter_mut().find(|part| **part != 0)?;
            let place = part.trailing_zeros();
            *part &= *part - 1;
            Some(place as usize)
        })
    }

    fn unresolved(&self, seq: u64) -> bool {
        let place = self.place(seq);
        self.active & (1 << place) != 0 && self.calls[place].seq.0 == seq
    }

    fn activate(&mut self, place: usize) {
        self.returned &= !(1 << place);
        self.active |= 1 << place;
        self.unsent |= 1 << place;
    }

    fn place(&self, seq: u64) -> usize {
        usize::try_from(seq % self.calls.len() as u64).expect("a place is below 64")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(window: usize) -> Session {
        let mut session = Session::new(window);
        let place = session.begin(Seq(77));
        assert_eq!(session.find(Seq(77)), Some(place));
        session.resolve(place, false);
        session.state = State::Open(SessionId::new(1, 0));
        session
    }

    fn take(session: &mut Session) -> Seq {
        let place = session.take_next().unwrap();
        session.calls[place].seq
    }

    #[test]
    fn numbers_stay_within_64_of_the_oldest_unresolved_one() {
        let mut session = open(64);
        for seq in 1..=64 {
            assert_eq!(take(&mut session), Seq(seq));
        }
        assert_eq!(session.take_next(), Err(CallRefused::WouldBlock));
        assert_eq!(session.room(), 0);
        // All but the oldest are resolved: the next number is still 64 above it.
        for seq in 2..=64 {
            session.resolve(session.find(Seq(seq)).unwrap(), true);
        }
        assert_eq!(session.take_next(), Err(CallRefused::WouldBlock));
        session.resolve(session.find(Seq(1)).unwrap(), true);
        assert_eq!(session.room(), 64);
        assert_eq!(take(&mut session), Seq(65));
    }

    #[test]
    fn numbers_stay_within_64_of_the_largest_known_commit() {
        let mut session = open(64);
        for _ in 0..64 {
            let place = session.take_next().unwrap();
            session.resolve(place, false);
        }
        // 65 could be too far.
        assert_eq!(session.take_next(), Err(CallRefused::Exhausted));
        let place = session.take_again(Seq(1)).unwrap();
        assert_eq!(session.take_next(), Err(CallRefused::WouldBlock));
        session.resolve(place, true);
        // 1 is executed, so 65 is in reach.
        assert_eq!(take(&mut session), Seq(65));
    }

    #[test]
    fn only_ended_calls_within_the_window_can_be_repeated() {
        let mut session = open(4);
        let again = |session: &mut Session, seq| session.take_again(Seq(seq)).map(|_| ());
        // Never used.
        assert_eq!(again(&mut session, 1), Err(CallRefused::NotAgain(Seq(1))));
        assert_eq!(again(&mut session, 0), Err(CallRefused::NotAgain(Seq(0))));
        // The nonce of the Open.
        assert_eq!(again(&mut session, 77), Err(CallRefused::NotAgain(Seq(77))));
        let place = session.take_next().unwrap();
        // Unresolved.
        assert_eq!(again(&mut session, 1), Err(CallRefused::NotAgain(Seq(1))));
        session.resolve(place, false);
        assert_eq!(again(&mut session, 1), Ok(()));
        assert_eq!(session.room(), 3, "it counts as the oldest again");
        session.resolve(place, true);
        for _ in 0..4 {
            let place = session.take_next().unwrap();
            session.resolve(place, true);
        }
        // Its slot is taken.
        assert_eq!(again(&mut session, 1), Err(CallRefused::NotAgain(Seq(1))));
    }

    #[test]
    fn calls_keep_their_order_when_the_ring_wraps() {
        let mut session = open(4);
        for _ in 0..3 {
            let place = session.take_next().unwrap();
            session.resolve(place, true);
        }
        for _ in 0..4 {
            take(&mut session);
        }
        let seqs: Vec<u64> = session
            .in_order(session.unsent)
            .map(|place| session.calls[place].seq.0)
            .collect();
        assert_eq!(seqs, [4, 5, 6, 7]);
        let one = open(1);
        assert_eq!(one.in_order(1).collect::<Vec<_>>(), [0]);
    }
}

#[cfg(test)]
mod first_operation_tests {
    use super::*;

    #[test]
    fn only_the_first_operation_that_was_sent_under_a_number_is_marked() {
        for len in [1, KEPT_BYTES_MAX + 1] {
            let mut call = Call::default();
            let mut set = |byte: u8, sent| {
                call.set_operation(&vec![byte; len]);
                call.sent += sent;
                call.shrink();
                call.is_first
            };
            let marks = [set(0, 0), set(1, 1), set(2, 1), set(2, 1), set(1, 1)];
            assert_eq!(marks, [true, true, false, false, true]);
        }
    }
}
