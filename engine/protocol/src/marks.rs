//! Coverage marks tie a regression test to the branch that mends its fault.
//!
//! The branch reports its name where it changes the outcome, and the test demands that name. If the
//! test's run drifts away from the branch, the test fails. No rule reads a mark, so marks alter no trace.

use std::cell::RefCell;
use std::collections::BTreeMap;

thread_local! {
    /// A simulated cluster runs on the thread of its test. Outside tests, nobody records.
    static RECORDING: RefCell<Option<Marks>> = const { RefCell::new(None) };
}

/// How often each mark was reported.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Marks(BTreeMap<&'static str, u64>);

impl Marks {
    pub fn times(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }
}

/// Reports that a fix has changed the outcome.
#[cold]
pub fn mark(name: &'static str) {
    RECORDING.with_borrow_mut(|recording| {
        if let Some(Marks(times)) = recording {
            *times.entry(name).or_default() += 1;
        }
    });
}

/// Like [`mark`], where only a computation shows that the fix matters. It runs only while a test
/// records, so it must change nothing.
#[inline]
pub fn mark_if(name: &'static str, changes_outcome: impl FnOnce() -> bool) {
    if RECORDING.with_borrow(Option::is_some) && changes_outcome() {
        mark(name);
    }
}

/// Runs `work`, and counts the marks that it reports on this thread. An enclosing recording counts them, too.
pub fn record_marks<T>(work: impl FnOnce() -> T) -> (T, Marks) {
    let outer = RECORDING.replace(Some(Marks::default()));
    let result = work();
    let marks = RECORDING.take().expect("the recording has begun");
    RECORDING.set(outer.map(|Marks(mut outer)| {
        for (name, times) in &marks.0 {
            *outer.entry(name).or_default() += times;
        }
        Marks(outer)
    }));
    (result, marks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_marks_within_a_recording_count() {
        mark("before");
        mark_if("before", || unreachable!("nobody records"));
        let ((), marks) = record_marks(|| {
            assert_eq!(record_marks(|| mark("twice")).1.times("twice"), 1);
            mark_if("twice", || true);
            mark_if("never", || false);
        });
        assert_eq!(marks, Marks(BTreeMap::from([("twice", 2)])));
        assert_eq!(record_marks(|| ()).1, Marks::default());
    }
}
