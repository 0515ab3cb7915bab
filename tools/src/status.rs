//! `twostep status`: whether the cluster orders, a table of its nodes, and what to do.

mod nearest;
mod source;
mod switch;
mod words;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;
use serde_json::{Value, json};
use twostep_engine::__private::consumers::status_lines;
use twostep_engine::__private::quotas::usage_lines;
use twostep_engine::__private::{SpaceStatus, are_all_sound, is_quorum_sound, status_json};
use twostep_engine::node::check_format;
use twostep_engine::node::config::CONFIG_FILE;
use twostep_engine::node::control::ControlError;
use twostep_engine::node::folder::LOCK_FILE;
use twostep_engine::node::orders::{differing_states, listed};
use twostep_engine::node::overview::Overview;
use twostep_engine::node::status::NodeStatus;

use self::nearest::nearer_leader;
pub use self::source::{Source, ask_all, ask_figures};
use self::switch::due_switch;
use self::words::in_words;
use crate::exit_code;
use crate::old_names::with_old_names;

const PATIENCE: Duration = Duration::from_secs(5);

#[derive(Args)]
pub struct StatusArgs {
    #[command(flatten)]
    nodes: NodesFlags,
    /// Also show each node's counters, timings and digests. With --dir, both this flag and --json
    /// pause each node while it hashes its state
    #[arg(long)]
    details: bool,
    /// Print the status of all nodes as one line of JSON
    #[arg(long)]
    json: bool,
    /// Succeed even if up to f nodes are unreachable or unhealthy. Use it for a health check that
    /// must tolerate a faulty node. Query at least 2f+1 nodes
    #[arg(long)]
    quorum: bool,
}

#[derive(Args)]
#[group(required = true, multiple = false)]
pub struct NodesFlags {
    /// A node's directory, or the directory that `twostep testnet` created for all nodes
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// The comma-separated --ops addresses of local or remote nodes. Each node reports on the whole
    /// cluster, but list several, because a faulty node may lie
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    ops: Vec<String>,
}

impl NodesFlags {
    pub fn sources(&self) -> Result<Vec<Source>> {
        Ok(match &self.dir {
            Some(dir) => node_folders(dir)?.into_iter().map(Source::Folder).collect(),
            None => self.ops.iter().cloned().map(Source::Port).collect(),
        })
    }
}

/// Ends with status 0 if the cluster orders, no node diverged, stalls, waits for its application or for disk space, or
/// repairs its files, and all nodes that were asked answered.
pub fn run(args: &StatusArgs) -> Result<ExitCode> {
    let sources = args.nodes.sources()?;
    for source in &sources {
        if let Source::Folder(folder) = source {
            check_format(folder)?;
        }
    }
    // A node serves nobody while it reads its whole state for the digests.
    let answers = match args.json {
        true => ask_all(&sources, true, PATIENCE),
        false => ask_figures(&sources, args.details, PATIENCE),
    };
    let known: Vec<&NodeStatus> = answers.iter().flatten().collect();
    let (asked, mut notes) = explain_silence(&sources, &answers);
    let overview = Overview::of(&known, asked);
    let differing = differing_states(&known);
    if args.json {
        print_line!(
            "{}",
            Value::from_iter(sources.iter().zip(&answers).map(as_json))
        );
        if let Some(differing) = &differing {
            print_notice!("{differing}");
        }
    } else {
        notes.extend(
            known
                .iter()
                .filter(|_| args.details)
                .map(|status| in_words(status)),
        );
        notes.extend(first_full_disk(&known));
        notes.extend(status_lines(&known));
        notes.extend(usage_lines(&known));
        notes.extend(nearer_leader(&known));
        notes.extend(due_switch(&known));
        let clients = known
            .iter()
            .map(|status| (status.node, status.clients_digest.as_str()));
        notes.extend(differing_clients(clients));
        notes.insert(0, overview.lines().join("\n"));
        print_line!("{}", printable(&notes.join("\n\n")));
    }
    if args.quorum && known.iter().any(|node| asked.div_ceil(2) <= node.f) {
        print_notice!("--quorum tolerates f faulty nodes only if you name at least 2f+1 nodes");
    }
    Ok(exit_code(match args.quorum {
        true => is_quorum_sound(&known, asked),
        false => are_all_sound(&known, asked),
    }))
}

/// The forecast of the disk that fills first, if any is filling.
fn first_full_disk(known: &[&NodeStatus]) -> Option<String> {
    let spaces = known
        .iter()
        .filter_map(|it| Some((it.node, SpaceStatus::of(it)?)));
    let filling = spaces.filter(|(_, space)| space.lasts_seconds.is_some());
    let (node, space) = filling.min_by_key(|(_, space)| space.lasts_seconds)?;
    Some(format!(
        "disks: that of node {node} {}",
        space.forecast_in_words()
    ))
}

