//! The rules of a producer, without I/O (protocol.md section 15). The client's loop and the simulator
//! run them on a [`ClientCore`].
//!
//! ```text
//! push ─► waiting ─► batches, each one call ─► settled, in order
//! ```
//!
//! | event | the pipeline |
//! |---|---|
//! | a full batch waits | makes its call. The pacer sends it when the links have capacity |
//! | less waits | makes its call when the pacer would send it, so a lone operation leaves at once |
//! | a batch is worth compressing | gives its draft to the host, and makes its call when that returns it |
//! | a gap, a compressed batch while that is off, or a call without an answer | lets all calls end, halves its window, and sends the batches without a place again |
//! | any other refusal, or f+1 learners report a full quota | lets all calls end, and fails all operations without a place |

use std::collections::VecDeque;
use std::sync::Arc;

use twostep_protocol::__private::Room;

use super::backlog::{Backlog, Queued};
use super::records::compression_choice::CompressionChoice;
use super::records::draft::{Draft, Head};
use super::{CallOutcome, ClientCore, ClientEffects, OpenError, Rejection, SessionHandle};
use crate::execution::append_batch::BatchHead;
use crate::execution::producers::wire::{
    Form, Generation, NamedAppend, Place, ProducerAnswer, Refusal,
};
use crate::execution::records::answer::{Details, Flaw};
use crate::message::Message;
use crate::types::{NodeSet, SessionId, Time};

/// The cluster has a receipt for each batch that the pipeline may send again.
const WINDOW_MAX: usize = Form::Pipelined.receipts();
/// About this many bundles in flight fill the links.
const FILLING_BUNDLES: usize = 8;
/// The most batches that the host compresses at a time.
const COMPRESSING_MAX: usize = 4;
/// Other processes of the client may displace a new session, but hardly so often in a row.
pub(super) const REFUSED_SESSIONS_MAX: u32 = 3;

/// The operations of one holder of a name, until they are settled. Its host bounds their number.
#[derive(Debug)]
pub struct Pipeline {
    name: String,
    generation: Generation,
    /// The sequence of the first waiting operation.
    next: u64,
    waiting: Backlog,
    /// Buffers of settled batches. Fresh pages would cost more than the copies into them.
    spare: Vec<Vec<u8>>,
    batches: VecDeque<SealedBatch>,
    /// The drafts that the host has yet to take, with the tokens of their batches.
    drafts: VecDeque<(u64, Draft)>,
    compression: CompressionChoice,
    /// How many batches, from the front, are in flight or have had their try in this round.
    tried: usize,
    in_flight: usize,
    window: usize,
    first_token: u64,
    /// How many batches were sealed so far.
    sealed: u64,
    session: SessionState,
    refused_sessions: u32,
    /// What to do once all calls have ended.
    recovery: Option<Recovery>,
    refusal: Option<Refusal>,
    due: Option<Time>,
}

#[derive(Debug)]
struct SealedBatch {
    token: u64,
    count: usize,
    /// The bytes of its members, with their headers.
    bytes: usize,
    /// None while the host compresses it.
    call: Option<Arc<Vec<u8>>>,
    /// Beside a compressed call, in case admins turn compression off.
    draft: Option<Draft>,
    first: Option<Place>,
    offset: Option<u64>,
    /// Whether a try has ended without an answer.
    is_in_doubt: bool,
    /// Whether all earlier batches had their places when the last try began.
    was_oldest: bool,
}

#[derive(Clone, Copy, Debug)]
enum SessionState {
    Absent { until: Time },
    Opening(SessionHandle),
    Open(SessionHandle),
    Failed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Recovery {
    Resend,
    ReplaceSession,
}

/// What has become of the oldest `count` operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub struct Settled {
    pub count: usize,
    pub fate: Fate,
    /// That of the first one, if they have offsets.
    pub offset: Option<u64>,
}

/// The outcome of some operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// They have consecutive places from this one on.
    Appended(Place),
    /// They are not appended, and never will be.
    Never(Refusal),
    /// A try without an answer may have appended them before the pipeline was fenced.
    FencedInDoubt,
    /// The same if the pipeline has ended for another reason.
    Unknown,
}

