//! A command, ready to be executed.

use std::sync::Arc;

use super::commands::{self, Rules};
use super::plan::Plan;
use super::reply::Reply;
use super::resp::{Command, bytes_of};
use super::{introspection, view};

pub enum Work {
    /// The store can execute it.
    Steps(Plan),
    /// The gateway computes this command with these arguments.
    Computed(String, Command),
    Script(Call),
}

pub struct Script {
    /// SHA-1, in hexadecimal.
    pub digest: String,
    pub text: Vec<u8>,
    pub is_read_only: bool,
}

pub struct Call {
    pub script: Arc<Script>,
    pub keys: Vec<Vec<u8>>,
    pub arguments: Vec<Vec<u8>>,
    /// Each run draws the same numbers, because a script may name keys by them.
    pub seed: u64,
    pub is_read_only: bool,
}

impl Work {
    /// Any command but those of scripts and of the connection.
    pub fn new(name: &str, arguments: &[Vec<u8>], rules: Rules) -> Work {
        match commands::plan(name, arguments, rules) {
            Ok(Some(plan)) if plan.steps > rules.steps_max => Work::fixed(view::too_large()),
            Ok(Some(plan)) => Work::Steps(plan),
            Ok(None) => Work::Computed(name.to_owned(), arguments.to_vec()),
            Err(error) => Work::fixed(error),
        }
    }

    pub fn fixed(reply: Reply) -> Work {
        Work::Steps(Plan::fixed(reply))
    }

    pub fn plan(&self) -> Option<&Plan> {
        match self {
            Work::Steps(plan) => Some(plan),
            Work::Computed(..) | Work::Script(_) => None,
        }
    }

    pub fn may_write(&self) -> bool {
        match self {
            Work::Steps(plan) => plan.writes,
            Work::Computed(name, _) => introspection::writes(name),
            Work::Script(call) => !call.is_read_only,
        }
    }

    /// The first key that it names, if it is computed.
    pub fn first_key(&self) -> Option<&Vec<u8>> {
        match self {
            Work::Steps(_) => None,
            Work::Computed(_, arguments) => arguments.first(),
            Work::Script(call) => call.keys.first(),
        }
    }

    /// About what it takes in memory.
    pub fn bytes(&self) -> usize {
        2 * size_of::<Work>()
            + match self {
                Work::Steps(plan) => plan.bytes(),
                Work::Computed(_, arguments) => bytes_of(arguments),
                Work::Script(call) => {
                    call.script.text.len() + bytes_of(&call.keys) + bytes_of(&call.arguments)
                }
            }
    }
}
