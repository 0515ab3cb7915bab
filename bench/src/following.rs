//! A load whose operations carry the time of their call, and a follower that reads it.

use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::timeout;
use twostep_engine::client::{CallOutcome, Client, ClientOptions, OrderedOperation, StreamStart};

use crate::config::LoadConfig;
use crate::driver::workload::{Way, Workload};
use crate::load::drive;
use crate::load_error::LoadError;
use crate::report::{LoadReport, Sample};
use crate::stages::ClientStages;

/// An operation begins with a mark of its load and the nanoseconds since that began.
pub(crate) const HEADER_BYTES: usize = 16;
/// How often the follower looks whether the load has ended.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// The times are from the call until the follower has the operation.
#[derive(Clone, Debug, Serialize)]
pub struct FollowerReport {
    pub operations: u64,
    /// Those that the producer saw committed, and the follower never got.
    pub missing: u64,
    pub ops_per_s: f64,
    pub p50_us: u64,
    pub p99_us: u64,
    pub max_us: u64,
}

#[derive(Clone, Copy)]
pub(crate) struct Clock {
    began: Instant,
    pub mark: [u8; 8],
}

impl Clock {
    pub fn now(self) -> Duration {
        self.began.elapsed()
    }

    /// How an operation begins that was due at this time.
    pub fn header(self, due: Duration) -> [u8; HEADER_BYTES] {
        (due.as_nanos() << 64 | u128::from(u64::from_le_bytes(self.mark))).to_le_bytes()
    }

    fn now_ns(self) -> u64 {
        u64::try_from(self.began.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}

struct Stamped {
    clock: Clock,
    operation: Vec<u8>,
}

impl Workload for Stamped {
    type Step = ();

    fn next(&mut self, _: usize) -> Option<((), Way)> {
        Some(((), Way::Ordered))
    }

    fn operation<'a>(&'a mut self, _: usize, (): &'a ()) -> &'a [u8] {
        self.operation[..HEADER_BYTES].copy_from_slice(&self.clock.header(self.clock.now()));
        &self.operation
    }

    fn ended(&mut self, _: usize, (): (), _: CallOutcome<'_>) -> Result<(), String> {
        Ok(())
    }

    fn complete(&mut self, report: &mut LoadReport) {
        report.op_bytes = self.operation.len();
    }
}

/// Makes the load in the calling thread. The follower has a client and a thread of its own.
///
/// # Errors
/// As [`run`](crate::run), and if the follower fails.
pub fn run_with_follower(
    config: &LoadConfig,
    on_second: &mut dyn FnMut(&Sample),
) -> Result<(LoadReport, ClientStages, FollowerReport), LoadError> {
    if config.op_bytes < HEADER_BYTES {
        return Err(LoadError::Config(format!(
            "an operation needs {HEADER_BYTES} bytes for the time of its call"
        )));
    }
    let load = |clock| {
        let stamped = |config: &LoadConfig, _| {
            Ok(Stamped {
                clock,
                operation: vec![0; config.op_bytes],
            })
        };
        drive(vec![config.clone()], None, stamped, on_second)
    };
    with_follower(config, load, |_| {})
}

pub(crate) fn client_options(config: &LoadConfig) -> ClientOptions {
    let mut options = ClientOptions::new(config.setup.clone(), config.nodes.clone());
    options.tuning = config.tuning;
    options
}

/// Runs `load` once the follower has begun. `on_own` gets each operation with the mark of that load.
pub(crate) fn with_follower<T>(
    config: &LoadConfig,
    load: impl FnOnce(Clock) -> Result<(LoadReport, T), LoadError>,
    on_own: impl FnMut(&OrderedOperation) + Send,
) -> Result<(LoadReport, T, FollowerReport), LoadError> {
    let mark = std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), 0).to_le_bytes();
    let (clock, patience) = (
        Clock {
            began: Instant::now(),
            mark,
        },
        config.drain,
    );
    let options = client_options(config);
    let ((begun, has_begun), (committed, expected)) = (channel(), watch::channel(None));
    let failed = |why: String| LoadError::Config(format!("the follower has failed: {why}"));
    std::thread::scope(|scope| {
        let follower = scope.spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .build()?;
            runtime.block_on(follow(
                options,
                (clock, patience),
                move || begun.send(()).unwrap_or_default(),
                on_own,
                expected,
            ))
        });
        let load = has_begun.recv().ok().map(|()| load(clock)).transpose();
        committed.send_replace(Some(
            load.iter()
                .flatten()
                .map(|(report, _)| report.operations)
                .sum(),
        ));
        let followed = follower
            .join()
            .map_err(|_| failed("it panicked".to_owned()))?;
        let followed = followed.map_err(|why| failed(why.to_string()))?;
        let (report, more) = load?.expect("the follower has begun");
        Ok((report, more, followed))
    })
}

/// `expected` gets the number of committed operations when the load has ended.
async fn follow(
    options: ClientOptions,
    (clock, patience): (Clock, Duration),
    on_begun: impl FnOnce(),
    mut on_own: impl FnMut(&OrderedOperation),
    expected: watch::Receiver<Option<u64>>,
) -> Result<FollowerReport, Box<dyn std::error::Error + Send + Sync>> {
    let client = Client::connect(options).await?;
    let mut follower = timeout(patience, client.follow(StreamStart::Newest)).await??;
    on_begun();
    let (mut times, mut first_ns, mut last_ns) =
        (Histogram::<u64>::new(3)?, u64::MAX, clock.now_ns());
    let missing =
        |times: &Histogram<u64>| expected.borrow().map(|all| all.saturating_sub(times.len()));
    'all: while missing(&times) != Some(0) {
        let mut next = std::pin::pin!(follower.next());
        let operations = loop {
            let is_stalled = Duration::from_nanos(clock.now_ns() - last_ns) > patience;
            match timeout(LOOK_EVERY, &mut next).await {
                Ok(operations) => break operations?,
                Err(_) if missing(&times).is_some_and(|count| count == 0 || is_stalled) => {
                    break 'all;
                }
                Err(_) => {}
            }
        };
        let own = operations
            .iter()
            .filter_map(|one| Some((one, one.operation.strip_prefix(&clock.mark)?.first_chunk()?)));
        let now_ns = clock.now_ns();
        for (one, stamp) in own {
            on_own(one);
            let called_ns = u64::from_le_bytes(*stamp);
            times.record(now_ns.saturating_sub(called_ns) / 1000)?;
            (first_ns, last_ns) = (first_ns.min(called_ns), now_ns);
        }
    }
    let seconds = Duration::from_nanos(last_ns.saturating_sub(first_ns).max(1)).as_secs_f64();
    Ok(FollowerReport {
        operations: times.len(),
        missing: missing(&times).unwrap_or(0),
        ops_per_s: times.len() as f64 / seconds,
        p50_us: times.value_at_quantile(0.5),
        p99_us: times.value_at_quantile(0.99),
        max_us: times.max(),
    })
}
