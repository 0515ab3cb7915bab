//! `twostep lead`: another node leads from now on.

use std::path::PathBuf;
use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use clap::Args;
use twostep_engine::node::control::{self, Request};
use twostep_engine::node::status::NodeStatus;

use crate::status::{Source, ask_all, node_folders};

const PATIENCE: Duration = Duration::from_secs(10);
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(50);

#[derive(Args)]
pub struct LeadArgs {
    /// The node that shall lead. `twostep status` says which one is near to the clients
    node: u16,
    /// The folder of the present leader, or the folder with all folders node-K that `testnet` made
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
}

/// Asks the leader to hand its place over, and waits until the other node leads.
pub fn run(args: &LeadArgs) -> Result<ExitCode> {
    let folders = node_folders(&args.dir)?;
    let sources: Vec<_> = folders.iter().cloned().map(Source::Folder).collect();
    let newest = || {
        let answers = folders.iter().zip(ask_all(&sources, false, PATIENCE / 2));
        let known = answers.filter_map(|(folder, status)| Some((folder, status.ok()?)));
        let known: Vec<_> = known.collect();
        let newest = known.iter().map(|(_, status)| status.regency).max();
        known
            .into_iter()
            .filter(move |(_, status)| Some(status.regency) == newest)
            .collect::<Vec<_>>()
    };
    let known = newest();
    let (_, first) = known
        .first()
        .ok_or_else(|| anyhow!("--dir {}: no node answers", args.dir.display()))?;
    if first.leader == args.node {
        print_line!("node {} leads already", args.node);
        return Ok(ExitCode::SUCCESS);
    }
    let Some((folder, _)) = known.iter().find(|(_, one)| one.node == one.leader) else {
        bail!("{}", elsewhere(first));
    };
    let node = args.node;
    control::ask(folder, &Request::Lead { node }, PATIENCE)?;
    let until = Instant::now() + PATIENCE;
    while Instant::now() < until {
        if let Some((_, status)) = newest().iter().find(|(_, one)| one.leader == node) {
            print_line!("node {node} leads, in regency {}", status.regency);
            return Ok(ExitCode::SUCCESS);
        }
        thread::sleep(ASK_AGAIN_AFTER);
    }
    bail!(
        "node {} still leads after {} s; `twostep status` says what is missing",
        first.leader,
        PATIENCE.as_secs()
    )
}

/// What to do if the leader runs on another machine.
fn elsewhere(status: &NodeStatus) -> String {
    let leader = status.leader;
    let peer = status.peers.iter().find(|peer| peer.node == leader);
    let address = peer.map_or_else(String::new, |peer| format!(" at {}", peer.address));
    format!(
        "node {leader} leads{address}, and its folder is not in --dir or on another machine; run this command there"
    )
}
