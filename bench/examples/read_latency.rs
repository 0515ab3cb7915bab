//! Measures how long reads take, one at a time: ordered ones, and those without an order.
//!
//! Start a cluster, for example with `twostep dev`, and then run
//! `cargo run --release -p twostep-bench --example read_latency -- DIR/client-0 2000`.

use std::{error::Error, path::Path, time::Instant};

use twostep_engine::ClientFolder;
use twostep_engine::store::key_value::Operation;
use twostep_engine::{Client, Freshness};

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let folder = arguments.next().ok_or("usage: read_latency DIR [READS]")?;
    let reads: usize = arguments.next().map_or(Ok(2000), |reads| reads.parse())?;
    let mut question = Vec::new();
    Operation::Get { key: b"key" }.encode(&mut question);
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    runtime.block_on(async {
        let client = Client::connect(ClientFolder::load(Path::new(&folder))?.options()?).await?;
        let session = client.session().await?;
        // In turns, so that a busy machine slows all of them.
        let names = ["ordered", "stale", "fresh"];
        let mut times = [const { Vec::new() }; 3];
        for read in 0..3 * reads {
            let began = Instant::now();
            match read % 3 {
                0 => drop(session.call(question.clone()).await?),
                1 => drop(client.read(question.clone(), Freshness::Stale).await?),
                _ => drop(client.read(question.clone(), Freshness::Fresh).await?),
            }
            times[read % 3].push(began.elapsed());
        }
        for (name, times) in names.iter().zip(&mut times) {
            times.sort_unstable();
            let at = |part: usize| times[times.len() * part / 100];
            println!("{name}: p50 {:?}, p99 {:?}", at(50), at(99));
        }
        Ok(())
    })
}
