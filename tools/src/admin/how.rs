//! The flags that all changes share.

use std::io::{self, IsTerminal};
use std::path::PathBuf;

use anyhow::Result;
use clap::Args;

use super::epochs::confirm;

#[derive(Args)]
pub struct How {
    /// Write the signed change to this file instead of submitting it. Use it if several admins must
    /// sign
    #[arg(long, value_name = "FILE")]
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

impl How {
    /// Asks a person before a change that is easy to take back. Scripts need no `--yes` for it.
    pub fn ask_at_terminal(&self) -> Result<()> {
        if self.yes || !io::stdin().is_terminal() {
            return Ok(());
        }
        confirm()
    }
}
