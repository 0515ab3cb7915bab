//! What a node does for its supervisor.
//!
//! | event | the node |
//! |---|---|
//! | SIGTERM | lets another node lead if it leads, then ends |
//! | SIGINT | ends without a hand-over |
//! | SIGHUP | reads its configuration again, and logs what that changed |
//! | systemd started it | reports that it runs, and feeds the watchdog while its loops answer |

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use sd_notify::NotifyState;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use tracing::{info, warn};

use super::log::{LogFilter, parse_filter};
use crate::node::observe::control::{self, Request};
use crate::node::observe::status::NodeStatus;
use crate::node::setup::config::Override;
use crate::node::setup::later_options::{LATER_TUNABLES, LaterOptions};
use crate::node::setup::tunables::{NodeOptions, TUNABLES};
use crate::node::{NodeConfig, Stopper};

const RELOADABLE: [&str; 4] = [
    "log_filter",
    "in_flight",
    "waiting_bundles",
    "waiting_bytes",
];
const PATIENCE: Duration = Duration::from_secs(2);
/// A hand-over may take this many units of the node's time-outs.
const HAND_OVER_T0S: u32 = 16;
const ASK_EVERY: Duration = Duration::from_millis(5);

/// Where the options of a running node come from, and which ones it uses.
pub struct Reload {
    pub path: PathBuf,
    pub overrides: Vec<Override>,
    pub running: NodeOptions,
    pub later: LaterOptions,
    pub filter: LogFilter,
}

impl Reload {
    /// After an error nothing has changed.
    fn run(&mut self) -> Result<String> {
        let NodeConfig {
            options,
            folder,
            later,
            ..
        } = NodeConfig::load(&self.path, &self.overrides)?;
        let filter = parse_filter(&options.log_filter)?;
        control::ask(&folder, &Request::Limits(options.leader_limits()), PATIENCE)?;
        if let Some(running) = &self.filter {
            running.reload(filter)?;
        }
        let mut changes = Vec::new();
        for tunable in TUNABLES {
            let (key, old, new) = (
                tunable.key,
                (tunable.show)(&self.running),
                (tunable.show)(&options),
            );
            if old == new {
                continue;
            }
            if RELOADABLE.contains(&key) && (tunable.set)(&mut self.running, &new).is_ok() {
                changes.push(format!("{key} = {new} from now on"));
            } else {
                changes.push(format!("{key} = {new} needs a restart"));
            }
        }
        for tunable in LATER_TUNABLES {
            let new = tunable.value(later);
            if new != tunable.value(self.later) {
                changes.push(format!("{} = {new} needs a restart", tunable.key));
            }
        }
        if changes.is_empty() {
            return Ok("no option has changed; flags and variables override the file".to_owned());
        }
        Ok(changes.join("; "))
    }
}

/// The signals of a node that still starts: SIGHUP waits, and the others end it at once. The first
/// process of a container would ignore them otherwise.
pub struct EarlySignals {
    signals: Signals,
    is_starting: Arc<AtomicBool>,
}

impl EarlySignals {
    pub fn take() -> Result<EarlySignals> {
        let is_starting = Arc::new(AtomicBool::new(true));
        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register_conditional_shutdown(
                signal,
                128 + signal,
                Arc::clone(&is_starting),
            )?;
        }
        let signals = Signals::new([SIGHUP, SIGINT, SIGTERM]).context("cannot handle signals")?;
        Ok(EarlySignals {
            signals,
            is_starting,
        })
    }
}

/// Serves signals and systemd until the process ends.
pub fn serve(
    mut early: EarlySignals,
    folder: PathBuf,
    mut reload: Reload,
    stopper: Stopper,
) -> Result<()> {
    early.is_starting.store(false, Ordering::SeqCst);
    if std::env::var_os("NOTIFY_SOCKET").is_some() {
        let folder = folder.clone();
        thread::Builder::new()
            .name("systemd".to_owned())
            .spawn(move || report(&folder))?;
    }
    thread::Builder::new().name("signals".to_owned()).spawn(move || {
        for signal in early.signals.forever() {
            match signal {
                SIGHUP => match reload.run() {
                    Ok(changes) => warn!("SIGHUP: {changes}"),
                    Err(error) => warn!("SIGHUP: the old options stay: {error:#}"),
                },
                SIGTERM => {
                    info!("SIGTERM: ending");
                    drop(sd_notify::notify(&[NotifyState::Stopping]));
                    if let Err(error) = hand_over(&folder) {
                        warn!("no hand-over, so the others must notice that this node is gone: {error:#}");
                    }
                    stopper.stop();
                }
                _ => {
                    info!("SIGINT: ending");
                    stopper.stop();
                }
            }
        }
    })?;
    Ok(())
}

/// `READY` does not wait for a quorum: systemd would end the first nodes of a cluster that starts.
fn report(folder: &Path) {
    let every = sd_notify::watchdog_enabled().map_or(PATIENCE, |time| PATIENCE.min(time / 3));
    loop {
        if let Ok((status, waits)) = control::health(folder, PATIENCE) {
            let line = waits
                .or_else(|| status.why_not_serving())
                .unwrap_or_else(|| "ready".to_owned());
            drop(sd_notify::notify(&[
                NotifyState::Ready,
                NotifyState::Watchdog,
                NotifyState::Status(&line),
            ]));
        }
        thread::sleep(every);
    }
}

/// Returns once another node leads.
fn hand_over(folder: &Path) -> Result<()> {
    let ask = || control::status(folder, false, PATIENCE);
    let status = ask()?;
    if status.leader != status.node || !status.orders {
        return Ok(());
    }
    let node = successor(&status).context("no other proposer takes part")?;
    control::ask(folder, &Request::Lead { node }, PATIENCE)?;
    let t0 = Duration::from_secs_f64(status.t0_ms / 1e3);
    let until = Instant::now() + t0 * HAND_OVER_T0S;
    loop {
        let now = ask()?;
        if now.leader != status.node {
            info!("node {} leads now", now.leader);
            // Clients must learn that, and the new leader may need the bodies of the last proposals.
            thread::sleep(t0 / 4);
            return Ok(());
        }
        let is_possible = successor(&now).is_some() && Instant::now() < until;
        anyhow::ensure!(is_possible, "node {node} did not take over");
        thread::sleep(ASK_EVERY);
    }
}

/// The next proposer in turn that takes part.
fn successor(status: &NodeStatus) -> Option<u16> {
    let proposers = status
        .peers
        .iter()
        .filter(|peer| peer.up && peer.roles.contains("proposer"));
    proposers
        .map(|peer| peer.node)
        .filter(|node| status.missing.iter().all(|missing| missing.node != *node))
        .min_by_key(|node| node.wrapping_sub(status.node))
}