impl Pipeline {
    /// How many consecutive tokens a pipeline uses for its calls.
    pub const TOKENS: u64 = WINDOW_MAX as u64;

    /// Continues a name that was just opened. It takes over `session`, which must be open and idle.
    pub fn new(
        name: &str,
        generation: Generation,
        next: u64,
        session: Option<SessionHandle>,
        first_token: u64,
    ) -> Pipeline {
        Pipeline {
            name: name.to_owned(),
            generation,
            next,
            waiting: Backlog::default(),
            spare: Vec::new(),
            batches: VecDeque::new(),
            drafts: VecDeque::new(),
            compression: CompressionChoice::default(),
            tried: 0,
            in_flight: 0,
            window: WINDOW_MAX,
            first_token,
            sealed: 0,
            session: session.map_or(SessionState::Absent { until: Time(0) }, SessionState::Open),
            refused_sessions: 0,
            recovery: None,
            refusal: None,
            due: None,
        }
    }

    /// Queues an operation that fits into [`NamedAppend::bytes_max`].
    pub fn push(&mut self, operation: &[u8]) {
        self.push_queued(&Queued::of_operation(operation));
    }

    /// The same with attributes or a mark, which need protocol version 5.
    pub fn push_queued(&mut self, queued: &Queued<'_>) {
        self.waiting.push(queued);
        self.due = Some(Time(0));
    }

    /// What the answer that opened the name has said. Later answers replace it.
    pub fn allow_compression(&mut self, is_allowed: bool) {
        self.compression.is_allowed = is_allowed;
    }

    /// A batch for the host to compress, with its token. The host asks after each [`turn`](Self::turn).
    pub fn take_draft(&mut self) -> Option<(u64, Draft)> {
        self.drafts.pop_front()
    }

    /// Returns a draft, with the result of [`Draft::compressed`].
    pub fn on_compressed(&mut self, token: u64, draft: Draft, call: Option<Vec<u8>>) {
        self.due = Some(Time(0));
        // A pipeline that has ended drops its batches.
        let Some(batch) = self.batches.iter_mut().find(|batch| batch.token == token) else {
            return;
        };
        self.compression
            .on_result(batch.bytes, call.as_ref().map(Vec::len));
        (batch.call, batch.draft) = match call {
            Some(call) => (Some(Arc::new(call)), Some(draft)),
            None => (Some(Arc::new(draft.into_plain(false))), None),
        };
    }

