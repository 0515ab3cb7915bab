//! Ctrl-C: the first one asks for an orderly end, the second one ends at once. Both clean up.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

const EXIT_INTERRUPTED: i32 = 130;
/// Signals within this time are one key press: a terminal and a launcher may both send one.
const ONE_PRESS: Duration = Duration::from_millis(300);

/// The signals that end a command. A handler for SIGHUP would undo `nohup`, also for children.
pub fn ending_signals() -> impl Iterator<Item = i32> {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status
        .lines()
        .find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    let hangs_up = ignored.unwrap_or(0) & 1 << (SIGHUP - 1) == 0;
    [SIGINT, SIGTERM]
        .into_iter()
        .chain(hangs_up.then_some(SIGHUP))
}

/// Whether the user wants the end, and what an immediate end has to clean up. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Interrupt {
    raised: Arc<AtomicBool>,
    leftovers: Arc<Mutex<Vec<PathBuf>>>,
}

impl Interrupt {
    /// Handles the signals of this process, even if the launcher ignored them. Only `nohup` has its way.
    pub fn install() -> Result<Interrupt> {
        let interrupt = Interrupt::default();
        let seen = interrupt.clone();
        let mut signals = Signals::new(ending_signals()).context("cannot handle signals")?;
        let watch = move || {
            let mut first = None;
            for _ in signals.forever() {
                let first = *first.get_or_insert_with(Instant::now);
                if seen.is_raised() && first.elapsed() > ONE_PRESS {
                    seen.end_at_once();
                }
                seen.raise();
            }
        };
        thread::Builder::new()
            .name("signals".to_owned())
            .spawn(watch)?;
        Ok(interrupt)
    }

    pub fn raise(&self) {
        self.raised.store(true, Ordering::SeqCst);
    }

    pub fn is_raised(&self) -> bool {
        self.raised.load(Ordering::SeqCst)
    }

    pub fn add_folder(&self, folder: &Path) {
        self.with_leftovers(|leftovers| leftovers.push(folder.to_owned()));
    }

    /// Deletes a folder unless it is kept. A second Ctrl-C waits for this, or it would leave a part.
    pub fn delete_folder(&self, folder: &Path) {
        self.with_leftovers(|leftovers| {
            for one in leftovers.extract_if(.., |one| one == folder) {
                let _ = std::fs::remove_dir_all(one);
            }
        });
    }

    pub fn keep_folder(&self, folder: &Path) {
        self.with_leftovers(|leftovers| leftovers.retain(|one| one != folder));
    }

    fn with_leftovers<T>(&self, with: impl FnOnce(&mut Vec<PathBuf>) -> T) -> T {
        // Clean up even after a panic elsewhere.
        with(
            &mut self
                .leftovers
                .lock()
                .unwrap_or_else(PoisonError::into_inner),
        )
    }

    fn end_at_once(&self) -> ! {
        #[cfg(feature = "lab")]
        twostep_bench::__private::kill_all();
        self.with_leftovers(|leftovers| {
            for folder in leftovers.drain(..) {
                // Dying processes may still write files.
                for _ in 0..20 {
                    if std::fs::remove_dir_all(&folder).is_ok() {
                        break;
                    }
                    thread::sleep(Duration::from_millis(10));
                }
            }
        });
        // The terminal keeps raw mode after this process.
        let _ = crossterm::terminal::disable_raw_mode();
        std::process::exit(EXIT_INTERRUPTED)
    }
}
