//! The clocks, the randomness and the threads of a node: those of the machine, or simulated ones.
//!
//! A node takes all three from here, and its files from [`crate::disk`]. So the simulator runs the
//! code that users run. It [enters](enter) its own platform before it calls a node, as a runtime
//! does with its tasks. No other thread is affected.

#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "this is where a host gets its clocks and threads"
)]

mod background;
mod simulated;

use std::time::{Duration, Instant, SystemTime};

/// For work that has no simulated form, because it uses sockets.
pub(crate) use twostep_net::__private::spawn_thread;

pub(crate) use self::background::{Background, Worker};
use self::simulated::current;
pub use self::simulated::{Entered, Next, Platform, Task, enter};

#[inline]
pub(crate) fn now() -> Instant {
    current().map_or_else(Instant::now, |platform| platform.now())
}

#[inline]
pub(crate) fn since(earlier: Instant) -> Duration {
    now().saturating_duration_since(earlier)
}

pub fn wall_clock() -> SystemTime {
    current().map_or_else(SystemTime::now, |platform| platform.wall_clock())
}

/// Fills `bytes` so that nobody can guess them.
pub(crate) fn fill_random(bytes: &mut [u8]) -> Result<(), getrandom::Error> {
    match current() {
        Some(platform) => {
            platform.fill_random(bytes);
            Ok(())
        }
        None => getrandom::fill(bytes),
    }
}

/// Calls `block`, which waits for background work until `is_ready`, or gives up. A simulated node has
/// no thread that could block, so its background work runs in place of that call. Hold no lock that
/// this work needs.
pub(crate) fn wait_until(mut is_ready: impl FnMut() -> bool, block: impl FnOnce()) {
    match current() {
        Some(platform) => platform.run_until(&mut is_ready),
        None => block(),
    }
}

/// Waits for the next item that background work sends. None if that has ended.
#[cfg(feature = "store")]
pub(crate) fn receive<T>(receiver: &std::sync::mpsc::Receiver<T>) -> Option<T> {
    let Some(platform) = current() else {
        return receiver.recv().ok();
    };
    let mut item = None;
    platform.run_until(&mut || {
        item = item.take().or_else(|| receiver.try_recv().ok());
        item.is_some()
    });
    item
}
