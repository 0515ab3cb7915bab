//! Five uneven regions, as between data centres of one cloud: two in North America, one each in
//! Europe, East Asia and South America.
//!
//! Hosts are spread over them in turns: host 5 is in the region of host 0.

use std::time::Duration;

/// From region to region, one way. Milliseconds.
const DELAYS_MS: [[f64; 5]; 5] = [
    [0.5, 31.0, 34.0, 73.0, 58.0],
    [31.0, 0.5, 65.0, 49.0, 88.0],
    [34.0, 65.0, 0.5, 105.0, 90.0],
    [73.0, 49.0, 105.0, 0.5, 128.0],
    [58.0, 88.0, 90.0, 128.0, 0.5],
];

/// The longest delay between two regions.
pub const DELAY_MAX: Duration = Duration::from_millis(128);

/// How long a message takes from one host to another.
pub fn delay(from: usize, to: usize) -> Duration {
    let regions = DELAYS_MS.len();
    Duration::from_secs_f64(DELAYS_MS[from % regions][to % regions] / 1000.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_directions_take_equally_long_and_none_longer_than_the_longest() {
        let hosts = DELAYS_MS.len();
        let pairs = (0..hosts).flat_map(|from| (0..hosts).map(move |to| (from, to)));
        assert!(
            pairs
                .clone()
                .all(|(from, to)| delay(from, to) == delay(to, from + hosts))
        );
        assert_eq!(
            pairs.map(|(from, to)| delay(from, to)).max(),
            Some(DELAY_MAX)
        );
    }
}
