//! Runs every script in `tests/scripts` and compares its transcript with the written one.
//!
//! `TWOSTEP_BLESS=1 cargo test --workspace --test simulated scripts` writes the transcripts instead.
//! Review the difference before you commit it.

use std::fs;
use std::path::Path;

use twostep_sim::script;

#[test]
fn scripts_have_the_written_transcripts() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts");
    let mut paths: Vec<_> = fs::read_dir(&folder)
        .expect("the folder of scripts")
        .map(|entry| entry.expect("an entry of it").path())
        .collect();
    paths.sort();
    assert!(!paths.is_empty(), "there are scripts");
    for path in paths {
        let text = fs::read_to_string(&path).expect("a script");
        let name = path.file_name().expect("a name").to_string_lossy();
        let written = script::parse(&text);
        let happened = script::run(&written).unwrap_or_else(|error| panic!("{name}: {error}"));
        if std::env::var_os("TWOSTEP_BLESS").is_some() {
            fs::write(&path, script::render(&happened)).expect("the script can be written");
            continue;
        }
        for (written, happened) in written.iter().zip(&happened) {
            assert_eq!(
                written.expected, happened.expected,
                "{name}: this differs after\n{}\nleft: written, right: happened",
                written.commands
            );
        }
    }
}
