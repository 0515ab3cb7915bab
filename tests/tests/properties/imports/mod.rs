//! What source files may use: protocol code does no I/O and reads no clock, and no two files or folders
//! need each other.
//!
//! Both are read from the sources, without tests and comments. [`syntax`] finds the names,
//! [`files`] the file that defines each.

mod files;
mod syntax;

use std::collections::{BTreeMap, BTreeSet};

use files::{Crate, File, crates};

/// Files of the engine that host the protocol: they have the files, sockets, clocks and threads.
const HOSTS: [&str; 43] = [
    "__private.rs",
    "node",
    "discovery",
    "journal",
    "disk",
    "platform",
    "client/epochs.rs",
    "client/host.rs",
    "client/service.rs",
    "client/facade.rs",
    "client/following.rs",
    "client/held_question.rs",
    "client/inbox.rs",
    // The host finds the buffer of a bundle there. No rule depends on it.
    "client/lent_bundles.rs",
    "client/page_follower.rs",
    "client/learners.rs",
    "client/order_links.rs",
    "client/order_questions.rs",
    "client/order_timeout.rs",
    "client/long_wait.rs",
    "client/timer.rs",
    "client/consumers/commit_joiner.rs",
    "client/consumers/requests.rs",
    "client/quota_watch.rs",
    "client/repeats.rs",
    "client/notices.rs",
    "client/extent.rs",
    "execution/recent.rs",
    // A node runs it before it starts. Serde's trait names floats, and it ignores their values.
    "execution/type_check/omissions.rs",
    // It uses a channel of tokio, which needs no runtime.
    "order/links.rs",
    "mirror",
    "client/handover.rs",
    "client/pool.rs",
    "client/fates.rs",
    "client/pipelines.rs",
    "client/compressor.rs",
    "client/producer",
    "store/key_value/disk",
    "store/recipes",
    "client/transaction.rs",
    "passive",
    "encoder.rs",
    "wall_clock.rs",
];

/// What protocol code may not name, and what to use instead.
const FORBIDDEN: [(&str, &str); 15] = [
    ("Instant", "the host passes the time"),
    ("SystemTime", "the host passes the time"),
    ("futures_timer", "the host passes the time"),
    ("timer::sleep", "the host passes the time"),
    ("timer::within", "the host passes the time"),
    ("std::net", "the host does I/O"),
    ("std::fs", "the host does I/O"),
    ("std::thread", "the host owns the threads"),
    ("std::sync::mpsc", "the host owns the threads"),
    ("Mutex", "one thread steps a machine"),
    ("HashMap", "its order is random: use BTreeMap or a ring"),
    ("HashSet", "its order is random: use BTreeSet or NodeSet"),
    ("tokio", "protocol code is not async"),
    ("getrandom", "chance comes from a configured seed"),
    ("f64", "floats differ between machines"),
];

/// The files of the engine and its protocol, hosts or the others.
fn engine(hosts: bool) -> Vec<File> {
    let engine = crates()
        .into_iter()
        .filter(|found| found.name.starts_with("engine"));
    let files = engine.flat_map(|found| found.files.into_values());
    let is_host = |file: &File| HOSTS.iter().any(|host| file.below_src.starts_with(host));
    let files = Vec::from_iter(files.filter(|file| is_host(file) == hosts));
    assert!(!files.is_empty(), "the sources of the engine are found");
    files
}

#[test]
fn protocol_code_names_no_clock_socket_thread_or_random_order() {
    for file in engine(false) {
        for (name, instead) in FORBIDDEN {
            assert!(!file.names(name), "{file} names {name}: {instead}");
        }
    }
}

#[test]
fn protocol_code_knows_only_the_buffers_of_the_network() {
    for file in engine(false) {
        for path in file.all_paths().filter(|path| path[0] == "twostep_net") {
            assert_eq!(path[1], "pool", "{file} names {}", path.join("::"));
        }
    }
}

#[test]
fn the_protocol_depends_on_no_crate_that_does_io_except_for_its_buffers() {
    let manifest = include_str!("../../../../engine/protocol/Cargo.toml");
    let (_, needed) = manifest.split_once("[dependencies]\n").unwrap();
    let needed: Vec<_> = needed
        .lines()
        .filter_map(|line| line.split('.').next())
        .collect();
    let pure = [
        "arrayvec",
        "reed-solomon-simd",
        "serde",
        "serde_json",
        "thiserror",
        "twostep-crypto",
    ];
    assert_eq!(needed, [&pure[..], &["twostep-net"]].concat());
}

/// Otherwise a host was moved, and the tests above check nothing in its new place.
#[test]
fn every_host_needs_to_be_one() {
    let hosts = engine(true);
    for host in HOSTS {
        let mut files = hosts.iter().filter(|file| file.below_src.starts_with(host));
        let needs_it = |file: &File| {
            let forbidden = FORBIDDEN.iter().any(|(name, _)| file.names(name));
            forbidden || file.names("twostep_net::Net") || file.names("twostep_net::Transport")
        };
        assert!(files.any(needs_it), "engine/src/{host} is no host");
    }
}

