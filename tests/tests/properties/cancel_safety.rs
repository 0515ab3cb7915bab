//! Each async function in the documented API says what a drop of its future does.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

const SECTION: &str = "/// # Cancel safety";

#[test]
fn each_public_async_function_has_a_section_on_cancel_safety() {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let (mut checked, mut lacking) = (0, Vec::new());
    for src in ["engine/src", "adapters/src"].map(|src| workspace.join(src)) {
        let modules = public_modules(src.join("lib.rs"));
        let exported = BTreeSet::from_iter(modules.iter().flat_map(|file| exported_names(file)));
        for file in files_below(src) {
            for function in async_functions(&fs::read_to_string(&file).unwrap()) {
                if modules.contains(&file) || exported.contains(function.owner) {
                    checked += 1;
                    if !function.has_section {
                        lacking.push(format!("{} in {}", function.name, file.display()));
                    }
                }
            }
        }
    }
    assert!(checked > 60, "found only {checked} functions");
    assert!(lacking.is_empty(), "add `{SECTION}` to {lacking:#?}");
}

struct AsyncFunction<'a> {
    name: &'a str,
    /// What a module exports: the type of a method, or else the function itself.
    owner: &'a str,
    has_section: bool,
}

fn async_functions(source: &str) -> Vec<AsyncFunction<'_>> {
    let (mut found, mut implemented, mut has_section) = (Vec::new(), "", false);
    for line in source.lines() {
        if let Some(header) = line.strip_prefix("impl") {
            let generic = header
                .strip_prefix('<')
                .and_then(|rest| rest.split_once("> "));
            implemented = words(generic.map_or(header, |(_, rest)| rest))
                .next()
                .unwrap_or("");
        } else if let Some(rest) = line.trim_start().strip_prefix("pub async fn ") {
            let name = words(rest).next().unwrap();
            let owner = if line.starts_with(' ') {
                implemented
            } else {
                name
            };
            found.push(AsyncFunction {
                name,
                owner,
                has_section,
            });
        }
        has_section = line.trim_start() == SECTION || has_section && !line.is_empty();
    }
    found
}

/// This file, and those of the modules below it that rustdoc shows.
fn public_modules(file: PathBuf) -> Vec<PathBuf> {
    let folder = match file.ends_with("lib.rs") || file.ends_with("mod.rs") {
        true => file.with_file_name(""),
        false => file.with_extension(""),
    };
    let children = shown_items(&file, "pub mod ").into_iter();
    let places = children.flat_map(|name| [format!("{name}.rs"), format!("{name}/mod.rs")]);
    let files = places
        .map(|place| folder.join(place))
        .filter(|file| file.exists());
    files.flat_map(public_modules).chain([file]).collect()
}

fn exported_names(file: &Path) -> Vec<String> {
    words(&shown_items(file, "pub use ").join(" "))
        .map(str::to_owned)
        .collect()
}

/// What stands between `keywords` and the semicolon, unless the item is hidden.
fn shown_items(file: &Path, keywords: &str) -> Vec<String> {
    let source = fs::read_to_string(file)
        .unwrap()
        .replace("#[doc(hidden)]\n", "hidden ");
    let start = format!("\n{keywords}");
    let items = source.split(&start).skip(1);
    items
        .filter_map(|item| Some(item.split_once(';')?.0.to_owned()))
        .collect()
}

fn files_below(path: PathBuf) -> Vec<PathBuf> {
    match fs::read_dir(&path) {
        Ok(entries) => entries
            .flat_map(|entry| files_below(entry.unwrap().path()))
            .collect(),
        Err(_) => vec![path],
    }
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_')
        .filter(|word| !word.is_empty())
}
