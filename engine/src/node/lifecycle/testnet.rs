//! Makes the folders of a new cluster, one for every node and client.
//!
//! ```text
//! DIR/node-0/    config.toml  identity  cluster.toml  journal/
//! DIR/node-1/    …
//! DIR/client-0/  identity  cluster.toml
//! DIR/admin-0/   the same, of a client that may change the cluster
//! ```
//!
//! Move each folder to its machine, correct the addresses, and start
//! `twostep node --config node-K/config.toml`.
//!
//! The new journal says that its node has never run. With `durability = "memory"` there is no
//! journal, and the flag `--first-start` says it.

#![expect(clippy::disallowed_methods, reason = "it prepares real processes")]

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use thiserror::Error;
use twostep_crypto::{Identity, KeyError, PublicIdentity};
use twostep_net::{Address, Carrier};

use super::backup::Backup;
use super::durable;
use super::heritage::Heritage;
use super::role_layout::RoleLayout;
use crate::clients::{Admins, ClientDirectory, ClientEntry};
use crate::configuration::{
    Admission, Configuration, ConfigurationError, Limits, Member, PROTOCOL_VERSION, Roles,
};
use crate::journal::JournalError;
use crate::node::setup::cluster::{CLUSTER_FILE, ClusterFile, IDENTITY_FILE, check_tentative};
use crate::node::setup::config::{CONFIG_FILE, ConfigError, NodeConfig, config_text};
use crate::node::setup::file::FileError;
use crate::node::setup::journal_room;
use crate::node::setup::shared_machine::options_of_node;
use crate::node::setup::tunables::{Durability, NodeOptions};
use crate::quorum::FaultModel;
use crate::types::{Digest, NodeId};

/// The cluster to make.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub struct TestnetPlan {
    pub mode: FaultModel,
    pub f: usize,
    /// How many nodes execute requests: 3f+1 or 2f+1 in modes `fab` and `lean`, 2f+1 in mode
    /// `crash`.
    pub learners: usize,
    /// How clients authenticate their requests. `None` is the default of the mode.
    pub admission: Option<Admission>,
    pub addresses: Vec<Address>,
    pub clients: usize,
    /// How many of them, the first ones, the nodes trust not to lie (`trusted_clients` in the cluster file).
    pub trusted_clients: usize,
    /// How many admins there are, and how many of them must sign a change.
    pub admins: (usize, usize),
    /// If `options` has a quota for the journal, the cluster gets smaller windows and more frequent
    /// snapshots where the quota needs them.
    pub limits: Limits,
    pub options: NodeOptions,
    pub carrier: Carrier,
    /// Whether nodes execute decrees before they are decided. Only mode `lean` allows it.
    pub tentative: bool,
    pub misbehaviour: bool,
    /// The root of the snapshot that the cluster begins with. Each learner needs a copy of that backup.
    pub backup: Option<Digest>,
}

impl TestnetPlan {
    /// Begins with the state of a backup. Its values need the old cluster's sizes, and stay as secret as they were.
    pub fn begin_with(&mut self, backup: &Backup) {
        self.begin_after(backup.cluster(), backup.snapshot().root);
    }

    /// Begins with the state of the `old` cluster that `root` names.
    pub(super) fn begin_after(&mut self, old: &ClusterFile, root: Digest) {
        self.backup = Some(root);
        self.carrier.encryption |= old.carrier.encryption;
        self.keep_sizes(old.configuration.limits());
    }

    /// Takes the limits of an earlier cluster, except those of the window and the snapshots.
    pub(crate) fn keep_sizes(&mut self, old: &Limits) {
        self.limits = Limits {
            window: self.limits.window,
            checkpoint_every: self.limits.checkpoint_every,
            snapshot_every: self.limits.snapshot_every,
            snapshot_every_bytes: self.limits.snapshot_every_bytes,
            ..*old
        };
    }
}

/// Why the folders cannot be made.
#[derive(Debug, Error)]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub enum TestnetError {
    #[error(
        "{0}: already holds a cluster; choose another directory, or remove this one with its keys"
    )]
    Exists(PathBuf),
    #[error(transparent)]
    Plan(#[from] ConfigurationError),
    #[error("{0}")]
    Options(String),
    #[error("{0}")]
    Number(String),
    #[error("{path}: cannot write it: {source}", path = path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Journal(#[from] JournalError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Config(#[from] ConfigError),
}

