//! A closed loop like that of `twostep bench`: a call begins when another one ends.

use std::collections::BTreeMap;
use std::iter::repeat_n;
use std::thread;
use std::time::{Duration, Instant};

use clap::Parser;
use tokio::runtime;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use twostep_bench::KeySpace;
use twostep_tests::test_network::TestNetwork;

use crate::system::{Measured, Result, Speed};

/// How long a new cluster may take until it serves.
const START_MAX: Duration = Duration::from_secs(60);
const ATTEMPT_MAX: Duration = Duration::from_secs(5);
const REST: Duration = Duration::from_millis(100);

/// The options of `twostep bench` that apply to all systems.
#[derive(Clone, Debug, Parser)]
#[command(name = "test-network --compare ... --", no_binary_name = true)]
pub struct Load {
    #[arg(long, default_value_t = 32)]
    clients: usize,
    #[arg(long, default_value_t = 32)]
    pipeline: usize,
    #[arg(long, default_value_t = 64)]
    op_bytes: usize,
    #[arg(long, value_parser = 1..=(1 << 30))]
    keys: i64,
    /// Seconds, such as 8s
    #[arg(long = "for", default_value = "10s", value_parser = seconds)]
    duration: Duration,
}

/// What a client has to a cluster. Clones share it.
pub trait Connection: Clone + Send + 'static {
    /// The most puts that it sends as one request.
    const BATCH_MAX: usize;

    /// Connects to the leader, and prepares the cluster if no other client did.
    fn open() -> impl Future<Output = Result<Self>> + Send;

    /// Returns when the cluster has acknowledged all puts.
    fn write(&mut self, puts: Vec<Put>) -> impl Future<Output = Result<()>> + Send;
}

/// A key and its value.
pub type Put = (Vec<u8>, Vec<u8>);

#[derive(Default)]
struct Calls {
    latencies: Vec<Duration>,
    failures: usize,
    first_failure: Option<String>,
}

impl Load {
    /// Waits until the cluster serves, then makes the load on this host of the network.
    pub fn run<C: Connection>(&self, network: &TestNetwork, host: usize) -> Result<Measured> {
        let run = || {
            // The threads of the runtime inherit the host.
            network.enter(host)?;
            let runtime = runtime::Builder::new_multi_thread().enable_all().build()?;
            runtime.block_on(self.measure::<C>())
        };
        thread::scope(|scope| scope.spawn(run).join().expect("the load does not panic"))
    }

    async fn measure<C: Connection>(&self) -> Result<Measured> {
        let first = connect::<C>().await?;
        let others: JoinSet<_> = (1..self.clients).map(|_| connect::<C>()).collect();
        let others = others.join_all().await.into_iter();
        let connections = others.collect::<Result<Vec<C>>>()?;
        let connections = connections.iter().chain([&first]);

        let began = Instant::now();
        let space = KeySpace {
            keys: self.keys.unsigned_abs(),
            reads_per_cent: 0,
        };
        // A transaction of etcd must not put a key twice.
        let most = C::BATCH_MAX.min(usize::try_from(self.keys)?);
        let sizes = (0..self.pipeline).step_by(most);
        let sizes = sizes.map(|taken| most.min(self.pipeline - taken));
        let calls: JoinSet<_> = connections
            .flat_map(|connection| sizes.clone().map(|size| (connection.clone(), size)))
            .zip(0..)
            .map(|((connection, size), place)| {
                let puts = space.puts_of(place, self.op_bytes);
                call(connection, puts, size, began + self.duration)
            })
            .collect();
        let calls = calls.join_all().await;
        Ok(summary(calls, began.elapsed()))
    }
}

/// Connects anew until a first write succeeds.
async fn connect<C: Connection>() -> Result<C> {
    let began = Instant::now();
    loop {
        let why = match timeout(ATTEMPT_MAX, try_to_connect()).await {
            Ok(Ok(connection)) => return Ok(connection),
            Ok(Err(why)) => why,
            Err(why) => why.into(),
        };
        if began.elapsed() > START_MAX {
            return Err(format!("the cluster does not serve: {why}. Use --keep for logs").into());
        }
        sleep(REST).await;
    }
}

async fn try_to_connect<C: Connection>() -> Result<C> {
    let mut connection = C::open().await?;
    connection
        .write(vec![(b"first".into(), Vec::new())])
        .await?;
    Ok(connection)
}

/// One request after the other, each with `size` puts of different keys.
async fn call<C: Connection>(
    mut connection: C,
    mut puts: impl Iterator<Item = Put>,
    size: usize,
    until: Instant,
) -> Calls {
    let mut calls = Calls::default();
    while Instant::now() < until {
        let began = Instant::now();
        let mut batch = BTreeMap::new();
        while batch.len() < size {
            batch.extend(puts.next());
        }
        match connection.write(batch.into_iter().collect()).await {
            Ok(()) => calls.latencies.extend(repeat_n(began.elapsed(), size)),
            Err(why) => {
                calls.failures += 1;
                calls.first_failure.get_or_insert(why.to_string());
                sleep(REST).await;
            }
        }
    }
    calls
}

fn summary(all: Vec<Calls>, took: Duration) -> Measured {
    let failures: usize = all.iter().map(|calls| calls.failures).sum();
    let first = all.iter().find_map(|calls| calls.first_failure.as_ref());
    let first = first.map_or(String::new(), |why| format!(" (one of them: {why})"));
    let failures = format!("{failures} failures{first}");
    let mut latencies: Vec<Duration> = all.into_iter().flat_map(|calls| calls.latencies).collect();
    latencies.sort_unstable();
    let percentile = |percent: usize| {
        let place = (latencies.len() * percent / 100).min(latencies.len().saturating_sub(1));
        latencies
            .get(place)
            .map_or(0.0, |time| time.as_secs_f64() * 1000.0)
    };
    Measured {
        operations: latencies.len() as u64,
        speed: Speed {
            ops_per_s: latencies.len() as f64 / took.as_secs_f64(),
            p50_ms: percentile(50),
            p99_ms: percentile(99),
        },
        failures,
    }
}

fn seconds(text: &str) -> std::result::Result<Duration, String> {
    let number = text
        .strip_suffix('s')
        .and_then(|number| number.parse().ok());
    let number = number.ok_or("expected seconds such as 8s")?;
    Ok(Duration::from_secs(number))
}