    /// Whether operations wait for a batch. Then a few more would not leave any sooner.
    pub fn is_gathering(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// The bytes of all operations that are not settled, with `overhead` for each.
    pub(super) fn bytes_with(&self, overhead: usize) -> usize {
        let of = |bytes, count| bytes + count * overhead - count * BatchHead::MEMBER_BYTES;
        let batches = self
            .batches
            .iter()
            .map(|batch| of(batch.bytes, batch.count));
        of(self.waiting.bytes(), self.waiting.len()) + batches.sum::<usize>()
    }

    /// Why the pipeline has ended.
    pub fn refusal(&self) -> Option<Refusal> {
        self.refusal
    }

    /// The latest time of the next [`turn`](Self::turn).
    pub fn deadline(&self) -> Option<Time> {
        self.due
    }

    /// Makes the calls that are due. The host takes all that [is settled](Self::take_settled), calls
    /// this, and then flushes the core.
    pub fn turn(&mut self, core: &mut ClientCore, now: Time) {
        self.due = None;
        if self.in_flight == 0
            && let Some(recovery) = self.recovery.take()
        {
            self.tried = 0;
            self.window = self.window.div_ceil(2);
            if recovery == Recovery::ReplaceSession {
                self.close(core);
            }
        }
        let is_idle = self.batches.is_empty() && self.waiting.is_empty();
        if is_idle {
            self.waiting = Backlog::default();
            self.spare.clear();
        }
        if is_idle || self.recovery.is_some() || self.refusal.is_some() {
            return;
        }
        let Some(session) = self.open_session(core, now) else {
            return;
        };
        while self.tried < self.window
            && (self.in_flight == 0 || core.room(session) > 0)
            && (self.tried < self.batches.len() || self.seal(core, session, now))
        {
            let batch = &mut self.batches[self.tried];
            let is_refused = !self.compression.is_allowed && batch.first.is_none();
            if let Some(draft) = batch.draft.take_if(|_| is_refused) {
                batch.call = Some(Arc::new(draft.into_plain(false)));
            }
            let Some(call) = &batch.call else {
                return self.seal_ahead(core, session, now);
            };
            if batch.first.is_none() {
                if core.call_shared(session, call, batch.token, now).is_err() {
                    self.recovery = Some(Recovery::ReplaceSession);
                    self.due = Some(now);
                    return;
                }
                batch.was_oldest = self.tried == 0;
                self.in_flight += 1;
            }
            self.tried += 1;
        }
    }

    /// Takes what [`ClientEffects::opened`] says for one of its tokens.
    pub fn on_opened(&mut self, session: SessionHandle, result: Result<SessionId, OpenError>) {
        self.due = Some(Time(0));
        self.session = result.map_or(SessionState::Failed, |_| SessionState::Open(session));
        if result != Err(OpenError::Rejected(Rejection::SessionLapsed)) {
            self.refused_sessions = 0;
            return;
        }
        self.refused_sessions += 1;
        if self.refused_sessions == REFUSED_SESSIONS_MAX {
            self.refusal = Some(Refusal::Forbidden);
        }
    }

    /// Takes what [`ClientEffects::done`] says for one of its tokens.
    pub fn on_done(&mut self, token: u64, outcome: CallOutcome<'_>) {
        self.due = Some(Time(0));
        self.in_flight -= 1;
        let batch = self.batches.iter_mut().find(|batch| batch.token == token);
        let batch = batch.expect("a batch stays while its call is in flight");
        let recovery = match outcome {
            CallOutcome::Committed { reply, .. } => match reply.and_then(ProducerAnswer::parse) {
                Some(ProducerAnswer::Appended { first, .. }) => {
                    let details = reply.and_then(ProducerAnswer::more_in::<Details>);
                    batch.first = Some(first);
                    batch.offset = details.and_then(|it| it.offset);
                    self.compression.is_allowed = details.is_some_and(|it| it.may_compress);
                    self.window = WINDOW_MAX.min(self.window + 1);
                    return;
                }
                Some(ProducerAnswer::Refused(Refusal::Gap { .. })) if !batch.was_oldest => {
                    Recovery::Resend
                }
                Some(ProducerAnswer::Refused(Refusal::Flawed(Flaw::Compressed))) => {
                    self.compression.is_allowed = false;
                    Recovery::Resend
                }
                Some(ProducerAnswer::Refused(refusal)) => {
                    self.refusal.get_or_insert(refusal);
                    return;
                }
                _ => {
                    batch.is_in_doubt = true;
                    Recovery::Resend
                }
            },
            CallOutcome::Busy { .. } => Recovery::Resend,
            CallOutcome::Rejected(_) => Recovery::ReplaceSession,
            CallOutcome::Unknown { .. } => {
                batch.is_in_doubt = true;
                Recovery::ReplaceSession
            }
        };
        self.recovery = self.recovery.max(Some(recovery));
    }

    /// Ends the pipeline because f+1 learners have reported a full quota. No batch gets another try.
    pub fn on_quota_full(&mut self) {
        self.refusal.get_or_insert(Refusal::Quota);
        self.due = Some(Time(0));
    }

    /// Removes the oldest operations if their fate is final.
    pub fn take_settled(&mut self) -> Option<Settled> {
        let refusal = self.refusal.filter(|_| self.in_flight == 0);
        let Some(oldest) = self.batches.front() else {
            let fate = Fate::Never(refusal?);
            let count = std::mem::take(&mut self.waiting).len();
            return (count > 0).then_some(Settled {
                count,
                fate,
                offset: None,
            });
        };
        let fate = match oldest.first {
            Some(first) => Fate::Appended(first),
            None if oldest.is_in_doubt => match refusal? {
                Refusal::Fenced => Fate::FencedInDoubt,
                _ => Fate::Unknown,
            },
            None => Fate::Never(refusal?),
        };
        let SealedBatch {
            count,
            call,
            draft,
            offset,
            ..
        } = self.batches.pop_front()?;
        let buffer = draft
            .map(Draft::into_buffer)
            .or_else(|| Arc::into_inner(call?));
        if self.spare.len() < FILLING_BUNDLES {
            self.spare.extend(buffer);
        }
        self.tried = self.tried.saturating_sub(1);
        Some(Settled {
            count,
            fate,
            offset,
        })
    }

    /// Closes its session. The host gets no outcomes for the calls in flight, and drops the pipeline.
    pub fn close(&mut self, core: &mut ClientCore) {
        if let SessionState::Opening(session) | SessionState::Open(session) = self.session {
            core.close_session(session, &mut Ignored);
        }
        self.session = SessionState::Absent { until: Time(0) };
    }

    /// Returns the session once it is open.
    fn open_session(&mut self, core: &mut ClientCore, now: Time) -> Option<SessionHandle> {
        let later = SessionState::Absent {
            until: now + core.retry_wait(),
        };
        self.session = match self.session {
            SessionState::Open(session) => return Some(session),
            SessionState::Failed => later,
            SessionState::Absent { until } if until <= now => core
                .open_session(self.first_token, now)
                .map_or(later, SessionState::Opening),
            unchanged => unchanged,
        };
        if let SessionState::Absent { until } = self.session {
            self.due = Some(until);
        }
        None
    }

    /// Keeps the host's compressor busy. Only full batches are cut early, because the pacer does not
    /// know of them yet.
    fn seal_ahead(&mut self, core: &mut ClientCore, session: SessionHandle, now: Time) {
        while self.batches.len() < self.window.min(self.tried + COMPRESSING_MAX)
            && self.waiting.bytes() >= self.batch_bytes_max(core, now)
        {
            self.seal(core, session, now);
        }
    }

    /// The length of a full batch before its compression.
    fn batch_bytes_max(&self, core: &ClientCore, now: Time) -> usize {
        // A smaller window has larger batches, so that it still carries what the links can.
        let wanted = core.bundle_bytes(now) * FILLING_BUNDLES.div_ceil(self.window);
        (self.compression.before(wanted))
            .min(NamedAppend::bytes_max(&self.name, core.request_bytes_max()))
    }

    /// Cuts the next batch from the waiting operations. Returns false if they should wait for more.
    fn seal(&mut self, core: &mut ClientCore, session: SessionHandle, now: Time) -> bool {
        if self.waiting.is_empty() {
            return false;
        }
        let bytes_max = self.batch_bytes_max(core, now);
        let sent_bytes = self.compression.after(self.waiting.bytes());
        if self.waiting.bytes() < bytes_max
            && let Room::Until(until) = core.room_behind(session, sent_bytes, now)
        {
            self.due = Some(until.unwrap_or(now + core.retry_wait()));
            return false;
        }
        let head = NamedAppend {
            name: &self.name,
            generation: self.generation,
            sequence: self.next,
            form: Form::Pipelined,
        };
        let buffer = self.spare.pop().unwrap_or_default();
        let bytes_before = self.waiting.bytes();
        let fill = |call: &mut Vec<u8>| self.waiting.take(bytes_max, call);
        let draft = Draft::write(Head::Named(head), buffer, fill);
        let (count, bytes) = (draft.count(), bytes_before - self.waiting.bytes());
        let token = self.first_token + self.sealed % Pipeline::TOKENS;
        let call = if self.compression.tries(bytes) {
            self.drafts.push_back((token, draft));
            None
        } else {
            Some(Arc::new(draft.into_plain(false)))
        };
        self.batches.push_back(SealedBatch {
            token,
            count,
            bytes,
            call,
            draft: None,
            first: None,
            offset: None,
            is_in_doubt: false,
            was_oldest: false,
        });
        assert!(
            self.batches.len() <= WINDOW_MAX,
            "each batch has its own token and receipt"
        );
        self.sealed += 1;
        self.next += count as u64;
        true
    }
}

struct Ignored;

impl ClientEffects for Ignored {
    fn send(&mut self, _: NodeSet, _: &Message<'_>) {
        unreachable!("closing a session sends nothing");
    }

    fn opened(&mut self, _: SessionHandle, _: u64, _: Result<SessionId, OpenError>) {}

    fn done(&mut self, _: SessionHandle, _: u64, _: CallOutcome<'_>) {}
}
