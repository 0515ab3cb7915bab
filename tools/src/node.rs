//! `twostep node`: the engine's node with one of the state machines of twostep.

use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
#[cfg(feature = "abci")]
use twostep_adapters::abci::{AbciMachine, AbciOptions};
use twostep_engine::__private::{builder_like, run_command};
use twostep_engine::execution::null::Null;
use twostep_engine::execution::state_machine::TroubleKind;
use twostep_engine::node::tunables::{StateForm, StateMachineKind};
use twostep_engine::store::key_value::KeyValue;
use twostep_engine::{Node, NodeBuilder, NodeError};

/// In the folder of a node or mirror that has run an ABCI application.
pub const BLOCKS_FILE: &str = "blocks.redb";

#[derive(Args, Default)]
#[group(skip)]
pub struct NodeArgs {
    #[cfg(feature = "lab")]
    #[command(flatten)]
    lies: crate::lab::lies::LieFlag,
    #[command(flatten)]
    node: twostep_engine::NodeArgs,
}

impl NodeArgs {
    /// The node of this file, without flags.
    pub fn of(config: PathBuf) -> NodeArgs {
        NodeArgs {
            #[cfg(feature = "lab")]
            lies: Default::default(),
            node: twostep_engine::NodeArgs::of(config),
        }
    }
}

/// Runs the node until a signal or the end of its parent.
pub fn run(args: &NodeArgs) -> ExitCode {
    let attempt = |builder: NodeBuilder| {
        #[cfg(feature = "lab")]
        let builder = args.lies.allow(builder)?;
        build(builder)
    };
    run_command(&args.node, cfg!(feature = "abci"), |builder| {
        let has_database = builder.config().options.state == StateForm::Disk;
        let again = builder_like(&builder);
        attempt(builder).or_else(|error| match error.downcast_ref() {
            // The journal may lead a start to a damaged block. The database has then given up.
            Some(NodeError::State(it)) if has_database && it.kind == TroubleKind::Damaged => {
                tracing::warn!("{}: {}; the node rebuilds it", it.what, it.why);
                attempt(again)
            }
            _ => Err(error),
        })
    })
}

/// The files that an ABCI application makes in a folder that has none yet. A start that is refused
/// removes them, because they would keep the right state machine from starting.
#[cfg(feature = "abci")]
pub struct NewAbciFiles(Vec<PathBuf>);

#[cfg(feature = "abci")]
impl NewAbciFiles {
    pub fn of(folder: &std::path::Path) -> NewAbciFiles {
        let files = [BLOCKS_FILE, "index.redb", "unfinished-block"].map(|name| folder.join(name));
        let is_new = |file: &PathBuf| matches!(file.try_exists(), Ok(false)) && !file.is_symlink();
        NewAbciFiles(files.into_iter().filter(is_new).collect())
    }

    pub fn remove(self) {
        for file in self.0 {
            let _ = std::fs::remove_file(file);
        }
    }
}

fn build(builder: NodeBuilder) -> Result<Node, Box<dyn Error + Send + Sync>> {
    let options = &builder.config().options;
    let blocks = builder.config().folder.join(BLOCKS_FILE);
    if options.state_machine != StateMachineKind::Abci && blocks.exists() {
        let why = "has the blocks of an ABCI application; set `state_machine = \"abci\"`, or remove the file if this node has never run one";
        return Err(format!("{} {why}", blocks.display()).into());
    }
    Ok(match (options.state_machine, options.state) {
        (StateMachineKind::KeyValue, StateForm::Memory) => builder.build(KeyValue::new()),
        (StateMachineKind::KeyValue, StateForm::Disk) => {
            builder.build_with(twostep_engine::__private::open_store)
        }
        #[cfg(feature = "abci")]
        (StateMachineKind::Abci, _) => {
            let options = AbciOptions::of(builder.config())?;
            // With one lane, the order would wait for the application.
            let builder = builder.lanes_min(2);
            let new_files = NewAbciFiles::of(&builder.config().folder);
            let built = builder.build_with(|place| AbciMachine::open(options, place.stall.clone()));
            if matches!(built, Err(NodeError::Address(_))) {
                new_files.remove();
            }
            built
        }
        #[cfg(not(feature = "abci"))]
        (StateMachineKind::Abci, _) => {
            return Err(
                "this twostep does not support ABCI; build it with `--features abci`".into(),
            );
        }
        (StateMachineKind::Null, _) => builder.build(Null),
    }?)
}
