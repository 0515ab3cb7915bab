//! Measures cached reads, and what a transaction of 64 MiB does to small operations.
//!
//! Start a cluster with two clients, and then run
//! `cargo run --release -p twostep-bench --example recipes -- DIR`.

use std::error::Error;
use std::path::Path;
use std::time::{Duration, Instant};

use twostep_engine::Client;
use twostep_engine::ClientFolder;
use twostep_engine::store::key_value::transaction::{self, Action, Expiry, Step};
use twostep_engine::store::recipes::{KeyRange, RecipeError, Store};

const RUN: Duration = Duration::from_secs(3);
/// The time between two small operations.
const GAP: Duration = Duration::from_millis(2);

fn main() -> Result<(), Box<dyn Error>> {
    let dir = std::env::args().nth(1).ok_or("usage: recipes DIR")?;
    let connect = async |client| -> Result<Store, Box<dyn Error>> {
        let folder = ClientFolder::load(&Path::new(&dir).join(format!("client-{client}")))?;
        Ok(Store::new(
            Client::connect(folder.options()?).await?,
            10 * RUN,
        ))
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()?;
    runtime.block_on(async {
        let (store, other) = (connect(0).await?, connect(1).await?);
        for round in 0..5 {
            large_transaction(&store, other.clone(), round).await?;
        }
        Ok(cached_reads(&store).await?)
    })
}

async fn large_transaction(store: &Store, other: Store, round: u8) -> Result<(), Box<dyn Error>> {
    let (mut operation, value) = (transaction::begin(false), vec![round; 32 << 10]);
    for key in 0..2048 {
        let key = format!("large/{round}/{key}");
        Step::new(key.as_bytes(), Action::Put(&value, Expiry::Never)).encode(&mut operation);
    }
    let began = Instant::now();
    let before = p99(store, || began.elapsed() < RUN).await?;
    let began = Instant::now();
    let large = tokio::spawn(async move { other.call(&operation).await });
    let beside = p99(store, || !large.is_finished()).await?;
    large.await??;
    let took = began.elapsed();
    // The learners now copy the values, one in each decree.
    let after = p99(store, || began.elapsed() < took + 2 * RUN).await?;
    println!("64 MiB in {took:.1?}; p99 and longest of small operations:");
    println!("  before {before:.1?}, beside {beside:.1?}, after {after:.1?}");
    Ok(())
}

/// Puts 64 bytes at a fixed rate, whether answers come or not. Also returns the longest time.
async fn p99(store: &Store, goes_on: impl Fn() -> bool) -> Result<[Duration; 2], RecipeError> {
    let (mut ticks, mut calls) = (tokio::time::interval(GAP), tokio::task::JoinSet::new());
    while goes_on() {
        let (store, due) = (store.clone(), ticks.tick().await);
        calls.spawn(async move { store.put(b"small", &[0; 56]).await.map(|()| due.elapsed()) });
    }
    let mut times = calls
        .join_all()
        .await
        .into_iter()
        .collect::<Result<Vec<_>, _>>()?;
    times.sort_unstable();
    Ok([times[times.len() * 99 / 100], times[times.len() - 1]])
}

async fn cached_reads(store: &Store) -> Result<(), RecipeError> {
    let mut cache = store.cache(KeyRange::Prefix(b"cached/".into()), 3 * RUN);
    let keys = Vec::from_iter((0..100).map(|key| format!("cached/{key}").into_bytes()));
    for key in &keys {
        store.put(key, &[0; 64]).await?;
    }
    let (writer, key) = (store.clone(), keys[0].clone());
    tokio::spawn(async move {
        while writer.put(&key, &[1; 64]).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    });
    let (began, mut reads) = (Instant::now(), 0);
    while began.elapsed() < RUN {
        for key in &keys {
            reads += u32::from(cache.get(key).await?.is_some());
        }
    }
    println!(
        "{:.0} cached reads a second, beside two writes a second",
        f64::from(reads) / began.elapsed().as_secs_f64()
    );
    cache.release().await
}
