//! `twostep lead`: another node leads from now on.

use std::path::PathBuf;
use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use clap::Args;
use twostep_engine::node::control::{self, ControlError, Request};
use twostep_engine::node::status::NodeStatus;

use crate::status::{Source, ask_figures, node_folders};

const PATIENCE: Duration = Duration::from_secs(10);
/// The leader has this long to hand over, before the others vote against it.
const CONSENT_WITHIN: Duration = Duration::from_secs(5);
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(50);

#[derive(Args)]
pub struct LeadArgs {
    /// The number of the new leader. `twostep status` shows which node is nearest to the clients
    node: u16,
    /// The current leader's directory, or the directory that `twostep testnet` created for all
    /// nodes
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Make the other nodes in --dir vote the leader out, instead of asking it to step down. Use it
    /// if the leader is slow or refuses. Run it on the machines of f+1 other nodes, or in mode
    /// crash on the new leader's machine
    #[arg(long)]
    force: bool,
}

/// The nodes that answer and are in the newest regency, each with its folder.
type Known = Vec<(PathBuf, NodeStatus)>;

/// Asks the leader to hand over, and otherwise the others to replace it.
pub fn run(args: &LeadArgs) -> Result<ExitCode> {
    let known = newest(node_folders(&args.dir)?);
    let (_, first) = known
        .first()
        .ok_or_else(|| anyhow!("--dir {}: no node answers", args.dir.display()))?;
    let (node, leader) = (args.node, first.leader);
    let reaches =
        |status: &NodeStatus| status.peers.iter().all(|peer| peer.node != node || peer.up);
    if !known.iter().any(|(_, status)| reaches(status)) {
        bail!("node {node} does not take part: no node in --dir has a link to it");
    }
    if leader == node {
        print_line!("node {node} leads already");
        return Ok(ExitCode::SUCCESS);
    }
    let needed = if first.mode == "crash" {
        1
    } else {
        first.f + 1
    };
    let voters = known.iter().filter(|(_, one)| has_vote(one, node));
    let voters: Vec<&PathBuf> = voters.map(|(folder, _)| folder).collect();
    let may_vote = voters.len() >= needed || args.force && !voters.is_empty();
    let request = Request::Lead { node };
    let of_leader = known.iter().find(|(_, one)| one.node == leader);
    match of_leader.filter(|_| !args.force) {
        Some((folder, _)) => match control::ask(folder, &request, PATIENCE) {
            Err(error) if !may_vote || matches!(error, ControlError::Refused(_)) => bail!(error),
            _ if await_lead(
                &known,
                node,
                if may_vote { CONSENT_WITHIN } else { PATIENCE },
            ) =>
            {
                return Ok(ExitCode::SUCCESS);
            }
            _ if may_vote => {}
            _ => bail!(still_leads(leader)),
        },
        None if may_vote => {}
        None if args.force && first.mode == "crash" => {
            bail!("--force: in mode crash, run this on the machine of node {node}")
        }
        None if args.force => bail!("--force: no node in --dir can vote against node {leader}"),
        None => bail!(elsewhere(first, !voters.is_empty())),
    }
    for folder in &voters {
        control::ask(folder, &request, PATIENCE)?;
    }
    if await_lead(&known, node, PATIENCE) {
        Ok(ExitCode::SUCCESS)
    } else if voters.len() < needed {
        bail!("node {leader} still leads; this vote stays, and {needed} nodes must cast one")
    } else {
        bail!(still_leads(leader))
    }
}

/// In mode `crash` nobody votes, and the successor takes the lead.
fn has_vote(status: &NodeStatus, successor: u16) -> bool {
    let decides = status.mode != "crash" || status.node == successor;
    decides && status.node != status.leader && status.roles.contains("proposer")
}

fn newest(folders: Vec<PathBuf>) -> Known {
    let sources: Vec<_> = folders.iter().cloned().map(Source::Folder).collect();
    let answers = folders
        .into_iter()
        .zip(ask_figures(&sources, false, PATIENCE / 2));
    let mut known: Known = answers
        .filter_map(|(folder, status)| Some((folder, status.ok()?)))
        .collect();
    let newest = known
        .iter()
        .map(|(_, status)| (status.epoch, status.regency))
        .max();
    known.retain(|(_, status)| Some((status.epoch, status.regency)) == newest);
    known
}

/// Returns whether the node leads in time, and prints that.
fn await_lead(known: &Known, node: u16, patience: Duration) -> bool {
    let until = Instant::now() + patience;
    while Instant::now() < until {
        let now = newest(known.iter().map(|(folder, _)| folder.clone()).collect());
        if let Some((_, status)) = now.iter().find(|(_, one)| one.leader == node) {
            print_line!("node {node} leads, in regency {}", status.regency);
            return true;
        }
        thread::sleep(ASK_AGAIN_AFTER);
    }
    false
}

fn still_leads(leader: u16) -> String {
    let seconds = PATIENCE.as_secs();
    format!(
        "node {leader} still leads after {seconds} s; `twostep status --dir NODE-DIR` says what is \
         missing"
    )
}

/// What to do if the leader runs on another machine.
fn elsewhere(status: &NodeStatus, has_voters: bool) -> String {
    let leader = status.leader;
    let peer = status.peers.iter().find(|peer| peer.node == leader);
    let address = peer.map_or_else(String::new, |peer| format!(" at {}", peer.address));
    let or = if has_voters {
        ", or with --force here"
    } else {
        ""
    };
    format!(
        "node {leader} leads{address}, and its directory is not in --dir or on another machine; \
         run this command there{or}"
    )
}
