//! Scripts: a small command language, with the expected transcript below the commands.
//!
//! ```text
//! # What this script shows.
//! cluster fab f=1 roles=separate W=8 K=4 T0=100 clients=1
//! open
//! ----
//! 4  all sessions are open
//!
//! call c0 1
//! run 4
//! ----
//! 4  c0 sends to n0: Submit 1
//! …
//! ```
//!
//! Commands stand above a line of dashes. Their expected output stands below it, up to an empty
//! line. A message takes one unit of time, and times are in units since the start. If several nodes
//! do the same at the same time, they share one line. Values are named A, B, C … in order of
//! appearance. The transcript leaves out `Status`, `Ping` and `Pong` messages and arrivals.
//!
//! | command | what it does |
//! |---|---|
//! | `cluster fab\|crash f= roles=separate\|shared W= K= S= log= T0= retry= clients= pipeline=` | makes the world. T0 and the first retry of clients (2·T0 by default) are in units. Without S there are no snapshots. Nodes keep `log` decrees for others |
//! | `open` | runs until all sessions are open, and prints only that |
//! | `call c0 3` | a client makes 3 calls |
//! | `run 4` | runs for 4 units, including the events at their end |
//! | `quiet 40` | the same without output |
//! | `lose SENDERS -> RECEIVERS Kind 2` | loses the next 2 messages of a kind, or all without a number |
//! | `double SENDERS -> RECEIVERS Kind 1` | delivers the next message of a kind twice |
//! | `let pass` | ends both |
//! | `cut SENDERS -> RECEIVERS 30` | cuts links for 30 units |
//! | `stop n3` | stops a node for good |
//! | `invent d1 c0` | the leader proposes a request that the client never made |
//! | `status` | prints the progress of each node |
//!
//! Senders and receivers are `n3`, `n4-n9`, `c0`, `acceptors`, `learners`, `proposers`, or several
//! of these with commas.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use twostep_crypto::MacKey;
use twostep_engine::configuration::{Admission, Limits};
use twostep_engine::message::batch::{Batch, Bundle, BundleWriter};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, NodeId, NodeSet, Regency, Time, Timestamp};
use twostep_net::pool::Pool;

use crate::byzantine::proposal;
use crate::describe;
use crate::factory::Honest;
use crate::network::End;
use crate::scenario::Scenario;
use crate::testing::{UNIT, UNIT_NS, operation, session};
use crate::topology::{Topology, client_identity};
use crate::trace::Line;
use crate::workload;
use crate::world::{Intercept, World};

/// `open` gives up after this many units.
const OPEN_UNITS_MAX: u32 = 10_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    /// Comments and commands, as in the file.
    pub commands: String,
    pub expected: String,
}

/// Splits a script into its blocks.
pub fn parse(text: &str) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut rest = text;
    while let Some((commands, after)) = rest.split_once("----\n") {
        let (expected, after) = match after.strip_prefix('\n') {
            Some(after) => ("", after),
            None => after.split_once("\n\n").unwrap_or((after, "")),
        };
        blocks.push(Block {
            commands: commands.trim_start_matches('\n').to_owned(),
            expected: expected.trim_end().to_owned(),
        });
        rest = after;
    }
    blocks
}

pub fn render(blocks: &[Block]) -> String {
    let text = |block: &Block| format!("{}----\n{}\n", block.commands, block.expected);
    blocks.iter().map(text).collect::<Vec<_>>().join("\n")
}

/// Runs the commands of all blocks. Returns the same blocks with the real output.
/// An error is the first command that is wrong, and why.
pub fn run(blocks: &[Block]) -> Result<Vec<Block>, String> {
    let mut runner = Runner::default();
    let run_block = |block: &Block| {
        let lines = block.commands.lines();
        for command in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
            runner
                .run_command(command)
                .map_err(|error| format!("{command}: {error}"))?;
        }
        Ok(Block {
            commands: block.commands.clone(),
            expected: std::mem::take(&mut runner.printed).trim_end().to_owned(),
        })
    };
    blocks.iter().map(run_block).collect()
}

#[derive(Default)]
struct Runner {
    world: Option<World<'static>>,
    /// The letter of each value.
    values: BTreeMap<String, String>,
    printed: String,
}

