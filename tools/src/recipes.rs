//! `twostep lock`, `elect`, `barrier` and `watch`.

use std::cell::Cell;
use std::ffi::OsString;
use std::num::NonZeroUsize;
use std::pin::pin;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use clap::{Args, Subcommand};
use tokio::time::{sleep, timeout};
use twostep_engine::store::recipes::{KeyRange, RecipeError, Store};

use crate::arguments::duration;
use crate::connection::Connection;
use crate::exit::{Failure, Status};
use crate::guarded::Ending;
use crate::output::{json_of, print_while_read};

const RETRY_EVERY: Duration = Duration::from_millis(500);
/// A dropped ticket is released in the background, in this time and one round trip for a session.
const RELEASE_WITHIN: Duration = Duration::from_millis(300);
/// After `--wait`, the cluster has this long for its last answer.
const LAST_ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// It also has this many round trips: for a session, a lease, a ticket, a look, and the release.
const LOCK_ROUND_TRIPS: u32 = 5;
const NO_ANSWER: &str = "the cluster has not answered within --wait";

#[derive(Subcommand)]
pub enum Recipe {
    /// Acquire a lock, and run a command while holding it
    Lock {
        #[command(flatten)]
        held: Held,
        /// How many processes may hold the lock at once. Raise it to get a semaphore. All holders
        /// must pass the same number
        #[arg(long, value_name = "N", default_value = "1")]
        permits: NonZeroUsize,
        #[command(flatten)]
        connection: Connection,
    },
    /// Run for leader among your own processes, or print the current winner's value
    Elect {
        #[command(flatten)]
        held: Held,
        /// The value to publish while this process is the winner, such as its address
        /// [default: the host name]
        #[arg(long)]
        value: Option<String>,
        /// Print the current winner's value without joining the election
        #[arg(long, conflicts_with_all = ["value", "command"])]
        show: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// Wait until a given number of processes reach a barrier. The barrier then stays open
    Barrier {
        /// The barrier's name
        name: String,
        /// How many processes must arrive
        parties: usize,
        /// How long a dead process still counts as waiting
        #[arg(long, value_name = "TIME", value_parser = duration, default_value = "10s")]
        ttl: Duration,
        /// Exit with status 69 if the barrier has not opened within this time
        /// [default: wait forever]
        #[arg(long, value_name = "TIME", value_parser = duration)]
        wait: Option<Duration>,
        #[command(flatten)]
        connection: Connection,
    },
    /// Print the keys that start with a prefix, then stream their changes
    Watch {
        prefix: String,
        /// Print one line of JSON per change. A deleted key has the value null
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        connection: Connection,
    },
}

#[derive(Args)]
pub struct Held {
    /// The name of the lock or election
    pub name: String,
    /// The lease duration: how long other processes wait if this one dies. Raise it to keep the
    /// lease through longer outages
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "10s")]
    pub ttl: Duration,
    /// Exit with status 69 if the lease is not acquired within this time. 0 tries once
    /// [default: wait forever]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub wait: Option<Duration>,
    /// The command to run, with its fencing token in the environment variable FENCING_NUMBER. If
    /// the lease is lost, twostep kills the command and exits with status 75. Without a command,
    /// twostep prints the token and holds the lease until Ctrl-C
    #[arg(last = true)]
    pub command: Vec<OsString>,
}

pub fn run(recipe: &Recipe) -> Result<ExitCode> {
    let host = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    match recipe {
        Recipe::Lock {
            held,
            permits,
            connection,
        } => {
            let holder = format!("{host}, process {}", std::process::id());
            connecting(connection, held.wait).with_store(async |store| {
                hold(store, connection, held, &holder, permits.get()).await
            })
        }
        Recipe::Elect {
            held,
            show: true,
            connection,
            ..
        } => connection.with_store(async |store| {
            let value = store.leader(&held.name).await?;
            match &value {
                Some(value) => drop(print_while_read(value)),
                None => print_notice!("twostep: this election has no candidate"),
            }
            Ok(crate::exit_code(value.is_some()))
        }),
        Recipe::Elect {
            held,
            value,
            connection,
            ..
        } => connecting(connection, held.wait).with_store(async |store| {
            hold(store, connection, held, value.as_ref().unwrap_or(&host), 1).await
        }),
        Recipe::Barrier {
            name,
            parties,
            ttl,
            wait,
            connection,
        } => connecting(connection, *wait).with_store(async |store| {
            let round_trip = Cell::new(Duration::ZERO);
            let opened = async {
                round_trip.set(await_first_answer(store, connection).await?);
                outlast(async || store.barrier(name, *parties, *ttl).await).await
            };
            let Ok(opened) = timeout(wait.unwrap_or(Duration::MAX), opened).await else {
                sleep(RELEASE_WITHIN + round_trip.get()).await;
                let why = match round_trip.get() {
                    Duration::ZERO => NO_ANSWER.to_owned(),
                    _ => format!("fewer than {parties} have come, or the cluster does not answer"),
                };
                bail!(Failure(Status::Busy, why));
            };
            opened.map(|()| ExitCode::SUCCESS)
        }),
        Recipe::Watch {
            prefix,
            json,
            connection,
        } => connection.with_store(async |store| {
            await_first_answer(store, connection).await?;
            watch(store, prefix, *json).await
        }),
    }
}