/// The number of nodes that tolerate `f` faults, if roles share processes.
pub fn nodes_of(mode: FaultModel, f: usize) -> usize {
    mode.acceptors(f)
}

/// The roles of `node`, if roles share processes (protocol.md section 2): all nodes accept, and the
/// first ones also propose and learn.
pub fn roles_of(mode: FaultModel, f: usize, learners: usize, node: usize) -> Roles {
    RoleLayout::Shared.roles(mode, f, learners, node)
}

/// The folder of a node in the folder of a testnet.
pub fn node_folder(folder: &Path, node: NodeId) -> PathBuf {
    folder.join(format!("node-{node}"))
}

/// The folder of a client in the folder of a testnet.
pub fn client_folder(folder: &Path, client: usize) -> PathBuf {
    folder.join(format!("client-{client}"))
}

/// The folder of an admin in the folder of a testnet.
pub fn admin_folder(folder: &Path, admin: usize) -> PathBuf {
    folder.join(format!("admin-{admin}"))
}

/// The most clients of a new cluster.
pub const CLIENTS_MAX: usize = 10_000;

/// Makes the folders of a new cluster in `folder`, and `folder` itself if it does not exist.
/// Overwrites nothing.
pub fn create(folder: &Path, plan: &TestnetPlan) -> Result<Configuration, TestnetError> {
    let heritage = Heritage::at_version(PROTOCOL_VERSION);
    create_at(folder, plan, RoleLayout::Shared, &heritage)
}

/// As [`create`], for a cluster with this layout and heritage.
pub(crate) fn create_at(
    folder: &Path,
    plan: &TestnetPlan,
    layout: RoleLayout,
    heritage: &Heritage,
) -> Result<Configuration, TestnetError> {
    if plan.clients == 0 || plan.clients > CLIENTS_MAX {
        return Err(TestnetError::Number(format!(
            "{} clients: expected 1 to {CLIENTS_MAX}",
            plan.clients
        )));
    }
    let clients = identities(plan.clients)?.into_iter();
    let clients: Vec<_> = clients.map(|keys| (keys.public(), Some(keys))).collect();
    create_for(folder, (plan, layout, heritage), &clients)
}

/// Refuses a folder that holds a cluster.
pub(crate) fn check_unused(folder: &Path) -> Result<(), TestnetError> {
    // The others may be left after node 0 and client 0 have moved to their machines.
    let is_party = |entry: fs::DirEntry| {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        let number = ["node-", "client-", "admin-"].map(|kind| name.strip_prefix(kind));
        let is_numbered = |number: &str| number.parse::<usize>().is_ok();
        number.into_iter().flatten().any(is_numbered) && entry.path().join(CLUSTER_FILE).exists()
    };
    if node_folder(folder, NodeId(0)).exists()
        || client_folder(folder, 0).exists()
        || fs::read_dir(folder)
            .into_iter()
            .flatten()
            .flatten()
            .any(is_party)
    {
        return Err(TestnetError::Exists(folder.to_owned()));
    }
    Ok(())
}

