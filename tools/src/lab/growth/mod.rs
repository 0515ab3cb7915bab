//! `bench --growth`: how the cost grows with keys, clients, nodes and the state. Each row has a new cluster.

mod loads;
mod state;
mod table;

use std::cell::RefCell;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Map, Value};
use twostep_bench::config::StopFlag;
use twostep_bench::page::Page;
use twostep_bench::{LoadConfig, LoadReport};
use twostep_engine::configuration::Limits;
use twostep_engine::node::tunables::Durability;

use self::table::Growth;
use super::cluster::{LocalCluster, LocalClusterConfig};
use super::drivers::Drivers;
use super::load::{of_client, report_lines};
use super::pages;
use crate::interrupt::Interrupt;

pub struct GrowthConfig<'a> {
    /// Each row changes what it measures.
    pub cluster: LocalClusterConfig,
    /// How long each load lasts.
    pub duration: Duration,
    pub state_mb_max: u64,
    pub interrupt: &'a Interrupt,
    pub stop: StopFlag,
    /// Those of all clusters so far.
    pub drivers: RefCell<Drivers>,
}

/// Prints each table as soon as it is measured, or all of them as one line of JSON.
pub fn run(config: &GrowthConfig<'_>, json: bool, report: Option<&Path>) -> Result<ExitCode> {
    let axes: [fn(&GrowthConfig<'_>) -> Result<Growth>; 5] = [
        loads::keys,
        loads::clients,
        loads::nodes,
        loads::simulated,
        state::sizes,
    ];
    let mut page = Page {
        title: "twostep: how the cost grows".to_owned(),
        about: format!("Mode {}. Each row is one run.", config.cluster.model),
        ..Page::default()
    };
    let mut fields = Map::new();
    for axis in axes {
        let growth = axis(config)?;
        if !json {
            print_line!("{growth}");
        }
        fields.insert(growth.name.to_owned(), growth.to_json());
        page.tables.push(growth.table());
        page.charts.extend(growth.charts());
    }
    let drivers = config.drivers.take();
    page.about += &format!(" The nodes use {}.", drivers.in_words());
    if json {
        fields.insert("driver".to_owned(), drivers.names().into());
        print_line!("{}", Value::Object(fields));
    } else {
        print_line!("{}", drivers.line());
    }
    if let Some(file) = report {
        pages::write(&page, file)?;
    }
    Ok(ExitCode::SUCCESS)
}

impl GrowthConfig<'_> {
    fn start(&self, plan: &LocalClusterConfig) -> Result<LocalCluster> {
        let cluster = LocalCluster::start_ready(plan, self.interrupt)?;
        self.drivers.borrow_mut().add(cluster.drivers());
        Ok(cluster)
    }

    /// A cluster with journals, as `testnet` makes it.
    fn synced(&self) -> LocalClusterConfig {
        let mut cluster = self.cluster.clone();
        cluster.options.durability = Durability::Sync;
        cluster.limits.snapshot_every_bytes = Limits::BY_STATE;
        cluster
    }

    /// Fails unless a load ran to its end, and found no fault.
    fn check(&self, report: &LoadReport) -> Result<()> {
        ensure!(!self.stop.is_set(), "interrupted");
        ensure!(report.is_clean(), "{}", report_lines(report).join("\n"));
        Ok(())
    }

    /// The default load of a client that signs.
    fn load(&self, cluster: &LocalCluster) -> Result<LoadConfig> {
        let mut load = of_client(&cluster.client(0))?;
        (load.setup.tuning.signed, load.setup.tuning.trusted) = (true, false);
        (load.duration, load.stop) = (Some(self.duration), self.stop.clone());
        Ok(load)
    }
}
