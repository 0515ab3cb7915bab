//! Tells how far the copy or the check of a backup has come.

use std::ops::Range;
use std::sync::Arc;

/// At least this much of the order lies between two reports.
const QUIET_BYTES: u64 = 100 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Portion {
    State,
    Order,
}

type Tell = dyn Fn(Portion, usize) + Send + Sync;

/// The default tells nobody.
#[derive(Clone, Default)]
pub struct Progress(Option<Arc<Tell>>);

impl Progress {
    /// `tell` gets per cent, and only for large amounts.
    pub fn to(tell: impl Fn(Portion, usize) + Send + Sync + 'static) -> Progress {
        Progress(Some(Arc::new(tell)))
    }

    fn tell(&self, portion: Portion, percent: usize) {
        if let Some(tell) = &self.0 {
            tell(portion, percent);
        }
    }

    pub(crate) fn of_state(&self) -> Box<dyn FnMut(usize) + Send> {
        let progress = self.clone();
        Box::new(move |percent| progress.tell(Portion::State, percent))
    }

    pub(crate) fn of_order(&self, decrees: Range<u64>) -> OrderProgress {
        OrderProgress {
            progress: self.clone(),
            decrees,
            percent: 0,
            untold_bytes: 0,
        }
    }
}

pub(crate) struct OrderProgress {
    progress: Progress,
    decrees: Range<u64>,
    /// That of the last report.
    percent: u64,
    untold_bytes: u64,
}

impl OrderProgress {
    /// These further bytes have brought the work to the decree `next`.
    pub fn advance(&mut self, next: u64, bytes: u64) {
        let Range { start, end } = self.decrees;
        let done = next.saturating_sub(start).saturating_mul(100);
        let percent = done / end.saturating_sub(start).max(1);
        self.untold_bytes += bytes;
        if percent > self.percent && self.untold_bytes >= QUIET_BYTES {
            self.percent = percent;
            self.untold_bytes = 0;
            let percent = usize::try_from(percent).unwrap_or(usize::MAX).min(100);
            self.progress.tell(Portion::Order, percent);
        }
    }
}
