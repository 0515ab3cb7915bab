//! Executes the requests of one decree. The session table filters out duplicates.

use arrayvec::ArrayVec;

use super::external::Deferred;
use super::kept_replies::KeptReplies;
use super::ordered_append::{Marked, OrderedAppend, marked_requests};
use super::reply_budget::shortened;
use super::senders::{Sent, signed};
use super::{Duplicates, Executor, queries};
use crate::execution::meter::weight;
use crate::execution::session::{Fingerprint, SessionVerdict};
use crate::execution::state_machine::{Context, LOOKS_AHEAD_BYTES, StateMachine};
use crate::message::batch::{Batch, Request, RequestKind};
use crate::message::{Outcome, Reply};
use crate::types::{ClientId, Decree, Digest, SessionId, Timestamp};

/// The state machine looks at this many operations at once.
const AHEAD: usize = 16;

/// How far the execution of a batch has come.
struct Position<I> {
    index: u32,
    /// How many requests have passed.
    requests: usize,
    /// The requests that the state machine has not looked at. None if its state is small.
    ahead: Option<I>,
}

impl<'a, I: Iterator<Item = Request<'a>>> Position<I> {
    /// Returns the index of the next request.
    #[inline]
    fn advance(&mut self, machine: &mut impl StateMachine) -> u32 {
        if let Some(ahead) = &mut self.ahead
            && self.requests.is_multiple_of(AHEAD)
        {
            let next = ahead.take(AHEAD).map(|request| request.operation);
            machine.look_ahead(&next.collect::<ArrayVec<_, AHEAD>>());
        }
        self.requests += 1;
        self.index += 1;
        self.index - 1
    }
}

impl<S: StateMachine> Executor<S> {
    /// Returns the digest of the state, if the state machine reports one.
    pub(super) fn execute_requests(
        &mut self,
        decree: Decree,
        time: Timestamp,
        batch: &Batch,
    ) -> Option<Digest> {
        let mut deferred = Deferred::default();
        let is_external = self.machine.is_external();
        let is_large = self.kept.is_none() && self.machine.snapshot_bytes() > LOOKS_AHEAD_BYTES;
        let mut position = Position {
            index: 0,
            requests: 0,
            ahead: is_large.then(|| batch.bundles().flat_map(|bundle| bundle.requests())),
        };
        for ordered in batch.bundles() {
            let sent = self.sender_of(signed(ordered, self.version));
            let bundle = sent.own;
            if bundle.count < ordered.count {
                position.advance(&mut self.machine);
                self.recent.tally.add(1, &[]);
            }
            if !sent.is_named_right {
                self.refuse_misnamed(&sent, decree, time, batch.len(), &mut position);
                continue;
            }
            let read_only = self.registry.clients().is_read_only(sent.signed.client);
            let may_run = bundle.may_run_at(time);
            let has_runs =
                may_run && !read_only && !is_external && self.duplicates == Duplicates::Suppressed;
            let metering = self.begin_metering(&sent, decree, time);
            let is_full = self.is_quota_full(bundle.client);
            let bytes_max = self.operation_bytes_max(bundle.client);
            let mut requests = marked_requests(&bundle);
            let mut next = requests.next();
            while let Some(Marked { request, is_first }) = next {
                let context = self.context(bundle.client, &request, decree, time);
                if has_runs
                    && !is_full
                    && request.kind == RequestKind::Operation
                    && request.operation.len() <= bytes_max
                    && self.execute_run(context, &mut next, &mut requests, &mut position)
                {
                    continue;
                }
                next = requests.next();
                let index = position.advance(&mut self.machine);
                // A read-only client's named append passes here, so that it gets an explicit
                // refusal.
                if may_run
                    && (!read_only || request.kind == RequestKind::Admin)
                    && let Some(append) = OrderedAppend::read(
                        &request,
                        (index, self.version),
                        &mut next,
                        &mut requests,
                    )
                {
                    for _ in 1..append.requests() {
                        position.advance(&mut self.machine);
                    }
                    let extra_indexes = append.extra_indexes();
                    if self.execute_append(&context, &request, append, &mut deferred) {
                        position.index += extra_indexes;
                    }
                    continue;
                }
                match request.kind {
                    // The leader chose an old time. The request counts as lost, and its client
                    // repeats it.
                    _ if !may_run => self.recent.skip(index),
                    // Close the session, so that the refusal stays final even if the client may
                    // write later.
                    RequestKind::Operation | RequestKind::Part
                        if read_only || is_full && self.is_new(bundle.client, &request) =>
                    {
                        self.recent.skip(index);
                        self.close(bundle.client, &request, decree);
                    }
                    RequestKind::Operation
                        if request.operation.len() > bytes_max
                            && self.is_new(bundle.client, &request) =>
                    {
                        self.recent.skip(index);
                        self.close(bundle.client, &request, decree);
                    }
                    RequestKind::Open => {
                        self.open(&sent, &request, SessionId { decree, index });
                    }
                    RequestKind::Operation | RequestKind::Query | RequestKind::Admin => {
                        let fingerprint =
                            self.sessions.fingerprint(bundle.client, &request, is_first);
                        let is_new = if is_external && request.kind == RequestKind::Operation {
                            let is_new = self.defer(&context, &request, fingerprint, &mut deferred);
                            deferred.indexes.extend(is_new.then_some(index));
                            is_new
                        } else {
                            self.apply(&context, &request, fingerprint)
                        };
                        self.operations += u64::from(is_new);
                        if !is_new {
                            self.recent.skip(index);
                        } else if request.kind == RequestKind::Operation {
                            self.recent.tally.operations += 1;
                            self.meter.untallied += weight(request.operation);
                            self.charges
                                .add_appended(bundle.client, &[request.operation]);
                        } else {
                            self.charges.add_other(bundle.client, &[request.operation]);
                        }
                    }
                    RequestKind::Part => {
                        self.execute_part(&context, &request, index, &mut deferred);
                    }
                    RequestKind::Close => self.close(bundle.client, &request, decree),
                }
            }
            if let Some(metering) = metering {
                self.end_metering(metering, &sent, decree, batch.len());
            }
        }
        self.execute_deferred(deferred)
    }

