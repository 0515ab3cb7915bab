//! The configuration of one node. Flags override `TWOSTEP_*` variables, and variables override the
//! file.
//!
//! ```toml
//! node = 0                   # the number of this node in the cluster
//! cluster = "cluster.toml"   # relative to this file
//! identity = "identity"
//! data_dir = "/var/lib/node" # the node's folder, if this file is elsewhere
//! t0_ms = 250                # any tunable of `TUNABLES`
//! ```

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};

use thiserror::Error;
use toml::de::{DeTable, DeValue};
use twostep_crypto::{Identity, KeyError};

use super::cluster::{CLUSTER_FILE, ClusterFile, IDENTITY_FILE, JOURNAL_FOLDER};
use super::epochs::Epochs;
use super::file::{self, FileError};
use super::later_options::{LATER_TUNABLES, LaterOptions, LaterTunable};
use super::memory_budget::MemoryBudget;
use super::order_only::fit_to_order;
use super::tunables::{NodeOptions, TUNABLES, Tunable};
use crate::disk::scrub_budget::{SHORT_PERIOD, ScrubBudget, ScrubOptions};
use crate::execution::retention::setting::only_orders;
use crate::types::NodeId;

/// The name of a node's configuration file in its folder.
pub const CONFIG_FILE: &str = "config.toml";

/// The warning for the option `session_table`, which commit 687b014 had.
pub(crate) const SESSION_TABLE_IS_ON: &str =
    "it has no effect, because nodes always execute a request only once";

/// Everything that one node needs to run, checked.
#[derive(Clone)]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub struct NodeConfig {
    pub folder: PathBuf,
    pub node: NodeId,
    pub cluster: ClusterFile,
    pub identity: Arc<Identity>,
    pub options: NodeOptions,
    /// None if the keys are in no file.
    pub(crate) identity_path: Option<PathBuf>,
    /// None if the options are in no file.
    pub(crate) path: Option<PathBuf>,
    #[cfg_attr(
        not(feature = "program"),
        allow(dead_code, reason = "only a reload reads it")
    )]
    pub(crate) later: LaterOptions,
    pub(crate) memory: MemoryBudget,
    pub(crate) scrub: Arc<ScrubBudget>,
    pub(crate) epochs: Epochs,
    /// By epoch. The last one is the present one.
    pub(crate) clusters: Vec<ClusterFile>,
}

/// Why a node's configuration is refused.
#[derive(Debug, Error)]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub enum ConfigError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Identity(#[from] KeyError),
    #[error("{source_name}: {what}")]
    Setting { source_name: String, what: String },
    #[error(
        "identity {identity}: its public identity {found} is not the one of node {node} in \
         {cluster}; use the identity that was made with this cluster, or correct `node` in \
         {config}. If the directory has lost its epoch-* directories, fetch them with `twostep \
         join DIR --from ADDRESS`"
    )]
    Foreign {
        identity: PathBuf,
        config: PathBuf,
        cluster: PathBuf,
        node: NodeId,
        found: String,
    },
}

/// A value that overrides the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Override {
    /// The key of the tunable.
    pub key: &'static str,
    /// The value as text.
    pub value: String,
    /// The variable or flag that it comes from.
    pub source: String,
}

