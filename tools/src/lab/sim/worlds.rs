//! The flags that decide which world a seed draws, and the command that draws it again.

use anyhow::{Result, bail};
use clap::{Args, ValueEnum};
use twostep_engine::node::cluster::check_tentative;
use twostep_engine::quorum::FaultModel;
use twostep_sim::__private::{ScenarioInLayout, draw_mixed};
use twostep_sim::byzantine::clients::CLIENT_STRATEGIES;
use twostep_sim::byzantine::{RARE_STRATEGIES, STRATEGIES};
use twostep_sim::scenario::{EpochChanges, Faults, Mix, Scenario, SimOptions};
use twostep_sim::topology::Topology;

use crate::arguments::{LearnersFlag, Mode};

#[derive(Args)]
pub struct WorldFlags {
    /// The consensus protocol [default: fab; chosen by the seed with `--faults all`]
    #[arg(long, value_enum)]
    mode: Option<Mode>,
    /// How many faulty nodes each cluster tolerates
    /// [default: 1; chosen by the seed with `--faults all`]
    #[arg(long, value_name = "N")]
    f: Option<usize>,
    /// How roles are assigned to nodes [default: chosen by the seed]
    #[arg(long, value_enum)]
    topology: Option<TopologyFlag>,
    #[command(flatten)]
    learners: LearnersFlag,
    /// Also stop the first leader, to force a leader change
    #[arg(long)]
    leader_stops: bool,
    /// Whether to simulate Byzantine nodes and clients. With `all`, the seed also chooses each of
    /// these unless you set it: mode, f, learners, tentative execution, epochs, archives and visits
    #[arg(long, value_enum, default_value_t = FaultsFlag::None)]
    faults: FaultsFlag,
    /// Keep almost no log in memory, so that lagging learners must catch up from journals
    #[arg(long)]
    archives: bool,
    /// Execute requests speculatively before they are decided. It does not apply in mode crash
    #[arg(long)]
    tentative: bool,
    /// Make clients join late, leave and return, with a small session table
    #[arg(long)]
    visits: bool,
    /// Change the membership, roles, f and mode up to three times during the other faults
    #[arg(long)]
    epochs: bool,
    /// Give a node this Byzantine strategy in every seed, such as `slow-leader`. Implies
    /// `--faults all`
    #[arg(long, value_name = "NAME", value_parser = strategy)]
    strategy: Option<&'static str>,
    /// With `--faults all`: enable only the features that you select with flags. Use it to find
    /// which feature triggers a failure
    #[arg(long)]
    unmixed: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum TopologyFlag {
    /// A node has several roles, as in a real cluster
    Shared,
    /// Each node has only one role
    Separate,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum FaultsFlag {
    /// No Byzantine nodes
    None,
    /// Byzantine nodes, with any strategy
    All,
}

/// What the flags have fixed.
#[derive(Debug, PartialEq, Eq)]
pub struct Worlds {
    mix: Mix,
    /// Whether seeds draw the features that no flag names.
    mixed: bool,
}

impl WorldFlags {
    pub fn worlds(&self) -> Result<Worlds> {
        if let Some(f) = self.f.filter(|f| !(1..=8).contains(f)) {
            bail!("--f {f}: expected 1 to 8");
        }
        let (mut model, mut f) = (self.mode.map(FaultModel::from), self.f);
        if self.strategy.is_some() && model == Some(FaultModel::Crash) {
            bail!("--strategy: no node lies in mode crash; use --mode fab or lean");
        }
        let faults = match self.faults {
            FaultsFlag::None if self.strategy.is_none() => Faults::None,
            _ => Faults::All,
        };
        let mixed = faults == Faults::All && !self.unmixed;
        // Mode lean takes all other flags, so a mixed draw finds a mode that fits them.
        let widest = model.unwrap_or(if mixed {
            FaultModel::Lean
        } else {
            FaultModel::Fab
        });
        let mut few_learners = false;
        if self.learners.is_given() {
            // The number fits only one f, so the seed draws none.
            let f = *f.get_or_insert(1);
            model = model.or((!mixed).then_some(widest));
            few_learners = self.learners.number(widest, f)? < widest.learners(f);
        }
        check_tentative(self.tentative, widest).map_err(|what| anyhow::anyhow!("--{what}"))?;
        let fixed = SimOptions {
            model,
            f,
            topology: self.topology.map(|topology| match topology {
                TopologyFlag::Shared => Topology::Shared,
                TopologyFlag::Separate => Topology::Separate,
            }),
            few_learners,
            leader_stops: self.leader_stops,
            faults,
            strategy: self.strategy,
            archives: self.archives,
            visits: self.visits,
            epochs: if self.epochs {
                EpochChanges::All
            } else {
                EpochChanges::None
            },
            tentative: self.tentative,
        };
        let fixes_learners = self.learners.is_given();
        let mix = Mix {
            fixed,
            fixes_learners,
        };
        Ok(Worlds { mix, mixed })
    }
}

impl Worlds {
    pub fn fixed(&self) -> &SimOptions {
        &self.mix.fixed
    }

    pub fn scenario(&self, seed: u64) -> ScenarioInLayout {
        if self.mixed {
            draw_mixed(&self.mix, seed)
        } else {
            ScenarioInLayout::by_topology(Scenario::draw(self.fixed(), seed))
        }
    }

    /// The command that traces this very run.
    pub fn replay(&self, seed: u64) -> String {
        format!("twostep sim{} --seed {seed} --trace", self.flags())
    }

    fn flags(&self) -> String {
        // Without `..`, so that a new option does not compile until it has its flag here.
        let SimOptions {
            model,
            f,
            topology,
            few_learners,
            leader_stops,
            faults,
            strategy,
            archives,
            tentative,
            visits,
            epochs,
        } = self.mix.fixed;
        let learners = f.filter(|_| self.mix.fixes_learners).map(|f| {
            let model = model.unwrap_or(FaultModel::Lean);
            if few_learners {
                model.learners_min(f)
            } else {
                model.learners(f)
            }
        });
        let topology = topology.map(|topology| match topology {
            Topology::Shared => "shared",
            Topology::Separate => "separate",
        });
        let values = [
            model.map(|model| format!(" --mode {model}")),
            f.map(|f| format!(" --f {f}")),
            learners.map(|learners| format!(" --learners {learners}")),
            topology.map(|topology| format!(" --topology {topology}")),
            strategy.map(|strategy| format!(" --strategy {strategy}")),
        ];
        let switches = [
            (faults == Faults::All, " --faults all"),
            (faults == Faults::All && !self.mixed, " --unmixed"),
            (leader_stops, " --leader-stops"),
            (epochs == EpochChanges::All, " --epochs"),
            (tentative, " --tentative"),
            (archives, " --archives"),
            (visits, " --visits"),
        ];
        let switches = switches.map(|(set, flag)| set.then(|| flag.to_owned()));
        values.into_iter().chain(switches).flatten().collect()
    }
}

fn strategy(text: &str) -> Result<&'static str, String> {
    let nodes = STRATEGIES
        .iter()
        .chain(&RARE_STRATEGIES)
        .map(|entry| entry.name);
    let clients = CLIENT_STRATEGIES.iter().map(|entry| entry.name);
    let names: Vec<&'static str> = nodes.chain(clients).collect();
    let found = names.iter().find(|name| **name == text).copied();
    found.ok_or_else(|| format!("expected one of {}", names.join(", ")))
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    fn parse(flags: &str) -> Result<Worlds> {
        let command = WorldFlags::augment_args(Command::new("sim")).no_binary_name(true);
        let matches = command.try_get_matches_from(flags.split_whitespace())?;
        WorldFlags::from_arg_matches(&matches)?.worlds()
    }

    #[test]
    fn the_printed_flags_draw_the_same_worlds() {
        let flags = [
            "--mode lean",
            "--f 2",
            "--topology shared",
            "--learners 3",
            "--leader-stops",
            "--faults all",
            "--archives",
            "--tentative",
            "--visits",
            "--epochs",
            "--strategy silent",
            "--unmixed",
        ];
        let command = WorldFlags::augment_args(Command::new("sim"));
        assert_eq!(command.get_arguments().count(), flags.len());
        let mut valid = 0;
        for subset in 0..1_u32 << flags.len() {
            let given = (0..flags.len()).filter(|place| subset >> place & 1 == 1);
            let given = given
                .map(|place| flags[place])
                .collect::<Vec<_>>()
                .join(" ");
            if let Ok(worlds) = parse(&given) {
                assert_eq!(parse(&worlds.flags()).unwrap(), worlds, "{given}");
                valid += 1;
            }
        }
        assert!(valid > 2000, "{valid}");
    }
}