/// Which names each file uses of each other one.
type Uses = BTreeMap<String, BTreeMap<String, BTreeSet<String>>>;

fn uses(of: &Crate) -> Uses {
    let each = of
        .files
        .values()
        .map(|file| (file.to_string(), of.used_by(file)));
    each.collect()
}

/// All files that `file` uses, directly or through others.
fn reached<'a>(uses: &'a Uses, file: &'a str) -> BTreeSet<&'a str> {
    let mut reached = BTreeSet::new();
    let mut waiting = vec![file];
    while let Some(file) = waiting.pop() {
        let used = uses[file].keys().map(String::as_str);
        waiting.extend(used.filter(|used| reached.insert(*used)));
    }
    reached
}

/// Each group of files that need each other, with the names that tie them.
fn circles(uses: &Uses) -> Vec<String> {
    let reached: BTreeMap<&str, _> = uses
        .keys()
        .map(|file| (&**file, reached(uses, file)))
        .collect();
    let circle = |file: &&str| -> BTreeSet<&str> {
        let back = |other: &&str| reached[other].contains(file);
        reached[file].iter().copied().filter(back).collect()
    };
    let circles: BTreeSet<_> = reached
        .keys()
        .map(circle)
        .filter(|circle| !circle.is_empty())
        .collect();
    let told = circles.into_iter().map(|circle| {
        let ties = circle.iter().flat_map(|file| {
            let inside = uses[*file]
                .iter()
                .filter(|(used, _)| circle.contains(&***used));
            inside.map(move |(used, names)| {
                let names: Vec<&str> = names.iter().map(String::as_str).collect();
                format!("  {file} uses {} of {used}\n", names.join(", "))
            })
        });
        format!(
            "a circle of {} files:\n{}",
            circle.len(),
            ties.collect::<String>()
        )
    });
    told.collect()
}

#[test]
fn no_files_need_each_other() {
    let found: Vec<String> = crates().iter().flat_map(|of| circles(&uses(of))).collect();
    assert!(found.is_empty(), "{}", found.join("\n"));
}

/// The uses between neighbours in a folder. A subfolder stands for all that is in it.
fn between_folders(files: &Uses) -> Uses {
    let mut folders = Uses::new();
    let parts = |file: &str| -> Vec<String> {
        let module = file.trim_end_matches(".rs").trim_end_matches("/mod");
        module.split('/').map(str::to_owned).collect()
    };
    for (file, used) in files {
        for (other, names) in used {
            let (from, to) = (parts(file), parts(other));
            let Some(apart) = from.iter().zip(&to).position(|(a, b)| a != b) else {
                continue;
            };
            let (from, to) = (from[..=apart].join("/"), to[..=apart].join("/"));
            folders.entry(to.clone()).or_default();
            let uses = folders.entry(from).or_default().entry(to).or_default();
            uses.extend(names.iter().cloned());
        }
    }
    folders
}

#[test]
fn no_directories_need_each_other() {
    let of_crate = |of| circles(&between_folders(&uses(of)));
    let found: Vec<String> = crates().iter().flat_map(of_crate).collect();
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn a_circle_of_directories_is_found_where_files_have_none() {
    let sources = [
        ("lib.rs", "mod a; mod b;"),
        ("a/mod.rs", "mod low; mod high;"),
        ("a/low.rs", "pub struct Low;"),
        ("a/high.rs", "use crate::b::Middle;"),
        ("b.rs", "pub struct Middle(crate::a::low::Low);"),
    ];
    let sources = sources.map(|(path, text)| (path.to_owned(), text.to_owned()));
    let files = uses(&Crate::read("some", "lib.rs", &sources.into()));
    assert_eq!(circles(&files), [""; 0]);
    assert_eq!(circles(&between_folders(&files)).len(), 1);
}

/// Otherwise the test of files could pass because it sees nothing.
#[test]
fn a_circle_is_found_through_a_module_that_only_exports() {
    let file = |path: &str, text: &str| (path.to_owned(), text.to_owned());
    let mut sources = BTreeMap::from([
        file("lib.rs", "pub mod a; mod b;"),
        file("a/mod.rs", "mod inner; pub use inner::Inner;"),
        file("a/inner.rs", "use crate::b; pub struct Inner(b::Outer);"),
        file(
            "b.rs",
            "pub struct Outer; #[cfg(test)] mod tests { use crate::a::Inner; }",
        ),
    ]);
    assert_eq!(
        circles(&uses(&Crate::read("some", "lib.rs", &sources))),
        [""; 0]
    );
    sources.extend([file(
        "b.rs",
        "use super::a::Inner; pub struct Outer(Box<Inner>);",
    )]);
    let found = circles(&uses(&Crate::read("some", "lib.rs", &sources)));
    let expected = "a circle of 2 files:\n  some/src/a/inner.rs uses Outer of some/src/b.rs\n  \
        some/src/b.rs uses Inner of some/src/a/inner.rs\n";
    assert_eq!(found, [expected]);
}