/// As [`create`], for these clients. Those with private keys get folders.
pub(crate) fn create_for(
    folder: &Path,
    (plan, layout, heritage): (&TestnetPlan, RoleLayout, &Heritage),
    clients: &[(PublicIdentity, Option<Identity>)],
) -> Result<Configuration, TestnetError> {
    layout.check(plan.mode).map_err(TestnetError::Options)?;
    let expected = layout.nodes(plan.mode, plan.f, plan.learners);
    if plan.addresses.len() != expected {
        let found = plan.addresses.len();
        return Err(TestnetError::Number(format!(
            "mode {} with f = {} has {expected} nodes, {found} addresses were given",
            plan.mode, plan.f
        )));
    }
    if plan.trusted_clients > clients.len() {
        return Err(TestnetError::Number(format!(
            "{} trusted clients: there are only {}",
            plan.trusted_clients,
            clients.len()
        )));
    }
    check_tentative(plan.tentative, plan.mode).map_err(TestnetError::Options)?;
    check_unused(folder)?;
    let node_keys = identities(expected)?;
    let admin_keys = identities(plan.admins.0)?;
    let public = |keys: &[Identity]| keys.iter().map(Identity::public).collect::<Vec<_>>();
    let cluster = heritage.given_to(define_in(
        plan,
        layout,
        &public(&node_keys),
        &Vec::from_iter(clients.iter().map(|(public, _)| *public)),
        public(&admin_keys),
    )?);
    let configuration = Arc::clone(&cluster.configuration);
    for (node, keys) in configuration.nodes().iter().zip(&node_keys) {
        let folder = node_folder(folder, node);
        write_folder(&folder, keys, &cluster.text())?;
        let options = options_of_node(&plan.options, node, plan.carrier.transport);
        write_file(
            &folder.join(CONFIG_FILE),
            &config_text(Some(node), &options),
        )?;
        if plan.options.durability == Durability::Sync {
            durable::create_journal(&folder, &configuration, node, &plan.options, true)?;
        }
    }
    for (client, (_, keys)) in clients.iter().enumerate() {
        if let Some(keys) = keys {
            write_folder(&client_folder(folder, client), keys, &cluster.text())?;
        }
    }
    for (admin, keys) in admin_keys.iter().enumerate() {
        write_folder(&admin_folder(folder, admin), keys, &cluster.text())?;
    }
    Ok((*configuration).clone())
}

/// The cluster file of a new cluster of these nodes, clients and admins. Of the plan, the numbers of clients and admins do
/// not count, but how many admins must sign a change does.
pub fn define(
    plan: &TestnetPlan,
    nodes: &[PublicIdentity],
    clients: &[PublicIdentity],
    admins: Vec<PublicIdentity>,
) -> Result<ClusterFile, TestnetError> {
    define_in(plan, RoleLayout::Shared, nodes, clients, admins)
}

fn define_in(
    plan: &TestnetPlan,
    layout: RoleLayout,
    nodes: &[PublicIdentity],
    clients: &[PublicIdentity],
    admins: Vec<PublicIdentity>,
) -> Result<ClusterFile, TestnetError> {
    check_tentative(plan.tentative, plan.mode).map_err(TestnetError::Options)?;
    let members = nodes.iter().enumerate().map(|(node, public)| Member {
        roles: layout.roles(plan.mode, plan.f, plan.learners, node),
        public: *public,
    });
    let limits = match plan.options.journal_quota_bytes {
        0 => plan.limits,
        quota => {
            let segment = journal_room::segment_bytes(plan.options.journal_segment_bytes, quota);
            journal_room::fit(plan.limits, quota, segment)
        }
    };
    let clients = clients
        .iter()
        .enumerate()
        .map(|(place, public)| ClientEntry {
            trusted: place < plan.trusted_clients,
            ..ClientEntry::new(*public)
        });
    let admins = Admins {
        identities: admins,
        needed: plan.admins.1,
    };
    // The nonce must differ between clusters, as new public keys do.
    let mut nonce = [0; 16];
    nonce.copy_from_slice(&Identity::generate()?.public().agree[..16]);
    let configuration = Configuration::new(
        plan.mode,
        plan.f,
        members.collect(),
        limits,
        plan.admission
            .unwrap_or_else(|| Admission::cheapest(plan.mode)),
        nonce,
    )?;
    let configuration = configuration.with_clients(ClientDirectory::new(clients), admins)?;
    plan.options.check(&limits).map_err(TestnetError::Options)?;
    Ok(ClusterFile {
        path: PathBuf::from(CLUSTER_FILE),
        configuration: Arc::new(configuration.with_version(PROTOCOL_VERSION)),
        addresses: plan.addresses.clone(),
        carrier: plan.carrier,
        tentative: plan.tentative,
        read_lease: false,
        misbehaviour: plan.misbehaviour,
        backup: plan.backup,
    })
}

