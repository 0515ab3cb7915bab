//! The data directory of the development server. It has the layout of `twostep testnet`.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use twostep_bench::__private::free_ports;
use twostep_engine::__private::records::Founding;
use twostep_engine::node::cluster::CLUSTER_FILE;
use twostep_engine::node::config::CONFIG_FILE;
use twostep_engine::node::testnet::{client_folder, nodes_of};
use twostep_engine::node::{ClusterFile, NodeOptions};
use twostep_net::Transport;

use super::options::Options;
use crate::interrupt::Interrupt;
use crate::lab::dev::DevArgs;
use crate::lab::process::own_command;

/// The nodes keep their ports across restarts. Temporary clusters use lower ports, and outgoing
/// connections higher ones.
const NODE_PORTS: Range<u16> = 32_000..32_768;

pub struct Directory {
    path: PathBuf,
    /// Deletes a temporary directory, also after a second Ctrl-C.
    cleanup: Option<Interrupt>,
    lock: File,
    /// Whether this process has created the cluster.
    is_new: bool,
}

impl Directory {
    /// Opens the cluster in `--dir`, or creates one if the directory is empty or absent.
    pub fn open(args: &DevArgs, options: &Options, interrupt: &Interrupt) -> Result<Directory> {
        let path = args.dir.as_deref();
        let cleanup = path.is_none().then(|| interrupt.clone());
        let path = path.map_or_else(|| temporary(interrupt), |path| Ok(path.to_owned()))?;
        let shown = path.display().to_string();
        let lock = fs::create_dir_all(&path)
            .and_then(|()| File::open(&path))
            .with_context(|| format!("cannot use {shown} as a directory"))?;
        let mut directory = Directory {
            path,
            cleanup,
            lock,
            is_new: false,
        };
        directory.prepare(args, options).context(shown)?;
        Ok(directory)
    }

    /// Deletes a new cluster whose nodes did not start. It has served nobody, and its saved options
    /// would make the next start fail, too.
    pub fn discard_if_new(&self) {
        for kind in ["node", "client", "admin"].iter().filter(|_| self.is_new) {
            for (_, path) in self.members(kind).unwrap_or_default() {
                let _ = fs::remove_dir_all(path);
            }
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn is_temporary(&self) -> bool {
        self.cleanup.is_some()
    }

    /// The client of the gateway.
    pub fn client(&self) -> PathBuf {
        client_folder(&self.path, 0)
    }

    /// The subdirectories `KIND-NUMBER`, sorted by their numbers.
    pub fn members(&self, kind: &str) -> Result<Vec<(u16, PathBuf)>> {
        let number = |name: &str| name.strip_prefix(kind)?.strip_prefix('-')?.parse().ok();
        let mut members = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            if let Some(number) = entry.file_name().to_str().and_then(number) {
                members.push((number, entry.path()));
            }
        }
        members.sort();
        Ok(members)
    }

    fn prepare(&mut self, args: &DevArgs, options: &Options) -> Result<()> {
        match self.lock.try_lock() {
            Err(TryLockError::WouldBlock) => {
                bail!("another `twostep dev` uses this directory; stop it, or choose another --dir")
            }
            locked => locked?,
        }
        let nodes = self.members("node")?;
        if nodes.is_empty() {
            return self.create(args, options);
        }
        ensure!(
            nodes.iter().any(|(_, node)| only_orders(node)),
            "no node here has `state_machine = \"null\"` in its {CONFIG_FILE}; choose a new directory, or one that was created with --order"
        );
        ensure!(
            self.client().is_dir(),
            "the gateway needs the client directory client-0; copy it here"
        );
        if args.compression {
            let first = ClusterFile::load(&self.client().join(CLUSTER_FILE))?;
            ensure!(
                Founding::of(&first.configuration).has_compression,
                "--compression: the cluster in this directory was created without it; leave the flag out, and run `twostep cluster set compression=on`"
            );
        }
        Ok(())
    }

    /// Runs `testnet`, so that developers get the defaults that they will deploy.
    fn create(&mut self, args: &DevArgs, options: &Options) -> Result<()> {
        for entry in fs::read_dir(&self.path)? {
            let name = entry?.file_name();
            ensure!(
                name == "lost+found" || name.as_encoded_bytes().starts_with(b"."),
                "this directory contains {name:?} but no cluster; choose a new or empty --dir"
            );
        }
        let cluster = args.cluster.config(NodeOptions::default())?;
        let (nodes, carrier) = (nodes_of(cluster.model, cluster.f), cluster.carrier);
        let base_port = free_ports(NODE_PORTS, nodes, carrier.transport)?.start;
        let mut shape = BTreeSet::from_iter(args.shape.flags());
        if carrier.transport == Transport::Udp {
            // The default of `testnet` suits a real network.
            shape.insert(format!("--mtu={}", carrier.mtu));
        }
        let created = own_command()?
            .args(["testnet", "--order", "--clients", "3", "--dir", "."])
            .arg(format!("--base-port={base_port}"))
            .args(shape)
            .args(args.compression.then_some("--compression"))
            .args(args.kafka.map(|_| "--kafka"))
            .args(options.flags_to_save())
            .current_dir(&self.path)
            .output()?;
        let why = String::from_utf8_lossy(&created.stderr);
        ensure!(
            created.status.success(),
            "{}",
            why.trim().trim_start_matches("twostep: ")
        );
        self.is_new = true;
        Ok(())
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if let Some(cleanup) = &self.cleanup {
            cleanup.delete_folder(&self.path);
        }
    }
}

fn temporary(interrupt: &Interrupt) -> Result<PathBuf> {
    let made = tempfile::Builder::new().prefix("twostep-").tempdir();
    let path = made.context("cannot create a temporary directory")?.keep();
    interrupt.add_folder(&path);
    Ok(path)
}

fn only_orders(node: &Path) -> bool {
    let text = fs::read_to_string(node.join(CONFIG_FILE)).unwrap_or_default();
    let options: toml::Table = text.parse().unwrap_or_default();
    options.get("state_machine").and_then(toml::Value::as_str) == Some("null")
}
