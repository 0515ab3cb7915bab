//! Producers and consumers of the order. What they see goes to the judge of `docs/guarantees.md`,
//! which also judges the simulator.
//!
//! | user | does |
//! |---|---|
//! | six [`producers`] over HTTP | append with and without keys, hang up, and repeat through the other [`gateway`] |
//! | `twostep client append` | the same, and sends lines one by one |
//! | two [`named`] producers | keep several appends in flight through both gateways, and fence each other |
//! | a [`follower`] over HTTP, and `twostep client follow` | stop every few seconds, and resume at their cursors |
//! | the producers of the [`examples`], and each [`replica`] | the same through a [`proxy`], with `--examples` |
//!
//! At the end each consumer must reach a last append, and a new one reads the whole order again.

mod consumer;
mod examples;
mod follower;
mod gateway;
mod http;
mod named;
mod producers;
mod proxy;
mod replica;
mod report;
mod site;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use twostep_sim::__private::judge::{History, Place, judge};
use twostep_sim::random::Random;

use self::consumer::{CHECK_EVERY, Consumer};
use self::examples::Example;
pub use self::examples::examples_directory;
use self::follower::{Follower, Source};
use self::replica::Replica;
pub use self::report::OrderReport;
use self::site::{GATEWAYS, Site};
use super::shared::{ANSWER_WITHIN, Shared, locked};

/// Each producer has one call in flight when a fault hits.
const HTTP_PRODUCERS: usize = 6;
const NAMED_PRODUCERS: usize = 2;
/// The least pauses after a turn of each kind of user.
const HTTP_PAUSE: Duration = Duration::from_millis(60);
const PROCESS_PAUSE: Duration = Duration::from_millis(400);
const CONSUMER_PAUSE: Duration = Duration::from_millis(100);
/// Long runs have longer pauses, so that a producer takes at most this many turns.
const TURNS_MAX: u32 = 10_000;

type Turn = Box<dyn FnMut(&mut Random) -> Result<()> + Send>;

/// A producer or consumer that waits for its thread.
pub struct User {
    pub name: String,
    pub pause: Duration,
    pub turn: Turn,
}

/// Dropping it stops the gateways and the proxy.
pub struct OrderUsers {
    site: Arc<Site>,
    seed: u64,
    servers: Vec<JoinHandle<()>>,
    example_producers: Vec<Arc<Example>>,
    consumers: Vec<Arc<Mutex<dyn Consumer>>>,
}

impl OrderUsers {
    /// Starts the gateways of the client in `folder`.
    pub fn start(shared: Arc<Shared>, folder: PathBuf, seed: u64) -> Result<OrderUsers> {
        let mut order = OrderUsers {
            site: Arc::new(Site::new(shared, folder)?),
            seed,
            servers: Vec::new(),
            example_producers: Vec::new(),
            consumers: Vec::new(),
        };
        for number in 0..GATEWAYS {
            order.serve(format!("HTTP gateway {number}"), move |site, random| {
                gateway::run(site, number, random)
            })?;
        }
        order.add_consumer(Follower::new(
            "GET /order",
            &[Source::Lines, Source::Events],
        ));
        order.add_consumer(Follower::new("client follow", &[Source::Command]));
        Ok(order)
    }

