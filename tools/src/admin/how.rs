//! The flags that all changes share.

use std::io::{self, IsTerminal};
use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use clap::builder::{PathBufValueParser, TypedValueParser};
use twostep_engine::node::file;

use super::epochs::confirm;

#[derive(Args)]
pub struct How {
    /// Write the signed change to this file instead of submitting it. Use it if several admins must
    /// sign
    #[arg(long, value_name = "FILE", value_parser = PathBufValueParser::new().try_map(replaceable))]
    pub out: Option<PathBuf>,
    /// Do not ask for confirmation. Use it in scripts
    #[arg(long)]
    pub yes: bool,
}

/// For the changes that may take a learner away.
#[derive(Args)]
pub struct Force {
    /// Change the membership even if that loses the last copies of some decrees
    #[arg(long)]
    pub force: bool,
}

/// A slip of the hand must not destroy keys, so a change replaces only another change.
fn replaceable(path: PathBuf) -> Result<PathBuf, &'static str> {
    let has_content = path.metadata().is_ok_and(|it| it.is_file() && it.len() > 0);
    let is_change = |text: String| text.contains("[[signature]]");
    match !has_content || file::read(&path).is_ok_and(is_change) {
        true => Ok(path),
        false => Err("this file exists, and is not a signed change; name another one"),
    }
}

impl How {
    /// Asks a person before a change that is easy to take back. Scripts need no `--yes` for it.
    pub fn ask_at_terminal(&self) -> Result<()> {
        if self.yes || !io::stdin().is_terminal() {
            return Ok(());
        }
        confirm()
    }
}
