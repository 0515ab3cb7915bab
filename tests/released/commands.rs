//! The commands, flags and variables, and the keys of a node's file.
//!
//! `commands.txt` has entries `COMMAND: WORD WORD …;`. A word is a flag, a value of a flag, or
//! `TUNABLES` for the flags of all keys in the first entry. The second entry has the keys that only
//! `node` takes as flags.

use std::process::Command;

use twostep_engine::node::config::overrides_of_environment;

fn entries() -> impl Iterator<Item = (&'static str, Vec<&'static str>)> {
    let entries = include_str!("commands.txt").trim().split_terminator(';');
    entries.map(|entry| {
        let (name, words) = entry.split_once(':').unwrap();
        (name.trim(), words.split_whitespace().collect())
    })
}

fn tunables() -> Vec<&'static str> {
    entries().next().unwrap().1
}

fn later_tunables() -> Vec<&'static str> {
    entries().nth(1).unwrap().1
}

fn commands() -> impl Iterator<Item = (&'static str, Vec<&'static str>)> {
    entries().skip(2)
}

fn help(command: &str) -> String {
    let mut twostep = Command::new(env!("CARGO_BIN_EXE_twostep"));
    twostep.args(command.split(' ').skip(1)).arg("--help");
    let output = twostep.output().unwrap();
    assert!(output.status.success(), "`{command}` is gone");
    String::from_utf8(output.stdout).unwrap()
}

/// The flags that lines of the help define. Other lines may only mention them.
fn flags(help: &str) -> impl Iterator<Item = &str> {
    let is_definition = |line: &&str| line.starts_with("  ") && !line.starts_with("       ");
    help.lines().filter(is_definition).flat_map(|line| {
        let words = line.split([' ', ',', '[']).filter(|word| !word.is_empty());
        words.take_while(|word| word.starts_with('-'))
    })
}

/// Not each help lists them. An unknown flag before `--help` is an error.
fn takes_tunables(command: &str) -> bool {
    let flags = tunables()
        .into_iter()
        .map(|key| format!("--{}=1", key.replace('_', "-")));
    let mut twostep = Command::new(env!("CARGO_BIN_EXE_twostep"));
    twostep
        .args(command.split(' ').skip(1))
        .args(flags)
        .arg("--help");
    twostep.output().unwrap().status.success()
}

#[test]
fn each_command_has_its_flags_and_their_values() {
    for (command, words) in commands() {
        let help = help(command);
        for word in words {
            let is_there = match word {
                "TUNABLES" => takes_tunables(command),
                flag if flag.starts_with('-') => flags(&help).any(|one| one == flag),
                value => help
                    .split([' ', '\n', ',', ':', ']'])
                    .any(|one| one == value),
            };
            assert!(is_there, "`{command}` has lost {word}");
        }
    }
}

/// A flag is promised for ever, so each new one is a decision.
#[test]
fn each_flag_is_in_the_list() {
    for (command, words) in commands() {
        for flag in flags(&help(command)) {
            let key = flag.trim_start_matches('-').replace('-', "_");
            let is_tunable = words.contains(&"TUNABLES") && tunables().contains(&key.as_str());
            let is_listed = is_tunable || words.contains(&flag) || ["-h", "--help"].contains(&flag);
            assert!(is_listed, "commands.txt lacks {flag} of `{command}`");
        }
    }
}

/// One table makes the variables and the keys of `config.toml`.
#[test]
fn each_variable_sets_its_key() {
    for key in [tunables(), later_tunables()].concat() {
        let variable = format!("TWOSTEP_{}", key.to_uppercase());
        let (set, _) = overrides_of_environment([(variable.into(), "1".into())]).unwrap();
        assert_eq!(Vec::from_iter(set.iter().map(|one| one.key)), [key]);
    }
}