/// Takes a folder with new keys into the new cluster of this file. A node gets its journal, which says that it has never
/// run. Returns its number, and None for a client.
///
/// # Errors
/// If the folder has a cluster already, or if the cluster does not know its keys.
pub fn join(folder: &Path, cluster: &Path) -> Result<Option<NodeId>, TestnetError> {
    let path = folder.join(CLUSTER_FILE);
    if path.exists() {
        let what = "this directory belongs to a cluster already; make new keys in another one with \
             `twostep keygen`";
        return Err(FileError::whole(&path, what).into());
    }
    let file = ClusterFile::load(cluster)?;
    let own = Identity::load(&folder.join(IDENTITY_FILE))?;
    let (own, configuration) = (own.public(), &file.configuration);
    let has_node = folder.join(CONFIG_FILE).exists();
    let is_client = configuration.clients().get(own.client_id()).is_some();
    let node = file.find(&own).ok();
    if has_node && is_client || !has_node && node.is_some() {
        let what = "this file lists the keys in the wrong place: those of a node belong to --member, those of an admin to --admin. Make the file again";
        return Err(FileError::whole(cluster, what).into());
    }
    if is_client {
        write_file(&path, &file.text())?;
        return Ok(None);
    }
    let Some(node) = node else {
        let what = format!("this file was made without the keys {own}; ask who made it");
        return Err(FileError::whole(cluster, what).into());
    };
    write_file(&path, &file.text())?;
    let make_journal = || -> Result<(), TestnetError> {
        let options = NodeConfig::load(&folder.join(CONFIG_FILE), &[])?.options;
        if options.durability == Durability::Sync {
            durable::create_journal(folder, configuration, node, &options, true)?;
        }
        Ok(())
    };
    make_journal().inspect_err(|_| {
        // So that it can be repeated.
        let _ = fs::remove_file(&path);
    })?;
    Ok(Some(node))
}

fn identities(count: usize) -> Result<Vec<Identity>, KeyError> {
    (0..count).map(|_| Identity::generate()).collect()
}

fn write_folder(folder: &Path, keys: &Identity, cluster_text: &str) -> Result<(), TestnetError> {
    fs::create_dir_all(folder).map_err(|source| TestnetError::Io {
        path: folder.to_owned(),
        source,
    })?;
    keys.save(&folder.join(IDENTITY_FILE))?;
    write_file(&folder.join(CLUSTER_FILE), cluster_text)
}

