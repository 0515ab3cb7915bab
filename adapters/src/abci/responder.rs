//! Answers the direct questions of gateways and makers, beside the execution loop.
//!
//! | threads | work |
//! |---|---|
//! | `consensus` | the sync of the store and Commit; ProcessProposal; it looks for an application that is away |
//! | `mempool` | CheckTx, in the order of arrival; the blocks of gateways in protocol version 2 |
//! | `queries` | Query and Info. Each thread has a connection of its own to the application |
//! | `searches`, `blocks` | what the index and the store have |
//! | `index` | keeps the index up to date |

use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};
use std::{fmt, io, thread};

use prost::Message;
use prost::bytes::Bytes;
use tendermint_proto::v0_38::abci::{RequestQuery, request, response};
use tracing::warn;
use twostep_engine::__private::is_running;
use twostep_engine::NodeId;
use twostep_engine::execution::responder::{Reply, Responder};
use twostep_engine::types::ClientId;

use super::application::{QUESTION_PATIENCE, info_request};
use super::connection::Connection;
use super::desk::{Job, LARGE_MAX, PARKED_MAX, Queues};
use super::direct::{Ask, Prepared, READ_ONLY, Search, Tip, Topic, Unconfirmed, encode};
use super::driver::{Learner, no_answer};
use super::index::Index;
use super::locks::lock;
use super::proposal::Proposal;
use super::proposing::{Attempt, Proposer};
use super::query::Filter;
use super::store::{BLOCKS, RESPONSES, Table};
use super::{gateway_blocks, maker, progress, reads, submitting};

/// How often a node looks at its application, and repeats CheckTx if no transaction has made it do so.
const LOOK_EVERY: Duration = Duration::from_millis(250);
const INDEX_EVERY: Duration = Duration::from_millis(500);
/// A gateway of release 0.2.0 looks for new blocks this often.
const POLLS_EVERY: Duration = Duration::from_secs(1);

/// The most open questions of one node.
pub const NODE_QUESTIONS_MAX: usize = 6;

type Answer = Result<Vec<u8>, String>;

pub struct Reception(Weak<Learner>);

impl fmt::Debug for Reception {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reception")
    }
}

impl Reception {
    fn take(&self, client: Option<ClientId>, question: &[u8], may_write: bool, reply: Reply) {
        let Ok(ask) = postcard::from_bytes::<Ask>(question) else {
            let why = "the nodes cannot read the question; upgrade them";
            return send(reply, Err(why.to_owned()));
        };
        let writes = matches!(
            ask.topic,
            Topic::Submit(_)
                | Topic::Prepare { .. }
                | Topic::Process(_)
                | Topic::CheckTx(_)
                | Topic::Want { .. }
                | Topic::Approve(_)
        );
        if writes && !may_write {
            return send(reply, Err(READ_ONLY.to_owned()));
        }
        let Some(shared) = self.0.upgrade() else {
            return;
        };
        let signers = shared.signers().filter(|one| one.has_makers());
        let node = signers.as_ref().zip(client);
        let node = node.and_then(|(signers, client)| signers.member_of(client).cloned());
        let is_learner = |node: &NodeId| {
            signers
                .as_ref()
                .is_some_and(|all| all.configuration.learners().contains(*node))
        };
        let is_allowed = match (&ask.topic, node.as_deref()) {
            (Topic::Approve(_) | Topic::Want { turn: true, .. }, node) => {
                node.is_some_and(is_learner)
            }
            (Topic::Tip | Topic::Want { .. }, _) => true,
            // A lying node must add nothing to a chain whose application trusts its clients.
            (_, node) => node.is_none(),
        };
        if !is_allowed {
            return send(
                reply,
                Err("nodes and clients ask different questions".to_owned()),
            );
        }
        // Nor must it crowd the other makers out.
        let is_greedy = |node: &Arc<NodeId>| Arc::strong_count(node) > 1 + NODE_QUESTIONS_MAX;
        if !node.as_ref().is_some_and(is_greedy) {
            shared.desk.take(Job {
                ask,
                node,
                asked_at: Instant::now(),
                reply,
            });
        }
    }
}

impl Responder for Reception {
    fn ask(&self, question: Vec<u8>, may_write: bool, reply: Reply) {
        self.take(None, &question, may_write, reply);
    }

    fn ask_as(&self, client: ClientId, question: Vec<u8>, may_write: bool, reply: Reply) {
        self.take(Some(client), &question, may_write, reply);
    }
}

fn send(reply: Reply, answer: Answer) {
    reply.send(encode(&answer.map(Bytes::from)));
}

