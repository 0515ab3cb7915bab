//! Keeps the bodies of a window within the memory of a node (protocol.md section 3, *Spacing*).
//!
//! An acceptor holds each body until a checkpoint covers it, and a leader cannot split a bundle. So
//! a large body takes the place of several decrees: NOOPs follow it, in the same packet and sync.

#[derive(Debug, Default)]
pub(super) struct Spacing {
    /// The share of one decree. None if a window of the largest bodies fits.
    decree_bytes: Option<usize>,
    /// What the last bodies had beyond their shares.
    excess: usize,
}

impl Spacing {
    pub fn new(window_bytes: Option<usize>, window: u64) -> Spacing {
        let window = usize::try_from(window).unwrap_or(usize::MAX);
        Spacing {
            decree_bytes: window_bytes.map(|bytes| (bytes / window).max(1)),
            excess: 0,
        }
    }

    pub fn on_proposed(&mut self, bytes: usize) {
        if let Some(share) = self.decree_bytes {
            self.excess = (self.excess + bytes).saturating_sub(share);
        }
    }

    /// Whether the next decree must be a NOOP.
    pub fn is_due(&self) -> bool {
        self.decree_bytes.is_some_and(|share| self.excess >= share)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decrees(mut spacing: Spacing, bodies: impl Iterator<Item = usize>) -> Vec<usize> {
        let mut decrees = Vec::new();
        for bytes in bodies {
            spacing.on_proposed(bytes);
            decrees.push(bytes);
            while spacing.is_due() {
                spacing.on_proposed(0);
                decrees.push(0);
            }
        }
        decrees
    }

    #[test]
    fn no_window_exceeds_its_bytes_by_more_than_one_body() {
        let bodies = (0..1000).map(|number| number * 7919 % 1000);
        let decrees = decrees(Spacing::new(Some(1600), 16), bodies);
        let fullest = decrees
            .windows(16)
            .map(|window| window.iter().sum::<usize>())
            .max();
        assert!((1600..1600 + 1000).contains(&fullest.unwrap()));
    }

    #[test]
    fn bodies_that_fit_need_no_noop() {
        for (window_bytes, body) in [(Some(1600), 100), (None, 1 << 20)] {
            assert_eq!(
                decrees(Spacing::new(window_bytes, 16), [body; 40].into_iter()),
                [body; 40]
            );
        }
    }
}