    /// Settles each request of a bundle that followers would report under another client, so that no
    /// proposer waits for it. It closes only sessions of the client that has the keys.
    #[cold]
    fn refuse_misnamed<'a>(
        &mut self,
        sent: &Sent<'a>,
        decree: Decree,
        time: Timestamp,
        bundles: u32,
        position: &mut Position<impl Iterator<Item = Request<'a>>>,
    ) {
        let metering = self.begin_metering(sent, decree, time);
        for (request, _) in sent.own.marked_requests() {
            let index = position.advance(&mut self.machine);
            self.recent.skip(index);
            if request.kind == RequestKind::Open {
                self.open(sent, &request, SessionId { decree, index });
            } else {
                self.close(sent.own.client, &request, decree);
            }
        }
        if let Some(metering) = metering {
            self.end_metering(metering, sent, decree, bundles);
        }
    }

    /// The fast path: executes requests from `next` on, while they are new operations in the
    /// session of `context`. Returns false if the first request needs the session table's full
    /// check.
    fn execute_run<'a>(
        &mut self,
        mut context: Context,
        next: &mut Option<Marked<'a>>,
        rest: &mut impl Iterator<Item = Marked<'a>>,
        position: &mut Position<impl Iterator<Item = Request<'a>>>,
    ) -> bool {
        let Context {
            client,
            session,
            seq,
            decree,
            ..
        } = context;
        let keys = self.keys_of(client);
        let bytes_max = self.operation_bytes_max(client);
        self.sessions.run(client, (session, seq), decree, |table| {
            while let Some(Marked { request, is_first }) = *next
                && request.session == session
                && request.kind == RequestKind::Operation
                && request.operation.len() <= bytes_max
                && table.takes(request.seq)
            {
                position.advance(&mut self.machine);
                context.seq = request.seq;
                self.caller = Some(client);
                let earlier = self.kept.as_mut();
                let outcome = run(
                    &mut self.machine,
                    earlier,
                    &context,
                    &request,
                    &mut self.reply,
                );
                self.caller.take();
                let kept = match outcome {
                    Outcome::Executed(reply) if self.budget.take(client, reply.len()) => {
                        Some(reply)
                    }
                    _ => None,
                };
                let fingerprint = if is_first {
                    Fingerprint::FIRST
                } else {
                    Fingerprint::of(request.operation)
                };
                table.record(request.seq, fingerprint, kept);
                let outcome = kept.map_or(Outcome::ExecutedReplyGone, Outcome::Executed);
                let reply = Reply {
                    session,
                    seq: request.seq,
                    decree,
                    outcome,
                };
                let room = self
                    .decree_reply_bytes_max
                    .saturating_sub(self.replies.bytes().len());
                self.replies
                    .push(keys, &shortened(reply, room, &self.scope));
                self.operations += 1;
                self.recent.tally.add(1, &[request.operation]);
                self.charges.add_appended(client, &[request.operation]);
                *next = rest.next();
            }
        })
    }

    fn open(&mut self, sent: &Sent<'_>, request: &Request<'_>, id: SessionId) {
        let client = sent.own.client;
        let recent = request.session.decree;
        let correction = self.correction(sent);
        let clients = self.registry.roster();
        let result = if !self.registry.may_open(client) {
            Err(Outcome::SessionLapsed)
        } else {
            let sessions_max = clients.get(client).and_then(|entry| entry.sessions_max);
            self.sessions
                .open(client, request.seq, recent, id, sessions_max)
        };
        if result == Ok(id) {
            self.charges.add_other(client, &[request.operation]);
        }
        let reply = Reply {
            session: request.session,
            seq: request.seq,
            decree: result.map_or(id.decree, |opened| opened.decree),
            outcome: match &correction {
                Some(client) => Outcome::Executed(client),
                None => result.map_or_else(|refused| refused, Outcome::Opened),
            },
        };
        self.replies.push(sent.signed.client, &reply);
    }

    /// Closes a session. The first request and all its duplicates get the same reply.
    pub(super) fn close(&mut self, client: ClientId, request: &Request<'_>, decree: Decree) {
        let Request { session, seq, .. } = *request;
        if self.is_new(client, request) {
            self.charges.add_other(client, &[request.operation]);
        }
        self.sessions.close(client, session);
        self.transactions.remove(client, session);
        let refused = self
            .sessions
            .recall(client, session, seq, Fingerprint::of(&[]));
        let (_, outcome) = refused.expect("the session is not open");
        let reply = Reply {
            session,
            seq,
            decree,
            outcome,
        };
        self.replies.push(self.keys_of(client), &reply);
    }

    pub(super) fn context(
        &self,
        client: ClientId,
        request: &Request<'_>,
        decree: Decree,
        time: Timestamp,
    ) -> Context {
        Context {
            decree,
            time,
            client,
            session: request.session,
            seq: request.seq,
            reply_bytes_max: self.reply_bytes_max,
            release: self.release,
        }
    }

    /// Answers a request. Returns whether it is new, and was executed.
    pub(super) fn apply(
        &mut self,
        context: &Context,
        request: &Request<'_>,
        fingerprint: Fingerprint,
    ) -> bool {
        let Request {
            session,
            seq,
            operation,
            ..
        } = *request;
        let Context { client, decree, .. } = *context;
        let keys = self.keys_of(client);
        let verdict = match self.duplicates {
            Duplicates::Suppressed => Some(self.sessions.judge(client, session, seq, fingerprint)),
            Duplicates::Executed => None,
        };
        let is_new = matches!(verdict, None | Some(SessionVerdict::Execute(_)));
        let mut aftermath = None;
        let (decree, outcome) = match verdict {
            Some(SessionVerdict::Repeat { decree, outcome }) => {
                if let Outcome::Executed(reply) = outcome
                    && !self.budget.take(client, reply.len())
                {
                    // The client already got this reply. If the reply was lost, a retry fetches it.
                    return false;
                }
                (decree, outcome)
            }
            Some(SessionVerdict::Refuse(outcome)) => (decree, outcome),
            execute => {
                let ticket = match execute {
                    Some(SessionVerdict::Execute(ticket)) => Some(ticket),
                    _ => None,
                };
                self.caller = Some(client);
                let mut outcome = if request.kind == RequestKind::Admin {
                    aftermath = Some(self.administer(context, operation));
                    Outcome::Executed(&self.reply)
                } else {
                    let kept = self.kept.as_mut();
                    run(&mut self.machine, kept, context, request, &mut self.reply)
                };
                self.caller = None;
                if let Outcome::Executed(reply) = outcome
                    && !self.budget.take(client, reply.len())
                {
                    outcome = Outcome::ExecutedReplyGone;
                }
                if let Some(ticket) = ticket {
                    let kept = match outcome {
                        Outcome::Executed(reply) => Some(reply),
                        _ => None,
                    };
                    self.sessions.record(ticket, decree, fingerprint, kept);
                }
                (decree, outcome)
            }
        };
        let reply = Reply {
            session,
            seq,
            decree,
            outcome,
        };
        let room = self
            .decree_reply_bytes_max
            .saturating_sub(self.replies.bytes().len());
        self.replies
            .push(keys, &shortened(reply, room, &self.scope));
        if let Some(aftermath) = aftermath {
            self.clean_up(aftermath, context.time);
        }
        is_new
    }
}

/// Lets the state machine execute a request, unless its reply is `kept`.
#[inline]
pub(super) fn run<'a>(
    machine: &mut impl StateMachine,
    kept: Option<&mut KeptReplies>,
    context: &Context,
    request: &Request<'_>,
    reply: &'a mut Vec<u8>,
) -> Outcome<'a> {
    if let Some(kept) = kept {
        kept.take(reply);
        return Outcome::Executed(reply);
    }
    reply.clear();
    let answers = match request.kind {
        RequestKind::Query => {
            !machine.is_external() && queries::answers(|| machine.query(request.operation, reply))
        }
        _ => {
            machine.execute(context, request.operation, reply);
            true
        }
    };
    if !answers || reply.len() > context.reply_bytes_max {
        // Replies reuse this memory, so only the excess is freed.
        reply.clear();
        reply.shrink_to(context.reply_bytes_max);
        return Outcome::ExecutedReplyGone;
    }
    Outcome::Executed(reply)
}