impl Runner {
    fn run_command(&mut self, command: &str) -> Result<(), String> {
        let words: Vec<&str> = command.split_whitespace().collect();
        match words.as_slice() {
            ["cluster", rest @ ..] => self.cluster(rest)?,
            ["open"] => self.open()?,
            ["call", client, calls] => {
                let (client, calls) = (self.client(client)?, number(calls)?);
                self.world()?.ask(client, calls);
            }
            ["run", units] => self.run(units, true)?,
            ["quiet", units] => self.run(units, false)?,
            ["lose", from, "->", to, kind, times @ ..] => {
                self.intercept(from, to, kind, times, 0)?;
            }
            ["double", from, "->", to, kind, times @ ..] => {
                self.intercept(from, to, kind, times, 2)?;
            }
            ["let", "pass"] => self.world()?.clear_intercepts(),
            ["cut", from, "->", to, units] => {
                let (from, to) = (self.nodes(from)?, self.nodes(to)?);
                let lasting = Duration::from_nanos(number::<u64>(units)? * UNIT_NS);
                self.world()?.cut(from, to, lasting);
            }
            ["stop", nodes] => {
                for node in self.nodes(nodes)?.iter() {
                    let stopped = self.world()?.stop(node);
                    stopped.map_err(|violation| violation.to_string())?;
                }
            }
            ["invent", decree, client] => self.invent(decree, client)?,
            ["status"] => self.status()?,
            _ => return Err("no such command".to_owned()),
        }
        Ok(())
    }

    fn cluster(&mut self, words: &[&str]) -> Result<(), String> {
        let (mode, settings) = words.split_first().ok_or("which mode?")?;
        let model = match *mode {
            "fab" => FaultModel::Fab,
            "lean" => FaultModel::Lean,
            "crash" => FaultModel::Crash,
            _ => return Err("the modes are fab and crash".to_owned()),
        };
        let (mut f, mut topology, mut limits) = (1, Topology::Separate, Limits::default());
        let (mut snapshot_every, mut log) = (None, None);
        let (mut t0, mut retry, mut clients, mut pipeline) = (100, None, 1, 1);
        for setting in settings {
            let (name, value) = setting.split_once('=').ok_or("settings are name=value")?;
            match name {
                "f" => f = number(value)?,
                "roles" if value == "separate" => topology = Topology::Separate,
                "roles" if value == "shared" => topology = Topology::Shared,
                "W" => limits.window = number(value)?,
                "K" => limits.checkpoint_every = number(value)?,
                "S" => snapshot_every = Some(number(value)?),
                "log" => log = Some(number(value)?),
                "T0" => t0 = number(value)?,
                "retry" => retry = Some(number(value)?),
                "clients" => clients = number(value)?,
                "pipeline" => pipeline = number(value)?,
                _ => return Err(format!("no such setting: {setting}")),
            }
        }
        limits.snapshot_every = snapshot_every.unwrap_or(limits.checkpoint_every << 20);
        let mut scenario = Scenario::unit(model, f, topology, UNIT_NS);
        scenario.limits = limits;
        scenario.tuning.t0 = Duration::from_nanos(t0 * UNIT_NS);
        scenario.tuning.log_decrees_max = log.unwrap_or(scenario.tuning.log_decrees_max);
        scenario.clients.count = clients;
        scenario.clients.pipeline = pipeline;
        scenario.clients.retry = Duration::from_nanos(retry.unwrap_or(t0 * 2) * UNIT_NS);
        scenario.clients.retry_max = scenario.tuning.t0 * 16;
        let mut world = World::new(scenario, 0, &Honest, true);
        world.set_clients_busy(false);
        self.world = Some(world);
        Ok(())
    }

    fn open(&mut self) -> Result<(), String> {
        let world = self.world()?;
        let open = world.run(UNIT * OPEN_UNITS_MAX, World::sessions_open);
        if !open.map_err(|violation| violation.to_string())? {
            return Err("the sessions do not open".to_owned());
        }
        let at = world.now;
        world.take_lines();
        self.print_line(at, "all sessions are open");
        Ok(())
    }

    fn run(&mut self, units: &str, print: bool) -> Result<(), String> {
        let units: u64 = number(units)?;
        let world = self.world()?;
        let until = Time((world.now.0 / UNIT_NS + units) * UNIT_NS);
        let ran = world.run(until.since(world.now), |_| false);
        let lines = world.take_lines();
        if print {
            self.print(&lines);
        }
        ran.map(|_| ()).map_err(|violation| violation.to_string())
    }

