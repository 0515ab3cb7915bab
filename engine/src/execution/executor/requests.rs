//! Executes the requests of one decree, each behind the session table.

use arrayvec::ArrayVec;

use super::external::Deferred;
use super::reply_budget::shortened;
use super::{Duplicates, Executor, queries};
use crate::execution::session::{Fingerprint, SessionVerdict};
use crate::execution::state_machine::{Context, StateMachine};
use crate::message::batch::{Batch, Request, RequestKind};
use crate::message::{Outcome, Reply};
use crate::types::{ClientId, Decree, Digest, SessionId, Timestamp};

/// A smaller state stays in the processor's caches. Bytes.
const LOOKS_AHEAD_BYTES: u64 = 256 << 10;
/// The state machine looks at this many operations at once.
const AHEAD: usize = 16;

impl<S: StateMachine> Executor<S> {
    /// Returns the digest of the state, if the state machine tells it.
    pub(super) fn execute_requests(
        &mut self,
        decree: Decree,
        time: Timestamp,
        batch: &Batch,
    ) -> Option<Digest> {
        let (mut index, mut deferred) = (0, Deferred::default());
        let is_external = self.machine.is_external();
        let is_large = self.machine.snapshot_bytes() > LOOKS_AHEAD_BYTES;
        let mut ahead = batch.bundles().flat_map(|bundle| bundle.requests());
        for bundle in batch.bundles() {
            let read_only = self.registry.clients().is_read_only(bundle.client);
            let may_run = bundle.may_run_at(time);
            for request in bundle.requests() {
                if is_large && (index as usize).is_multiple_of(AHEAD) {
                    let next = ahead.by_ref().take(AHEAD).map(|request| request.operation);
                    self.machine
                        .look_ahead(&next.collect::<ArrayVec<_, AHEAD>>());
                }
                match request.kind {
                    // The leader chose an old time. The request counts as lost, and its client repeats it.
                    _ if !may_run => self.recent.skip(index),
                    // This ends its session, so the refusal also holds if the client may write later.
                    RequestKind::Operation | RequestKind::Part if read_only => {
                        self.recent.skip(index);
                        self.close(bundle.client, &request, decree);
                    }
                    RequestKind::Open => {
                        self.open(bundle.client, &request, SessionId { decree, index });
                    }
                    RequestKind::Operation | RequestKind::Query | RequestKind::Admin => {
                        let context = self.context(bundle.client, &request, decree, time);
                        let is_new = if is_external && request.kind == RequestKind::Operation {
                            self.defer(&context, &request, &mut deferred)
                        } else {
                            self.apply(&context, &request)
                        };
                        self.operations += u64::from(is_new);
                        if !is_new {
                            self.recent.skip(index);
                        }
                    }
                    RequestKind::Part => {
                        let context = self.context(bundle.client, &request, decree, time);
                        self.execute_part(&context, &request, index, &mut deferred);
                    }
                    RequestKind::Close => self.close(bundle.client, &request, decree),
                }
                index += 1;
            }
        }
        self.execute_deferred(deferred)
    }

    fn open(&mut self, client: ClientId, request: &Request<'_>, id: SessionId) {
        let (recent, clients) = (request.session.decree, self.registry.clients());
        let result = if !self.registry.may_open(client) {
            Err(Outcome::SessionLapsed)
        } else {
            let sessions_max = clients.get(client).and_then(|entry| entry.sessions_max);
            self.sessions
                .open(client, request.seq, recent, id, sessions_max)
        };
        let reply = Reply {
            session: request.session,
            seq: request.seq,
            decree: result.map_or(id.decree, |opened| opened.decree),
            outcome: result.map_or_else(|refused| refused, Outcome::Opened),
        };
        self.replies.push(client, &reply);
    }

    /// Closes a session. The reply says that it is closed, for the first copy and all others.
    pub(super) fn close(&mut self, client: ClientId, request: &Request<'_>, decree: Decree) {
        let Request { session, seq, .. } = *request;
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
        self.replies.push(client, &reply);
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
    #[inline(always)]
    pub(super) fn apply(&mut self, context: &Context, request: &Request<'_>) -> bool {
        let Request {
            session,
            seq,
            operation,
            ..
        } = *request;
        let Context { client, decree, .. } = *context;
        let fingerprint = Fingerprint::of(operation);
        let verdict = match self.duplicates {
            Duplicates::Suppressed => Some(self.sessions.judge(client, session, seq, fingerprint)),
            Duplicates::Executed => None,
        };
        let is_new = matches!(verdict, None | Some(SessionVerdict::Execute(_)));
        let mut revoked = None;
        let (decree, outcome) = match verdict {
            Some(SessionVerdict::Repeat { decree, outcome }) => {
                if let Outcome::Executed(reply) = outcome
                    && !self.budget.take(client, reply.len())
                {
                    // The client was answered before. If that was lost, its retry fetches this.
                    return false;
                }
                (decree, outcome)
            }
            Some(SessionVerdict::Refuse(outcome)) => (decree, outcome),
            execute => {
                let (machine, reply) = (&mut self.machine, &mut self.reply);
                self.caller = Some(client);
                let mut outcome = if request.kind == RequestKind::Admin {
                    reply.clear();
                    let bytes_max = context.reply_bytes_max;
                    revoked = self
                        .registry
                        .execute(decree, client, operation, bytes_max, reply);
                    Outcome::Executed(reply)
                } else {
                    run(machine, context, request, reply)
                };
                self.caller = None;
                if let Outcome::Executed(reply) = outcome
                    && !self.budget.take(client, reply.len())
                {
                    outcome = Outcome::ExecutedReplyGone;
                }
                if let Some(SessionVerdict::Execute(ticket)) = execute {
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
            .push(client, &shortened(reply, room, &self.scope));
        if let Some(revoked) = revoked {
            self.sessions.drop_client(revoked);
        }
        is_new
    }
}

#[inline]
pub(super) fn run<'a>(
    machine: &mut impl StateMachine,
    context: &Context,
    request: &Request<'_>,
    reply: &'a mut Vec<u8>,
) -> Outcome<'a> {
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
