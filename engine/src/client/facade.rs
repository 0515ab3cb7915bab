//! The async client: sessions and calls as futures, for programs on tokio or any other executor.
//!
//! A background thread runs the client's [loop](super::host). Calls reach it through a bounded
//! queue, and their outcomes return through one-shot channels. The futures need no tokio runtime.
//!
//! ```no_run
//! use twostep_engine::client::Freshness;
//! # async fn example(options: twostep_engine::client::ClientOptions) -> Result<(), Box<dyn std::error::Error>> {
//! let client = twostep_engine::client::Client::connect(options).await?;
//! let session = client.session().await?;
//! let committed = session.call("an operation of the state machine").await?;
//! println!("decree {}: {:?}", committed.decree, committed.reply);
//! let answer = client.read("a question to it", Freshness::Fresh).await?;
//! println!("decree {}: {:?}", answer.decree, answer.reply);
//! # Ok(())
//! # }
//! ```

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, oneshot, watch};
use twostep_net::__private::send_waking_if;
use twostep_net::queue;

use super::epochs::Cluster;
use super::gathering::Gathering;
use super::handover::Handover;
use super::inbox::Inbox;
use super::notices::Notices;
use super::order_questions::{Asker, HOLDS_MAX, Hold, NoAnswer, OrderQuestion};
use super::order_timeout::OrderTimeout;
use super::pipelines::{NewPipeline, PipelineHandle};
use super::quota_watch::{QuotaQuestion, QuotaReports, QuotaWatch};
use super::read_ahead::Shares;
use super::records::permission::Permission;
use super::revocation::Revocation;
use super::service::{
    AdminError, Answer, Call, CallError, CallKind, ClientOptions, Command, Committed, ConnectError,
    Ended, Read, ReadError, SentRead, SessionError, serve,
};
use super::session::WINDOW_MAX;
use super::{CallRefused, Freshness, SessionHandle, timer};
use crate::configuration::Configuration;
use crate::execution::producers::wire::Generation;
use crate::hindrance::Hindrance;
use crate::message::admin::{AdminReply, AdminRequest};
use crate::message::batch::request_bytes;
use crate::order::held::Held;
use crate::order::messages;
use crate::types::{ClientId, NodeId, Seq, SessionId};

/// A caller waits at most this long for the learners' word about the quota.
const QUOTA_PATIENCE_MAX: Duration = Duration::from_secs(5);

/// A client of one cluster with one identity. Dropping it ends its sessions and calls.
#[derive(Debug)]
pub struct Client {
    pub(super) id: ClientId,
    shared: Shared,
    pub(super) clusters: watch::Receiver<Cluster>,
    thread: Option<JoinHandle<()>>,
    /// The session for questions that the cluster has to order.
    reader: Mutex<Option<Arc<Session>>>,
    pub(super) order_timeout: OrderTimeout,
    pub(super) read_ahead: Shares,
    pub(super) holds: Holds,
    pub(super) quota: Quota,
    pub(super) compression: Permission,
    notices: Arc<Notices>,
    /// How long one call, or the opening of a session, may take.
    pub(super) call_timeout: Duration,
}

/// An open session. The cluster executes each of its calls exactly once, in the order in which
/// their futures were first polled. There may be any number of calls at a time: the client sends up
/// to 64 of them, and the others wait here. Dropping the session ends its calls.
#[derive(Debug)]
pub struct Session {
    shared: Shared,
    handle: SessionHandle,
    id: SessionId,
    /// A pipeline has taken the session over, and closes it.
    is_handed_over: bool,
}

#[derive(Clone, Debug)]
struct Shared {
    commands: queue::Sender<Command>,
    permits: Arc<Semaphore>,
    gathering: Arc<Gathering>,
}

/// The way of held questions, and of those of readers, to the loop. They wait for no call.
#[derive(Clone, Debug)]
pub(super) struct Holds(Shared);

impl Holds {
    /// Without room it drops `asker`, which tells it that no answer comes.
    pub fn ask(&self, node: NodeId, question: Vec<u8>, asker: Asker) {
        if let Ok(permit) = Arc::clone(&self.0.permits).try_acquire_owned() {
            let _ = self.0.commands.send(Command::AskAboutOrder(OrderQuestion {
                node,
                question,
                asker,
                permit: Some(permit),
            }));
        }
    }

