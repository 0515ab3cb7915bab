//! The options of one node. One line of the table below defines a tunable: its TOML key, its
//! `TWOSTEP_*` variable, its flag, its default and its help text.

use std::fmt::Display;
use std::net::SocketAddr;
use std::time::Duration;

use twostep_net::{Address, DriverChoice, Idle};

use super::journal_room;
pub use super::settings::{Cores, Durability, StartFaults, StateForm, StateMachineKind};
use super::settings::{Lanes, Setting};
use crate::configuration::{LeaderLimits, Limits, Tuning};
use crate::journal::segment::{SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN, SEGMENT_BYTES_USUAL};

/// The most lanes of a node: sets of lanes are 64 bits.
const LANES_MAX: usize = 64;

/// The most lanes that `auto` makes. The order loop bounds what more of them could gain.
const AUTO_LANES_MAX: usize = 16;

macro_rules! show {
    ($value:expr) => {
        $value.show()
    };
    ($value:expr, $form:ident) => {
        $form($value).show()
    };
}

macro_rules! read {
    ($text:ident) => {
        Setting::read($text)?
    };
    ($text:ident, $form:ident) => {
        $form::read($text)?.0
    };
}

/// One line per tunable: name, type, perhaps the type of its text, default, unit in `--help`, help text.
macro_rules! tunables {
    ($($name:ident: $type:ty $([$form:ident])? = $default:expr, $unit:literal, $help:literal;)*) => {
        /// The options of a node. [`TUNABLES`] has their flags, variables and keys.
        #[derive(Clone, Debug, PartialEq)]
        pub struct NodeOptions {
            $(#[doc = $help] pub $name: $type,)*
        }

        impl Default for NodeOptions {
            fn default() -> NodeOptions {
                NodeOptions { $($name: $default,)* }
            }
        }

        /// The table of all tunables.
        pub const TUNABLES: &[Tunable] = &[
            $(Tunable {
                key: stringify!($name),
                unit: $unit,
                help: $help,
                show: |options| show!(options.$name $(, $form)?),
                set: |options, text| {
                    let text = &super::units::plain(text, $unit)?;
                    options.$name = read!(text $(, $form)?);
                    Ok(())
                },
            },)*
        ];
    };
}

tunables! {
    listen: Option<SocketAddr> = None, "ADDR", "Address to listen on for peers and clients. Set it if the node cannot bind the address listed in the cluster file, for example behind NAT";
    advertise: Option<Address> = None, "ADDR", "Address to listen on and announce to peers and clients, instead of the address in the cluster file. Set it after moving the node";
    ops: Option<SocketAddr> = None, "ADDR", "Address of the operations port, which serves /metrics, /healthz, /readyz, /status and a live page. It is read-only but has no authentication, so use a private address such as 127.0.0.1:27200. In a testnet, node K gets this port plus K";
    t0_ms: u64 = 0, "MS", "Base interval for all timeouts and retransmissions, about ten round trips. 0 derives it from measured round trips. Set it only to make tests repeatable";
    in_flight: u64 = 16, "DECREES", "How many decrees the leader may propose before f+1 learners acknowledge them. On long round trips the leader allows more by itself";
    waiting_bundles: usize = 16_384, "BUNDLES", "Maximum number of bundles (batches of one client's requests) in the leader's queue. When the queue is full, the leader answers `busy`. Raise it to absorb bursts";
    waiting_bytes: usize = 64 << 20, "BYTES", "Maximum size of the leader's request queue. Raise it for large requests";
    log_decrees: usize = 1 << 20, "DECREES", "Number of decrees that a learner keeps for lagging peers, in addition to those after its second newest certified snapshot. Lower it to save memory";
    log_bytes: usize = 64 << 20, "BYTES", "Memory for the requests that a learner keeps for lagging peers. The limit doubles while a peer catches up. Lower it to save memory";
    stream_bytes: usize = 32 << 20, "BYTES", "Memory for the recent decrees that a learner serves to followers (consumers). Raise it if the node has no journal and followers fall behind";
    order_bytes: u64 = 256 << 20, "BYTES", "How much of the order this node retains on disk, if it is a learner with a journal. 0 means no limit. Prefer `twostep cluster set retention=…`; this option can only extend that retention";
    order_age_s: u64 = 0, "SECONDS", "How long this node retains the order on disk, up to the size `order_bytes`. 0 means no limit. If both options are 0, the node retains everything";
    snapshot_bytes: usize = 1 << 30, "BYTES", "Memory for snapshots on a learner without a journal. The learner neither signs nor serves a larger snapshot. Set it above the size of your state";
    pool_bytes: usize = 520 << 20, "BYTES", "Size of the buffer pool. It must be at least the cluster's `window` times `body_bytes_max`, so raise it with those limits. A lower `memory_bytes` takes precedence";
    state_machine: StateMachineKind = StateMachineKind::KeyValue, "NAME", "The replicated state machine: `key-value` for the built-in store, `abci` for an application in another process, or `null` for none. Use `null` if the cluster only orders operations for your own consumers. A cluster created with `--order` always uses `null`";
    abci: String = "tcp://127.0.0.1:26658".to_owned(), "URL", "Address of the ABCI application, if `state_machine` is `abci`: tcp://HOST:PORT or unix:///PATH";
    abci_snapshots: bool = true, "BOOL", "Include the ABCI application's snapshots in the node's snapshots. Turn it off on all nodes if the application's snapshots are not byte-identical across nodes";
    state: StateForm = StateForm::Memory, "FORM", "Where the key-value store keeps its state: `memory`, or `disk` for a database in the node's directory. A node with a journal resumes from that database after a restart. Use `disk` if the state does not fit in memory";
    state_cache_bytes: usize = 64 << 20, "BYTES", "Size of the database's page cache, if `state` is `disk`. Raise it if reads wait for the disk";
    durability: Durability = Durability::Sync, "MODE", "With `sync`, the node syncs its journal (write-ahead log) before it sends anything that depends on it, so a crash is always safe. With `memory`, the node has no journal: a restart counts as a lost disk, and a power failure counts as a Byzantine fault of each affected node. Use `memory` only for tests and benchmarks; plain `dev` and `bench` default to it";
    journal_segment_bytes: u64 = SEGMENT_BYTES_USUAL, "BYTES", "Size of each journal file. The first files are smaller, and the node preallocates the next file. Lower it on small disks";
    journal_quota_bytes: u64 = 0, "BYTES", "Maximum total size of the journal files. 0 means no limit. As the journal approaches the quota, the node first warns and then behaves as if the disk were full. Set it on a shared disk. `testnet` adjusts the snapshot interval to fit the quota";
    disk_faults: StartFaults = StartFaults::default(), "NAMES", "Disk faults to inject into the journal from startup. For example, `lose-unsynced` discards unsynced writes when the process exits, like a power failure. Requires `faults`; for tests only";
    driver: DriverChoice = DriverChoice::Auto, "NAME", "Network driver: `mio`, `uring` or `auto`. `auto` selects io_uring for TCP, and `mio` for UDP. If io_uring is unavailable, the node falls back to `mio`. Change it to compare the drivers";
    spin_us: u64 = 0, "US", "How long an event loop polls for work before it sleeps. Raise it only if each node has a dedicated CPU";
    busy_poll: bool = false, "BOOL", "Poll for work continuously instead of sleeping. Use it only if each node has a dedicated CPU";
    lanes: usize [Lanes] = 1, "N", "Number of threads (lanes) that handle connections and verify signatures. Above 1, ordering and execution each get an additional thread. `auto` derives the number from the available CPUs, and is 1 with UDP. Use `auto` with dedicated CPUs, and keep 1 with shared CPUs";
    pin: Cores = Cores::default(), "CORES", "CPUs to pin threads to, such as `2` or `0,4-7`. They go first to the lanes, then to the ordering thread, then to the execution thread. `auto` uses the CPUs available to the process. With `auto`, and in a testnet, each node begins at another CPU. Set it only if no other process runs on them";
    faults: bool = false, "BOOL", "Allow fault injection through `fault` requests on the control socket. For tests only";
    clock_offset_ms: i64 = 0, "MS", "Offset to add to the node's clock from startup. A negative value sets the clock back. Requires `faults`; for tests only";
    log_filter: String = "info".to_owned(), "FILTER", "Log level or filter, in the syntax of the `tracing` crate. For example, use `info,twostep_net=debug` to debug network problems";
}

/// One tunable: its names, its help text, and how to set it.
pub struct Tunable {
    /// The key in the TOML file. Flag and variable are made from it.
    pub key: &'static str,
    /// The unit or kind of its value, for `--help`.
    pub unit: &'static str,
    /// What it does, then when to change it.
    pub help: &'static str,
    /// Shows its value as text.
    pub show: fn(&NodeOptions) -> String,
    /// Sets it from text. The error says what was expected.
    pub set: fn(&mut NodeOptions, &str) -> Result<(), String>,
}

impl Tunable {
    /// The flag without its dashes: `t0-ms`.
    pub fn flag(&self) -> String {
        self.key.replace('_', "-")
    }

    /// The environment variable: `TWOSTEP_T0_MS`.
    pub fn variable(&self) -> String {
        format!("TWOSTEP_{}", self.key.to_uppercase())
    }

    /// The tunable with this key.
    pub fn named(key: &str) -> Option<&'static Tunable> {
        TUNABLES.iter().find(|tunable| tunable.key == key)
    }

    /// Its default as text. Empty if there is none.
    pub fn default_text(&self) -> String {
        (self.show)(&NodeOptions::default())
    }
}

