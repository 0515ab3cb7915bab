//! The cluster file: the nodes with their keys, roles and addresses, the clients, and the shared
//! limits. Every node and every client has the same one.
//!
//! ```toml
//! cluster = "3f0c…"          # digest of all below except addresses, transport, encryption, tentative, read_lease and misbehaviour
//! mode = "fab"               # or "lean", "crash"
//! f = 1
//! version = 2                # the protocol version of the first epoch; 1 by default
//! admission = "mac"          # or "signed"; "link" in mode crash
//! nonce = "90ab…"            # makes two clusters of the same members different
//! backup = "41c7…"           # the snapshot that the cluster began with, after `twostep restore` or `migrate`
//! restored_from = ["5f3a09c1-1280"]   # the clusters whose order it continues, each with its last decree
//! restored_chain = "b2e4…"   # the digest of that order
//! clients = ["77aa…"]        # the public identities of the first clients; `twostep cluster clients` adds others
//! trusted_clients = []       # more of them, which do not lie: in mode lean, their tags are enough
//! admins = ["11bb…"]         # more clients, which may change the cluster
//! admins_needed = 1          # how many of them must sign a change
//! transport = "udp"          # the default is "tcp"
//! mtu = 1472                 # with udp: maximum datagram size, 1472 by default
//! encryption = "on"          # encrypts all links; "off" by default
//! tentative = true           # replies after three message delays; the default with f = 1 in version 2, unless in mode crash
//! read_lease = true          # in mode crash: the leader alone answers reads of the newest state; false by default
//! misbehaviour = true        # lets nodes and load generators lie, for tests; false by default
//! [limits]                   # see `Limits`
//! window = 256
//! [[node]]                   # node 0, node 1, …
//! address = "127.0.0.1:27100"
//! roles = ["proposer", "acceptor", "learner"]
//! public = "55ee…"
//! ```

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use twostep_crypto::PublicIdentity;
use twostep_net::__private::listen_addresses;
use twostep_net::{Address, Carrier, Transport};
use twostep_protocol::__private::{Ancestry, Rule};

use super::file::{self, FileError};
use super::format;
use crate::clients::{Admins, ClientDirectory, ClientEntry};
use crate::configuration::{Admission, Configuration, FIRST_VERSION, Limits, Member, Roles};
use crate::quorum::FaultModel;
use crate::types::{Digest, NodeId};

/// The name of the cluster file in the folder of a node or client.
pub const CLUSTER_FILE: &str = "cluster.toml";
/// The name of the identity file in the folder of a node or client.
pub const IDENTITY_FILE: &str = "identity";
/// The name of the folder of the journal in that of a node.
pub const JOURNAL_FOLDER: &str = "journal";