/// The threads end with the state machine.
pub fn start(shared: &Arc<Learner>, index: Index) -> io::Result<Reception> {
    let index = Arc::new(index);
    let pool = |name: &str, (threads, room), chore: Option<fn(&Learner)>| {
        let (sender, jobs) = sync_channel(room);
        let jobs = Arc::new(Mutex::new(jobs));
        for _ in 0..threads {
            let (shared, jobs) = (Arc::downgrade(shared), Arc::clone(&jobs));
            let worker = Worker {
                index: Arc::clone(&index),
                connection: None,
            };
            thread::Builder::new()
                .name(name.to_owned())
                .spawn(move || worker.run(&shared, &jobs, chore))?;
        }
        io::Result::Ok(sender)
    };
    let queues = Queues {
        consensus: pool("consensus", (1, PARKED_MAX), Some(Learner::look))?,
        mempool: pool("mempool", (1, LARGE_MAX), Some(submitting::recheck))?,
        queries: pool("queries", (4, LARGE_MAX), None)?,
        searches: pool("searches", (4, LARGE_MAX), None)?,
        store: pool("blocks", (2, PARKED_MAX + LARGE_MAX), None)?,
    };
    shared.desk.queues.get_or_init(|| queues);
    shared.health.is_unknown.set(true);
    shared.health.restate(&shared.stall);
    maker::start(shared)?;
    progress::start(shared)?;
    let (weak, name) = (Arc::downgrade(shared), "index".to_owned());
    let keep = move || keep_index(&weak, &index);
    thread::Builder::new().name(name).spawn(keep)?;
    Ok(Reception(Arc::downgrade(shared)))
}

fn keep_index(shared: &Weak<Learner>, index: &Index) {
    let _ = rustix::process::nice(10);
    let (mut indexed, mut has_warned) = (0, false);
    while let Some(shared) = shared.upgrade() {
        let height = shared.desk.height();
        match if height == indexed {
            Ok(true)
        } else {
            index.step(&shared.store, height)
        } {
            Ok(false) => continue,
            Ok(true) => (indexed, has_warned) = (height, false),
            Err(error) if !std::mem::replace(&mut has_warned, true) => {
                warn!("cannot index block {height}: {error}");
            }
            Err(_) => {}
        }
        drop(shared);
        thread::sleep(INDEX_EVERY);
    }
}

struct Worker {
    index: Arc<Index>,
    connection: Option<Connection>,
}

