//! A coverage mark guards its fix only while a test demands it.

use std::fs;
use std::path::Path;

fn append_sources(directory: &Path, sources: &mut String) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            append_sources(&path, sources);
        } else if path.extension().is_some_and(|it| it == "rs") && !path.ends_with("marks.rs") {
            sources.push_str(&fs::read_to_string(&path).unwrap());
        }
    }
}

/// The first argument of each call of `mark` or `mark_if`.
fn reported(sources: &str) -> Vec<&str> {
    let calls = ["mark(", "mark_if("].map(|call| sources.match_indices(call));
    let names = calls.into_iter().flatten().filter_map(|(start, call)| {
        let is_other_name =
            sources[..start].ends_with(|it: char| it.is_alphanumeric() || it == '_' || it == '.');
        let literal = sources[start + call.len()..]
            .trim_start()
            .strip_prefix('"')?;
        literal.split('"').next().filter(|_| !is_other_name)
    });
    names.collect()
}

#[test]
fn a_test_demands_each_mark() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut sources = String::new();
    for directory in ["adapters", "engine", "tests"] {
        append_sources(&root.join(directory), &mut sources);
    }
    let names = reported(&sources);
    assert!(!names.is_empty(), "the search finds no mark");
    for name in &names {
        let reports = names.iter().filter(|other| *other == name).count();
        let mentions = sources.matches(&format!("\"{name}\"")).count();
        assert!(mentions > reports, "no test demands the mark `{name}`");
    }
}
