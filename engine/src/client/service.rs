//! Connects the async façade to the client's loop: takes its commands, and completes its futures.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;
use tokio::sync::{OwnedSemaphorePermit, oneshot, watch};
use twostep_net::{Address, NetError, queue};

use super::epochs::Cluster;
use super::gathering::Gathering;
use super::host::{Application, ClientLoop, ClientTurn, LoopTuning};
use super::notices::Notices;
use super::order_questions::{HOLDS_MAX, Hold, OrderQuestion, OrderQuestions};
use super::pipelines::{NewPipeline, Pipelines};
use super::quota_watch::{QuotaQuestion, QuotaWatch};
use super::revocation::Revocation;
use super::{
    CallOutcome, CallRefused, ClientCore, ClientEffects, ClientSetup, Freshness, OpenError,
    ReadOutcome, Rejection, SessionHandle,
};
use crate::execution::producers::wire::Refusal;
use crate::message::admin::ChangeRefused;
use crate::message::{Message, WireError};
use crate::types::{Decree, NodeId, NodeSet, Seq, SessionId, Time, earlier};

/// The options of a [`Client`](super::Client).
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// The cluster, the identity, the time-outs.
    pub setup: ClientSetup,
    /// The addresses of the nodes. The client connects to the proposers and learners, and to the
    /// acceptors that it needs.
    pub nodes: Vec<(NodeId, Address)>,
    /// The options of the client's loop.
    pub tuning: LoopTuning,
    /// How long [`Client::connect`](super::Client::connect) tries to reach f+1 proposers and
    /// f+1 learners.
    pub connect_timeout: Duration,
    /// The most calls under way in all sessions together. Further calls wait.
    pub calls_max: usize,
}

impl ClientOptions {
    /// Options with a connect time-out of 10 s and up to 8192 calls under way.
    pub fn new(setup: ClientSetup, nodes: Vec<(NodeId, Address)>) -> ClientOptions {
        ClientOptions {
            setup,
            nodes,
            tuning: LoopTuning::default(),
            connect_timeout: Duration::from_secs(10),
            calls_max: 8192,
        }
    }
}

/// Why a client could not connect.
#[derive(Debug, Error)]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub enum ConnectError {
    #[error(transparent)]
    Net(#[from] NetError),
    #[error("{}", why_unreachable(.0))]
    Unreachable(Vec<(NodeId, String)>),
    #[error("cannot start a thread for the client's loop: {0}")]
    Thread(std::io::Error),
    #[error("the client's loop ended before it connected")]
    Stopped,
}

fn why_unreachable(missing: &[(NodeId, String)]) -> String {
    if let Some(revocation) = Revocation::among(missing) {
        return revocation.to_string();
    }
    let lines: Vec<String> = missing
        .iter()
        .map(|(node, why)| format!("node {node}: {why}"))
        .collect();
    format!(
        "cannot reach f+1 proposers and f+1 learners in time: {}. If other nodes have taken their \
         places, no address in this directory leads to a member: run `twostep join DIR --from \
         ADDRESS` with the address of one. After a restore, run `twostep join DIR --cluster FILE` \
         with the new cluster file",
        lines.join("; ")
    )
}

/// A call that the cluster executed, exactly once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The decree that ordered it.
    pub decree: Decree,
    /// The answer of the state machine.
    pub reply: Vec<u8>,
}

/// Why a call ended without a reply.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub enum CallError {
    /// f+1 learners refused the call. It was not executed and never will be.
    #[error("rejected: {0}")]
    Rejected(#[from] Rejection),
    /// The client refused the call and sent nothing.
    #[error("not called: {0}")]
    Refused(#[from] CallRefused),
    /// The client could not send the call before its deadline, so it was not executed.
    #[error("busy: the client could not send the call in time; try again in {retry_after:?}")]
    Busy { retry_after: Duration },
    #[error(
        "executed in decree {decree}, but its reply is lost: it exceeds reply_bytes_max, or the learners dropped it to make room"
    )]
    ReplyGone { decree: Decree },
    /// The call may have been executed. [`Session::call_again`](super::Session::call_again) with
    /// this number and the same operation finds out.
    #[error(
        "unknown: no f+1 equal answers to request {seq} of session {session} came in time; it may have been executed"
    )]
    Unknown { session: SessionId, seq: Seq },
    /// The client was dropped before the call ended, or the cluster has dropped the session of a
    /// repeated call. The call may have been executed.
    #[error("the client ended before the call did, or its session did; it may have been executed")]
    Stopped,
}

