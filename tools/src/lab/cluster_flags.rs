//! The flags of a new cluster on this machine.

use anyhow::{Result, bail};
use clap::Args;
use twostep_engine::configuration::Limits;
use twostep_engine::node::program::Tunables;
use twostep_engine::node::tunables::NodeOptions;
use twostep_engine::quorum::FaultModel;

use super::cluster::LocalClusterConfig;
use crate::arguments::{CarrierFlags, LearnersFlag, Mode, TentativeFlag};

#[derive(Args)]
pub struct LocalClusterFlags {
    /// How many faulty nodes the cluster tolerates. A higher value needs more nodes; see --mode
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub f: usize,
    /// The consensus protocol. It determines which faults the cluster tolerates, and how many nodes
    /// it needs
    #[arg(long, value_enum, default_value_t = Mode::Lean)]
    mode: Mode,
    #[command(flatten)]
    tentative: TentativeFlag,
    #[command(flatten)]
    learners: LearnersFlag,
    #[command(flatten)]
    carrier: CarrierFlags,
    #[command(flatten)]
    pub tunables: Tunables,
}

impl LocalClusterFlags {
    pub fn model(&self) -> FaultModel {
        self.mode.into()
    }

    pub fn learners(&self) -> Result<usize> {
        self.learners.number(self.model(), self.f)
    }

    /// The cluster that the flags ask for, if it fits on one machine. `defaults` are the options of
    /// its nodes without flags.
    pub fn config(&self, defaults: NodeOptions) -> Result<LocalClusterConfig> {
        let (model, f) = (self.model(), self.f);
        if f == 0 || f > 8 {
            let nodes = model.acceptors(8);
            bail!("--f {f}: expected 1 to 8 on one machine ({nodes} nodes for 8)");
        }
        Ok(LocalClusterConfig {
            model,
            f,
            learners: self.learners()?,
            clients: 1,
            trusted_clients: 1,
            options: self.tunables.apply_to_all(defaults)?,
            carrier: self.carrier.local_carrier()?,
            limits: Limits::default(),
            tentative: self.tentative.checked(model, f)?,
            misbehaviour: false,
            has_compression: false,
        })
    }
}
