//! `twostep top`: the status, anew each second.

use std::io::{self, IsTerminal};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use crossterm::cursor::MoveTo;
use crossterm::execute;
use crossterm::terminal::{Clear, ClearType, EnterAlternateScreen, LeaveAlternateScreen};
use twostep_engine::node::overview::Overview;
use twostep_engine::node::status::NodeStatus;

use crate::interrupt::Interrupt;
use crate::numbers::grouped_rate;
use crate::screen::{Key, Screen};
use crate::status::{NodesFlags, ask_figures, explain_silence, printable};

const EVERY: Duration = Duration::from_secs(1);

/// Runs until `q` or a signal.
pub fn run(nodes: &NodesFlags) -> Result<ExitCode> {
    if !io::stdout().is_terminal() {
        bail!("top needs a terminal; in scripts, give `twostep status` the same flags");
    }
    let (sources, interrupt) = (nodes.sources()?, Interrupt::install()?);
    let screen = Screen::open(true);
    execute!(io::stdout(), EnterAlternateScreen)?;
    let mut before: Vec<NodeStatus> = Vec::new();
    while !interrupt.is_raised() {
        let next = Instant::now() + EVERY;
        let answers = ask_figures(&sources, false, EVERY);
        let (asked, notes) = explain_silence(&sources, &answers);
        let known: Vec<_> = answers.into_iter().flatten().collect();
        let overview = Overview::of(&Vec::from_iter(&known), asked);
        let mut lines = overview.lines();
        lines.extend(notes.iter().map(|note| format!("\n{note}")));
        let speed = overview
            .witness
            .and_then(|now| speed(before.iter().find(|one| one.node == now.node)?, now));
        lines.insert(1, format!("{}q quits", speed.unwrap_or_default()));
        execute!(io::stdout(), MoveTo(0, 0), Clear(ClearType::All))?;
        screen.line(&printable(&lines.join("\n")));
        before = known;
        if screen.key(next.saturating_duration_since(Instant::now())) == Some(Key::Quit) {
            break;
        }
    }
    execute!(io::stdout(), LeaveAlternateScreen)?;
    Ok(ExitCode::SUCCESS)
}

/// None if the node has restarted.
fn speed(before: &NodeStatus, now: &NodeStatus) -> Option<String> {
    let seconds = Some(now.uptime_s - before.uptime_s).filter(|seconds| *seconds > 0.0)?;
    let rate = |now: u64, before| Some(grouped_rate(now.checked_sub(before)? as f64 / seconds));
    Some(format!(
        "{} operations/s, {} decrees/s; ",
        rate(now.operations, before.operations)?,
        rate(now.learned, before.learned)?
    ))
}
