//! Organisations form a cluster together. Nobody sees the private keys of another one.

use std::fmt::Write;
use std::process::Child;

use tempfile::TempDir;

use crate::support::{base_port, eventually, run, twostep};

struct Organisation {
    folder: String,
    process: Option<Child>,
}

impl Drop for Organisation {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

#[test]
fn organisations_form_a_cluster_from_public_keys() {
    let (dir, port) = (TempDir::new().unwrap(), base_port(1));
    let cluster = dir.path().join("cluster.toml");
    let cluster = cluster.display();
    let mut found = format!("cluster new --out {cluster}");
    let mut organisations = Vec::new();
    for (place, name) in ["acme", "bolt", "core", "dune"].into_iter().enumerate() {
        let folder = dir.path().join(name).display().to_string();
        let keys = |arguments: &str| {
            run(twostep(&format!("keygen {folder}/{arguments}")))
                .ok()
                .stdout
                .trim()
                .to_owned()
        };
        let (node, admin) = (keys("node --node"), keys("admin --admin"));
        let host = place + 2;
        write!(
            found,
            " --member {name}=127.0.0.{host}:{port},{node} --admin {admin}"
        )
        .unwrap();
        organisations.push(Organisation {
            folder,
            process: None,
        });
    }
    let made = run(twostep(&found)).ok().stdout.clone();
    assert!(
        made.contains("any 1 of 4 organisations may fail or lie"),
        "{made}"
    );
    run(twostep(&found)).refused("exists already");
    for organisation in &mut organisations {
        let folder = &organisation.folder;
        for part in ["node", "admin"] {
            let join = format!("join {folder}/{part} --cluster {cluster}");
            let shown = run(twostep(&join)).ok().stdout.clone();
            // Everybody sees the same id.
            assert!(made.starts_with(&shown), "{shown}");
            run(twostep(&join)).refused("belongs to a cluster already");
        }
        let node = twostep(&format!("node --config {folder}/node/config.toml")).spawn();
        organisation.process = Some(node.unwrap());
    }
    let call = |place: usize, words: &str| {
        let folder = &organisations[place].folder;
        run(twostep(&format!(
            "client --timeout 5s --cluster {folder}/admin {words}"
        )))
    };
    eventually("the cluster serves", || {
        call(0, "put hello world").status.success().then_some(())
    });
    assert_eq!(call(1, "get hello").ok().stdout, "world\n");
    // Most admins must sign a change: 3 of 4.
    let stranger = run(twostep(&format!(
        "keygen {}/client --cluster {cluster}",
        organisations[0].folder
    )));
    let keys = stranger.ok().stdout.trim().to_owned();
    let folder = &organisations[0].folder;
    let add = run(twostep(&format!(
        "cluster clients add {keys} --cluster {folder}/admin"
    )));
    add.refused("3 admins must sign a change");
}