fn write_file(path: &Path, text: &str) -> Result<(), TestnetError> {
    fs::write(path, text).map_err(|source| TestnetError::Io {
        path: path.to_owned(),
        source,
    })
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;
    use std::os::unix::ffi::OsStringExt;

    use super::*;
    use crate::node::ClientFolder;
    use crate::node::setup::config::{ConfigError, NodeConfig, Override, overrides_of_environment};

    fn plan(mode: FaultModel, f: usize) -> TestnetPlan {
        let address = |node| format!("127.0.0.1:{}", 27_100 + node).parse().unwrap();
        let addresses = (0..nodes_of(mode, f)).map(address);
        TestnetPlan {
            mode,
            f,
            learners: mode.learners(f),
            admission: None,
            addresses: addresses.collect(),
            clients: 2,
            trusted_clients: 0,
            admins: (1, 1),
            limits: Limits::default(),
            options: NodeOptions::default(),
            carrier: Carrier::default(),
            tentative: false,
            misbehaviour: false,
            backup: None,
        }
    }

    fn load(folder: &Path, overrides: &[Override]) -> Result<NodeConfig, ConfigError> {
        NodeConfig::load(&folder.join("node-0").join(CONFIG_FILE), overrides)
    }

    fn edit(path: &Path, old: &str, new: &str) {
        let text = fs::read_to_string(path).unwrap();
        assert!(text.contains(old), "{old} is in {}", path.display());
        fs::write(path, text.replacen(old, new, 1)).unwrap();
    }

    #[test]
    fn all_directories_load_and_belong_to_one_cluster() {
        for (mode, f, nodes, learners) in [
            (FaultModel::Fab, 1, 6, 4),
            (FaultModel::Fab, 2, 11, 7),
            (FaultModel::Lean, 1, 4, 3),
            (FaultModel::Crash, 1, 3, 3),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let plan = TestnetPlan {
                learners,
                ..plan(mode, f)
            };
            let made = create(folder.path(), &plan).unwrap();
            assert_eq!(
                (made.members().len(), made.learners().len()),
                (nodes, learners)
            );
            for node in made.nodes().iter() {
                let config =
                    NodeConfig::load(&node_folder(folder.path(), node).join(CONFIG_FILE), &[])
                        .unwrap();
                assert_eq!(
                    (config.node, config.cluster.configuration.cluster()),
                    (node, made.cluster())
                );
                assert_eq!(config.options, NodeOptions::default());
            }
            for client in 0..2 {
                let client = ClientFolder::load(&client_folder(folder.path(), client)).unwrap();
                let listed = client.cluster.configuration.clients();
                assert!(listed.get(client.identity.public().client_id()).is_some());
            }
            let again = create(folder.path(), &plan).expect_err("must not overwrite keys");
            assert!(
                again.to_string().contains("already holds a cluster"),
                "{again}"
            );
        }
    }

    #[test]
    fn flags_override_variables_and_variables_override_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let mut plan = plan(FaultModel::Crash, 1);
        plan.options.t0_ms = 300;
        create(folder.path(), &plan).unwrap();
        assert_eq!(load(folder.path(), &[]).unwrap().options.t0_ms, 300);
        let variable = |name: &str, value: &str| vec![(name.into(), value.into())];
        let (mut layers, _) = overrides_of_environment(variable("TWOSTEP_T0_MS", "400")).unwrap();
        assert_eq!(load(folder.path(), &layers).unwrap().options.t0_ms, 400);
        layers.push(Override {
            key: "t0_ms",
            value: "500".to_owned(),
            source: "--t0-ms".to_owned(),
        });
        assert_eq!(load(folder.path(), &layers).unwrap().options.t0_ms, 500);
        let (none, warnings) = overrides_of_environment(variable("TWOSTEP_TO_MS", "1")).unwrap();
        assert_eq!(none, []);
        let expected = "unknown variable `TWOSTEP_TO_MS`; did you mean `TWOSTEP_T0_MS`?";
        assert!(warnings[0].starts_with(expected), "{warnings:?}");
        let foreign = OsString::from_vec(b"\xff".to_vec());
        let other = vec![("PATH".into(), foreign.clone())];
        assert_eq!(overrides_of_environment(other).unwrap().0, []);
        let unreadable = overrides_of_environment(vec![("TWOSTEP_T0_MS".into(), foreign)]);
        let error = unreadable.err().unwrap().to_string();
        assert!(
            error.starts_with("TWOSTEP_T0_MS: expected UTF-8 text"),
            "{error}"
        );
        let (bad, _) = overrides_of_environment(variable("TWOSTEP_T0_MS", "soon")).unwrap();
        let error = load(folder.path(), &bad).err().unwrap().to_string();
        assert_eq!(
            error,
            "TWOSTEP_T0_MS: expected a whole number, found \"soon\""
        );
    }

    #[test]
    fn errors_name_the_usual_mistakes() {
        let folder = tempfile::tempdir().unwrap();
        create(folder.path(), &plan(FaultModel::Fab, 1)).unwrap();
        let config = folder.path().join("node-0").join(CONFIG_FILE);
        let error = |expected: &str| {
            let error = load(folder.path(), &[]).err().expect(expected).to_string();
            assert!(error.contains(expected), "{error}");
        };
        edit(&config, "# t0_ms = 0", "t0ms = 500");
        error("unknown key `t0ms`; did you mean `t0_ms`?");
        edit(&config, "t0ms = 500", "t0_ms = \"soon\"");
        error("t0_ms: expected a whole number, found \"soon\"");
        edit(&config, "t0_ms = \"soon\"", "t0_ms = 1");
        error("t0_ms = 1: expected 5 to 3600000");
        edit(&config, "t0_ms = 1", "t0_ms = 10");
        edit(&config, "node = 0", "node = 9");
        error("has the nodes 0 to 5");
        edit(&config, "node = 9", "node = 1");
        error("is not the one of node 1");
        edit(&config, "node = 1", "# node = 1");
        let found = load(folder.path(), &[]).unwrap().node;
        assert_eq!(found, NodeId(0), "the keys tell which node it is");
        edit(&config, "# node = 1", "node = 0");
        load(folder.path(), &[]).unwrap();
        use std::os::unix::fs::PermissionsExt as _;
        let identity = folder.path().join("node-0").join(IDENTITY_FILE);
        fs::set_permissions(&identity, fs::Permissions::from_mode(0o644)).unwrap();
        error("chmod 600");
        let nowhere = ClientFolder::load(folder.path()).err().unwrap().to_string();
        assert!(
            nowhere.contains("expected a client directory, such as client-0"),
            "{nowhere}"
        );
    }
}
