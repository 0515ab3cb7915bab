//! `twostep passive`: a log and locks on folders or buckets, without nodes.

use std::io;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use tokio::time::{sleep, timeout};
#[cfg(feature = "s3")]
use twostep_adapters::objects::ObjectMemory;
use twostep_engine::passive::{
    Clock, FolderMemory, Leader, Memory, PassiveError, SystemClock, Versioned,
};

use crate::exit::{Failure, Status};
use crate::guarded::Ending;
use crate::output::{json_of, print_while_read};
use crate::recipes::{Held, still_held};

const FOLLOW_EVERY: Duration = Duration::from_millis(500);
const RETRY_EVERY: Duration = Duration::from_millis(100);
/// A store that takes longer to show itself is reported, and `--wait` gives the stores at least this long.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

#[derive(Args)]
pub struct PassiveArgs {
    /// A store: a directory, or s3://BUCKET/PREFIX?endpoint=URL&region=NAME. Pass three stores to
    /// tolerate the loss of one. Always list them in the same order
    #[arg(long = "store", required = true, value_name = "URL")]
    stores: Vec<String>,
    /// The name of the log. Change it to keep several logs in the same stores
    #[arg(long, value_name = "NAME", default_value = "log", global = true)]
    log: String,
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Initialise the stores, which must exist and be empty. It is safe to retry after an error
    Init,
    /// Append an entry, and print its number
    Append {
        entry: String,
        /// Append only if the last entry has this number. Use it for compare-and-swap
        #[arg(long, value_name = "NUMBER")]
        after: Option<u64>,
    },
    /// Print the last entries with their numbers
    Tail {
        /// Number of entries to print
        #[arg(short = 'n', long, value_name = "N", default_value_t = 10)]
        lines: u64,
        /// Keep running, and print new entries as they arrive
        #[arg(short, long)]
        follow: bool,
        /// Print one line of JSON per entry
        #[arg(long)]
        json: bool,
    },
    /// Acquire a lock, and run a command while holding it
    Lock(Held),
}

pub fn run(args: &PassiveArgs) -> Result<ExitCode> {
    let open =
        |(place, url): (usize, &String)| Store::open(url).with_context(|| format!("store {place}"));
    let leader = Leader::new(
        (1..).zip(&args.stores).map(open).collect::<Result<_>>()?,
        SystemClock,
    )?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let status = runtime.block_on(execute(&leader, args));
    // A store may hang.
    runtime.shutdown_timeout(Duration::from_secs(1));
    status
}

async fn execute(leader: &Leader<Store, SystemClock>, args: &PassiveArgs) -> Result<ExitCode> {
    const IN_DOUBT: &str = "the entry may or may not be in the log";
    let mut log = leader.log(&args.log)?;
    let lost = match args.what {
        What::Init => Vec::new(),
        _ => leader.lost_stores(ANSWER_WITHIN).await,
    };
    for (number, why) in &lost {
        // The options of a URL may be secret.
        let name = args.stores[number - 1]
            .split('?')
            .next()
            .unwrap_or_default();
        print_notice!("twostep: store {number} does not work ({name}): {why}");
    }
    // A slow store may still answer.
    let gone = lost
        .iter()
        .filter(|(_, why)| why.kind() != io::ErrorKind::TimedOut)
        .count();
    ensure!(
        gone <= args.stores.len() / 2,
        Failure(
            Status::Busy,
            "too few stores work; nothing has changed".to_owned()
        )
    );
    match &args.what {
        What::Init => leader.initialize().await?,
        What::Append { entry, after: None } => {
            print_line!("{}", log.append(entry.as_bytes()).await.context(IN_DOUBT)?);
        }
        What::Append {
            entry,
            after: Some(last),
        } => {
            let is_appended = log
                .append_after(*last, entry.as_bytes())
                .await
                .context(IN_DOUBT)?;
            ensure!(
                is_appended,
                Failure(
                    Status::Refused,
                    format!("entry {last} is not the last one, so nothing was appended")
                )
            );
            print_line!("{}", last + 1);
        }
        What::Tail {
            lines,
            follow,
            json,
        } => {
            let (last, _) = log.last().await?;
            let mut number = last.saturating_sub(*lines) + 1;
            while number <= last || *follow {
                match outlast(*follow, async || log.get(number).await).await? {
                    Some(entry) if print_while_read(&line(number, &entry, *json)) => number += 1,
                    Some(_) => break,
                    None => sleep(FOLLOW_EVERY).await,
                }
            }
        }
        What::Lock(held) => return hold(leader, held).await,
    }
    Ok(ExitCode::SUCCESS)
}

