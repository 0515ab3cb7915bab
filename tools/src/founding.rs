//! What the commands that create a cluster write into its first state: compression, the limits for
//! Kafka's clients, and the time of a restore.

use std::time::UNIX_EPOCH;

use anyhow::{Result, ensure};
use clap::Args;
use twostep_engine::__private::records::Founding;
use twostep_engine::__private::{Heritage, Rule};
use twostep_engine::configuration::Configuration;
use twostep_engine::node::testnet::TestnetPlan;
use twostep_engine::node::tunables::StateMachineKind;

use crate::exit::{Failure, Status};

/// Admins and founders read this before they allow compression.
pub const COMPRESSION_WARNING: &str = "followers, gateways and proof tools of release 0.4.0 and earlier will stop with an error at the first compressed batch";

#[derive(Args)]
pub struct CompressionFlag {
    /// Let producers and gateways compress their batches. Use it unless followers, gateways or proof
    /// tools of release 0.4.0 or earlier must read the order. You can change it later with
    /// `twostep cluster set compression=…`
    #[arg(long)]
    compression: bool,
}

impl CompressionFlag {
    /// Fails if a cluster with this heritage and state machine cannot have compression.
    pub fn apply(&self, heritage: &mut Heritage, machine: StateMachineKind) -> Result<()> {
        if !self.compression {
            return Ok(());
        }
        let usage = |why: &str| Failure(Status::Usage, format!("--compression: {why}"));
        let (version, needed) = (heritage.version, Rule::Records.since());
        ensure!(
            Rule::Records.holds_in(version),
            usage(&format!(
                "this needs protocol version {needed}, and the backup has version {version}. Use `twostep restore --upgrade`, or leave the flag out and change both with `twostep cluster set` later"
            ))
        );
        ensure!(
            machine != StateMachineKind::Abci,
            usage("an ABCI application takes no compression; leave the flag out")
        );
        heritage.founding.has_compression = true;
        Ok(())
    }
}

#[derive(Args)]
pub struct KafkaFlag {
    /// Set the limits that Kafka's clients need: request_bytes_max to 2 MiB, and operation_bytes_max to
    /// 8 MiB. Use it if any member will run `twostep gateway --kafka`. You can change both later with
    /// `twostep cluster set`
    #[arg(long)]
    kafka: bool,
}

impl KafkaFlag {
    /// Fails if the cluster cannot serve Kafka's clients.
    pub fn apply(&self, heritage: &mut Heritage, plan: &mut TestnetPlan) -> Result<()> {
        if !self.kafka {
            return Ok(());
        }
        let version = heritage.version;
        let needed = Rule::Groups.since();
        ensure!(
            Rule::Groups.holds_in(version),
            Failure(
                Status::Usage,
                format!(
                    "--kafka: this needs protocol version {needed}, and the backup has version {version}; add --upgrade"
                )
            )
        );
        heritage.founding.limits_operations = true;
        let limits = &mut plan.limits;
        limits.request_bytes_max = limits
            .request_bytes_max
            .max(Founding::REQUEST_BYTES_FOR_KAFKA);
        *limits = limits.with_room();
        Ok(())
    }
}

/// Lets the offsets of a cluster that begins with a backup continue above all earlier ones.
pub fn restored_now(mut heritage: Heritage) -> Heritage {
    heritage.founding.restored_at = Some(UNIX_EPOCH.elapsed().unwrap_or_default());
    heritage
}

/// Tells the founders, and each member that joins them, what the first cluster file has chosen.
pub fn show(first: &Configuration) {
    let founding = Founding::of(first);
    if founding.has_compression {
        print_notice!("Compression is on, so {COMPRESSION_WARNING}.");
    }
    if founding.restored_at.is_some() {
        let offset = founding.first_offset();
        match Rule::Records.holds_in(first.version()) {
            true => print_notice!(
                "The order continues at offset {offset}, so that no offset of the old cluster names another operation."
            ),
            false => print_notice!(
                "Once the cluster has protocol version {}, the order continues at offset {offset}.",
                Rule::Records.since()
            ),
        }
    }
}
