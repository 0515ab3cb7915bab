//! The options of a node as flags.

use std::io::{self, Write};

use anyhow::{Result, bail};
use clap::{Arg, ArgAction, ArgMatches, Args, Command};

use crate::node::setup::config::{
    Override, SESSION_TABLE_IS_ON, overrides_of_environment, variable_of,
};
use crate::node::setup::later_options::{LATER_TUNABLES, LaterOptions};
use crate::node::setup::tunables::{NodeOptions, TUNABLES};

const SESSION_TABLE: &str = "session-table";

/// The flags of all tunables of a node, from the table that also makes keys and variables.
#[derive(Clone, Debug, Default)]
pub struct Tunables {
    flags: Vec<Override>,
    has_session_table: bool,
}

impl Tunables {
    /// The settings of the environment, then those of the flags, which win. Warns of unknown
    /// variables.
    pub fn overrides(&self) -> Result<Vec<Override>> {
        let (mut overrides, warnings) = overrides_of_environment(std::env::vars_os())?;
        for warning in warnings {
            let _ = writeln!(io::stderr(), "WARNING: the environment has an {warning}");
        }
        if self.has_session_table {
            let _ = writeln!(
                io::stderr(),
                "WARNING: --{SESSION_TABLE}: {SESSION_TABLE_IS_ON}"
            );
        }
        overrides.extend(self.flags.iter().cloned());
        Ok(overrides)
    }

    /// Applies environment and flags to the options of all nodes of a cluster.
    pub fn apply_to_all(&self, mut options: NodeOptions) -> Result<NodeOptions> {
        for setting in self.overrides()? {
            let tunable = TUNABLES.iter().find(|tunable| tunable.key == setting.key);
            // Each node reads the variables of the later options itself.
            let Some(tunable) = tunable else { continue };
            if let Err(what) = (tunable.set)(&mut options, &setting.value) {
                bail!("{}: {what}", setting.source);
            }
        }
        if options.listen.is_some() {
            bail!(
                "--listen (or TWOSTEP_LISTEN) is for one node that runs; pass it to `twostep node`, or set `listen` in its config.toml"
            );
        }
        if options.advertise.is_some() {
            bail!(
                "--advertise (or TWOSTEP_ADVERTISE) is for one node that has moved; pass it to `twostep node`"
            );
        }
        Ok(options)
    }
}

impl Args for Tunables {
    fn augment_args(command: Command) -> Command {
        let old = Arg::new(SESSION_TABLE).long(SESSION_TABLE).hide(true);
        TUNABLES.iter().fold(command.arg(old), |command, tunable| {
            let default = match tunable.default_text() {
                text if text.is_empty() => String::new(),
                text => format!(" [default: {text}]"),
            };
            let help = format!("{}{default} [env: {}]", tunable.help, tunable.variable());
            let arg = Arg::new(tunable.key)
                .long(tunable.flag())
                .value_name(tunable.unit)
                .allow_negative_numbers(true)
                .help(help);
            command.arg(
                arg.action(ArgAction::Set)
                    .help_heading("Options of each node"),
            )
        })
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for Tunables {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Tunables, clap::Error> {
        let flags = TUNABLES.iter().filter_map(|tunable| {
            let value = matches.get_one::<String>(tunable.key)?.clone();
            Some(Override {
                key: tunable.key,
                value,
                source: format!("--{}", tunable.flag()),
            })
        });
        Ok(Tunables {
            flags: flags.collect(),
            has_session_table: matches.contains_id(SESSION_TABLE),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// The flags of the later options, which only a node that runs takes.
#[derive(Default)]
pub(super) struct LaterFlags(pub Vec<Override>);

impl Args for LaterFlags {
    fn augment_args(command: Command) -> Command {
        command.args(LATER_TUNABLES.iter().map(|tunable| {
            let default = tunable.value(LaterOptions::default());
            let variable = variable_of(tunable.key);
            Arg::new(tunable.key)
                .long(tunable.key.replace('_', "-"))
                .value_name(tunable.unit)
                .allow_negative_numbers(true)
                .help(format!(
                    "{} [default: {default}] [env: {variable}]",
                    tunable.help
                ))
                .help_heading("Options of each node")
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for LaterFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<LaterFlags, clap::Error> {
        let flags = LATER_TUNABLES.iter().filter_map(|tunable| {
            Some(Override {
                key: tunable.key,
                value: matches.get_one::<String>(tunable.key)?.clone(),
                source: format!("--{}", tunable.key.replace('_', "-")),
            })
        });
        Ok(LaterFlags(flags.collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;

    use super::*;

    #[test]
    fn every_tunable_is_a_flag_with_its_default_in_the_help() {
        let mut command = Tunables::augment_args(Command::new("node"));
        let help = command.render_long_help().to_string();
        let help: String = help.split_whitespace().collect::<Vec<_>>().join(" ");
        for tunable in TUNABLES {
            assert!(
                help.contains(&format!("--{} <{}>", tunable.flag(), tunable.unit)),
                "{}",
                tunable.key
            );
            assert!(
                help.contains(&format!("[env: {}]", tunable.variable())),
                "{}",
                tunable.key
            );
            let default = tunable.default_text();
            assert!(
                default.is_empty() || help.contains(&format!("[default: {default}]")),
                "{}",
                tunable.key
            );
        }
        let matches = command.get_matches_from(["node", "--t0-ms", "77"]);
        let tunables = Tunables::from_arg_matches(&matches).unwrap();
        assert_eq!(tunables.flags.len(), 1);
        assert_eq!(
            (tunables.flags[0].key, tunables.flags[0].value.as_str()),
            ("t0_ms", "77")
        );
    }
}