/// `--wait` also bounds the attempt to connect.
fn connecting(connection: &Connection, wait: Option<Duration>) -> Connection {
    let mut connection = connection.clone();
    connection.connects_within = wait.map(|wait| wait + LAST_ANSWER_WITHIN);
    connection
}

/// Fails unless the cluster answers a read within `--timeout`. Only then does a command outlast outages.
/// Returns the round trip of that read.
async fn await_first_answer(store: &Store, connection: &Connection) -> Result<Duration> {
    let answered = outlast(async || {
        let asked = Instant::now();
        match store.get(b"locks/").await {
            // A read that takes longer has waited for an outage to end.
            Ok(_) | Err(RecipeError::Refused(_)) => Ok(asked.elapsed().min(LAST_ANSWER_WITHIN)),
            Err(error) => Err(error),
        }
    });
    let what = "the cluster has not answered within --timeout; `twostep status --dir NODE-DIR` \
         says what is missing";
    let silent = |_| Failure(Status::Busy, what.to_owned());
    timeout(connection.timeout, answered)
        .await
        .map_err(silent)?
}

/// Repeats a wait that an outage has ended.
async fn outlast<T>(mut wait: impl AsyncFnMut() -> Result<T, RecipeError>) -> Result<T> {
    let mut told = None;
    loop {
        let error = match wait().await {
            Ok(done) => return Ok(done),
            Err(error) => error,
        };
        let (status, why) = (Status::of_recipe(&error), error.to_string());
        let why = match status {
            Status::Lost => {
                "the lease ran out during the wait. If this repeats, check this machine's clock"
            }
            Status::Busy | Status::Unknown => &why,
            Status::Usage | Status::Refused | Status::Failed => bail!(error),
        };
        if told.replace(status) != Some(status) {
            print_notice!("twostep: still waiting: {why}");
        }
        sleep(RETRY_EVERY).await;
    }
}

pub fn still_held(held: &Held) -> Failure {
    Failure(Status::Busy, format!("others still hold {:?}", held.name))
}

async fn hold(
    store: &Store,
    connection: &Connection,
    held: &Held,
    value: &str,
    permits: usize,
) -> Result<ExitCode> {
    let (ending, until) = (
        Ending::install()?,
        held.wait.map(|wait| Instant::now() + wait),
    );
    let acquire = async || {
        store
            .acquire_by(&held.name, value.as_bytes(), permits, held.ttl, until)
            .await
    };
    let patience = held
        .wait
        .map_or(Duration::MAX, |wait| wait + LAST_ANSWER_WITHIN);
    let round_trip = Cell::new(Duration::ZERO);
    let acquired = async {
        let mut acquired = pin!(async {
            round_trip.set(await_first_answer(store, connection).await?);
            outlast(acquire).await
        });
        match timeout(patience, &mut acquired).await {
            Err(_) => timeout(round_trip.get() * LOCK_ROUND_TRIPS, acquired).await,
            in_time => in_time,
        }
    };
    let lock = match ending.or(acquired).await {
        Some(Ok(acquired)) => acquired?.ok_or_else(|| still_held(held))?,
        ended => {
            sleep(RELEASE_WITHIN + round_trip.get()).await;
            ensure!(ended.is_none(), Failure(Status::Busy, NO_ANSWER.to_owned()));
            bail!("interrupted");
        }
    };
    let status = ending
        .guard(&held.command, lock.fence(), lock.lease().lost())
        .await;
    let why = match ending.finish(lock.release()).await {
        Some(Ok(())) => return status,
        Some(Err(error)) => error.to_string(),
        None => "the cluster has not answered yet".to_owned(),
    };
    print_notice!("twostep: the lock was not released, and will expire: {why}");
    status
}

async fn watch(store: &Store, prefix: &str, as_json: bool) -> Result<ExitCode> {
    let mut watch = store.watch(KeyRange::Prefix(prefix.into()));
    loop {
        for (key, value) in outlast(async || watch.look().await).await? {
            let line = match value {
                _ if as_json => {
                    json_of(&[("key", Some(&key)), ("value", value.as_deref())]).to_string()
                }
                Some(value) => format!("put {} {}", key.escape_ascii(), value.escape_ascii()),
                None => format!("del {}", key.escape_ascii()),
            };
            if !print_while_read(line.as_bytes()) {
                return Ok(ExitCode::SUCCESS);
            }
        }
        twostep_engine::__private::await_look(&mut watch).await;
    }
}
