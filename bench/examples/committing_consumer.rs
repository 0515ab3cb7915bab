//! A named consumer for measurements: it reads all new operations, and commits its cursor at a fixed rate.
//!
//! `cargo run --release -p twostep-bench --example committing_consumer -- DIR/client-1 NAME 100` commits
//! 100 times a second, until it is ended.

use std::cell::Cell;
use std::error::Error;
use std::path::Path;
use std::time::Duration;

use futures_util::future::try_join;
use futures_util::{StreamExt, TryStreamExt, stream};
use twostep_engine::{Client, ClientFolder, SessionPool, StreamStart};

const TIMEOUT: Duration = Duration::from_secs(30);
const COMMITS_IN_FLIGHT_MAX: usize = 16;

fn main() -> Result<(), Box<dyn Error>> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [folder, name, rate] = &arguments[..] else {
        return Err("usage: committing_consumer DIR NAME COMMITS_A_SECOND".into());
    };
    let every = Duration::from_secs(1).checked_div(rate.parse()?);
    let every = every
        .filter(|it| !it.is_zero())
        .ok_or("the rate is out of range")?;
    let options = ClientFolder::load(Path::new(folder))?.options()?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()?;
    runtime.block_on(async {
        let pool = SessionPool::new(Client::connect(options).await?, TIMEOUT);
        let client = pool.client();
        let mut follower = client.follow(StreamStart::Newest).await?;
        let cursor = Cell::new(None);
        println!("ready");
        let reading = async {
            while let Some(last) = follower.next().await?.last() {
                cursor.set(Some(client.cursor(last.decree, last.index)));
            }
            Ok::<(), Box<dyn Error>>(())
        };
        let ticks = stream::unfold(tokio::time::interval(every), async |mut interval| {
            interval.tick().await;
            Some((Ok(cursor.take()), interval))
        });
        // Commits that overlap could overtake each other, so each one in flight has a name of its own.
        let committing = ticks.zip(stream::iter((0..COMMITS_IN_FLIGHT_MAX).cycle()));
        let committing = committing.map(|(cursor, place)| cursor.map(|cursor| (cursor, place)));
        let committing =
            committing.try_for_each_concurrent(COMMITS_IN_FLIGHT_MAX, async |(cursor, place)| {
                if let Some(cursor) = cursor {
                    pool.commit_consumer(&format!("{name}-{place}"), cursor, None)
                        .await?;
                    println!("committed");
                }
                Ok(())
            });
        try_join(reading, committing).await.map(drop)
    })
}
