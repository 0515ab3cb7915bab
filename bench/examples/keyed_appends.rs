//! Measures `SessionPool::append` with keys: 1,024 tasks append 512 bytes each, up to a follower.
//!
//! Start a cluster with `--state-machine null`, and then run
//! `cargo run --release -p twostep-bench --example keyed_appends -- DIR/client-0 10`.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use twostep_engine::{AppendError, Client, ClientFolder, SessionPool, StreamStart};

const TASKS: u32 = 1024;
const END: &[u8] = b"end";

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let folder = arguments
        .next()
        .ok_or("usage: keyed_appends DIR [SECONDS]")?;
    let length = Duration::from_secs(arguments.next().map_or(Ok(10), |text| text.parse())?);
    let options = ClientFolder::load(Path::new(&folder))?.options()?;
    let run = SystemTime::UNIX_EPOCH.elapsed()?.as_nanos();
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    runtime.block_on(async {
        let reader = Client::connect(options.clone()).await?;
        let mut follower = reader.follow(StreamStart::Newest).await?;
        let pool = Arc::new(SessionPool::new(Client::connect(options).await?, length));
        let began = Instant::now();
        let tasks = Vec::from_iter((0..TASKS).map(|task| {
            tokio::spawn(append(
                Arc::clone(&pool),
                [run, task.into()],
                began + length,
            ))
        }));
        let appending = tokio::spawn(async move {
            let mut times = Vec::new();
            for task in tasks {
                times.push(task.await.expect("no task panics"));
            }
            pool.append(END, None).await?;
            times.into_iter().collect::<Result<Vec<_>, _>>()
        });
        let mut followed = 0;
        let mut has_ended = false;
        while !has_ended {
            let operations = follower.next().await?;
            has_ended = operations.iter().any(|one| one.operation == END);
            followed += operations.len();
        }
        let rate = followed as f64 / began.elapsed().as_secs_f64();
        let mut times = appending.await??.concat();
        assert_eq!(
            followed,
            times.len() + 1,
            "the follower has each append once"
        );
        times.sort_unstable();
        let at = |part: usize| times[times.len() * part / 100];
        println!("{rate:.0} a second, p50 {:?}, p99 {:?}", at(50), at(99));
        Ok(())
    })
}

/// Returns the time of each append.
async fn append(
    pool: Arc<SessionPool>,
    prefix: [u128; 2],
    end: Instant,
) -> Result<Vec<Duration>, AppendError> {
    let mut times = Vec::new();
    let mut began = Instant::now();
    while began < end {
        let key = [prefix[0], prefix[1], times.len() as u128].map(u128::to_le_bytes);
        pool.append(&[7; 512], Some(key.as_flattened())).await?;
        let now = Instant::now();
        times.push(now - began);
        began = now;
    }
    Ok(times)
}
