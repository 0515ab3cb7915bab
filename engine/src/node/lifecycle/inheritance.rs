//! A new node takes the state machine and the retention of its cluster, before it says that it is
//! ready. They go into its `config.toml`, where operators see them and each release reads them.

use std::fmt::Write;
use std::path::Path;
use std::time::Duration;

use tracing::{info, warn};
use twostep_protocol::__private::Rule;

use super::machine_check::misfit;
use crate::client::Cluster;
use crate::discovery::profile::Profile;
use crate::execution::kind::MachineKind;
use crate::node::setup::config::{NodeFiles, Override};
use crate::node::setup::file;
use crate::node::setup::folder::write_atomically;
use crate::node::setup::tunables::{NodeOptions, TUNABLES};

const PATIENCE: Duration = Duration::from_secs(3);

/// What a program can run.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(
    not(feature = "program"),
    expect(dead_code, reason = "only programs tell")
)]
pub(crate) enum Program {
    /// It makes its state machine only once it is a member.
    Unknown,
    /// `twostep node`, which obeys the option `state_machine`.
    Command {
        speaks_abci: bool,
    },
    Embeds(MachineKind),
}

impl Program {
    pub fn kind(self, options: &NodeOptions) -> Option<MachineKind> {
        match self {
            Program::Unknown => None,
            Program::Command { .. } => Some(options.machine_kind()),
            Program::Embeds(kind) => Some(kind),
        }
    }
}

/// The error says why this node cannot be a learner of `cluster`. Options that the file, a variable or
/// a flag has set stay as they are.
pub(crate) fn inherit(
    (path, overrides): (&Path, &[Override]),
    program: Program,
    cluster: &Cluster,
) -> Result<(), String> {
    let files = NodeFiles::load(path, overrides).map_err(|error| error.to_string())?;
    let (now, transport) = (&cluster.configuration, files.cluster.carrier.transport);
    let Some(profile) = Profile::ask(now, &cluster.nodes, transport, PATIENCE) else {
        return match Rule::Profiles.holds_in(now.version()) {
            true => Err("too few learners say which `state_machine` they run".to_owned()),
            false => Ok(()),
        };
    };
    let (mut options, wanted) = (files.options.clone(), profile.state_machine);
    options.inherit(profile, &files.chosen);
    if let Some(own) = program.kind(&options).filter(|own| *own != wanted) {
        return Err(misfit(wanted, own));
    }
    if wanted == MachineKind::Abci && matches!(program, Program::Command { speaks_abci: false }) {
        let why =
            "the cluster has `state_machine = \"abci\"`; build twostep with `--features abci`";
        return Err(why.to_owned());
    }
    options.fitted(now).check(now.limits())?;
    let mut lines = String::new();
    for tunable in TUNABLES {
        let value = (tunable.show)(&options);
        if value != (tunable.show)(&files.options) {
            let _ = writeln!(lines, "{} = {value:?}", tunable.key);
        }
    }
    if lines.is_empty() {
        return Ok(());
    }
    let said = lines.trim_end().replace('\n', ", ");
    match append(path, &lines) {
        Ok(()) => info!("{}: added {said}, as the cluster has it", path.display()),
        Err(why) if options.state_machine == files.options.state_machine => {
            warn!("{why}; the cluster has {said}");
        }
        Err(why) => return Err(format!("{why}; set {said} yourself")),
    }
    Ok(())
}

#[expect(
    clippy::disallowed_methods,
    reason = "the simulator has no config.toml"
)]
fn append(config: &Path, lines: &str) -> Result<(), String> {
    let text = file::read(config).map_err(|error| error.to_string())?;
    let text = format!("{text}\n# As the cluster had it when this node joined.\n{lines}");
    let target = config.canonicalize().map_err(|error| error.to_string())?;
    let (folder, name) = (target.parent(), target.file_name().unwrap_or_default());
    let folder = folder.expect("a file is in a folder");
    write_atomically(folder, &name.to_string_lossy(), text.as_bytes())
        .map_err(|error| error.to_string())
}