    /// The answers go to `inbox`.
    pub fn send(&self, node: NodeId, (id, question): (u64, Held), inbox: &Arc<Inbox>) {
        let permit = Arc::clone(&self.0.permits).try_acquire_owned();
        let hold = permit.map(|permit| Hold {
            node,
            id,
            question,
            inbox: Arc::downgrade(inbox),
            _permit: permit,
        });
        if !hold.is_ok_and(|hold| self.0.commands.send(Command::Hold(hold)).is_ok()) {
            inbox.put(node, None);
        }
    }
}

/// The callers' side of the loop's [`QuotaWatch`](super::quota_watch::QuotaWatch).
#[derive(Clone, Debug)]
pub(super) struct Quota {
    shared: Shared,
    reports: Arc<QuotaReports>,
    patience: Duration,
}

impl Quota {
    /// Whether an operation must not be sent. It asks the learners only after a sign of a full quota.
    pub async fn withholds(&self) -> bool {
        self.reports.may_be_full.load(Relaxed) && self.ask().await
    }

    /// Whether f+1 learners report a full quota now.
    pub async fn ask(&self) -> bool {
        let asked = async {
            let (answer, answered) = oneshot::channel();
            let _permit = self.shared.permit().await?;
            let question = Command::AskQuota(QuotaQuestion { answer, _permit });
            self.shared.commands.send(question).ok()?;
            answered.await.ok()
        };
        Box::pin(timer::within(self.patience, asked)).await == Some(Some(true))
    }

    /// Makes the next operation wait for the learners' word.
    pub fn suspect(&self) {
        self.reports.may_be_full.store(true, Relaxed);
    }

    /// It rises whenever the learners report a full quota.
    pub fn full_count(&self) -> u64 {
        self.reports.full_count.load(Relaxed)
    }
}

impl Client {
    /// Starts the client's thread and waits until it is connected to f+1 proposers and f+1
    /// learners.
    ///
    /// # Errors
    /// [`ConnectError`]. [`ConnectError::Unreachable`] says which nodes did not answer, and why,
    /// or that admins have revoked this client.
    ///
    /// # Cancel safety
    /// A drop ends the client's thread and its links. The next call starts over.
    pub async fn connect(options: ClientOptions) -> Result<Client, ConnectError> {
        let (report, connected) = oneshot::channel();
        let permits = Arc::new(Semaphore::new(options.calls_max));
        let id = options.setup.identity.public().client_id();
        let call_timeout = options.setup.tuning.deadline;
        let cluster = Cluster::new(&options.setup.configuration, &options.nodes);
        let (changed, clusters) = watch::channel(cluster);
        let thread = std::thread::Builder::new().name("twostep-client".to_owned());
        let gathering = Arc::<Gathering>::default();
        let of_loop = Arc::clone(&gathering);
        let reports = Arc::<QuotaReports>::default();
        let watch = QuotaWatch::new(Arc::clone(&reports));
        let notices = Arc::<Notices>::default();
        let heard = Arc::clone(&notices);
        let thread = thread
            .spawn(move || serve(options, report, changed, of_loop, watch, heard))
            .map_err(ConnectError::Thread)?;
        let connected = Handover::new(connected, |commands| drop(commands.send(Command::Stop)));
        let commands = connected
            .take()
            .await
            .map_err(|_| ConnectError::Stopped)??;
        let shared = Shared {
            commands: commands.clone(),
            permits,
            gathering: Arc::clone(&gathering),
        };
        Ok(Client {
            id,
            holds: Holds(Shared {
                commands,
                permits: Arc::new(Semaphore::new(HOLDS_MAX)),
                gathering,
            }),
            quota: Quota {
                shared: shared.clone(),
                reports,
                patience: call_timeout.min(QUOTA_PATIENCE_MAX),
            },
            compression: Permission::default(),
            notices,
            shared,
            clusters,
            thread: Some(thread),
            reader: Mutex::new(None),
            order_timeout: OrderTimeout::new(),
            read_ahead: Shares::default(),
            call_timeout,
        })
    }

    /// The present members, as far as the client knows: it follows the cluster from epoch to epoch, and knows the
    /// newest one after each call.
    pub fn cluster(&self) -> Cluster {
        self.clusters.borrow().clone()
    }

