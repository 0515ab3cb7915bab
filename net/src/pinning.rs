//! Pins a loop to a core, and keeps the threads that it starts away from that pin.

use std::cell::Cell;
use std::io;
use std::thread::{self, JoinHandle};

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

thread_local! {
    /// The cores that this thread had before it was pinned.
    static UNPINNED: Cell<Option<CpuSet>> = const { Cell::new(None) };
}

pub(crate) fn pin(core: usize) -> io::Result<()> {
    if core >= CpuSet::MAX_CPU {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    let before = UNPINNED.get().map_or_else(|| sched_getaffinity(None), Ok)?;
    let mut cores = CpuSet::new();
    cores.set(core);
    sched_setaffinity(None, &cores)?;
    UNPINNED.set(Some(before));
    Ok(())
}

/// Starts a thread that does not inherit the pin of the calling one.
pub fn spawn_thread<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    let cores = UNPINNED.get();
    thread::Builder::new().name(name.to_owned()).spawn(move || {
        if let Some(cores) = cores {
            // If these cores are gone, the thread shares the pinned one.
            let _ = sched_setaffinity(None, &cores);
        }
        work()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs two cores"]
    fn a_thread_of_a_pinned_loop_has_all_cores() {
        let cores = || sched_getaffinity(None).unwrap();
        let all = cores();
        assert!(all.count() > 1, "with one core, pinning changes nothing");
        let core = (0..CpuSet::MAX_CPU).find(|core| all.is_set(*core)).unwrap();
        let pinned = thread::spawn(move || {
            pin(core).and_then(|()| pin(core)).unwrap();
            (
                cores().count(),
                spawn_thread("beside", cores).unwrap().join().unwrap(),
            )
        });
        assert_eq!(pinned.join().unwrap(), (1, all));
    }
}
