//! Tells an algorithm of the wrong complexity by its processor time, which other programs do not
//! prolong.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The result of `work`, and the processor time that this thread spent on it.
pub fn with_cpu_time<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let spent = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap();
    let before = spent();
    let result = work();
    (result, spent() - before)
}