/// Why a request of an admin has no reply.
#[derive(Debug, Error)]
pub enum AdminError {
    /// The cluster refused it, and nothing changed.
    #[error("nothing changed")]
    Refused(#[from] ChangeRefused),
    /// There was no answer. After `Unknown`, `Stopped` and `ReplyGone`, the change may have taken effect: look at the clients, or
    /// at the nodes.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The nodes run another version than this client.
    #[error("cannot read the answer: {0}; use the same version as the nodes")]
    Answer(#[from] WireError),
}

/// The answer to a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The state that gave it has all decrees up to this one. Give it to another client to let that read
    /// [after](super::Freshness::After) it.
    pub decree: Decree,
    /// The answer of the state machine.
    pub reply: Vec<u8>,
}

/// Why a read has no answer.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub enum ReadError {
    /// The state machine has no answer, or one above `reply_bytes_max`.
    #[error(
        "no answer: the state machine answers no questions, or this answer exceeds reply_bytes_max"
    )]
    NoAnswer,
    /// The client refused the question and sent nothing.
    #[error("not asked: {0}")]
    Refused(#[from] CallRefused),
    /// Too few learners gave equal answers, and there is no session in which to order the question.
    #[error("the question cannot be ordered: {0}")]
    NoSession(#[from] SessionError),
    /// Too few learners gave equal answers, and the cluster did not order the question in time.
    #[error(
        "too few nodes gave equal answers, and the cluster did not order the question in time; check that it orders, and read again"
    )]
    NotOrdered(#[source] CallError),
    /// The client was dropped before the read ended.
    #[error("the client ended before the read did")]
    Stopped,
}

/// Why a session did not open.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub enum SessionError {
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Refused(#[from] CallRefused),
    #[error("the client has ended")]
    Stopped,
}

pub(super) type Opened = Result<(SessionHandle, SessionId), SessionError>;
pub(super) type Ended = Result<Committed, CallError>;
pub(super) type SentRead = oneshot::Receiver<Result<Option<Answer>, ReadError>>;
pub(super) type Report = oneshot::Sender<Result<queue::Sender<Command>, ConnectError>>;

/// What the façade sends to the loop.
pub(super) enum Command {
    Open {
        /// None for that of the client's tuning.
        window: Option<usize>,
        answer: oneshot::Sender<Opened>,
        permit: OwnedSemaphorePermit,
    },
    Call(Call),
    /// Calls that begin in one turn, so that they can share a bundle.
    Calls(Vec<Call>),
    Read(Read),
    AskAboutOrder(OrderQuestion),
    Hold(Hold),
    AskQuota(QuotaQuestion),
    /// Asks for the proposers and learners without a link, with the reasons.
    MissingLinks(oneshot::Sender<Vec<(NodeId, String)>>, OwnedSemaphorePermit),
    Produce(Box<NewPipeline>),
    Close(SessionHandle),
    /// The last command. Closed sessions are told to the cluster before the loop ends.
    Stop,
}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Command")
    }
}

