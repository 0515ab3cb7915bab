//! Lets `twostep node` lie, in a cluster that allows it.

use anyhow::{Result, anyhow, bail};
use clap::Args;
use tracing::warn;
use twostep_engine::{NodeBuilder, NodeConfig};
use twostep_sim::byzantine::live;

#[derive(Args, Default)]
pub struct LieFlag {
    /// Make the node Byzantine, to test a cluster. Pass an unknown name to list the strategies. The
    /// cluster must have been created with `testnet --allow-misbehaviour`. You can also start and
    /// stop a strategy through a running node's control socket
    #[arg(long, value_name = "STRATEGY")]
    misbehave: Option<String>,
}

impl LieFlag {
    /// A node that lies from the start or on request, if its cluster allows that.
    pub fn allow(&self, builder: NodeBuilder) -> Result<NodeBuilder> {
        let config = builder.config();
        if let Some(strategy) = &self.misbehave {
            check_misbehaviour(strategy, config)?;
            warn!("lying from the start: {strategy}");
        }
        if !config.cluster.misbehaviour {
            return Ok(builder);
        }
        let hook = live::hook(config, self.misbehave.as_deref());
        Ok(builder.machine(hook))
    }
}

fn check_misbehaviour(strategy: &str, config: &NodeConfig) -> Result<()> {
    let cluster = &config.cluster;
    let member = cluster.configuration.member(config.node);
    let roles = member.map(|member| member.roles).unwrap_or_default();
    live::parse(strategy, &roles).map_err(|why| anyhow!("--misbehave: {why}"))?;
    if !cluster.misbehaviour {
        bail!(
            "--misbehave {strategy}: {} does not allow it; make a cluster for it with `twostep testnet \
             --allow-misbehaviour --dir DIR`, or let `twostep dev --misbehave {strategy}` do so",
            cluster.path.display()
        );
    }
    Ok(())
}