    /// The members and rules of the present epoch.
    pub fn configuration(&self) -> Arc<crate::configuration::Configuration> {
        Arc::clone(&self.clusters.borrow().configuration)
    }

    /// The longest operation or question of one request, in the present epoch.
    pub fn request_bytes_max(&self) -> usize {
        self.clusters
            .borrow()
            .configuration
            .limits()
            .request_bytes_max as usize
    }

    /// Waits for a cluster with this property. None if the client has ended.
    ///
    /// # Cancel safety
    /// A drop changes nothing. The next call begins with the present cluster.
    pub async fn wait_for_cluster(&self, has_it: impl FnMut(&Cluster) -> bool) -> Option<Cluster> {
        let mut clusters = self.clusters.clone();
        let found = clusters.wait_for(has_it).await;
        found.ok().map(|cluster| cluster.clone())
    }

    /// Opens a session.
    ///
    /// # Cancel safety
    /// A drop closes the session as soon as it is open. The next call starts over.
    pub async fn session(&self) -> Result<Session, SessionError> {
        self.session_with(None).await
    }

    /// A session with the widest window, whatever the client's tuning says.
    pub(super) async fn wide_session(&self) -> Result<Session, SessionError> {
        self.session_with(Some(WINDOW_MAX)).await
    }

    /// The loop takes these calls in one turn. If it has ended, their receivers learn that.
    pub(super) fn send_calls(&self, calls: Vec<Call>) {
        assert!(!calls.is_empty(), "a command needs a permit");
        let _ = self.shared.commands.send(Command::Calls(calls));
    }

    async fn session_with(&self, window: Option<usize>) -> Result<Session, SessionError> {
        let (answer, opened) = oneshot::channel();
        let permit = self.shared.permit().await.ok_or(SessionError::Stopped)?;
        let open = Command::Open {
            window,
            answer,
            permit,
        };
        self.shared
            .commands
            .send(open)
            .map_err(|_| SessionError::Stopped)?;
        let opened = Handover::new(opened, |(handle, _)| self.shared.close(handle));
        let (handle, id) = opened.take().await.map_err(|_| SessionError::Stopped)??;
        Ok(Session {
            shared: self.shared.clone(),
            handle,
            id,
            is_handed_over: false,
        })
    }

    /// Asks the state machine a question, without an order: no leader has a part in it. The answer comes
    /// after one round trip, and f+1 learners gave it equally (mode `crash`: one). If they do not agree,
    /// the cluster orders the question. That takes as long as a call.
    ///
    /// # Errors
    /// [`ReadError`]. It is safe to read again.
    ///
    /// # Cancel safety
    /// A drop changes nothing. The next call starts over.
    pub async fn read(
        &self,
        question: impl Into<Vec<u8>>,
        freshness: Freshness,
    ) -> Result<Answer, ReadError> {
        let question = question.into();
        match self.try_read(question.clone(), freshness).await? {
            Some(answer) => Ok(answer),
            None => self.order(question).await,
        }
    }

    /// Like [`read`](Self::read), but the cluster never orders the question. None if too few equal
    /// answers came in time.
    ///
    /// # Errors
    /// [`ReadError`]. It is safe to read again.
    ///
    /// # Cancel safety
    /// A drop changes nothing. The next call starts over.
    pub async fn try_read(
        &self,
        question: Vec<u8>,
        freshness: Freshness,
    ) -> Result<Option<Answer>, ReadError> {
        let answered = self.send_read(question, freshness, false).await?;
        answered.await.map_err(|_| ReadError::Stopped)?
    }

    /// Waits only for a permit. The loop ends the read, whether or not anybody awaits its answer.
    pub(super) async fn send_read(
        &self,
        question: Vec<u8>,
        freshness: Freshness,
        is_persistent: bool,
    ) -> Result<SentRead, ReadError> {
        let (answer, answered) = oneshot::channel();
        let permit = self.shared.permit().await.ok_or(ReadError::Stopped)?;
        let read = Read {
            question,
            freshness,
            is_persistent,
            answer,
            permit,
        };
        self.shared
            .commands
            .send(Command::Read(read))
            .map_err(|_| ReadError::Stopped)?;
        Ok(answered)
    }

