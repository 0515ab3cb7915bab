//! Answers the direct questions of gateways, beside the execution loop.
//!
//! | threads | questions |
//! |---|---|
//! | one | those that use the mempool, in the order of their arrival. It takes turns with the execution of blocks |
//! | [`QUERY_THREADS`] | queries and searches. Each thread has a connection of its own to the application |
//! | [`STORE_THREADS`] | stored blocks. A question for the next block waits for it |
//!
//! One more thread keeps the index up to date.

use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, SystemTime};
use std::{fmt, io, thread};

use prost::Message;
use prost::bytes::Bytes;
use tendermint_proto::v0_38::abci::{RequestQuery, request, response};
use tracing::{info, warn};
use twostep_engine::execution::responder::{Reply, Responder};

use super::application::{QUESTION_PATIENCE, info_request};
use super::connection::Connection;
use super::direct::{Ask, READ_ONLY, Search, Topic, Unconfirmed, encode};
use super::driver::{Driver, Learner, why_it_waits};
use super::error::AbciError;
use super::index::Index;
use super::proposing::Proposer;
use super::query::Filter;
use super::shared::lock;
use super::store::{BLOCKS, RESPONSES};

const QUERY_THREADS: usize = 4;
const STORE_THREADS: usize = 4;
/// The questions that wait in each queue.
const QUEUED_MAX: usize = 24;
/// A worker waits this long for the height that a question needs.
const FLOOR_WITHIN: Duration = Duration::from_secs(3);
/// A worker drops a question if the node lacks more blocks than this.
const BEHIND_MAX: i64 = 8;
/// How often the index takes the new blocks, and how often a node looks for an application that is away.
const TICK: Duration = Duration::from_millis(500);

type Answer = Result<Bytes, String>;

struct Job {
    ask: Ask,
    asked_at: SystemTime,
    reply: Reply,
}

pub struct Queues {
    mempool: SyncSender<Job>,
    queries: SyncSender<Job>,
    store: SyncSender<Job>,
}

impl fmt::Debug for Queues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Queues")
    }
}

impl Responder for Queues {
    fn ask(&self, question: Vec<u8>, may_write: bool, reply: Reply) {
        let refusal = |why: &str| encode(&Answer::Err(why.to_owned()));
        let Ok(ask) = postcard::from_bytes::<Ask>(&question) else {
            return reply.send(refusal("the nodes cannot read the question; upgrade them"));
        };
        let queue = match ask.topic {
            Topic::Submit(_) | Topic::Prepare { .. } | Topic::Process(_) | Topic::CheckTx(_)
                if !may_write =>
            {
                return reply.send(refusal(READ_ONLY));
            }
            Topic::Info | Topic::Query(_) | Topic::Genesis | Topic::Search(_) => &self.queries,
            Topic::Block(_) | Topic::Response(_) => &self.store,
            _ => &self.mempool,
        };
        // Without room the reply is dropped, which says that the node is busy.
        let _ = queue.try_send(Job {
            ask,
            asked_at: SystemTime::now(),
            reply,
        });
    }
}

/// The threads end with the state machine.
pub fn start(shared: &Arc<Learner>, index: Index) -> io::Result<Queues> {
    let index = Arc::new(index);
    let pool = |name: &str, threads| {
        let (sender, jobs) = sync_channel(QUEUED_MAX);
        let jobs = Arc::new(Mutex::new(jobs));
        for _ in 0..threads {
            let (shared, jobs) = (Arc::downgrade(shared), Arc::clone(&jobs));
            let worker = Worker {
                index: Arc::clone(&index),
                connection: None,
                complaint: None,
            };
            thread::Builder::new()
                .name(name.to_owned())
                .spawn(move || worker.run(&shared, &jobs))?;
        }
        io::Result::Ok(sender)
    };
    let queues = Queues {
        mempool: pool("mempool", 1)?,
        queries: pool("queries", QUERY_THREADS)?,
        store: pool("blocks", STORE_THREADS)?,
    };
    let shared = Arc::downgrade(shared);
    thread::Builder::new()
        .name("index".to_owned())
        .spawn(move || keep_index(&shared, &index))?;
    Ok(queues)
}

fn keep_index(shared: &Weak<Learner>, index: &Index) {
    let _ = rustix::process::nice(10);
    let (mut indexed, mut has_warned) = (0, false);
    while let Some(shared) = shared.upgrade() {
        let height = shared.latest().height;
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
        thread::sleep(TICK);
    }
}

struct Worker {
    index: Arc<Index>,
    connection: Option<Connection>,
    /// What it has said about an application that is away.
    complaint: Option<String>,
}