/// The overrides in the environment, and a warning for each unknown `TWOSTEP_*` variable, which
/// names the nearest known one. Unknown ones are no error: Kubernetes sets `TWOSTEP_SERVICE_HOST`
/// and others in each pod of a namespace with a service called `twostep`.
pub fn overrides_of_environment(
    variables: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<(Vec<Override>, Vec<String>), ConfigError> {
    let (mut overrides, mut warnings) = (Vec::new(), Vec::new());
    for (name, value) in variables {
        let name = name.to_string_lossy().into_owned();
        if !name.starts_with("TWOSTEP_") || name == "TWOSTEP_CLUSTER" {
            continue;
        }
        if name == "TWOSTEP_SESSION_TABLE" {
            warnings.push(format!("old variable {name}: {SESSION_TABLE_IS_ON}"));
            continue;
        }
        let Some(key) = option_keys().find(|key| variable_of(key) == name) else {
            let known: Vec<String> = option_keys().map(variable_of).collect();
            let known: Vec<&str> = known.iter().map(String::as_str).collect();
            warnings.push(file::unknown_name("variable", &name, &known));
            continue;
        };
        let value = value.into_string().map_err(|value| ConfigError::Setting {
            what: format!("expected UTF-8 text, found {value:?}"),
            source_name: name.clone(),
        })?;
        overrides.push(Override {
            key,
            value,
            source: name,
        });
    }
    Ok((overrides, warnings))
}

fn option_keys<'a>() -> impl Iterator<Item = &'a str> {
    let later = LATER_TUNABLES.iter().map(|tunable| tunable.key);
    TUNABLES.iter().map(|tunable| tunable.key).chain(later)
}

pub(crate) fn variable_of(key: &str) -> String {
    format!("TWOSTEP_{}", key.to_uppercase())
}

/// Checks the keys and values of a node's file, without the files that it names.
pub(crate) fn check_file(path: &Path) -> Result<(), FileError> {
    let text = file::read(path)?;
    super::format::check(path, &text)?;
    Document::parse(path, &text).map(drop)
}

impl NodeConfig {
    /// The cluster as it was founded. It is the same at all nodes, whenever they joined.
    pub fn first_epoch(&self) -> &ClusterFile {
        &self.clusters[0]
    }

    /// For a node whose cluster file, keys and options are in no file. It reads the births in `folder`.
    pub(crate) fn of(
        folder: &Path,
        first: ClusterFile,
        identity: &Arc<Identity>,
        options: NodeOptions,
    ) -> Result<NodeConfig, FileError> {
        let (epochs, clusters) = Epochs::load(folder, first)?;
        let cluster = clusters.last().expect("there is the first epoch").clone();
        let (node, identity) = cluster.find_renewed(identity)?;
        Ok(NodeConfig {
            folder: folder.to_owned(),
            node,
            cluster,
            identity,
            identity_path: None,
            path: None,
            later: LaterOptions::default(),
            memory: MemoryBudget::new(None, None),
            // Such a node is simulated, and lives only for minutes.
            scrub: Arc::new(ScrubBudget::new(ScrubOptions {
                period_s: SHORT_PERIOD.as_secs(),
                ..ScrubOptions::default()
            })),
            options,
            epochs,
            clusters,
        })
    }

    /// Reads a node's file and applies the overrides in their order: first the environment, then
    /// the flags.
    pub fn load(path: &Path, overrides: &[Override]) -> Result<NodeConfig, ConfigError> {
        let mut files = NodeFiles::load(path, overrides)?;
        let (epochs, clusters) = Epochs::load(&files.folder, files.cluster.clone())?;
        let mut cluster = clusters.last().expect("there is the first epoch").clone();
        let (node, identity) = if epochs.is_first() {
            (files.first_number(path)?, Arc::clone(&files.identity))
        } else {
            cluster.find_renewed(&files.identity)?
        };
        if let Some(address) = &files.options.advertise {
            cluster.addresses[usize::from(node.0)] = address.clone();
        }
        files
            .options
            .fitted(&cluster.configuration)
            .check(cluster.configuration.limits())
            .map_err(|what| refusal(path, overrides, what))?;
        if files.options.pin.is_auto() {
            files.options.rotate_cores(node, cluster.carrier.transport);
        }
        Ok(NodeConfig {
            folder: files.folder,
            node,
            cluster,
            identity,
            identity_path: Some(files.identity_path),
            path: Some(path.to_owned()),
            later: files.later,
            memory: MemoryBudget::new(
                Some(files.later.memory_bytes).filter(|bytes| *bytes > 0),
                super::cgroup::memory_limit(),
            ),
            scrub: Arc::new(ScrubBudget::new(files.later.scrub)),
            options: files.options,
            epochs,
            clusters,
        })
    }
}

/// Names the flag, variable or file that has set the option with whose key `what` begins.
fn refusal(path: &Path, overrides: &[Override], what: String) -> ConfigError {
    let key = what.split([' ', ':']).next();
    match overrides.iter().rfind(|change| Some(change.key) == key) {
        Some(change) => ConfigError::Setting {
            source_name: change.source.clone(),
            what,
        },
        None => FileError::whole(path, what).into(),
    }
}

/// What the files in a node's folder say, before the epochs count.
pub(crate) struct NodeFiles {
    pub folder: PathBuf,
    node: Option<NodeId>,
    pub cluster: ClusterFile,
    identity_path: PathBuf,
    pub identity: Arc<Identity>,
    pub options: NodeOptions,
    later: LaterOptions,
    /// The keys of the options that the file or an override has set.
    pub chosen: Vec<&'static str>,
}

impl NodeFiles {
    #[expect(
        clippy::disallowed_methods,
        reason = "the simulator has no config.toml"
    )]
    pub fn load(path: &Path, overrides: &[Override]) -> Result<NodeFiles, ConfigError> {
        let text = file::read(path)?;
        super::format::check(path, &text)?;
        super::cluster::check_format(path.parent().unwrap_or(path))?;
        let document = Document::parse(path, &text)?;
        let (mut options, mut chosen) = (document.options, document.chosen);
        chosen.extend(overrides.iter().map(|change| change.key));
        let mut later = document.later;
        for change in overrides {
            let set = if let Some(tunable) = LaterTunable::named(change.key) {
                tunable.set(&mut later, &change.value)
            } else {
                let tunable =
                    Tunable::named(change.key).expect("overrides are made from the table");
                (tunable.set)(&mut options, &change.value)
            };
            set.map_err(|what| ConfigError::Setting {
                source_name: change.source.clone(),
                what,
            })?;
        }
        let beside = match path.parent() {
            Some(folder) if folder != Path::new("") => folder.to_owned(),
            _ => PathBuf::from("."),
        };
        let folder = document
            .data_dir
            .as_ref()
            .map_or_else(|| beside.clone(), |data| beside.join(data));
        // The usual names mean the files in the node's folder, unless one lies beside this file.
        let find = |name: &str| match name {
            CLUSTER_FILE | IDENTITY_FILE if !beside.join(name).exists() => folder.join(name),
            _ => beside.join(name),
        };
        let identity_path = find(&document.identity);
        check_folder(path, &folder, &identity_path)?;
        let cluster = ClusterFile::load(&find(&document.cluster))?;
        if cluster.backup.is_some() {
            options.inherit_from_backup(&folder, cluster.configuration.version(), &chosen);
        }
        if only_orders(&cluster.configuration) {
            fit_to_order(&mut options, &chosen).map_err(|what| FileError::whole(path, what))?;
        }
        Ok(NodeFiles {
            node: document.node,
            cluster,
            identity: Arc::new(Identity::load(&identity_path)?),
            identity_path,
            folder,
            options,
            later,
            chosen,
        })
    }

    /// Whether the file has a number, as those of the first epoch do.
    pub fn has_number(&self) -> bool {
        self.node.is_some()
    }

    /// The number of this node in the cluster file.
    fn first_number(&self, path: &Path) -> Result<NodeId, ConfigError> {
        let cluster = &self.cluster;
        let Some(node) = self.node else {
            return Ok(cluster.find(&self.identity.public())?);
        };
        let Some(member) = cluster.configuration.member(node) else {
            let members = cluster.configuration.members().len();
            let what = format!(
                "node = {node}, but {} has the nodes 0 to {}",
                cluster.path.display(),
                members - 1
            );
            return Err(FileError::whole(path, what).into());
        };
        if self.identity.public() != member.public {
            return Err(ConfigError::Foreign {
                identity: self.identity_path.clone(),
                config: path.to_owned(),
                cluster: cluster.path.clone(),
                node,
                found: self.identity.public().to_string(),
            });
        }
        Ok(node)
    }
}