impl NodeOptions {
    /// The value of `lanes` that its text calls `auto`.
    pub const LANES_AUTO: usize = Lanes::AUTO;

    /// `lanes`, or what `auto` means for this thread. Its affinity and its CPU quota count.
    pub(crate) fn lane_count(&self) -> usize {
        if self.lanes != Self::LANES_AUTO {
            return self.lanes;
        }
        lanes_for(std::thread::available_parallelism().map_or(1, usize::from))
    }

    /// The options that the replica uses.
    pub fn tuning(&self) -> Tuning {
        let usual = Tuning::default();
        let fixed = (self.t0_ms > 0).then_some(Duration::from_millis(self.t0_ms));
        Tuning {
            t0: fixed.unwrap_or(usual.t0),
            measures_t0: fixed.is_none(),
            sends_shards: true,
            in_flight_max: self.in_flight,
            waiting_bundles_max: self.waiting_bundles,
            waiting_bytes_max: self.waiting_bytes,
            tentative: false,
            snapshots_may_differ: false,
            read_lease: None,
            log_decrees_max: self.log_decrees,
            log_bytes_max: self.log_bytes,
        }
    }

    /// Those that can change while the node runs.
    pub fn leader_limits(&self) -> LeaderLimits {
        LeaderLimits {
            in_flight_max: self.in_flight,
            waiting_bundles_max: self.waiting_bundles,
            waiting_bytes_max: self.waiting_bytes,
        }
    }