#[derive(Debug)]
pub(super) struct Call {
    pub session: SessionHandle,
    pub kind: CallKind,
    pub operation: Vec<u8>,
    pub answer: oneshot::Sender<Ended>,
    pub permit: OwnedSemaphorePermit,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum CallKind {
    Operation,
    Part,
    /// A repeated call, with its old number.
    Again(Seq),
    /// A question that the cluster orders.
    Question,
    /// A request of an admin, or one about a named producer.
    Admin,
}

/// A question that nobody orders. `None` answers it if too few learners agreed.
pub(super) struct Read {
    pub question: Vec<u8>,
    pub freshness: Freshness,
    /// See [`ClientCore::read_persistently`].
    pub is_persistent: bool,
    pub answer: oneshot::Sender<Result<Option<Answer>, ReadError>>,
    pub permit: OwnedSemaphorePermit,
}

/// Runs on the client's thread until the client stops.
pub(super) fn serve(
    options: ClientOptions,
    report: Report,
    clusters: watch::Sender<Cluster>,
    gathering: Arc<Gathering>,
    quota: QuotaWatch,
    notices: Arc<Notices>,
) {
    // A place for each call under way and each held question, one Close per session, and the Stop at the end.
    let commands_max =
        options.calls_max + HOLDS_MAX + options.setup.tuning.sessions_max as usize + 1;
    let until = Time(0) + options.connect_timeout;
    let mut client = match ClientLoop::new(options.setup, &options.nodes, options.tuning) {
        Ok(client) => client,
        Err(error) => {
            // The future may be gone.
            let _ = report.send(Err(error.into()));
            return;
        }
    };
    let (sender, commands) = queue::bounded(commands_max, client.waker());
    let mut service = ClientService {
        connecting: Some((report, sender, until)),
        commands,
        gathering,
        waiting: BTreeMap::new(),
        waiting_reads: VecDeque::new(),
        order_questions: OrderQuestions::default(),
        pending: Pending::default(),
        pipelines: Pipelines::new(client.waker()),
        quota,
        notices,
        revocation: None,
        clusters,
        stopped: false,
    };
    if let Err(error) = client.run(&mut service) {
        tracing::error!("the client's loop failed: {error}");
    }
}

/// The application that serves the façade on the client's loop.
struct ClientService {
    /// Until the client is connected: the waiting future, its queue, and its deadline.
    connecting: Option<(Report, queue::Sender<Command>, Time)>,
    commands: queue::Receiver<Command>,
    gathering: Arc<Gathering>,
    /// Calls that wait for room in their session, in order.
    waiting: BTreeMap<SessionHandle, VecDeque<Call>>,
    /// Reads that wait for room.
    waiting_reads: VecDeque<Read>,
    order_questions: OrderQuestions,
    pending: Pending,
    pipelines: Pipelines,
    quota: QuotaWatch,
    notices: Arc<Notices>,
    revocation: Option<Revocation>,
    clusters: watch::Sender<Cluster>,
    stopped: bool,
}

impl Application for ClientService {
    fn opened(
        &mut self,
        _: Time,
        session: SessionHandle,
        token: u64,
        result: Result<SessionId, OpenError>,
    ) {
        let result = result.map_err(|why| match why {
            OpenError::Busy | OpenError::Unknown if self.revocation.is_some() => {
                Rejection::SessionLapsed.into()
            }
            why => why,
        });
        if !self
            .pipelines
            .tell(token, |pipeline| pipeline.on_opened(session, result))
        {
            self.pending.opened(session, token, result);
        }
    }

    fn done(&mut self, _: Time, session: SessionHandle, token: u64, outcome: CallOutcome<'_>) {
        let outcome = match outcome {
            // Both mean that it never runs, but a retry would not help.
            CallOutcome::Busy { .. } if self.revocation.is_some() => {
                CallOutcome::Rejected(Rejection::SessionLapsed)
            }
            outcome => outcome,
        };
        let is_told = self.pipelines.tell(token, |pipeline| {
            pipeline.on_done(token, outcome);
            if pipeline.refusal() == Some(Refusal::Quota) {
                self.quota.on_refused();
            }
        });
        if !is_told {
            self.pending.done(session, token, outcome);
        }
    }

    fn answered(&mut self, _: Time, token: u64, outcome: ReadOutcome<'_>) {
        if token == QuotaWatch::TOKEN {
            self.quota.on_answer(outcome);
        } else {
            self.pending.answered(token, outcome);
        }
    }

    fn order_answered(&mut self, node: NodeId, answer: &[u8]) {
        if !self.notices.take(node, answer) {
            self.order_questions.on_answer(node, answer);
        }
    }

    fn turn(&mut self, client: &mut ClientTurn<'_>) {
        self.connect(client);
        if self.revocation != client.revocation && self.connecting.is_none() && !self.stopped {
            self.revocation = client.revocation;
            self.notices.set_revocation(self.revocation);
        }
        self.order_questions.turn(client);
        self.gathering.end();
        while let Some(command) = self.commands.receive() {
            self.take(client, command);
        }
        if self.quota.turn(client.core, client.now) {
            self.pipelines.on_quota_full();
        }
        self.begin_reads(client.core, client.now);
        let sessions: Vec<SessionHandle> = self.waiting.keys().copied().collect();
        for session in sessions {
            self.call_waiting(client.core, client.now, session);
        }
        self.pipelines.turn(client.core, client.now);
        for session in std::mem::take(&mut self.pending.orphans) {
            client.core.close_session(session, &mut self.pending);
        }
        if self.revocation.is_some() {
            client.core.expire_calls();
        }
    }