impl Worker {
    /// It does its `chore` from time to time, and when it is woken.
    fn run(
        mut self,
        shared: &Weak<Learner>,
        jobs: &Mutex<Receiver<Option<Job>>>,
        chore: Option<fn(&Learner)>,
    ) {
        loop {
            let job = lock(jobs).recv_timeout(chore.map_or(Duration::MAX, |_| LOOK_EVERY));
            let Some(shared) = shared.upgrade() else {
                return;
            };
            match job {
                Ok(Some(job)) => self.work(&shared, job),
                // A start must not wait for an application that catches up.
                Err(RecvTimeoutError::Timeout) if !is_running(&shared.stall) => {}
                Ok(None) | Err(RecvTimeoutError::Timeout) => {
                    chore.iter().for_each(|it| it(&shared));
                }
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn work(&mut self, shared: &Learner, mut job: Job) {
        if let Topic::Prepare { even_empty, .. } = &mut job.ask.topic
            && shared.has_makers()
        {
            let height = shared.desk.height();
            if std::mem::take(even_empty) {
                want(shared, height);
            }
            // The answer tells the gateway of a block, so it waits for the one with the gateway's transactions.
            let waits = shared.waits_since().is_some_and(|at| at <= job.asked_at);
            if waits && job.asked_at.elapsed() < POLLS_EVERY {
                job.ask.floor = height + 1;
                return shared.desk.take(job);
            }
            return send(
                job.reply,
                Ok(encode(&Prepared::idle(shared.latest().height))),
            );
        }
        send(
            job.reply,
            self.answer(
                shared,
                job.ask,
                (job.node.as_deref().copied(), job.asked_at),
            ),
        );
    }

    fn answer(
        &mut self,
        shared: &Learner,
        Ask { floor, topic }: Ask,
        (learner, at): (Option<NodeId>, Instant),
    ) -> Answer {
        Ok(match topic {
            Topic::Submit(txs) => encode(&submitting::submit(shared, txs, (floor, at))?),
            Topic::CheckTx(tx) => submitting::check_alone(shared, tx)?.encode_to_vec(),
            Topic::Prepare { time, even_empty } => encode(&propose(shared, at, |one| {
                gateway_blocks::prepare(one, time, even_empty)
            })?),
            Topic::Process(_) if shared.has_makers() => {
                return Err("the nodes make the blocks".to_owned());
            }
            Topic::Process(proposal) => encode(&propose(shared, at, |one| {
                gateway_blocks::process(one, &proposal)
            })?),
            Topic::Approve(proposal) => {
                let maker = learner.ok_or("only a learner makes blocks")?;
                let proposal = Proposal::decode(proposal).map_err(|why| why.to_string())?;
                encode(&propose(shared, at, |one| one.approve(&proposal, maker))?)
            }
            Topic::Want { height, turn } => {
                if let Some(learner) = learner.filter(|_| turn) {
                    lock(&shared.turns).on_wish(learner, at);
                }
                want(shared, height);
                encode(&tip(shared))
            }
            Topic::Tip => encode(&(tip(shared), shared.health.stands_still.get())),
            Topic::Status => reads::status(shared, floor)
                .map_err(|why| why.to_string())?
                .encode_to_vec(),
            Topic::Unconfirmed(count) => encode(&unconfirmed(shared, count)),
            Topic::Info => self.query(shared, floor, request::Value::Info(info_request()))?,
            Topic::Query(bytes) => {
                let query = RequestQuery::decode(bytes).map_err(|error| error.to_string())?;
                self.query(shared, floor, request::Value::Query(query))?
            }
            Topic::Genesis => shared.options.genesis.init_chain.encode_to_vec(),
            Topic::Search(search) => self.search(shared, &search, floor)?,
            Topic::Block(height) => record(shared, BLOCKS, height)?,
            Topic::Response(height) => record(shared, RESPONSES, height)?,
        })
    }

    fn query(&mut self, shared: &Learner, floor: i64, request: request::Value) -> Answer {
        let open = self.connection.take().filter(Connection::is_open);
        let is_current =
            open.is_some() && shared.application_height.load(Ordering::Acquire) >= floor;
        let connection = open.map_or_else(
            || {
                Connection::open(&shared.options.address, &shared.stall, QUESTION_PATIENCE)
                    .map(Connection::quiet)
            },
            Ok,
        );
        if !is_current {
            // The application may have started anew, and lack blocks.
            shared.drive(|_, _| Ok(()))?;
        }
        let mut connection = connection.map_err(|error| no_answer(&error.into()))?;
        let answer = match connection
            .exchange(request)
            .map_err(|error| no_answer(&error))?
        {
            response::Value::Info(info) => info.encode_to_vec(),
            response::Value::Query(answer) => answer.encode_to_vec(),
            _ => return Err("the application answers with something else".to_owned()),
        };
        self.connection = Some(connection);
        Ok(answer)
    }

    fn search(&self, shared: &Learner, search: &Search, height: i64) -> Answer {
        let filter = Filter::parse(&search.query)?;
        let is_unique = shared.options.genesis.has_file();
        let found = self
            .index
            .search(&shared.store, (search, &filter), (height, is_unique));
        let slow = "the search takes too long; narrow it, as with tx.height >= 1000, or wait until the nodes have indexed all blocks";
        Ok(encode(
            &found.map_err(|error| error.to_string())?.ok_or(slow)?,
        ))
    }
}

fn propose<T>(
    shared: &Learner,
    asked_at: Instant,
    work: impl FnOnce(&mut Proposer<'_>) -> Attempt<T>,
) -> Result<T, String> {
    shared.drive(|application, state| {
        work(&mut Proposer {
            shared,
            application,
            state,
            asked_at,
        })
    })?
}

/// A wish from another height is outdated, or comes again.
fn want(shared: &Learner, height: i64) {
    if height == shared.desk.height() {
        lock(&shared.turns).wanted = height + 1;
        shared.wake_maker.notify_one();
    }
}

fn tip(shared: &Learner) -> Tip {
    let served = shared.desk.served();
    Tip {
        height: served.header.height,
        outcome: served.outcome,
        is_up: shared.health.is_up(),
        has_diverged: shared.health.has_diverged(),
    }
}

fn record(shared: &Learner, table: Table, height: i64) -> Answer {
    let is_served = height <= shared.desk.height();
    let record = shared.store.read().and_then(|it| it.get(table, height));
    let record = record.map_err(|error| error.to_string())?;
    let missing = || format!("height {height} is not available");
    let bytes = record.filter(|_| is_served).map(|it| it.value().to_vec());
    bytes.ok_or_else(missing)
}

fn unconfirmed(shared: &Learner, count: usize) -> Unconfirmed {
    let mempool = lock(&shared.mempool);
    let txs = || mempool.waiting().map(|entry| &entry.tx);
    let fitting = |sum: &mut usize, tx: &Bytes| {
        *sum += tx.len();
        (*sum <= 16 << 20).then(|| tx.clone())
    };
    Unconfirmed {
        total: txs().count(),
        total_bytes: txs().map(Bytes::len).sum(),
        txs: txs().take(count).scan(0, fitting).collect(),
    }
}
