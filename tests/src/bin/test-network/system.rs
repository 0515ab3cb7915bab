//! What can be measured, and its figures.

use std::error::Error;
use std::fmt;
use std::path::Path;
use std::process::Command;

use twostep_tests::test_network::TestNetwork;

pub type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

pub trait System {
    fn name(&self) -> &str;

    /// What an acknowledgement promises.
    fn durability(&self) -> &str;

    /// Makes the folders `node-K` of a new cluster. Returns their number.
    fn create(&self, folder: &Path) -> Result<usize>;

    /// A node on the host with its number.
    fn node(&self, network: &TestNetwork, folder: &Path, node: usize) -> Command;

    /// Waits until the cluster serves, then makes the load on `host`.
    fn load(&self, network: &TestNetwork, folder: &Path, host: usize) -> Result<Measured>;
}

pub struct Measured {
    pub operations: u64,
    pub speed: Speed,
    /// What went wrong, in words.
    pub failures: String,
}

/// A part of a whole, in percent.
pub fn percent(part: u64, whole: u64) -> String {
    format!("{:.1} %", part as f64 * 100.0 / whole.max(1) as f64)
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Speed {
    pub ops_per_s: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
}

impl Speed {
    /// The median of each figure. There must be one at least.
    pub fn median(all: &[Speed]) -> Speed {
        let median = |figure: fn(&Speed) -> f64| {
            let mut figures: Vec<f64> = all.iter().map(figure).collect();
            figures.sort_by(f64::total_cmp);
            f64::midpoint(figures[(figures.len() - 1) / 2], figures[figures.len() / 2])
        };
        Speed {
            ops_per_s: median(|speed| speed.ops_per_s),
            p50_ms: median(|speed| speed.p50_ms),
            p99_ms: median(|speed| speed.p99_ms),
        }
    }
}

impl fmt::Display for Speed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Speed {
            ops_per_s,
            p50_ms,
            p99_ms,
        } = self;
        write!(
            f,
            "{ops_per_s:.0} ops/s, p50 {p50_ms:.1} ms, p99 {p99_ms:.1} ms"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_takes_each_figure_alone() {
        let speed = |ops_per_s, p50_ms, p99_ms| Speed {
            ops_per_s,
            p50_ms,
            p99_ms,
        };
        let all = [speed(1.0, 20.0, 30.0), speed(3.0, 10.0, 50.0)];
        assert_eq!(Speed::median(&all), speed(2.0, 15.0, 40.0));
        assert_eq!(Speed::median(&all[..1]), all[0]);
    }
}