/// A checked cluster file.
#[derive(Clone, Debug)]
pub struct ClusterFile {
    /// Where it was read from.
    pub path: PathBuf,
    /// The part that all nodes must agree on.
    pub configuration: Arc<Configuration>,
    /// The address of each node, by [`NodeId`].
    pub addresses: Vec<Address>,
    /// The transport. It is not part of the cluster's id: a node or client with another one gets no
    /// link.
    pub carrier: Carrier,
    /// Whether nodes execute decrees before they are decided ([`crate::protocol::ordering::tentative`]).
    /// Each node may decide this for itself, but a client needs n − f of them.
    pub tentative: bool,
    /// Whether leaders answer reads of the newest state alone, while they hold a lease
    /// ([`crate::configuration::READ_LEASE`]). Change it only while all nodes are down.
    pub read_lease: bool,
    /// Whether nodes and clients of this cluster may lie (`node --misbehave`).
    pub misbehaviour: bool,
    /// The root of the snapshot whose state the cluster began with.
    pub backup: Option<Digest>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    cluster: String,
    mode: FaultModel,
    f: usize,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    version: Option<u32>,
    #[serde(default)]
    admission: Admission,
    nonce: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    backup: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    restored_from: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    restored_chain: Option<String>,
    #[serde(default)]
    clients: Vec<PublicIdentity>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    trusted_clients: Vec<PublicIdentity>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    admins: Vec<PublicIdentity>,
    #[serde(default = "one", skip_serializing_if = "is_one")]
    admins_needed: usize,
    #[serde(default, with = "TransportName", skip_serializing_if = "is_tcp")]
    transport: Transport,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    mtu: Option<usize>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    encryption: Option<Switch>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tentative: Option<bool>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    read_lease: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    misbehaviour: bool,
    #[serde(default)]
    limits: Limits,
    node: Vec<NodeEntry>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct NodeEntry {
    address: String,
    roles: Vec<Role>,
    public: PublicIdentity,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Role {
    Proposer,
    Acceptor,
    Learner,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Switch {
    Off,
    On,
}

/// The words for [`Transport`].
#[derive(Serialize, Deserialize)]
#[serde(remote = "Transport", rename_all = "lowercase")]
enum TransportName {
    Tcp,
    Udp,
}

fn one() -> usize {
    1
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
fn is_one(count: &usize) -> bool {
    *count == 1
}

fn is_tcp(transport: &Transport) -> bool {
    *transport == Transport::Tcp
}

impl Document {
    fn carrier(&self) -> Result<Carrier, String> {
        if is_tcp(&self.transport) && self.mtu.is_some() {
            return Err("mtu: only with transport = \"udp\"".to_owned());
        }
        let carrier = Carrier {
            transport: self.transport,
            mtu: self.mtu.unwrap_or(Carrier::default().mtu),
            encryption: self.encryption == Some(Switch::On),
        };
        carrier.check().map(|()| carrier)
    }

    fn ancestry(&self) -> Result<Option<Ancestry>, String> {
        let ancestry = self.restored_chain.as_ref().map(|chain| {
            let ancestors = self.restored_from.iter().map(|one| one.parse());
            let ancestors: Result<_, String> = ancestors.collect();
            Ok(Ancestry {
                ancestors: ancestors.map_err(|why| format!("restored_from: {why}"))?,
                chain: Digest(from_hex("restored_chain", chain)?),
            })
        });
        ancestry.transpose()
    }
}

/// Refuses a folder that has another format. It says nothing of other faults.
pub fn check_format(folder: &Path) -> Result<(), FileError> {
    let path = folder.join(CLUSTER_FILE);
    format::check(&path, &file::read(&path).unwrap_or_default())
}

impl ClusterFile {
    /// Reads and checks a cluster file. Refuses one that was changed since its cluster id was
    /// computed.
    pub fn load(path: &Path) -> Result<ClusterFile, FileError> {
        ClusterFile::parse(path, &file::read(path)?)
    }

    /// Checks the text of a cluster file. Errors name `path`.
    pub(crate) fn parse(path: &Path, text: &str) -> Result<ClusterFile, FileError> {
        // A client may use a cluster of a newer version, so the version only explains a failure.
        ClusterFile::parse_known(path, text)
            .map_err(|error| format::newer_cluster(path, text).unwrap_or(error))
    }

    fn parse_known(path: &Path, text: &str) -> Result<ClusterFile, FileError> {
        let document: Document = format::parse_generated(path, text)?;
        let wrong = |what: String| FileError::whole(path, what);
        let carrier = document.carrier().map_err(wrong)?;
        let ancestry = document.ancestry().map_err(wrong)?;
        check_tentative(document.tentative == Some(true), document.mode).map_err(wrong)?;
        if document.read_lease && document.mode != FaultModel::Crash {
            let mode = document.mode;
            return Err(wrong(format!(
                "read_lease: only in mode crash can one node answer alone, and this is mode {mode}; leave it out"
            )));
        }
        let backup = document
            .backup
            .map(|root| from_hex("backup", &root).map(Digest));
        let backup = backup.transpose().map_err(wrong)?;
        let nonce = masked(from_hex("nonce", &document.nonce).map_err(wrong)?, backup);
        let members = document.node.iter().map(|entry| Member {
            roles: roles_of(&entry.roles),
            public: entry.public,
        });
        let configuration = Configuration::new(
            document.mode,
            document.f,
            members.collect(),
            document.limits,
            document.admission,
            nonce,
        );
        let entry = |trusted| {
            move |public: &PublicIdentity| ClientEntry {
                trusted,
                ..ClientEntry::new(*public)
            }
        };
        let clients = document.clients.iter().map(entry(false));
        let clients = clients.chain(document.trusted_clients.iter().map(entry(true)));
        let admins = Admins {
            needed: document.admins_needed.min(document.admins.len()),
            identities: document.admins,
        };
        let mut configuration = configuration
            .and_then(|one| one.with_clients(ClientDirectory::new(clients), admins))
            .map_err(|error| wrong(error.to_string()))?
            .with_version(document.version.unwrap_or(FIRST_VERSION));
        if let Some(ancestry) = ancestry {
            configuration = ancestry.continued_by(configuration);
        }
        let computed = configuration.cluster().to_string();
        if computed != document.cluster {
            return Err(wrong(format!(
                "cluster = \"{}\", but the rest of the file makes {computed}: something that all nodes share was \
                 changed (mode, f, version, admission, nonce, backup, limits, clients, admins, or a node's roles or keys). They are fixed when \
                 a cluster is made: copy the file of another node or client, or make a new cluster. `twostep cluster` changes \
                 the nodes and clients of a running one",
                document.cluster
            )));
        }
        let addresses = document.node.iter().enumerate().map(|(node, entry)| {
            let address = entry.address.parse();
            address.map_err(|error| wrong(format!("node {node}: {error}")))
        });
        let tentative = document
            .tentative
            .unwrap_or_else(|| is_tentative_unless_said(&configuration));
        Ok(ClusterFile {
            path: path.to_owned(),
            configuration: Arc::new(configuration),
            addresses: addresses.collect::<Result<_, _>>()?,
            carrier,
            tentative,
            read_lease: document.read_lease,
            misbehaviour: document.misbehaviour,
            backup,
        })
    }

    /// The text of the file.
    pub fn text(&self) -> String {
        let (configuration, carrier) = (&self.configuration, self.carrier);
        let nodes = self.addresses.iter().zip(configuration.members());
        let nodes = nodes.map(|(address, member)| NodeEntry {
            address: address.to_string(),
            roles: held(member.roles).map(|(role, _)| role).collect(),
            public: member.public,
        });
        let (admins, ancestry) = (configuration.admins(), Ancestry::of(configuration));
        let ancestors = ancestry.iter().flat_map(|it| &it.ancestors);
        let listed = |trusted| {
            let entries = configuration.clients().iter().map(|(_, entry)| entry);
            let entries = entries.filter(|entry| entry.trusted == trusted);
            let entries = entries.filter(|entry| !admins.identities.contains(&entry.public));
            entries.map(|entry| entry.public).collect()
        };
        let document = Document {
            cluster: configuration.cluster().to_string(),
            mode: configuration.model(),
            f: configuration.f(),
            version: Some(configuration.version()).filter(|version| *version != FIRST_VERSION),
            admission: configuration.admission(),
            nonce: hex::encode(masked(configuration.nonce(), self.backup)),
            backup: self.backup.map(|root| hex::encode(root.0)),
            restored_from: ancestors.map(ToString::to_string).collect(),
            restored_chain: ancestry.map(|it| hex::encode(it.chain.0)),
            clients: listed(false),
            trusted_clients: listed(true),
            admins: admins.identities.clone(),
            admins_needed: admins.needed.max(1),
            transport: carrier.transport,
            mtu: (!is_tcp(&carrier.transport)).then_some(carrier.mtu),
            encryption: carrier.encryption.then_some(Switch::On),
            tentative: Some(self.tentative).filter(|on| {
                *on && self.configuration.model() == FaultModel::Lean
                    || *on != is_tentative_unless_said(&self.configuration)
            }),
            read_lease: self.read_lease,
            misbehaviour: self.misbehaviour,
            limits: *configuration.limits(),
            node: nodes.collect(),
        };
        let line = format::line();
        let text = toml::to_string(&document).expect("a cluster file has a form in TOML");
        format!(
            "{line}# This cluster. Every node and client needs the same file. The cluster id covers everything except addresses,\n\
             # transport, mtu, encryption, tentative, read_lease and misbehaviour: nodes whose ids differ refuse each other.\n{text}"
        )
    }

    /// The address of every node. Names stay names, which are resolved at each dial.
    pub fn nodes(&self) -> Vec<(NodeId, Address)> {
        let nodes = self.configuration.nodes();
        let address = |node: NodeId| (node, self.addresses[usize::from(node.0)].clone());
        nodes.iter().map(address).collect()
    }

    /// The first address at which a node listens: its own address, resolved now.
    pub fn listen_address(&self, node: NodeId) -> Result<SocketAddr, FileError> {
        Ok(self.listen_addresses(node)?[0])
    }

    /// All addresses at which a node listens, at least one.
    pub(crate) fn listen_addresses(&self, node: NodeId) -> Result<Vec<SocketAddr>, FileError> {
        let wrong = |what: String| FileError::whole(&self.path, format!("node {node}: {what}"));
        let address = self.addresses.get(usize::from(node.0));
        let address = address.ok_or_else(|| wrong("the cluster has no such node".to_owned()))?;
        match listen_addresses(address) {
            Ok(found) => Ok(found),
            Err(error) => Err(wrong(format!(
                "cannot resolve {address} to listen there: {error}; set the option `listen` (config.toml, or `node --listen`) to an address of this machine, \
                 such as 0.0.0.0:{}",
                address.port()
            ))),
        }
    }
}

/// Whether a new cluster executes tentatively by default.
pub fn is_tentative_by_default(mode: FaultModel, f: usize) -> bool {
    mode != FaultModel::Crash && f == 1
}

/// What a file without the key `tentative` means. Clients of release 0.1.0 refuse that key in mode `fab`.
fn is_tentative_unless_said(configuration: &Configuration) -> bool {
    Rule::TentativeByDefault.holds_in(configuration.version())
        && is_tentative_by_default(configuration.model(), configuration.f())
}

/// Refuses tentative execution in a mode that does not have it.
pub fn check_tentative(tentative: bool, mode: FaultModel) -> Result<(), String> {
    if tentative && mode == FaultModel::Crash {
        return Err(format!(
            "tentative: mode {mode} does not execute decrees before they are decided; choose mode lean or fab, or leave it out"
        ));
    }
    Ok(())
}

fn from_hex<const N: usize>(key: &str, text: &str) -> Result<[u8; N], String> {
    let mut bytes = [0; N];
    let read = hex::decode_to_slice(text, &mut bytes).map(|()| bytes);
    read.map_err(|_| {
        format!(
            "{key}: expected {} hexadecimal characters, found \"{text}\"",
            2 * N
        )
    })
}

/// Turns the nonce in the file into that of the configuration, and back. A file that loses or
/// changes its line `backup` then has another cluster id.
fn masked(nonce: [u8; 16], backup: Option<Digest>) -> [u8; 16] {
    backup.map_or(nonce, |root| {
        std::array::from_fn(|at| nonce[at] ^ root.0[at])
    })
}

fn roles_of(roles: &[Role]) -> Roles {
    Roles {
        proposer: roles.contains(&Role::Proposer),
        acceptor: roles.contains(&Role::Acceptor),
        learner: roles.contains(&Role::Learner),
    }
}

fn held(roles: Roles) -> impl Iterator<Item = (Role, &'static str)> {
    let all = [
        (roles.proposer, Role::Proposer, "proposer"),
        (roles.acceptor, Role::Acceptor, "acceptor"),
        (roles.learner, Role::Learner, "learner"),
    ];
    let held = all.into_iter().filter(|(held, ..)| *held);
    held.map(|(_, role, word)| (role, word))
}

/// The roles in words: "proposer, acceptor, learner".
pub fn roles_in_words(roles: Roles) -> String {
    let words: Vec<&str> = held(roles).map(|(_, word)| word).collect();
    words.join(", ")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::configuration::testing;

    fn cluster() -> ClusterFile {
        let (mode, limits) = (FaultModel::Fab, Limits::default());
        let configuration = testing::cluster(mode, 1, Admission::Mac, limits);
        let trusted = ClientEntry {
            trusted: true,
            ..ClientEntry::new(testing::identity(98).public())
        };
        let mut clients = (**configuration.clients()).clone();
        clients.set(trusted);
        let admins = Admins {
            identities: vec![testing::identity(97).public()],
            needed: 1,
        };
        let configuration = configuration.with_clients(clients, admins).unwrap();
        ClusterFile {
            path: PathBuf::new(),
            configuration: Arc::new(configuration),
            addresses: (27_100..27_106)
                .map(|port| Address::Socket(([127, 0, 0, 1], port).into()))
                .collect(),
            carrier: Carrier::default(),
            tentative: false,
            read_lease: false,
            misbehaviour: false,
            backup: None,
        }
    }

    fn load(text: &str) -> Result<ClusterFile, String> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(CLUSTER_FILE);
        fs::write(&path, text).unwrap();
        let prefix = format!("{}", folder.path().display());
        ClusterFile::load(&path).map_err(|error| error.to_string().replace(&prefix, ""))
    }

    #[test]
    fn a_written_cluster_file_can_be_read() {
        let mut written = cluster();
        let read = load(&written.text()).unwrap();
        let configuration = &written.configuration;
        assert_eq!(read.configuration.cluster(), configuration.cluster());
        assert_eq!(read.configuration.members(), configuration.members());
        assert_eq!(read.configuration.clients(), configuration.clients());
        assert_eq!(read.configuration.admins(), configuration.admins());
        assert!(!read.misbehaviour && !written.text().contains("misbehaviour ="));
        written.misbehaviour = true;
        assert!(load(&written.text()).unwrap().misbehaviour);
        assert_eq!(read.addresses, written.addresses);
    }

    #[test]
    fn tentative_execution_is_written_and_does_not_change_the_cluster_id() {
        let (mode, limits) = (FaultModel::Lean, Limits::default());
        let configuration = testing::cluster(mode, 1, Admission::Signed, limits);
        let mut written = ClusterFile {
            configuration: Arc::new(configuration),
            ..cluster()
        };
        assert!(!load(&written.text()).unwrap().tentative);
        written.tentative = true;
        assert!(written.text().contains("tentative = true"));
        assert!(load(&written.text()).unwrap().tentative);
    }

    #[test]
    fn only_mode_crash_has_a_read_lease() {
        let mut written = cluster();
        written.read_lease = true;
        let error = load(&written.text()).err().unwrap();
        assert!(error.contains("leave it out"), "{error}");
        let (mode, limits) = (FaultModel::Crash, Limits::default());
        let configuration = testing::cluster(mode, 1, Admission::Link, limits);
        written.configuration = Arc::new(configuration);
        written.addresses.truncate(3);
        assert!(load(&written.text()).unwrap().read_lease);
    }

    #[test]
    fn the_transport_is_written_unless_it_is_tcp_and_does_not_change_the_cluster_id() {
        let mut cluster = cluster();
        let text = cluster.text();
        assert!(!text.contains("transport =") && !text.contains("mtu ="));
        assert_eq!(load(&text).unwrap().carrier, Carrier::default());
        cluster.carrier = Carrier {
            transport: Transport::Udp,
            mtu: 9000,
            encryption: true,
        };
        let text = cluster.text();
        let read = load(&text).unwrap();
        assert_eq!(read.carrier, cluster.carrier);
        let id = cluster.configuration.cluster();
        assert_eq!(read.configuration.cluster(), id);
        let error = load(&text.replace("mtu = 9000", "mtu = 90000")).expect_err("above UDP");
        assert!(error.contains("mtu = 90000: expected 1200 to"), "{error}");
        let error = load(&text.replace("\"udp\"", "\"tcp\"")).expect_err("mtu without UDP");
        assert!(error.contains("only with transport = \"udp\""), "{error}");
    }

    #[test]
    fn a_change_of_shared_settings_is_refused() {
        let text = cluster().text();
        for (old, new) in [
            ("window = 256", "window = 512"),
            ("\"mac\"", "\"signed\""),
            ("nonce = \"00", "nonce = \"10"),
        ] {
            assert!(text.contains(old), "{old}");
            let error = load(&text.replacen(old, new, 1)).expect_err(new);
            assert!(
                error.contains("something that all nodes share was changed"),
                "{error}"
            );
        }
        // Addresses and clients may differ.
        load(&text.replace("127.0.0.1:27105", "10.0.0.9:1")).unwrap();
    }

    #[test]
    fn errors_name_contradictions_and_typos() {
        let text = cluster().text();
        let cases = [
            (
                "window = 256",
                "window = 1",
                "must be at least twice checkpoint_every",
            ),
            (
                "f = 1",
                "f = 2",
                "mode fab with f = 2 needs exactly 11 acceptors",
            ),
            ("mode = \"fab\"", "mode = \"fap\"", "did you mean `fab`?"),
            ("tentative = false", "tentative = 3", "expected a boolean"),
            (
                "[limits]",
                "[limit]",
                "unknown key `limit`; did you mean `limits`?",
            ),
            (
                "address = \"127.0.0.1:27103\"",
                "adress = \"127.0.0.1:27103\"",
                "did you mean `address`?",
            ),
            (
                "nonce = \"00",
                "nonce = \"0",
                "nonce: expected 32 hexadecimal characters, found \"00000",
            ),
            (
                "127.0.0.1:27104",
                "localhost",
                "node 4: expected an address such as 10.0.0.1:27100, found \"localhost\"",
            ),
        ];
        for (old, new, expected) in cases {
            assert!(text.contains(old), "{old}");
            let error = load(&text.replacen(old, new, 1)).expect_err(new);
            assert!(error.starts_with("/cluster.toml"), "{error}");
            assert!(error.contains(expected), "{error}");
        }
    }
}