    fn deadline(&self, core: &ClientCore) -> Option<Time> {
        if core.sends_at().is_some() {
            self.gathering.begin();
        }
        let connecting = self.connecting.as_ref().map(|(_, _, until)| *until);
        earlier(
            earlier(connecting, self.quota.deadline()),
            self.pipelines.deadline(),
        )
    }

    fn stopping(&self) -> bool {
        self.stopped
    }

    fn cluster_changed(&mut self, cluster: &Cluster) {
        self.clusters.send_replace(cluster.clone());
    }
}

impl ClientService {
    /// Completes [`Client::connect`](super::Client::connect) once the client is connected or the
    /// time is over.
    fn connect(&mut self, client: &ClientTurn<'_>) {
        let Some((report, sender, until)) = self.connecting.take() else {
            return;
        };
        // Nodes that say nothing may be busy. The first call finds that out.
        if client.reachable() && (client.is_admitted || until <= client.now) {
            if report.send(Ok(sender)).is_err() {
                self.stopped = true;
            }
        } else if report.is_closed() {
            self.stopped = true;
        } else if until <= client.now {
            let mut missing = client.unreachable();
            if let Some(revocation) = client.revocation {
                revocation.mark(&mut missing);
            }
            let _ = report.send(Err(ConnectError::Unreachable(missing)));
            self.stopped = true;
        } else {
            self.connecting = Some((report, sender, until));
        }
    }

    fn take(&mut self, client: &mut ClientTurn<'_>, command: Command) {
        let (core, now) = (&mut *client.core, client.now);
        match command {
            Command::AskAboutOrder(question) => self.order_questions.ask(client, question),
            Command::Hold(hold) => self.order_questions.hold(client, hold),
            Command::AskQuota(question) if self.revocation.is_some() => {
                let _ = question.answer.send(false);
            }
            Command::AskQuota(question) => self.quota.ask(question),
            Command::MissingLinks(answer, _permit) => drop(answer.send(client.unreachable())),
            Command::Produce(new) => self.pipelines.start(*new),
            Command::Open { answer, .. } if answer.is_closed() => {}
            Command::Open {
                window,
                answer,
                permit,
            } => match core.open_with_window(window, self.pending.next, now) {
                Ok(_) => self.pending.put(Waiter::Open(answer), permit),
                Err(why) => drop(answer.send(Err(why.into()))),
            },
            Command::Call(call) => {
                if let Some(queue) = self.waiting.get_mut(&call.session) {
                    queue.push_back(call);
                } else if let Some(call) = self.pending.call(core, now, call) {
                    self.waiting.insert(call.session, VecDeque::from([call]));
                }
            }
            Command::Calls(calls) => {
                for call in calls {
                    self.take(client, Command::Call(call));
                }
            }
            Command::Read(read) => self.waiting_reads.push_back(read),
            Command::Close(session) => {
                for call in self.waiting.remove(&session).into_iter().flatten() {
                    let _ = call.answer.send(Err(CallRefused::Closed.into()));
                }
                core.close_session(session, &mut self.pending);
            }
            Command::Stop => self.stopped = true,
        }
    }

    /// Begins the reads that wait, as far as there is room.
    fn begin_reads(&mut self, core: &mut ClientCore, now: Time) {
        while let Some(read) = self.waiting_reads.pop_front() {
            if read.answer.is_closed() {
                continue;
            }
            let token = self.pending.next;
            let begun = if read.is_persistent {
                core.read_persistently(&read.question, read.freshness, token, now)
            } else {
                core.read(&read.question, read.freshness, token, now)
            };
            match begun {
                Ok(()) => self.pending.put(Waiter::Read(read.answer), read.permit),
                Err(CallRefused::WouldBlock) => {
                    self.waiting_reads.push_front(read);
                    return;
                }
                Err(why) => drop(read.answer.send(Err(why.into()))),
            }
        }
    }

