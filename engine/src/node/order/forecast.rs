//! Predicts when the disk will be full.
//!
//! Under steady retention, the free space is a sawtooth: files grow slowly and are deleted whole.
//! Only the minima show the trend. So the forecast splits the last three hours into three spans,
//! and takes the minimum of each. The disk is filling if the minimum falls twice. The rate is the
//! smaller fall, so one large file raises no alarm.
//!
//! A tooth that lasts longer than a span looks like growth. But such a tooth is slow: the forecast
//! drops below six hours only if the disk has no space for six of them.

use std::collections::VecDeque;
use std::time::Duration;

const SLOT_SECONDS: u64 = 10;
const SLOTS_MAX: usize = 3 * 360;

#[derive(Default)]
pub(super) struct Forecast {
    present: Option<Slot>,
    /// The minimum spare bytes of each earlier slot.
    lows: VecDeque<u64>,
    lasts_seconds: Option<u64>,
}

struct Slot {
    number: u64,
    spare_bytes_min: u64,
}

impl Forecast {
    /// Takes a sample. Returns the seconds until no spare byte is left, if the disk is filling.
    pub fn add(&mut self, uptime: Duration, spare_bytes: u64) -> Option<u64> {
        if spare_bytes == 0 {
            // The operator must free space now, which makes the old samples meaningless.
            *self = Forecast::default();
            return Some(0);
        }
        let slot = uptime.as_secs() / SLOT_SECONDS;
        if let Some(ended) = self.present.take_if(|present| present.number != slot) {
            if self.lows.len() == SLOTS_MAX {
                self.lows.pop_front();
            }
            self.lows.push_back(ended.spare_bytes_min);
            self.lasts_seconds = extrapolate(self.lows.make_contiguous());
        }
        let present = self.present.get_or_insert(Slot {
            number: slot,
            spare_bytes_min: spare_bytes,
        });
        present.spare_bytes_min = spare_bytes.min(present.spare_bytes_min);
        self.lasts_seconds
    }
}

fn extrapolate(slots: &[u64]) -> Option<u64> {
    let span = Some(slots.len() / 3).filter(|slots| *slots > 0)?;
    let mut lows = slots.rchunks(span).filter_map(|it| it.iter().min());
    let new = *lows.next()?;
    let middle = *lows.next()?;
    let old = *lows.next()?;
    let fall = old.checked_sub(middle)?.min(middle.checked_sub(new)?);
    slots
        .last()?
        .saturating_mul(span as u64 * SLOT_SECONDS)
        .checked_div(fall)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3600;
    const GB: u64 = 1_000_000_000;

    /// The forecast at each second of eight hours.
    fn forecasts(spare_bytes: impl Fn(u64) -> u64) -> Vec<Option<u64>> {
        let mut forecast = Forecast::default();
        Vec::from_iter(
            (0..8 * HOUR).map(|at| forecast.add(Duration::from_secs(at), spare_bytes(at))),
        )
    }

    fn tooth(at: u64, period: u64) -> u64 {
        at % period * GB / period
    }

    #[test]
    fn growth_shows_hours_ahead_also_beneath_a_sawtooth() {
        let all = forecasts(|at| 101 * GB - at * 10 * GB / HOUR - tooth(at, 170));
        for (at, lasts) in (0..).zip(all).skip(3600) {
            let left = 10 * HOUR - at;
            assert!(lasts.unwrap().abs_diff(left) < left / 5, "{at}: {lasts:?}");
        }
    }

    #[test]
    fn a_steady_sawtooth_predicts_no_full_disk() {
        for period in [7, 170, 1100, 3500] {
            let all = forecasts(|at| 2 * GB - tooth(at, period));
            let settled = all
                .into_iter()
                .skip(3 * usize::try_from(period).unwrap() + 30);
            assert_eq!(
                settled.flatten().find(|lasts| *lasts < 24 * HOUR),
                None,
                "{period}"
            );
        }
    }

    #[test]
    fn one_large_file_predicts_nothing_and_a_full_disk_lasts_no_time() {
        let all = forecasts(|at| if at < 4 * HOUR { 100 * GB } else { GB });
        assert!(all.iter().all(Option::is_none));
        assert_eq!(forecasts(|_| 0)[0], Some(0));
    }
}