    /// The proposers and learners without a link, with the reasons. It waits for no call. None if the
    /// client has ended.
    pub(crate) async fn missing_links(&self) -> Option<Vec<(NodeId, String)>> {
        let (answer, answered) = oneshot::channel();
        let command = Command::MissingLinks(answer, self.holds.0.permit().await?);
        self.shared.commands.send(command).ok()?;
        answered.await.ok()
    }

    /// None if the node has no link, or the client has ended.
    pub(super) async fn ask_about_order(
        &self,
        node: NodeId,
        question: Vec<u8>,
    ) -> Option<messages::Answer> {
        self.try_ask_about_order(node, question).await.ok()
    }

    pub(super) async fn try_ask_about_order(
        &self,
        node: NodeId,
        question: Vec<u8>,
    ) -> Result<messages::Answer, NoAnswer> {
        let (answer, answered) = oneshot::channel();
        let permit = self.shared.permit().await.ok_or(NoAnswer::Unsent)?;
        let asked = OrderQuestion {
            node,
            question,
            asker: Asker::Future(answer),
            permit: Some(permit),
        };
        self.shared
            .commands
            .send(Command::AskAboutOrder(asked))
            .map_err(|_| NoAnswer::Unsent)?;
        answered
            .await
            .map_err(|_| NoAnswer::Lost)?
            .ok_or(NoAnswer::Unsent)
    }

    /// The protocol version of the present epoch.
    pub(super) fn version(&self) -> u32 {
        self.clusters.borrow().configuration.version()
    }

    /// The present epoch, and its leader.
    pub(super) fn epoch_and_leader(&self) -> (Arc<Configuration>, NodeId) {
        let cluster = self.clusters.borrow();
        (Arc::clone(&cluster.configuration), cluster.leader)
    }

    /// Whether the leader has lately slowed this client, because too many of its requests appended nothing.
    pub(crate) fn is_throttled(&self) -> bool {
        let leader = self.clusters.borrow().leader;
        self.notices.is_throttled_by(leader)
    }

    /// Why the cluster cannot append, if more nodes than may lie have lately said so.
    pub(crate) fn hindrance(&self) -> Option<Hindrance> {
        self.notices.hindrance(self.configuration().quorums().reply)
    }

    /// Some while more nodes than may lie say that this client is revoked.
    pub(crate) fn revocation(&self) -> Option<Revocation> {
        self.notices.revocation()
    }

    pub(crate) async fn until_revoked(&self) -> Revocation {
        self.notices.until_revoked().await
    }

    /// Lets the cluster order a question, in a session that all such questions share.
    pub(crate) async fn order(&self, question: Vec<u8>) -> Result<Answer, ReadError> {
        let session = self.reader().await?;
        match session.make_call(CallKind::Question, question).await {
            Ok(Committed { decree, reply }) => Ok(Answer { decree, reply }),
            Err(CallError::ReplyGone { .. }) => Err(ReadError::NoAnswer),
            Err(why) => {
                // The cluster may have dropped the session. The next question gets another one.
                let mut reader = self.reader.lock().await;
                reader.take_if(|kept| Arc::ptr_eq(kept, &session));
                Err(ReadError::NotOrdered(why))
            }
        }
    }

    /// One caller opens the shared session. If that fails, those that waited try at once, not one by one.
    async fn reader(&self) -> Result<Arc<Session>, SessionError> {
        if let Some(mut reader) = self.reader.try_lock().ok().filter(|it| it.is_none()) {
            return Ok(Arc::clone(reader.insert(Arc::new(self.session().await?))));
        }
        let kept = self.reader.lock().await.clone();
        match kept {
            Some(session) => Ok(session),
            None => self.session().await.map(Arc::new),
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.shared.permits.close();
        // The queue has a place for it.
        let _ = self.shared.commands.send(Command::Stop);
        if let Some(thread) = self.thread.take() {
            // The loop ends within a turn. If it panicked, its thread has reported the panic.
            let _ = thread.join();
        }
    }
}

impl Session {
    /// The session's id: the decree and position of the Open that made it.
    pub fn id(&self) -> SessionId {
        self.id
    }