    fn intercept(
        &mut self,
        from: &str,
        to: &str,
        kind: &str,
        times: &[&str],
        copies: usize,
    ) -> Result<(), String> {
        let intercept = Intercept {
            from: self.ends(from)?,
            to: self.ends(to)?,
            kind: kind.to_owned(),
            times: match times {
                [] => u32::MAX,
                [times] => number(times)?,
                _ => return Err("too many words".to_owned()),
            },
            copies,
        };
        self.world()?.add_intercept(intercept);
        Ok(())
    }

    /// The leader of regency 0 proposes a request with a session, a number and tags that it made
    /// up, because it does not have the client's keys.
    fn invent(&mut self, decree: &str, client: &str) -> Result<(), String> {
        let decree = decree.strip_prefix('d').ok_or("decrees are d1, d2 …")?;
        let decree = Decree(number(decree)?);
        let client = client_identity(self.client(client)?).public().client_id();
        let world = self.world()?;
        let configuration = world.configuration().clone();
        if configuration.admission() != Admission::Mac {
            return Err("this cluster takes no tags".to_owned());
        }
        let scope = configuration.scope();
        let mut writer = BundleWriter::new(client);
        let increment = workload::increment(7);
        let request = operation(session(1, 0), 9, &increment);
        assert!(writer.push(&request), "one request fits");
        let keys = vec![MacKey::from_bytes([7; 32]); configuration.voting().len()];
        let pool = Pool::default();
        let bytes = pool.copy(writer.finish_mac(&scope, &keys));
        let bundle = Bundle::parse(bytes, &scope, configuration.limits());
        let bundle = bundle.map_err(|error| error.to_string())?;
        let batch = Batch::assemble(
            Timestamp::NONE,
            &pool,
            &scope,
            &mut [bundle].into(),
            usize::MAX,
        );
        let leader = configuration.leader(Regency(0));
        let everyone = configuration.acceptors().union(configuration.learners());
        let others = everyone.minus(NodeSet::one(leader));
        world.forge(leader, others, &proposal(Regency(0), decree, &batch));
        Ok(())
    }

    fn status(&mut self) -> Result<(), String> {
        let world = self.world()?;
        let learners = world.configuration().learners();
        let mut groups = Vec::new();
        for (node, progress) in world.progress() {
            let text = match progress {
                None => "down".to_owned(),
                Some((low, ..)) if !learners.contains(node) => format!("low {low}"),
                Some((low, delivered, executed)) => {
                    format!("low {low}, delivered {delivered}, executed {executed}")
                }
            };
            group(&mut groups, text, node);
        }
        for (text, nodes) in groups {
            // Writing to a string cannot fail.
            let _ = writeln!(self.printed, "      {}: {text}", describe::nodes(nodes));
        }
        Ok(())
    }

    /// Prints the lines that matter to a reader. Nodes that do the same at the same time share a
    /// line.
    fn print(&mut self, lines: &[Line]) {
        for moment in lines.chunk_by(|one, other| one.at == other.at) {
            let mut groups = Vec::new();
            let (mut others, mut lost) = (Vec::new(), Vec::new());
            for line in moment.iter().filter(|line| is_relevant(&line.text)) {
                let text = self.name_values(&line.text);
                match split_node(&text) {
                    Some((node, what)) => group(&mut groups, what.to_owned(), node),
                    None if text.ends_with(": lost") => lost.push(text),
                    None => others.push(text),
                }
            }
            let groups = groups.into_iter();
            let groups = groups.map(|(text, nodes)| format!("{} {text}", describe::nodes(nodes)));
            for text in others.into_iter().chain(groups).chain(lost) {
                self.print_line(moment[0].at, &text);
            }
        }
    }

    fn print_line(&mut self, at: Time, text: &str) {
        // Writing to a string cannot fail.
        let _ = writeln!(self.printed, "{:>4}  {text}", at.0 / UNIT_NS);
    }

    /// Replaces values by letters, because values change with every detail of a configuration.
    fn name_values(&mut self, text: &str) -> String {
        let named = text.split(' ').map(|word| {
            let digits = word.strip_prefix('v').filter(|digits| digits.len() == 8);
            match digits.filter(|digits| digits.bytes().all(|byte| byte.is_ascii_hexdigit())) {
                None => word.to_owned(),
                Some(_) => {
                    let next = letter(self.values.len());
                    self.values.entry(word.to_owned()).or_insert(next).clone()
                }
            }
        });
        named.collect::<Vec<_>>().join(" ")
    }