    /// How the node's loops wait for work.
    pub(crate) fn idle(&self) -> Idle {
        Idle {
            spin_us: u32::try_from(self.spin_us).unwrap_or(u32::MAX),
            busy_poll: self.busy_poll,
        }
    }

    /// Checks the bounds, some of them against the limits of the cluster. An error says what to do.
    pub fn check(&self, limits: &Limits) -> Result<(), String> {
        let window = usize::try_from(limits.window).unwrap_or(usize::MAX);
        let bodies = window.saturating_mul(limits.body_bytes_max as usize);
        let body = limits.body_bytes_max as usize;
        if self.t0_ms > 0 {
            within("t0_ms", self.t0_ms, 5, 3_600_000)?;
        }
        within("in_flight", self.in_flight, 1, limits.window)?;
        within("waiting_bundles", self.waiting_bundles, 1, 1 << 24)?;
        within("waiting_bytes", self.waiting_bytes, body, 1 << 40)?;
        within("log_decrees", self.log_decrees, window, 1 << 30)?;
        within("log_bytes", self.log_bytes, body, 1 << 44)?;
        within("spin_us", self.spin_us, 0, 10_000)?;
        within("lanes", self.lane_count(), 1, LANES_MAX).map_err(|what| what + ", or `auto`")?;
        within(
            "journal_segment_bytes",
            self.journal_segment_bytes,
            SEGMENT_BYTES_MIN,
            SEGMENT_BYTES_MAX / 4,
        )?;
        within(
            "state_cache_bytes",
            self.state_cache_bytes,
            1 << 20,
            1 << 40,
        )?;
        self.check_quota(limits)?;
        if self.state == StateForm::Disk && self.state_machine != StateMachineKind::KeyValue {
            return Err(
                "state = disk: only the key-value store can keep its state on disk".to_owned(),
            );
        }
        if self.disk_faults != StartFaults::default() && !self.faults {
            return Err("disk_faults: only with faults = true, for tests".to_owned());
        }
        if self.clock_offset_ms != 0 && !self.faults {
            return Err("clock_offset_ms: only with faults = true, for tests".to_owned());
        }
        if self.pool_bytes < bodies {
            return Err(format!(
                "pool_bytes = {} is below {bodies}, the {window} open decrees times the largest body of {body} bytes; \
                 raise it, or make a cluster with a smaller window. To save memory, set memory_bytes in its place",
                self.pool_bytes
            ));
        }
        Ok(())
    }
}