/// A node that misses its journal would count as one that has lost its disk.
#[expect(
    clippy::disallowed_methods,
    reason = "the simulator has no config.toml"
)]
fn check_folder(path: &Path, folder: &Path, identity: &Path) -> Result<(), FileError> {
    let of_keys = identity.parent().unwrap_or(folder);
    let has_journal = |folder: &Path| folder.join(JOURNAL_FOLDER).exists();
    let what = if !folder.is_dir() {
        format!("data_dir: {} is not a directory", folder.display())
    } else if has_journal(of_keys) && !has_journal(folder) {
        format!(
            "the journal of this node is not in {}, but beside its keys; set data_dir = {:?}",
            folder.display(),
            std::path::absolute(of_keys).as_deref().unwrap_or(of_keys)
        )
    } else {
        return Ok(());
    };
    Err(FileError::whole(path, what))
}

/// The text of a node's file as `testnet` and `keygen` write it. It shows every tunable; those with default values
/// are comments. A new node has no number yet.
pub fn config_text(node: Option<NodeId>, chosen: &NodeOptions) -> String {
    let line = super::format::line();
    let number = node.map_or_else(String::new, |node| format!("node = {node}\n"));
    let mut text = format!(
        "{line}# Each option is also an environment variable (TWOSTEP_T0_MS) and a flag (--t0-ms). Flags override\n\
         # variables, and variables override this file. Commented-out options show their defaults.\n\
         {number}cluster = \"{CLUSTER_FILE}\"\nidentity = \"{IDENTITY_FILE}\"\n"
    );
    let defaults = NodeOptions::default();
    for tunable in TUNABLES {
        let value = (tunable.show)(chosen);
        let comment = if value == (tunable.show)(&defaults) {
            "# "
        } else {
            ""
        };
        let plain = value.parse::<u64>().is_ok() || value.parse::<bool>().is_ok();
        let value = if plain { value } else { format!("{value:?}") };
        text.push_str(&format!(
            "\n# {}.\n{comment}{} = {value}\n",
            tunable.help, tunable.key
        ));
    }
    for tunable in LATER_TUNABLES {
        let LaterTunable { key, help, .. } = tunable;
        let value = tunable.value(LaterOptions::default());
        text.push_str(&format!("\n# {help}.\n# {key} = {value}\n"));
    }
    text
}