fn line(number: u64, entry: &[u8], as_json: bool) -> Vec<u8> {
    if !as_json {
        return [format!("{number} ").as_bytes(), entry].concat();
    }
    let mut line = json_of(&[("entry", Some(entry))]);
    line["number"] = number.into();
    line.to_string().into()
}

/// If it `waits`, repeats a call until enough stores work.
async fn outlast<T>(
    waits: bool,
    mut call: impl AsyncFnMut() -> Result<T, PassiveError>,
) -> Result<T, PassiveError> {
    let mut has_told = false;
    loop {
        match call().await {
            Err(why @ (PassiveError::Store(..) | PassiveError::Outvoted(_))) if waits => {
                if !std::mem::replace(&mut has_told, true) {
                    print_notice!("twostep: still waiting: {why}");
                }
                sleep(FOLLOW_EVERY).await;
            }
            outcome => return outcome,
        }
    }
}

async fn hold(leader: &Leader<Store, SystemClock>, held: &Held) -> Result<ExitCode> {
    let ending = Ending::install()?;
    let acquire = outlast(true, async || leader.lock(&held.name, held.ttl).await);
    let patience = held
        .wait
        .map_or(Duration::MAX, |wait| wait.max(ANSWER_WITHIN));
    let acquired = ending
        .or(timeout(patience, acquire))
        .await
        .context("interrupted")?;
    let mut lock = acquired.map_err(|_| {
        let Failure(status, why) = still_held(held);
        Failure(status, format!("{why}, or too few stores answer"))
    })??;
    let fence = lock.fence();
    let lost = async {
        loop {
            // Short sleeps notice a machine that was suspended.
            let left = lock.valid_until().since(SystemClock.now());
            if left > held.ttl * 2 / 3 {
                sleep(Duration::from_millis(10)).await;
                continue;
            }
            match timeout(left, lock.renew()).await {
                Ok(Ok(())) => {}
                Ok(Err(PassiveError::Lost)) | Err(_) => return,
                // The stores may be back before the lease runs out.
                Ok(Err(_)) if lock.valid_until() > SystemClock.now() + 2 * RETRY_EVERY => {
                    sleep(RETRY_EVERY).await;
                }
                Ok(Err(_)) => return,
            }
        }
    };
    let status = ending.guard(&held.command, fence, lost).await;
    // After its end, a lock needs no release.
    let left = lock
        .valid_until()
        .since(SystemClock.now())
        .max(ANSWER_WITHIN);
    let why = match ending.finish(timeout(left, lock.release())).await {
        Some(Ok(Ok(()))) => return status,
        Some(Ok(Err(error))) => error.to_string(),
        Some(Err(_)) | None => "too few stores answer".to_owned(),
    };
    print_notice!("twostep: the lock was not released, and will expire: {why}");
    status
}

enum Store {
    Folder(FolderMemory),
    #[cfg(feature = "s3")]
    Bucket(ObjectMemory),
}

impl Store {
    fn open(url: &str) -> Result<Store> {
        #[cfg(feature = "s3")]
        if url.starts_with("s3://") {
            return Ok(Store::Bucket(ObjectMemory::s3(url)?));
        }
        ensure!(
            !url.contains("://"),
            "expected a directory, or s3://… in a twostep that was built with `--features s3`"
        );
        Ok(Store::Folder(FolderMemory(url.into())))
    }
}

impl Memory for Store {
    async fn read(&self, key: &str) -> io::Result<Option<Versioned>> {
        match self {
            Store::Folder(folder) => folder.read(key).await,
            #[cfg(feature = "s3")]
            Store::Bucket(bucket) => bucket.read(key).await,
        }
    }

    async fn swap(&self, key: &str, expected: Option<String>, bytes: Vec<u8>) -> io::Result<bool> {
        match self {
            Store::Folder(folder) => folder.swap(key, expected, bytes).await,
            #[cfg(feature = "s3")]
            Store::Bucket(bucket) => bucket.swap(key, expected, bytes).await,
        }
    }
}
