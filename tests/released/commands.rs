//! The commands, flags and variables, and the keys of a node's file.
//!
//! `commands.txt` has entries `COMMAND: WORD WORD …;`. A word is a flag, a value of a flag, or
//! `TUNABLES` for the flags of all keys in the first entry.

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

/// Whether a line of the help defines this flag. Other lines may only mention it.
fn defines(help: &str, flag: &str) -> bool {
    let definitions = help.lines().filter(|line| !line.starts_with("       "));
    let mut flags = definitions.flat_map(|line| {
        let words = line.split([' ', ',', '[']).filter(|word| !word.is_empty());
        words.take_while(|word| word.starts_with('-'))
    });
    flags.any(|defined| defined == flag)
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
    for (command, words) in entries().skip(1) {
        let mut twostep = Command::new(env!("CARGO_BIN_EXE_twostep"));
        twostep.args(command.split(' ').skip(1)).arg("--help");
        let output = twostep.output().unwrap();
        assert!(output.status.success(), "`{command}` is gone");
        let help = String::from_utf8(output.stdout).unwrap();
        for word in words {
            let is_there = match word {
                "TUNABLES" => takes_tunables(command),
                flag if flag.starts_with('-') => defines(&help, flag),
                value => help
                    .split([' ', '\n', ',', ':', ']'])
                    .any(|one| one == value),
            };
            assert!(is_there, "`{command}` has lost {word}");
        }
    }
}

/// One table makes the variables and the keys of `config.toml`.
#[test]
fn each_variable_sets_its_key() {
    for key in tunables() {
        let variable = format!("TWOSTEP_{}", key.to_uppercase());
        let (set, _) = overrides_of_environment([(variable.into(), "1".into())]).unwrap();
        assert_eq!(Vec::from_iter(set.iter().map(|one| one.key)), [key]);
    }
}