    /// Makes the calls that wait for a session, as far as it has room.
    fn call_waiting(&mut self, core: &mut ClientCore, now: Time, session: SessionHandle) {
        let Some(queue) = self.waiting.get_mut(&session) else {
            return;
        };
        while let Some(call) = queue.pop_front() {
            if let Some(call) = self.pending.call(core, now, call) {
                return queue.push_front(call);
            }
        }
        self.waiting.remove(&session);
    }
}

enum Waiter {
    Read(oneshot::Sender<Result<Option<Answer>, ReadError>>),
    Open(oneshot::Sender<Opened>),
    Call(oneshot::Sender<Ended>),
}

/// The waiting futures by token. The permits bound their number.
#[derive(Default)]
struct Pending {
    waiters: BTreeMap<u64, (Waiter, OwnedSemaphorePermit)>,
    next: u64,
    /// Sessions that opened after their future was dropped.
    orphans: Vec<SessionHandle>,
}

impl Pending {
    /// Makes a call, or returns it if its session has no room.
    fn call(&mut self, core: &mut ClientCore, now: Time, call: Call) -> Option<Call> {
        // The future was dropped before the client sent anything.
        if call.answer.is_closed() {
            return None;
        }
        let session = call.session;
        let token = self.next;
        let operation = &call.operation;
        let taken = match call.kind {
            CallKind::Operation => core.call(session, operation, token, now),
            CallKind::Again(seq) => core.call_again(session, seq, operation, token, now),
            CallKind::Question => core.ask(session, operation, token, now),
            CallKind::Part => core.send_part(session, operation, token, now),
            CallKind::Admin => core.administer(session, operation, token, now),
        };
        match taken {
            Ok(_) => self.put(Waiter::Call(call.answer), call.permit),
            Err(CallRefused::WouldBlock) => return Some(call),
            Err(why) => drop(call.answer.send(Err(why.into()))),
        }
        None
    }

    /// Adds the future of the call that was made with the token `next`.
    fn put(&mut self, waiter: Waiter, permit: OwnedSemaphorePermit) {
        self.waiters.insert(self.next, (waiter, permit));
        self.next += 1;
    }

    fn take(&mut self, token: u64) -> Waiter {
        let (waiter, _permit) = self.waiters.remove(&token).expect("a call ends once");
        waiter
    }
}

impl ClientEffects for Pending {
    fn send(&mut self, _: NodeSet, _: &Message<'_>) {
        unreachable!("closing a session sends nothing");
    }

    fn opened(&mut self, session: SessionHandle, token: u64, result: Result<SessionId, OpenError>) {
        let Waiter::Open(answer) = self.take(token) else {
            unreachable!("the token of an Open")
        };
        let opened = result.is_ok();
        let answered = answer.send(result.map(|id| (session, id)).map_err(SessionError::from));
        if opened && answered.is_err() {
            self.orphans.push(session);
        }
    }

    fn done(&mut self, _: SessionHandle, token: u64, outcome: CallOutcome<'_>) {
        let Waiter::Call(answer) = self.take(token) else {
            unreachable!("the token of a call")
        };
        let ended = match outcome {
            CallOutcome::Committed {
                decree,
                reply: Some(reply),
            } => Ok(Committed {
                decree,
                reply: reply.to_vec(),
            }),
            CallOutcome::Committed {
                decree,
                reply: None,
            } => Err(CallError::ReplyGone { decree }),
            CallOutcome::Rejected(why) => Err(CallError::Rejected(why)),
            CallOutcome::Busy { retry_after } => Err(CallError::Busy { retry_after }),
            CallOutcome::Unknown { session, seq } => Err(CallError::Unknown { session, seq }),
        };
        // The future may be gone.
        let _ = answer.send(ended);
    }

    fn answered(&mut self, token: u64, outcome: ReadOutcome<'_>) {
        let Waiter::Read(answer) = self.take(token) else {
            unreachable!("the token of a read")
        };
        let read = match outcome {
            ReadOutcome::Answered { reply: None, .. } => Err(ReadError::NoAnswer),
            ReadOutcome::Answered {
                decree,
                reply: Some(reply),
            } => Ok(Some(Answer {
                decree,
                reply: reply.to_vec(),
            })),
            ReadOutcome::Unanswered => Ok(None),
        };
        let _ = answer.send(read);
    }
}
