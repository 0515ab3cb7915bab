//! The loads that `twostep bench` measures: increments of counters, and puts and reads on many keys.

mod counters;

use std::rc::Rc;

use twostep_engine::client::host::{ClientLoop, OutgoingHook};

use self::counters::Counters;
pub use self::counters::increment;
use crate::config::LoadConfig;
use crate::driver::Driver;
use crate::driver::team::Team;
use crate::driver::workload::Workload;
use crate::keys::{KeySpace, Steps};
use crate::load_error::LoadError;
use crate::report::{LoadReport, Sample};
use crate::stages::ClientStages;

/// Makes the load in the calling thread, which also calls `on_second` once a second.
///
/// # Errors
/// [`LoadError`] if no call could be made. The report has the outcomes of all calls.
pub fn run(config: LoadConfig, on_second: impl FnMut(&Sample)) -> Result<LoadReport, LoadError> {
    run_as(config, None, on_second)
}

/// Makes the load as a client that lies: `hook` sends its messages.
pub fn run_as(
    config: LoadConfig,
    hook: Option<Box<dyn OutgoingHook>>,
    mut on_second: impl FnMut(&Sample),
) -> Result<LoadReport, LoadError> {
    Ok(run_all(vec![config], hook, None, &mut on_second)?.0)
}

/// Makes one load for each of `configs`, all in the calling thread. Each has its own identity and
/// links. With `space` they work on keys that were [filled](fill).
///
/// # Errors
/// As [`run`].
pub fn run_many(
    configs: Vec<LoadConfig>,
    space: Option<KeySpace>,
    mut on_second: impl FnMut(&Sample),
) -> Result<LoadReport, LoadError> {
    Ok(run_all(
        configs,
        None,
        space.map(|space| (space, false)),
        &mut on_second,
    )?
    .0)
}

/// Puts each key once, as fast as it can, and ignores the rate and the ends that `config` names. It
/// gives up if no call commits for `config.drain`: then the report has fewer operations than keys.
///
/// # Errors
/// As [`run`].
pub fn fill(
    mut config: LoadConfig,
    space: KeySpace,
    mut on_second: impl FnMut(&Sample),
) -> Result<LoadReport, LoadError> {
    (config.rate, config.duration, config.operations) = (None, None, None);
    (config.sessions, config.pipeline) = (config.sessions.max(32), 32);
    Ok(run_all(vec![config], None, Some((space, true)), &mut on_second)?.0)
}

/// Makes a load on keys that were [filled](fill). It checks each reply, but not that each put was
/// executed once.
///
/// # Errors
/// As [`run`].
pub fn run_on_keys(
    config: LoadConfig,
    space: KeySpace,
    on_second: impl FnMut(&Sample),
) -> Result<LoadReport, LoadError> {
    run_many(vec![config], Some(space), on_second)
}

/// The steps of a load, if its settings fit the cluster.
fn steps(config: &LoadConfig, space: KeySpace, fills: bool) -> Result<Steps, LoadError> {
    space.check().map_err(LoadError::Config)?;
    if config.history.is_some() {
        let why = "a load on many keys writes no history";
        return Err(LoadError::Config(why.to_owned()));
    }
    let mut steps = Steps::new(space, fills, config.op_bytes);
    steps.is_checked = config.checked;
    let most = config.setup.configuration.limits().reply_bytes_max;
    if steps.value_bytes() >= most as usize {
        let bytes = config.op_bytes;
        return Err(LoadError::Config(format!(
            "puts of {bytes} bytes: a value must be below {most}, the cluster's reply_bytes_max"
        )));
    }
    Ok(steps)
}

/// `keys`: those of a load on many keys, and whether it fills them. This is not generic, so the driver
/// is compiled with the optimisations of this crate.
pub(crate) fn run_all(
    configs: Vec<LoadConfig>,
    hook: Option<Box<dyn OutgoingHook>>,
    keys: Option<(KeySpace, bool)>,
    on_second: &mut dyn FnMut(&Sample),
) -> Result<(LoadReport, ClientStages), LoadError> {
    let Some((space, fills)) = keys else {
        return drive(
            configs,
            hook,
            |config, _| Ok(Counters::new(config)),
            on_second,
        );
    };
    let workload = |config: &LoadConfig, place| Ok(steps(config, space, fills)?.of_client(place));
    drive(configs, hook, workload, on_second)
}

pub(crate) fn drive<W: Workload>(
    configs: Vec<LoadConfig>,
    mut hook: Option<Box<dyn OutgoingHook>>,
    workload: impl Fn(&LoadConfig, usize) -> Result<W, LoadError>,
    on_second: impl FnMut(&Sample),
) -> Result<(LoadReport, ClientStages), LoadError> {
    let (team, mut loads) = (Team::of(configs.len(), on_second), Vec::new());
    let shares_thread = configs.len() > 1;
    for (place, mut config) in configs.into_iter().enumerate() {
        if shares_thread {
            config.tuning.driver = twostep_net::DriverChoice::Mio;
        }
        config.check().map_err(LoadError::Config)?;
        let workload = workload(&config, place)?;
        let (mut client, driver) = Driver::new(config, workload, Rc::clone(&team), place)?;
        if let Some(hook) = hook.take() {
            client.set_outgoing_hook(hook);
        }
        loads.push((client, driver));
    }
    match &mut loads[..] {
        [(client, driver)] => client.run(driver)?,
        loads => ClientLoop::run_together(loads)?,
    }
    let reports = loads
        .iter_mut()
        .map(|(client, driver)| driver.report(client.core()));
    let mut reports: Vec<_> = reports.collect();
    // A load that fails stops the others, and its error names the cause.
    reports.sort_by_key(|report| matches!(report, Err(LoadError::Stopped)));
    let reports = reports.into_iter().collect::<Result<Vec<_>, _>>()?;
    let mut team = team.borrow_mut();
    let report = team.finish(&reports);
    let clients = loads.iter().map(|(client, _)| client.core());
    Ok((report, ClientStages::of(team.latencies.mean_us(), clients)))
}