    /// Lets the cluster order and execute an operation, exactly once.
    ///
    /// # Errors
    /// [`CallError`]. After `Unknown` and `Stopped`, the operation may have been executed. After
    /// all other errors but `ReplyGone`, it was not.
    ///
    /// # Cancel safety
    /// After a drop, the operation may still be executed, at most once. A new call could execute it
    /// again. The session stays usable, but you lose the number for
    /// [`call_again`](Self::call_again).
    pub async fn call(&self, operation: impl Into<Vec<u8>>) -> Result<Committed, CallError> {
        self.make_call(CallKind::Operation, operation.into()).await
    }

    /// Repeats a call that ended as unknown, under its old number. The cluster executes it once in
    /// any case.
    ///
    /// # Errors
    /// [`CallError`]. Two errors end the repeats while the call stays unknown:
    /// [`CallRefused::NotAgain`] if the session has made 64 later calls, and [`CallError::Stopped`]
    /// if the cluster has dropped the session.
    ///
    /// # Cancel safety
    /// After a drop, the call stays unknown. Another repeat gets [`CallRefused::NotAgain`] while
    /// the dropped one is in flight.
    pub async fn call_again(
        &self,
        seq: Seq,
        operation: impl Into<Vec<u8>>,
    ) -> Result<Committed, CallError> {
        match self.make_call(CallKind::Again(seq), operation.into()).await {
            // The first copy may have run. `Unknown` would make the caller repeat it for ever.
            Err(CallError::Refused(CallRefused::SessionLapsed)) => Err(CallError::Stopped),
            ended => ended,
        }
    }

    /// Lets the cluster execute a request of an admin. The client must be one.
    ///
    /// # Errors
    /// [`AdminError`]. [`AdminError::Refused`] says why nothing changed.
    ///
    /// # Cancel safety
    /// After a drop, the request may still be executed, at most once.
    pub async fn administer(&self, request: &AdminRequest) -> Result<AdminReply, AdminError> {
        let committed = self.make_call(CallKind::Admin, request.to_bytes()).await?;
        match AdminReply::parse(&committed.reply)? {
            AdminReply::Refused(why) => Err(AdminError::Refused(why)),
            reply => Ok(reply),
        }
    }

    /// Lets the loop run a producer in this session. None if the client has ended.
    pub(super) async fn into_pipeline(
        mut self,
        name: &str,
        generation: Generation,
        next: u64,
        may_compress: bool,
    ) -> Option<PipelineHandle> {
        let (answer, started) = oneshot::channel();
        let new = NewPipeline {
            name: name.to_owned(),
            generation,
            next,
            may_compress,
            session: self.handle,
            answer,
            _permit: self.shared.permit().await?,
        };
        self.shared
            .commands
            .send(Command::Produce(Box::new(new)))
            .ok()?;
        self.is_handed_over = true;
        started.await.ok()
    }

    pub(super) async fn make_call(
        &self,
        kind: CallKind,
        operation: Vec<u8>,
    ) -> Result<Committed, CallError> {
        let bytes = request_bytes(operation.len());
        let (call, ended) = self.prepare_call(kind, operation).await?;
        let must_wake = || !self.shared.gathering.takes(bytes);
        send_waking_if(&self.shared.commands, Command::Call(call), must_wake)
            .map_err(|_| CallError::Stopped)?;
        ended.await.map_err(|_| CallError::Stopped)?
    }

    /// A call that is not sent yet, and the receiver of its outcome.
    pub(super) async fn prepare_call(
        &self,
        kind: CallKind,
        operation: Vec<u8>,
    ) -> Result<(Call, oneshot::Receiver<Ended>), CallError> {
        let (answer, ended) = oneshot::channel();
        let call = Call {
            session: self.handle,
            kind,
            operation,
            answer,
            permit: self.shared.permit().await.ok_or(CallError::Stopped)?,
        };
        Ok((call, ended))
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if !self.is_handed_over {
            self.shared.close(self.handle);
        }
    }
}

impl Shared {
    fn close(&self, session: SessionHandle) {
        // The queue has a place for one Close per session. If the loop has ended, there is nothing
        // to close.
        let _ = self.commands.send(Command::Close(session));
    }

    /// A permit is a place in the queue and among the calls under way.
    async fn permit(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.permits).acquire_owned().await.ok()
    }
}
