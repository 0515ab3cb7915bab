//! `twostep cluster new`: the file of a new cluster, from public keys alone. Nobody has the private keys of another one.
//!
//! ```text
//! each organisation: keygen ──► public keys ──► one of them: cluster new ──► cluster.toml ──► each: join, node
//! ```

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use std::str::FromStr;

use anyhow::{Context, Result, bail};
use clap::Args;
use twostep_crypto::PublicIdentity;
use twostep_engine::__private::Heritage;
use twostep_engine::configuration::Limits;
use twostep_engine::node::NodeOptions;
use twostep_engine::node::testnet::{TestnetPlan, define, nodes_of};
use twostep_engine::quorum::FaultModel;

use super::control;
use super::edits_file::SignedEdits;
use super::epochs::{NewNode, in_words};
use super::founders::{self, OwnedKeys};
use super::ownership::Ownership;
use crate::arguments::{CarrierFlags, LearnersFlag, Mode, TentativeFlag};
use crate::backup::progress;
use crate::founding::{self, CompressionFlag, KafkaFlag};
use crate::restore::RestoreFlags;

#[derive(Args)]
pub struct NewArgs {
    /// A node's organisation, address and public keys, as printed by `twostep keygen --node`.
    /// Repeat this flag for each node
    #[arg(long = "member", required = true, value_name = "NAME=ADDRESS,KEYS")]
    members: Vec<Named>,
    /// An admin's public keys, as printed by `twostep keygen`. Repeat this flag for each admin. If
    /// you name their members, the command also writes members.toml, which the admins sign later
    #[arg(long = "admin", required = true, value_name = "[NAME=]KEYS")]
    admins: Vec<OwnedKeys>,
    /// How many admins must sign a change [default: more than half]
    #[arg(long, value_name = "N")]
    admins_needed: Option<usize>,
    /// A client's public keys. You can repeat this flag, or add clients later
    #[arg(long = "client", value_name = "[NAME[/LABEL]=]KEYS")]
    clients: Vec<OwnedKeys>,
    /// Create a cluster that only orders operations and runs no state machine. Use it as a
    /// replicated log. The retention is seven days; change it with
    /// `twostep cluster set retention=…`
    #[arg(long = "order", conflicts_with = "backup")]
    only_orders: bool,
    #[command(flatten)]
    compression: CompressionFlag,
    #[command(flatten)]
    kafka: KafkaFlag,
    /// The consensus protocol. It determines which faults the cluster tolerates, and how many nodes
    /// it needs
    #[arg(long, value_enum, default_value_t = Mode::Lean)]
    mode: Mode,
    #[command(flatten)]
    learners: LearnersFlag,
    #[command(flatten)]
    carrier: CarrierFlags,
    #[command(flatten)]
    tentative: TentativeFlag,
    /// Restore the new cluster from this backup. After a disaster, repeat this flag for each
    /// surviving node's backup. The command prints what to copy to `backup` in each node's
    /// directory
    #[arg(long, value_name = "DIR")]
    backup: Vec<PathBuf>,
    #[command(flatten)]
    restore: RestoreFlags,
    /// Where to write the cluster file
    #[arg(long, value_name = "FILE", default_value = "cluster.toml")]
    out: PathBuf,
}

#[derive(Clone)]
struct Named {
    organisation: String,
    node: NewNode,
}

impl FromStr for Named {
    type Err = String;
    fn from_str(text: &str) -> Result<Named, String> {
        let (name, node) = text
            .split_once('=')
            .ok_or("expected NAME=ADDRESS,KEYS, such as acme=10.0.0.1:27100,KEYS")?;
        Ok(Named {
            organisation: name.to_owned(),
            node: node.parse()?,
        })
    }
}