impl NodeOptions {
    /// The most that the journal needs between snapshots. Bytes.
    pub fn journal_bytes_max(&self, limits: &Limits) -> u64 {
        let segment =
            journal_room::segment_bytes(self.journal_segment_bytes, self.journal_quota_bytes);
        journal_room::bytes_max(limits, segment)
    }

    /// Without room for what piles up between snapshots, a journal would fill up for ever.
    pub(crate) fn check_quota(&self, limits: &Limits) -> Result<(), String> {
        let quota = self.journal_quota_bytes;
        let segment = journal_room::segment_bytes(self.journal_segment_bytes, quota);
        let needed = |limits: &Limits| journal_room::bytes_max(limits, segment);
        if quota == 0 || needed(limits) <= quota {
            return Ok(());
        }
        let advice = if needed(&journal_room::fit(*limits, quota, segment)) <= quota {
            format!(
                ", or make a cluster for it with `twostep testnet --journal-quota-bytes {quota}`"
            )
        } else {
            String::new()
        };
        // Segments may be longer with a higher quota, so this one is enough in any case.
        let enough = journal_room::bytes_max(limits, self.journal_segment_bytes);
        Err(format!(
            "journal_quota_bytes = {quota} is below {enough}, the most that the journal needs between snapshots; raise it{advice}"
        ))
    }
}

/// From four cores on, the order loop and the execution loop have a core each.
fn lanes_for(cores: usize) -> usize {
    cores.saturating_sub(2).clamp(cores.min(2), AUTO_LANES_MAX)
}

