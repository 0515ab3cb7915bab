//! The first page of `--help`, and where the options of nodes are shown.

use clap::Command;

#[rustfmt::skip]
const GROUPS: [(&str, &[&str]); 7] = [
    ("Append and follow", &["dev", "client", "gateway", "producers", "consumers", "check"]),
    ("Create a cluster", &["testnet", "keygen", "join", "node", "restore", "migrate"]),
    ("Operate a cluster", &["status", "top", "doctor", "safe-to-stop", "cluster", "lead", "backup"]),
    ("Build on the key-value store", &["lock", "elect", "barrier", "watch", "mirror"]),
    ("Run without nodes", &["passive"]),
    ("Measure and test", &["bench", "chaos", "sim"]),
    ("Set up your shell", &["completions", "man"]),
];
const NODE_OPTIONS: &str = "Options of each node";
const QUICK_START: &str = "\
Start four local nodes that only order, with an HTTP gateway at 127.0.0.1:26657:
  twostep dev --order

Then append to their log (the order) and follow it. DIR is the client directory that `dev` prints:
  echo hello | twostep client append --cluster DIR
  twostep client follow --from oldest --cluster DIR

";

pub fn arranged(command: Command) -> Command {
    let mut listed = String::new();
    if cfg!(all(feature = "lab", feature = "order", feature = "ops")) {
        listed.push_str(QUICK_START);
    }
    for (heading, names) in GROUPS {
        // One command alone lets clap wrap each group as it does the whole list.
        let members = names
            .iter()
            .filter_map(|name| command.find_subcommand(name));
        let members = members.map(|one| {
            Command::new(one.get_name().to_owned())
                .about(one.get_about().cloned().unwrap_or_default())
        });
        let group = Command::new("")
            .subcommands(members)
            .disable_help_subcommand(true);
        let lines = group
            .max_term_width(110)
            .help_template("{subcommands}")
            .render_help()
            .to_string();
        if !lines.trim().is_empty() {
            listed.push_str(&format!("{heading}:\n{}\n\n", lines.trim_end()));
        }
    }
    let template =
        format!("{{about}}\n\n{{usage-heading}} {{usage}}\n\n{listed}Options:\n{{options}}\n");
    command
        .help_template(template)
        .mut_subcommands(without_node_options)
}

/// The flags stay, but only `node` and `testnet` list them.
fn without_node_options(command: Command) -> Command {
    let has_them = command
        .get_arguments()
        .any(|one| one.get_help_heading() == Some(NODE_OPTIONS));
    if !has_them || matches!(command.get_name(), "node" | "testnet") {
        return command;
    }
    let command = command.mut_args(|one| match one.get_help_heading() {
        Some(NODE_OPTIONS) => one.hide(true),
        _ => one,
    });
    command
        .after_help("This command also accepts most of the node options in `twostep node --help`.")
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn each_command_is_in_a_group() {
        let mut command = arranged(crate::Command::command());
        let help = command.render_help().to_string();
        let shown = command
            .get_subcommands()
            .filter(|one| !one.is_hide_set() && one.get_name() != "help");
        for name in shown.map(Command::get_name) {
            assert!(help.contains(&format!("\n  {name} ")), "{name}: {help}");
        }
    }
}
