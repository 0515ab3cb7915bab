//! Commands that need no running cluster.

use crate::support::{run, twostep};

#[test]
fn testnet_refuses_impossible_clusters_and_never_overwrites() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().to_str().unwrap();
    let testnet = |arguments: &str| run(twostep(&format!("testnet --dir {dir} {arguments}")));
    testnet("--f 0").refused("--f 0: expected 1 to 25");
    testnet("--clients 0").refused("0 clients: expected 1 to 10000");
    testnet("--base-port 65533").refused("4 nodes would need ports above 65535");
    testnet("--window 10 --checkpoint-every 6").refused("must be at least twice checkpoint_every");
    testnet("--admission link").refused("only mode crash allows it");
    testnet("--mode fast").refused("possible values: fab, lean, crash");
    let made = || folder.path().read_dir().unwrap().count();
    assert_eq!(made(), 0, "a refusal makes nothing");
    testnet("--f 2 --clients 3").ok();
    assert_eq!(made(), 9 + 3 + 1);
    testnet("").refused("already holds a cluster; choose another directory, or remove this one");
    run(twostep(&format!("testnet --dir {dir}/another"))).ok();
    std::fs::remove_dir_all(dir).unwrap();
    testnet("").ok();
}

#[test]
fn a_wrong_directory_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().to_str().unwrap();
    run(twostep(&format!("status --dir {dir}"))).refused("neither a node directory");
    run(twostep(&format!("client get x --cluster {dir}")))
        .refused("expected a client directory, such as client-0");
    run(twostep("client get x")).refused("--cluster is missing");
    run(twostep(&format!("bench --cluster {dir} --for 1s")))
        .refused("expected a client directory, such as client-0");
    run(twostep(&format!("node --config {dir}/config.toml"))).refused("cannot read");
}

#[test]
fn a_seed_runs_twice_the_same_and_ranges_are_reported() {
    let one = || run(twostep("sim --seed 7 --json"));
    assert_eq!(one().ok().json(), one().json());
    let report = run(twostep("sim --seeds 0..4 --mode crash --json"));
    let report = report.ok().json();
    assert_eq!(report["seeds"], 4);
    for name in ["violations", "stalls"] {
        assert_eq!(report[name], 0, "{name} in {report}");
    }
    for name in ["decrees", "operations"] {
        let (min, median) = (&report[name]["min"], &report[name]["median"]);
        assert!(min.as_u64() > Some(0), "{report}");
        assert!(median.as_u64() >= min.as_u64(), "{report}");
    }
    let least = report["operations"]["min"].as_u64();
    assert!(least >= Some(300), "{report}");
    let traced = run(twostep("sim --seed 7 --trace"));
    assert!(traced.ok().stdout.lines().count() > 1000);
    run(twostep("sim --seeds 5")).refused("expected A..B such as 0..1000, found \"5\"");
    run(twostep("sim --trace")).refused("--seed");
}

#[test]
fn the_version_names_commit_features_and_formats() {
    let line = run(twostep("--version")).ok().stdout.clone();
    let (release, rest) = line.split_once(" (commit ").unwrap();
    assert_eq!(release, concat!("twostep ", env!("CARGO_PKG_VERSION")));
    let (commit, rest) = rest.split_once("; features: ").unwrap();
    assert!(commit == "unknown" || u64::from_str_radix(commit, 16).is_ok());
    let (features, formats) = rest.split_once("; formats: ").unwrap();
    assert_eq!(features.contains("redis"), cfg!(feature = "redis"));
    assert_eq!(features.contains("abci"), cfg!(feature = "abci"));
    assert!(features.contains("kafka"));
    let protocol = twostep_engine::configuration::PROTOCOL_VERSION;
    assert!(formats.starts_with(&format!("protocol {protocol}, wire ")));
}