impl Worker {
    fn run(mut self, shared: &Weak<Learner>, jobs: &Mutex<Receiver<Job>>) {
        loop {
            let job = lock(jobs).recv_timeout(if self.complaint.is_some() {
                TICK
            } else {
                Duration::MAX
            });
            let Some(shared) = shared.upgrade() else {
                return;
            };
            match job {
                Ok(Job {
                    ask,
                    asked_at,
                    reply,
                }) => {
                    let is_near = ask.floor.saturating_sub(shared.latest().height) <= BEHIND_MAX;
                    // A new node must leave its application empty, for a snapshot.
                    if is_near && shared.reaches(ask.floor, FLOOR_WITHIN) {
                        reply.send(encode(&self.answer(&shared, ask, asked_at)));
                    }
                }
                Err(RecvTimeoutError::Timeout) => {
                    drop(self.drive(&shared, SystemTime::now(), |_| Ok(())));
                }
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn answer(&mut self, shared: &Learner, ask: Ask, at: SystemTime) -> Answer {
        let record = |table, height: i64| {
            let record = shared
                .store
                .read()
                .and_then(|store| store.get(table, height));
            let record = record
                .map_err(|error| error.to_string())?
                .filter(|_| height <= shared.latest().height);
            let missing = || format!("height {height} is not available");
            record
                .map(|record| record.value().to_vec())
                .ok_or_else(missing)
        };
        Ok(Bytes::from(match ask.topic {
            Topic::Submit(txs) => {
                encode(&self.drive(shared, at, |one| one.submit(txs, ask.floor))?)
            }
            Topic::Prepare { time, even_empty } => {
                encode(&self.drive(shared, at, |one| one.prepare(time, even_empty))??)
            }
            Topic::Process(proposal) => {
                encode(&self.drive(shared, at, |one| one.process(&proposal))??)
            }
            Topic::CheckTx(tx) => self
                .drive(shared, at, |one| {
                    one.recheck().and_then(|_| one.application.check_tx(&tx))
                })?
                .encode_to_vec(),
            Topic::Unconfirmed(count) => {
                let mempool = &lock(&shared.driver).mempool;
                let bytes = |sum: &mut usize, tx: Bytes| {
                    *sum += tx.len();
                    (*sum <= 16 << 20).then_some(tx)
                };
                let txs = mempool
                    .waiting()
                    .iter()
                    .take(count)
                    .map(|entry| entry.tx.clone())
                    .scan(0, bytes);
                encode(&Unconfirmed {
                    total: mempool.waiting().len(),
                    total_bytes: mempool.bytes(),
                    txs: txs.collect(),
                })
            }
            Topic::Info => self.query(shared, ask.floor, request::Value::Info(info_request()))?,
            Topic::Query(bytes) => {
                let query = RequestQuery::decode(bytes).map_err(|error| error.to_string())?;
                self.query(shared, ask.floor, request::Value::Query(query))?
            }
            Topic::Genesis => shared.options.genesis.init_chain.encode_to_vec(),
            Topic::Search(search) => self.search(shared, &search, ask.floor)?,
            Topic::Block(height) => record(BLOCKS, height)?,
            Topic::Response(height) => record(RESPONSES, height)?,
        }))
    }

    /// Uses the application between two blocks. Log and status say why that fails.
    fn drive<T>(
        &mut self,
        shared: &Learner,
        asked_at: SystemTime,
        work: impl FnOnce(&mut Proposer<'_>) -> Result<T, AbciError>,
    ) -> Result<T, String> {
        let (mut driver, next) = (Driver::of(shared), shared.latest().height + 1);
        if driver.state.is_halted {
            self.complaint = None;
            return Err(format!(
                "the applications give no answer: block {next} waits for them; see `twostep status`"
            ));
        }
        let done = driver.with_application(|application, state| {
            work(&mut Proposer {
                shared,
                application,
                state,
                asked_at,
            })
        });
        let complaint = done
            .as_ref()
            .err()
            .map(|error| why_it_waits(shared, next, error));
        let before = shared.stall.replace(complaint.clone());
        match &complaint {
            Some(reason) if self.complaint != complaint && before != complaint => warn!("{reason}"),
            None if self.complaint.is_some() && before.is_some() => {
                info!("the application is back");
            }
            _ => {}
        }
        self.complaint = complaint;
        done.map_err(|error| no_answer(&error))
    }

    fn query(
        &mut self,
        shared: &Learner,
        floor: i64,
        request: request::Value,
    ) -> Result<Vec<u8>, String> {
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
            self.drive(shared, SystemTime::now(), |_| Ok(()))?;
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

    fn search(&self, shared: &Learner, search: &Search, height: i64) -> Result<Vec<u8>, String> {
        let found = self.index.search(
            &shared.store,
            (search, &Filter::parse(&search.query)?),
            height,
        );
        let slow = "the search takes too long; narrow it, as with tx.height >= 1000, or wait until the nodes have indexed all blocks";
        Ok(encode(
            &found.map_err(|error| error.to_string())?.ok_or(slow)?,
        ))
    }
}

fn no_answer(error: &AbciError) -> String {
    format!("the applications give no answer: {error}")
}
