//! `bench --identities` and `--producers`: many signing clients, each with links of its own.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use twostep_bench::LoadConfig;
use twostep_engine::node::raise_descriptor_limit;
use twostep_net::Transport;

use super::load::of_client;

/// The most clients of one load.
pub const IDENTITIES_MAX: i64 = 2000;

/// The load of `first` for each of `count` clients, which share its rate. `folder` is that of the first
/// one, and the others have the following numbers.
pub fn configs(
    first: &LoadConfig,
    folder: &Path,
    flag: &str,
    count: u16,
) -> Result<Vec<LoadConfig>> {
    raise_descriptor_limit();
    if first.tuning.carrier.transport != Transport::Tcp {
        bail!("{flag} needs a cluster with --transport tcp");
    }
    if first.rate.is_some_and(|rate| rate < u64::from(count)) {
        bail!("{flag} {count} needs a rate of at least {count} calls per second");
    }
    let config = |place: u16| {
        let own = of_client(&following(folder, flag, place)?).with_context(|| {
            format!("{flag} {count} needs as many client directories (`twostep testnet --clients`)")
        })?;
        let mut config = first.clone();
        config.setup = own.setup;
        config.setup.tuning = first.setup.tuning;
        let share = |rate| (rate + u64::from(place)) / u64::from(count);
        config.rate = first.rate.map(share);
        Ok(config)
    };
    (0..count).map(config).collect()
}

/// The folder `client-(K + places)` beside the folder `client-K`.
fn following(folder: &Path, flag: &str, places: u16) -> Result<PathBuf> {
    let folder = std::path::absolute(folder)?;
    let name = folder.file_name().and_then(|name| name.to_str());
    let number = name.and_then(|name| name.strip_prefix("client-")?.parse::<u32>().ok());
    let Some(number) = number else {
        bail!(
            "{flag} needs a directory that is named client-K, not {}",
            folder.display()
        );
    };
    let number = u64::from(number) + u64::from(places);
    Ok(folder.with_file_name(format!("client-{number}")))
}