struct Document {
    /// A node without a number finds it by its keys.
    node: Option<NodeId>,
    cluster: String,
    identity: String,
    data_dir: Option<String>,
    later: LaterOptions,
    options: NodeOptions,
    chosen: Vec<&'static str>,
}

impl Document {
    fn parse(path: &Path, text: &str) -> Result<Document, FileError> {
        let at = |span, what: String| FileError {
            path: path.to_owned(),
            line: Some(file::line(text, &span)),
            what,
        };
        let table = DeTable::parse(text).map_err(|error| FileError {
            path: path.to_owned(),
            line: error.span().map(|span| file::line(text, &span)),
            what: match error.message() {
                what if what.contains("must be quoted") => {
                    "expected quotes around this value, as in \"64MiB\"".to_owned()
                }
                what => what.to_owned(),
            },
        })?;
        let mut document = Document {
            node: None,
            cluster: CLUSTER_FILE.to_owned(),
            identity: IDENTITY_FILE.to_owned(),
            data_dir: None,
            options: NodeOptions::default(),
            chosen: Vec::new(),
            later: LaterOptions::default(),
        };
        if table.get_ref().is_empty() {
            warn_once(path, "it sets nothing, so all options have their defaults");
        }
        for (key, value) in table.get_ref() {
            let (key, at_key) = (key.get_ref().as_ref(), key.span());
            let text = as_text(value.get_ref()).ok_or_else(|| {
                at(
                    value.span(),
                    format!("{key}: expected a whole number, true, false, or text in quotes such as \"1.5s\""),
                )
            })?;
            match key {
                "node" => {
                    let number = text.parse().map_err(|_| {
                        at(
                            value.span(),
                            format!("node: expected the number of a node, found {text}"),
                        )
                    })?;
                    document.node = Some(NodeId(number));
                }
                "cluster" => document.cluster = text,
                "identity" => document.identity = text,
                "data_dir" => document.data_dir = Some(text),
                "session_table" => {
                    warn_once(path, &format!("session_table: {SESSION_TABLE_IS_ON}"));
                }
                _ => {
                    if let Some(tunable) = LaterTunable::named(key) {
                        let set = tunable.set(&mut document.later, &text);
                        set.map_err(|what| at(value.span(), format!("{key}: {what}")))?;
                        continue;
                    }
                    let Some(tunable) = Tunable::named(key) else {
                        let known: Vec<&str> = ["node", "cluster", "identity", "data_dir"]
                            .into_iter()
                            .chain(option_keys())
                            .collect();
                        return Err(at(at_key, file::unknown_key(key, &known)));
                    };
                    document.chosen.push(tunable.key);
                    (tunable.set)(&mut document.options, &text)
                        .map_err(|what| at(value.span(), format!("{key}: {what}")))?;
                }
            }
        }
        Ok(document)
    }
}

fn as_text(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(number) if number.radix() == 10 => Some(number.as_str().to_owned()),
        DeValue::Boolean(flag) => Some(flag.to_string()),
        _ => None,
    }
}

/// The log has not started yet, and a process reads its file more than once.
fn warn_once(path: &Path, what: &str) {
    static WARNED: Once = Once::new();
    let path = path.display();
    WARNED.call_once(|| {
        let _ = writeln!(io::stderr(), "WARNING: {path}: {what}");
    });
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_file_is_read_or_refused_with_one_of_its_lines(
            lines in prop::collection::vec((0..TUNABLES.len() + 3, r#"["'\[]?(-|[0-9]{1,21}|[.e_,:= #é]|Mi?B|ms|h|auto|true){0,4}["'\]]?"#), 0..4),
        ) {
            let keys = Vec::from_iter(TUNABLES.iter().map(|tunable| tunable.key).chain(["node", "data_dir", ""]));
            let text: String = lines.iter().map(|(key, value)| format!("{} = {value}\r\n", keys[*key])).collect();
            match Document::parse(Path::new(CONFIG_FILE), &text) {
                Ok(document) => drop(document.options.check(&crate::configuration::Limits::default())),
                Err(error) => prop_assert!(error.line.is_some_and(|line| line <= lines.len() + 1), "{error}"),
            }
        }
    }
}