    fn world(&mut self) -> Result<&mut World<'static>, String> {
        let world = self.world.as_mut();
        world.ok_or_else(|| "the first command must be `cluster`".to_owned())
    }

    fn client(&mut self, word: &str) -> Result<usize, String> {
        match self.ends(word)?.as_slice() {
            [End::Client(client)] => Ok(*client),
            _ => Err(format!("{word} is not a client")),
        }
    }

    fn nodes(&mut self, words: &str) -> Result<NodeSet, String> {
        let node = |end: End| match end {
            End::Node(node) => Ok(node),
            End::Client(client) => Err(format!("c{client} is not a node")),
        };
        self.ends(words)?.into_iter().map(node).collect()
    }

    fn ends(&mut self, words: &str) -> Result<Vec<End>, String> {
        let configuration = self.world()?.configuration().clone();
        let mut ends = Vec::new();
        for word in words.split(',') {
            match word {
                "acceptors" => ends.extend(configuration.acceptors().iter().map(End::Node)),
                "learners" => ends.extend(configuration.learners().iter().map(End::Node)),
                "proposers" => {
                    ends.extend(configuration.proposers().iter().copied().map(End::Node));
                }
                _ => match word.split_once('-') {
                    Some((first, last)) => {
                        let nodes = node(first)?..=node(last)?;
                        ends.extend(nodes.map(|node| End::Node(NodeId(node))));
                    }
                    None if word.starts_with('c') => ends.push(End::Client(number(&word[1..])?)),
                    None => ends.push(End::Node(NodeId(node(word)?))),
                },
            }
        }
        Ok(ends)
    }
}

/// Whether a line belongs into a transcript: not arrivals, and not what happens every T0 or for
/// every decree.
fn is_relevant(text: &str) -> bool {
    let arrival = text.contains(" → ") && !text.ends_with(": lost");
    let routine = [
        ": Status",
        ": Ping",
        ": Pong",
        " stores #",
        " on its disk",
        " voted ",
    ];
    !arrival && !routine.iter().any(|part| text.contains(part))
}

/// Splits the node off a line that begins with one.
fn split_node(text: &str) -> Option<(NodeId, &str)> {
    let (node, what) = text.strip_prefix('n')?.split_once(' ')?;
    let node = node.parse().ok().filter(|_| !what.starts_with('→'));
    node.map(|node| (NodeId(node), what))
}

fn group(groups: &mut Vec<(String, NodeSet)>, text: String, node: NodeId) {
    match groups.iter_mut().find(|(known, _)| *known == text) {
        Some((_, nodes)) => {
            nodes.insert(node);
        }
        None => groups.push((text, NodeSet::one(node))),
    }
}

/// A, B … Z, A1, B1 …
fn letter(place: usize) -> String {
    let letter = char::from(b'A' + u8::try_from(place % 26).expect("below 26"));
    match place / 26 {
        0 => letter.to_string(),
        round => format!("{letter}{round}"),
    }
}

fn node(word: &str) -> Result<u16, String> {
    let id = word.strip_prefix('n').and_then(|id| id.parse().ok());
    id.ok_or_else(|| format!("{word} is not a node"))
}

fn number<T: std::str::FromStr>(word: &str) -> Result<T, String> {
    word.parse().map_err(|_| format!("{word} is not a number"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_may_have_no_output() {
        let blocks = parse("open\n----\n\ncall c0 1\n----\nsomething\n");
        let printed: Vec<&str> = blocks.iter().map(|block| block.expected.as_str()).collect();
        assert_eq!(printed, ["", "something"]);
    }

    #[test]
    fn rendering_the_blocks_of_a_script_gives_the_script() {
        let text = "# why\ncluster fab f=1\nopen\n----\n   4  all sessions are open\n\nstatus\n----\n      n0: low 0\n";
        let blocks = parse(text);
        assert_eq!(blocks.len(), 2);
        assert_eq!(blocks[0].expected, "   4  all sessions are open");
        assert_eq!(render(&blocks), text);
    }

    #[test]
    fn errors_name_the_wrong_command() {
        for (command, error) in [
            ("dance", "no such command"),
            ("cluster fab f=1 X=2", "no such setting: X=2"),
        ] {
            let blocks = parse(&format!("{command}\n----\n\n"));
            assert_eq!(run(&blocks), Err(format!("{command}: {error}")));
        }
    }
}
