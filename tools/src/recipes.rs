//! `twostep lock`, `elect`, `barrier` and `watch`.

use std::ffi::OsString;
use std::io::{self, Write};
use std::num::NonZeroUsize;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use twostep_engine::store::recipes::{KeyRange, Lock, RecipeError, Store};

use crate::arguments::duration;
use crate::connection::Connection;
use crate::guarded::Ending;

#[derive(Subcommand)]
pub enum Recipe {
    /// Wait for a lock, and run a command while it is held
    Lock {
        #[command(flatten)]
        held: Held,
        /// How many may hold it at a time. All holders of this semaphore must pass the same number
        #[arg(long, value_name = "N", default_value = "1")]
        permits: NonZeroUsize,
        #[command(flatten)]
        connection: Connection,
    },
    /// Stand for an election, or print the value of its winner
    Elect {
        #[command(flatten)]
        held: Held,
        /// What others see while this process has won, such as its address [default: the host's name]
        #[arg(long)]
        value: Option<String>,
        /// Only print the value of the present winner
        #[arg(long, conflicts_with_all = ["value", "command"])]
        show: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// Wait until a number of processes wait here. The barrier then stays open
    Barrier {
        name: String,
        parties: usize,
        /// How long a process still counts after it has died
        #[arg(long, value_name = "TIME", value_parser = duration, default_value = "10s")]
        ttl: Duration,
        #[command(flatten)]
        connection: Connection,
    },
    /// Print the keys with a prefix, and then their changes
    Watch {
        prefix: String,
        #[command(flatten)]
        connection: Connection,
    },
}

#[derive(Args)]
pub struct Held {
    pub name: String,
    /// How long others wait after this process has died. Raise it to ride out longer outages
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "10s")]
    pub ttl: Duration,
    /// It gets the variable FENCING_NUMBER, and cannot read the terminal. If the lease is lost, it is killed
    /// and the exit status is 75. Without a command, twostep prints the number and holds on until Ctrl-C
    #[arg(last = true)]
    pub command: Vec<OsString>,
}

pub fn run(recipe: &Recipe) -> Result<ExitCode> {
    match recipe {
        Recipe::Lock {
            held,
            permits,
            connection,
        } => connection.with_store(async |store| {
            hold(held, || {
                store.semaphore(&held.name, permits.get(), held.ttl)
            })
            .await
        }),
        Recipe::Elect {
            held,
            show: true,
            connection,
            ..
        } => connection.with_store(async |store| {
            let value = store
                .leader(&held.name)
                .await?
                .context("nobody stands for this election")?;
            print_line!("{}", String::from_utf8_lossy(&value));
            Ok(ExitCode::SUCCESS)
        }),
        Recipe::Elect {
            held,
            value,
            connection,
            ..
        } => {
            let host = rustix::system::uname();
            let value = value
                .as_ref()
                .map_or(host.nodename().to_bytes(), String::as_bytes);
            connection.with_store(async |store| {
                hold(held, || store.elect(&held.name, value, held.ttl)).await
            })
        }
        Recipe::Barrier {
            name,
            parties,
            ttl,
            connection,
        } => connection.with_store(async |store| {
            store.barrier(name, *parties, *ttl).await?;
            Ok(ExitCode::SUCCESS)
        }),
        Recipe::Watch { prefix, connection } => {
            connection.with_store(async |store| watch(store, prefix).await)
        }
    }
}

async fn hold<F: Future<Output = Result<Lock, RecipeError>>>(
    held: &Held,
    acquire: impl Fn() -> F,
) -> Result<ExitCode> {
    let ending = Ending::install()?;
    let lock = loop {
        let Some(acquired) = ending.or(acquire()).await else {
            // The dropped ticket is released in the background.
            tokio::time::sleep(Duration::from_millis(300)).await;
            anyhow::bail!("interrupted");
        };
        match acquired {
            Err(RecipeError::Lost) => {
                print_notice!(
                    "twostep: the lease ran out during the wait. If this repeats, check this machine's clock"
                );
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
            acquired => break acquired?,
        }
    };
    let status = ending
        .guard(&held.command, lock.fence(), lock.lease().lost())
        .await;
    if let Err(error) = lock.release().await {
        print_notice!("twostep: the lock was not released, and will run out: {error}");
    }
    status
}

async fn watch(store: &Store, prefix: &str) -> Result<ExitCode> {
    let mut watch = store.watch(KeyRange::Prefix(prefix.into()));
    loop {
        for (key, value) in watch.next().await? {
            let key = key.escape_ascii();
            let line = value.map_or(format!("del {key}"), |value| {
                format!("put {key} {}", value.escape_ascii())
            });
            if !print_while_read(line.as_bytes()) {
                return Ok(ExitCode::SUCCESS);
            }
        }
    }
}

/// Prints a line of an endless output. Returns whether somebody still reads it.
pub fn print_while_read(line: &[u8]) -> bool {
    let outcome = io::stdout().write_all(&[line, b"\n"].concat());
    let goes_on = outcome.is_ok();
    crate::printed(outcome);
    goes_on
}
