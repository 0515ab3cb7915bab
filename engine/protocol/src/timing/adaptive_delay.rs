//! Decides whether it pays to wait for something that usually comes soon. Only programs of earlier
//! releases use it.
//!
//! After a wait that paid off, the next time waits, too. After a wait that timed out, the next 64
//! times do not wait, then the next 128, and so on up to 4,096. Each wait that pays off shortens
//! this pause by one. So something that never comes, or fails once in a few dozen times, is rarely
//! waited for.

/// The pause after the first time-out.
const PAUSE_MIN: u32 = 64;
/// The pause after many time-outs in a row.
const PAUSE_MAX: u32 = 4096;

#[derive(Debug, Default)]
pub struct AdaptiveDelay {
    /// How many more times do not wait.
    left: u32,
    /// The length of the last pause, less the waits that paid off since.
    pause: u32,
}

impl AdaptiveDelay {
    /// Whether to wait this time.
    pub fn waits(&mut self) -> bool {
        let waits = self.left == 0;
        self.left = self.left.saturating_sub(1);
        waits
    }

    /// The wait paid off.
    pub fn on_success(&mut self) {
        self.pause = self.pause.saturating_sub(1);
    }

    pub fn on_timeout(&mut self) {
        self.pause = (self.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
        self.left = self.pause;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many times do not wait before the next one does.
    fn pause_of(delay: &mut AdaptiveDelay) -> usize {
        (0..).take_while(|_| !delay.waits()).count()
    }

    #[test]
    fn pauses_grow_while_nothing_comes() {
        let mut delay = AdaptiveDelay::default();
        let mut pauses = Vec::new();
        for _ in 0..9 {
            pauses.push(pause_of(&mut delay));
            delay.on_timeout();
        }
        assert_eq!(pauses, [0, 64, 128, 256, 512, 1024, 2048, 4096, 4096]);
        (0..PAUSE_MAX).for_each(|_| delay.on_success());
        delay.on_timeout();
        assert_eq!(pause_of(&mut delay), 64);
    }

    #[test]
    fn one_timeout_in_twenty_waits_makes_waits_rare() {
        let mut delay = AdaptiveDelay::default();
        let mut waits = 0;
        for _ in 0..20_000 {
            if delay.waits() {
                waits += 1;
                match waits % 20 {
                    0 => delay.on_timeout(),
                    _ => delay.on_success(),
                }
            }
        }
        assert!(waits < 400, "{waits}");
    }

    #[test]
    fn every_time_waits_while_all_waits_pay_off() {
        let mut delay = AdaptiveDelay::default();
        for _ in 0..10_000 {
            assert!(delay.waits());
            delay.on_success();
        }
    }
}