fn within<T: PartialOrd + Display + Copy>(
    key: &str,
    value: T,
    least: T,
    most: T,
) -> Result<(), String> {
    if value < least || value > most {
        return Err(format!("{key} = {value}: expected {least} to {most}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn auto_lanes_follow_the_cores() {
        let (mut options, lanes) = (NodeOptions::default(), Tunable::named("lanes").unwrap());
        (lanes.set)(&mut options, "auto").unwrap();
        assert_eq!((lanes.show)(&options), "auto");
        assert!(
            (lanes.set)(&mut options, "many")
                .unwrap_err()
                .contains("`auto`")
        );
        let confined = std::thread::spawn(move || {
            twostep_net::pin(rustix::thread::sched_getcpu()).unwrap();
            options.lane_count()
        });
        assert_eq!(confined.join().unwrap(), 1);
        assert_eq!([1, 2, 3, 4, 8, 96].map(lanes_for), [1, 2, 2, 2, 6, 16]);
    }

    #[test]
    fn every_default_reads_back_and_passes_the_check() {
        let mut options = NodeOptions::default();
        for tunable in TUNABLES {
            let text = tunable.default_text();
            if !text.is_empty() {
                (tunable.set)(&mut options, &text)
                    .unwrap_or_else(|error| panic!("{}: {error}", tunable.key));
            }
        }
        assert_eq!(options, NodeOptions::default());
        options.check(&Limits::default()).unwrap();
        // One default for library and command.
        assert_eq!(options.tuning(), Tuning::default());
    }

    #[test]
    fn only_the_key_value_store_can_keep_its_state_on_disk() {
        let mut options = NodeOptions {
            state: StateForm::read("disk").unwrap(),
            ..NodeOptions::default()
        };
        options.check(&Limits::default()).unwrap();
        options.state_machine = StateMachineKind::Null;
        let why = options.check(&Limits::default()).unwrap_err();
        assert!(
            why.starts_with("state = disk: only the key-value store"),
            "{why}"
        );
        let why = StateForm::read("tape").unwrap_err();
        assert_eq!(why, "expected memory or disk, found \"tape\"");
    }

    #[test]
    fn disk_faults_have_names_and_need_the_option_faults() {
        let faults = StartFaults::read("lose-unsynced, told-early").unwrap();
        assert_eq!(faults.show(), "lose-unsynced,told-early");
        assert_eq!(StartFaults::read(&faults.show()), Ok(faults));
        let why = StartFaults::read("lose").unwrap_err();
        assert!(why.starts_with("expected some of lose-unsynced,"), "{why}");
        let mut options = NodeOptions {
            disk_faults: faults,
            ..NodeOptions::default()
        };
        let why = options.check(&Limits::default()).unwrap_err();
        assert!(why.contains("only with faults = true"), "{why}");
        options.faults = true;
        options.check(&Limits::default()).unwrap();
    }

    #[test]
    fn a_quota_that_the_cluster_can_exceed_is_refused_with_a_way_out() {
        let mut options = NodeOptions {
            journal_quota_bytes: 100_000_000,
            ..NodeOptions::default()
        };
        let (limits, quota) = (Limits::default(), options.journal_quota_bytes);
        let why = options.check(&limits).unwrap_err();
        assert!(why.starts_with("journal_quota_bytes = 100000000 is below "));
        assert!(why.contains("`twostep testnet --journal-quota-bytes 100000000`"));
        let segment = journal_room::segment_bytes(options.journal_segment_bytes, quota);
        let fitted = journal_room::fit(limits, quota, segment);
        options.check(&fitted).unwrap();
        options.journal_quota_bytes = 10_000_000;
        let why = options.check(&limits).unwrap_err();
        assert!(why.ends_with("; raise it"), "{why}");
        let enough = why.split_once(" is below ").unwrap().1;
        options.journal_quota_bytes = enough.split_once(',').unwrap().0.parse().unwrap();
        options.check(&limits).unwrap();
    }

    #[test]
    fn key_flag_and_variable_have_one_definition() {
        let t0 = Tunable::named("t0_ms").unwrap();
        assert_eq!(
            (t0.flag().as_str(), t0.variable().as_str()),
            ("t0-ms", "TWOSTEP_T0_MS")
        );
        let mut options = NodeOptions::default();
        (t0.set)(&mut options, "250").unwrap();
        assert_eq!(options.t0_ms, 250);
        assert_eq!(
            (t0.set)(&mut options, "soon").unwrap_err(),
            "expected a whole number, found \"soon\""
        );
    }

    #[test]
    fn a_value_out_of_bounds_is_refused_with_its_key() {
        let check = |options: &NodeOptions| options.check(&Limits::default()).unwrap_err();
        let options = NodeOptions {
            in_flight: 0,
            ..NodeOptions::default()
        };
        assert_eq!(check(&options), "in_flight = 0: expected 1 to 256");
        let options = NodeOptions {
            pool_bytes: 1 << 20,
            ..NodeOptions::default()
        };
        assert!(
            check(&options)
                .starts_with("pool_bytes = 1048576 is below 268435456, the 256 open decrees")
        );
    }
}