/// Writes the file, and says what the cluster bears.
pub fn run(args: &NewArgs) -> Result<ExitCode> {
    let (mode, count) = (FaultModel::from(args.mode), args.members.len());
    let Some(f) = (1..=25).find(|f| nodes_of(mode, *f) == count) else {
        let [one, two, three] = [1, 2, 3].map(|f| nodes_of(mode, f));
        let all = [FaultModel::Lean, FaultModel::Fab, FaultModel::Crash];
        let fits = |mode: &&FaultModel| (1..=25).any(|f| nodes_of(**mode, f) == count);
        let other = all.iter().find(fits).map_or_else(String::new, |mode| {
            format!(". With {count} nodes, choose --mode {mode}")
        });
        bail!(
            "{count} members: mode {mode} needs {one} nodes to tolerate one faulty node, {two} for \
             two, {three} for three{other}"
        );
    };
    if args.out.exists() {
        bail!(
            "{}: exists already; choose another file with --out",
            args.out.display()
        );
    }
    let owners = Vec::from_iter(args.members.iter().map(|it| it.organisation.as_str()));
    let naming = founders::naming(&owners, args.admins.iter().chain(&args.clients))?;
    let members_file = args.out.with_file_name("members.toml");
    if naming.is_some() && members_file.exists() {
        bail!(
            "{}: exists already; choose another directory with --out",
            members_file.display()
        );
    }
    let admins = args.admins.len();
    let mut plan = TestnetPlan {
        mode,
        f,
        learners: args.learners.number(mode, f)?,
        admission: None,
        addresses: args
            .members
            .iter()
            .map(|member| member.node.address.clone())
            .collect(),
        clients: args.clients.len(),
        trusted_clients: 0,
        admins: (admins, args.admins_needed.unwrap_or(admins / 2 + 1)),
        limits: Limits::of_new_cluster(),
        options: NodeOptions::default(),
        carrier: args.carrier.carrier()?,
        tentative: args.tentative.checked(mode, f)?,
        misbehaviour: false,
        backup: None,
    };
    let salvage = (!args.backup.is_empty())
        .then(|| args.restore.settle(&args.backup))
        .transpose()?;
    let mut heritage = match &salvage {
        Some(salvage) => args.restore.begin(&mut plan, salvage, None, args.tentative),
        None => Heritage::at_version(twostep_engine::configuration::PROTOCOL_VERSION),
    };
    heritage.only_orders = args.only_orders;
    let machine = plan.options.state_machine;
    args.compression.apply(&mut heritage, machine)?;
    args.kafka.apply(&mut heritage, &mut plan)?;
    if !(1..=admins).contains(&plan.admins.1) {
        bail!("--admins-needed {}: expected 1 to {admins}", plan.admins.1);
    }
    let keys: Vec<PublicIdentity> = args.members.iter().map(|member| member.node.keys).collect();
    let public = |all: &[OwnedKeys]| Vec::from_iter(all.iter().map(|it| it.keys));
    let cluster = define(&plan, &keys, &public(&args.clients), public(&args.admins));
    let cluster = cluster.context("no cluster was made")?;
    let cluster = heritage.given_to(cluster);
    if let Some(salvage) = &salvage {
        let mut backup = args.backup[0].clone();
        let lacks_order = heritage.continues_order() && salvage.sources[0].order.is_none();
        if args.backup.len() > 1 || lacks_order || args.restore.changes_backup() {
            backup = args.out.with_extension("backup");
            salvage.write(&backup, &heritage, &progress("copying"))?;
        }
        print_notice!(
            "Copy {} to DIR/backup at each node, before its first start.",
            crate::output::quoted(&backup)
        );
    }
    let out = crate::output::quoted(&args.out);
    std::fs::write(&args.out, cluster.text()).with_context(|| format!("cannot write {out}"))?;
    let configuration = &cluster.configuration;
    print_line!(
        "cluster {}: {}",
        configuration.cluster(),
        in_words(configuration)
    );
    print_line!("{}", organisations_in_words(&args.members, f, mode));
    founding::show(configuration);
    print_notice!(
        "{} of {admins} admins must sign a change. Give {out} to everybody. Each lets its directories join, compares the fingerprint, \
         and starts its nodes:\n  twostep join DIR --cluster {out}\n  twostep node --config DIR/config.toml",
        plan.admins.1
    );
    if let Some(edits) = naming {
        control::warn(configuration, &Ownership::default().after(&edits));
        SignedEdits::unsigned(edits)
            .write_for(configuration.cluster().to_string(), &members_file)?;
        let file = crate::output::quoted(&members_file);
        print_notice!(
            "Once the nodes run, the admins name the members:\n  twostep cluster sign {file} \
             --cluster ADMIN-DIR\n  twostep cluster submit {file} --cluster ADMIN-DIR"
        );
    }
    Ok(ExitCode::SUCCESS)
}

/// How many organisations may fail with all their nodes.
fn organisations_in_words(members: &[Named], f: usize, mode: FaultModel) -> String {
    let mut nodes: BTreeMap<&str, usize> = BTreeMap::new();
    for member in members {
        *nodes.entry(&member.organisation).or_default() += 1;
    }
    let mut sizes: Vec<usize> = nodes.values().copied().collect();
    sizes.sort_unstable_by(|one, other| other.cmp(one));
    let (mut left, all) = (f, sizes.len());
    let fits = |size: &&usize| left.checked_sub(**size).map(|rest| left = rest).is_some();
    let bears = sizes.iter().take_while(fits).count();
    let may = match mode {
        FaultModel::Crash => "may fail",
        FaultModel::Fab | FaultModel::Lean => "may fail or lie",
    };
    match bears {
        0 => {
            let most = sizes[0];
            format!(
                "no organisation {may} as a whole: one has {most} nodes, and the cluster tolerates \
                 {f}. To change that, give each organisation at most {f}"
            )
        }
        bears => format!("any {bears} of {all} organisations {may}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use twostep_crypto::Identity;

    #[test]
    fn an_organisation_counts_with_all_its_nodes() {
        let keys = Identity::generate().unwrap().public();
        let members = |names: &str| -> Vec<Named> {
            let member = |name| format!("{name}=10.0.0.1:1,{keys}").parse().unwrap();
            names.split(' ').map(member).collect()
        };
        for (names, f, expected) in [
            ("a b c d", 1, "any 1 of 4 organisations"),
            (
                "a a b b c c",
                1,
                "no organisation may fail or lie as a whole: one has 2 nodes",
            ),
            ("a a b b c c d d e", 2, "any 1 of 5 organisations"),
            ("a b c d e f g h i", 2, "any 2 of 9 organisations"),
        ] {
            let found = organisations_in_words(&members(names), f, FaultModel::Lean);
            assert!(found.starts_with(expected), "{found}");
        }
    }
}
