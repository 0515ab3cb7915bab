//! `bench --producers` and `--order`: loads that are measured up to a follower.

use std::path::Path;

use anyhow::{Result, ensure};
use twostep_bench::__private::{FollowerReport, Payload, run_producers_with, run_with_follower};
use twostep_bench::{LoadConfig, LoadReport, Sample};

use super::identities;
use super::load::time;
use super::stages::Stages;
use crate::numbers::{grouped, grouped_rate};

/// How many operations all producers together have in flight by default.
pub const IN_FLIGHT: usize = 8192;

/// Makes plain calls if there are no `producers`.
pub fn run(
    config: &LoadConfig,
    folder: &Path,
    producers: Option<u16>,
    payload: Payload,
    on_second: &mut dyn FnMut(&Sample),
) -> Result<(LoadReport, Stages, FollowerReport)> {
    let configs = match producers {
        Some(1) => vec![config.clone()],
        Some(count) => identities::configs(config, folder, "--producers", count)?,
        None => {
            let (report, stages, follower) = run_with_follower(config, on_second)?;
            ensure!(
                follower.missing == 0,
                "the follower lacks {} operations",
                grouped(follower.missing)
            );
            return Ok((report, Stages::of_client(stages), follower));
        }
    };
    let (report, follower) = run_producers_with(payload, &configs, on_second)?;
    Ok((report, Stages::default(), follower))
}

pub fn line(follower: &FollowerReport) -> String {
    let rate = grouped_rate(follower.ops_per_s);
    let [p50, p99, max] = [follower.p50_us, follower.p99_us, follower.max_us].map(time);
    format!("from the call to a follower: {rate} ops/s, p50 {p50}, p99 {p99}, at most {max}")
}