    pub fn add_examples(&mut self, directory: &Path) -> Result<()> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = listener.local_addr()?;
        for name in examples::PRODUCERS {
            let example = Example::prepare(&self.site, directory, name, address)?;
            self.example_producers.push(Arc::new(example));
        }
        for name in examples::REPLICAS {
            let example = Example::prepare(&self.site, directory, name, address)?;
            self.add_consumer(Replica::new(&self.site, example));
        }
        self.serve("proxy".to_owned(), move |site, random| {
            proxy::run(site, &listener, random)
        })
    }

    /// The users of a run that `lasts` at most so long.
    pub fn users(&self, lasts: Duration) -> Vec<User> {
        let mut users = Vec::new();
        let pause = HTTP_PAUSE.max(lasts / TURNS_MAX);
        for number in 0..HTTP_PRODUCERS {
            users.push(self.user(
                &format!("producer {number}"),
                pause,
                producers::through_gateways,
            ));
        }
        let pause = pause.max(PROCESS_PAUSE);
        users.push(self.user("client append", pause, producers::with_command));
        for number in 0..NAMED_PRODUCERS {
            users.push(self.user(&format!("named producer {number}"), pause, named::take_turn));
        }
        for example in self.example_producers.iter().cloned() {
            users.push(self.user(example.name, pause, move |site, random| {
                example.produce(site, random)
            }));
        }
        for one in self.consumers.iter().map(Arc::clone) {
            let name = locked(&one).current().name.clone();
            users.push(self.user(&name, CONSUMER_PAUSE, move |site, random| {
                consumer::take_turn(&mut *locked(&one), site, random)
            }));
        }
        users
    }

    /// Demands that a healed cluster appends, and serves its order to all consumers. Their threads
    /// must have ended.
    pub fn expect_service(&mut self, patience: Duration) -> Result<()> {
        let Some(end) = self.append_last(patience)? else {
            return Ok(());
        };
        self.add_consumer(Follower::new("final read", &[Source::Lines]));
        let catch_up = |one: &Mutex<dyn Consumer>| {
            let mut one = locked(one);
            let name = one.current().name.clone();
            let mut random = Random::fork(self.seed, &name);
            consumer::catch_up(&mut *one, &self.site, &mut random, end, patience).context(name)
        };
        thread::scope(|scope| {
            let reads = Vec::from_iter(
                self.consumers
                    .iter()
                    .map(|one| scope.spawn(|| catch_up(one))),
            );
            reads
                .into_iter()
                .try_for_each(|read| read.join().expect("a consumer does not panic"))
        })
    }

    /// Judges all that the users saw. A breach becomes their first problem, and leaves the history in a file.
    pub fn judge(self) -> Result<OrderReport> {
        let site = &self.site;
        let history = History {
            calls: std::mem::take(&mut locked(&site.calls)),
            name_calls: std::mem::take(&mut locked(&site.name_calls)),
            streams: self
                .consumers
                .iter()
                .flat_map(|one| locked(one).streams())
                .collect(),
            ..History::default()
        };
        let mut report = locked(&site.report).clone();
        let distinct = BTreeSet::from_iter(history.calls.iter().map(|call| &call.operations));
        report.repeats = (history.calls.len() - distinct.len()) as u64;
        for stream in &history.streams {
            *report.consumed.entry(stream.name.clone()).or_default() += stream.entries.len() as u64;
        }
        let verdict = judge(&history);
        report.guarantees_hold = verdict.is_ok();
        if let Err(breach) = verdict {
            locked(&site.shared.problems).insert(0, format!("the order: {breach}"));
            let path = site.folder.with_file_name("order-history");
            write_history(&path, &history)
                .with_context(|| format!("cannot write {} for: {breach}", path.display()))?;
        }
        Ok(report)
    }

    /// Returns the place of the operation, or None after an interrupt.
    fn append_last(&self, patience: Duration) -> Result<Option<Place>> {
        let site = &self.site;
        let until = Instant::now() + patience;
        let mut random = Random::fork(self.seed, "last append");
        while !site.shared.interrupt.is_raised() {
            if let Some(gateway) = site.any_gateway(&mut random)
                && let Some(receipt) =
                    producers::post(site, gateway, site.new_call(1), ANSWER_WITHIN)?
            {
                return Ok(Some(Place {
                    decree: receipt.decree,
                    index: receipt.index.unwrap_or(0),
                }));
            }
            ensure!(Instant::now() < until, "no HTTP gateway appends");
            thread::sleep(CHECK_EVERY);
        }
        Ok(None)
    }

    fn add_consumer(&mut self, consumer: impl Consumer + 'static) {
        self.consumers.push(Arc::new(Mutex::new(consumer)));
    }

    fn user(
        &self,
        name: &str,
        pause: Duration,
        turn: impl Fn(&Site, &mut Random) -> Result<()> + Send + 'static,
    ) -> User {
        let site = Arc::clone(&self.site);
        let name = name.to_owned();
        User {
            name: name.clone(),
            pause,
            turn: Box::new(move |random| turn(&site, random).with_context(|| name.clone())),
        }
    }

    fn serve(
        &mut self,
        name: String,
        run: impl FnOnce(&Site, &mut Random) -> Result<()> + Send + 'static,
    ) -> Result<()> {
        let site = Arc::clone(&self.site);
        let mut random = Random::fork(self.seed, &name);
        self.servers.push(thread::Builder::new().spawn(move || {
            if let Err(error) = run(&site, &mut random) {
                site.shared.complain(format!("{name}: {error:#}"));
            }
        })?);
        Ok(())
    }
}

impl Drop for OrderUsers {
    fn drop(&mut self) {
        self.site.is_closed.store(true, SeqCst);
        for server in self.servers.drain(..) {
            if server.join().is_err() {
                self.site
                    .shared
                    .complain("the thread of a gateway or proxy panicked".to_owned());
            }
        }
    }
}

/// Writes one line for each call and each entry, for a person who investigates a breach.
fn write_history(path: &Path, history: &History) -> io::Result<()> {
    let mut file = BufWriter::new(File::create(path)?);
    for call in &history.calls {
        let operations = call.operations.join(&b' ');
        writeln!(file, "{}: {call:?}", operations.escape_ascii())?;
    }
    for call in &history.name_calls {
        writeln!(file, "{call:?}")?;
    }
    for stream in &history.streams {
        for entry in &stream.entries {
            writeln!(
                file,
                "{}: at {} in {}, {:?}",
                entry.operation.escape_ascii(),
                entry.place,
                stream.name,
                entry.seen
            )?;
        }
    }
    file.flush()
}