/// Without the characters by which another machine could control the terminal.
pub fn printable(text: &str) -> String {
    text.replace(|c: char| c.is_control() && c != '\n', "?")
}

/// How many nodes should have answered, and a note on each that has not.
pub fn explain_silence(sources: &[Source], answers: &[Result<NodeStatus>]) -> (usize, Vec<String>) {
    let known: Vec<&NodeStatus> = answers.iter().flatten().collect();
    let (mut asked, mut notes) = (known.len(), Vec::new());
    for (source, answer) in sources.iter().zip(answers) {
        let Err(error) = answer else { continue };
        let (why, is_elsewhere) = match (source, error.downcast_ref()) {
            (Source::Folder(folder), Some(ControlError::NotRunning(..))) => {
                not_here(folder, &known)
            }
            _ => None,
        }
        .unwrap_or_else(|| (error.to_string(), false));
        asked += usize::from(!is_elsewhere);
        notes.push(format!("{}: {why}", source.name()));
    }
    (asked, notes)
}

/// What the other nodes know of a node that does not run from its folder, and whether it never has.
fn not_here(folder: &Path, known: &[&NodeStatus]) -> Option<(String, bool)> {
    let (number, has_run) = (number_of(folder)?, folder.join(LOCK_FILE).exists());
    let newest = known.iter().max_by_key(|status| status.epoch)?;
    let peers = || {
        known
            .iter()
            .flat_map(|status| &status.peers)
            .filter(|peer| peer.node == number)
    };
    let takes_part = newest.missing.iter().all(|missing| missing.node != number);
    let why = match peers().find(|peer| peer.up).map(|peer| &peer.address) {
        Some(address) if !has_run => {
            let why = format!(
                "it runs on another machine, at {address}. Run `twostep status --dir NODE-DIR` \
                 there for more"
            );
            return Some((why, true));
        }
        Some(address) if takes_part => format!(
            "no node runs from this directory, but node {number} takes part at {address}. If it \
             was replaced or has moved, put this directory aside, and do not start it"
        ),
        None if has_run && newest.node != number && peers().next().is_none() => format!(
            "no node runs from this directory, and epoch {} has no node {number}. If it was \
             removed, put this directory aside",
            newest.epoch
        ),
        _ => return None,
    };
    Some((why, false))
}

/// The folder itself if it is that of a node, or all folders node-K in it.
pub fn node_folders(dir: &Path) -> Result<Vec<PathBuf>> {
    if dir.join(CONFIG_FILE).exists() || dir.join(LOCK_FILE).exists() {
        return Ok(vec![dir.to_owned()]);
    }
    let entries = fs::read_dir(dir).with_context(|| format!("--dir {}", dir.display()))?;
    let mut numbered = Vec::new();
    for entry in entries {
        let path = entry?.path();
        if let Some(number) = number_of(&path) {
            numbered.push((number, path));
        }
    }
    if numbered.is_empty() {
        bail!(
            "--dir {}: neither a node directory ({CONFIG_FILE}) nor one with directories node-K as \
             `twostep testnet` makes them",
            dir.display()
        );
    }
    numbered.sort();
    Ok(numbered.into_iter().map(|(_, path)| path).collect())
}

/// A warning if not all nodes have the same list of clients.
fn differing_clients<'a>(digests: impl Iterator<Item = (u16, &'a str)>) -> Option<String> {
    let mut lists: BTreeMap<&str, Vec<u16>> = BTreeMap::new();
    for (node, digest) in digests {
        lists.entry(digest).or_default().push(node);
    }
    if lists.len() < 2 {
        return None;
    }
    let lists: Vec<String> = lists
        .iter()
        .map(|(digest, nodes)| {
            let short = digest.get(..16).unwrap_or(digest);
            format!("nodes {} have {short}", listed(nodes))
        })
        .collect();
    Some(format!(
        "the nodes' lists of clients differ ({}): that is usual for a moment after a change. Look again",
        lists.join("; ")
    ))
}

/// The K of a folder node-K.
fn number_of(folder: &Path) -> Option<u16> {
    folder
        .file_name()?
        .to_str()?
        .strip_prefix("node-")?
        .parse()
        .ok()
}

fn as_json((source, answer): (&Source, &Result<NodeStatus>)) -> Value {
    match answer {
        Ok(status) => with_old_names(status_json(status)),
        Err(error) => json!({ "folder": source.name(), "error": error.to_string() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_names_the_nodes_with_different_lists_of_clients() {
        let same = [(0, "aa"), (1, "aa"), (2, "aa")];
        assert_eq!(differing_clients(same.into_iter()), None);
        assert_eq!(differing_clients(std::iter::empty()), None);
        let differing = [(0, "aa"), (1, "bb"), (2, "aa")];
        let warning = differing_clients(differing.into_iter()).unwrap();
        assert!(
            warning.contains("nodes 0, 2 have aa; nodes 1 have bb"),
            "{warning}"
        );
    }
}
