//! Another client of a local cluster, in a process of its own. It lies or is greedy.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};

use super::cluster::end_children;
use crate::interrupt::Interrupt;

/// It ends by itself after this time, if its parent cannot end it.
const LASTS: &str = "60s";

/// Ends the client when it is dropped.
pub struct SecondClient {
    child: Option<Child>,
    interrupt: Interrupt,
}

impl SecondClient {
    /// Starts `bench` with these flags for the client in `folder`.
    pub fn start(folder: &Path, flags: &str, interrupt: &Interrupt) -> Result<SecondClient> {
        let program = std::env::current_exe().context("cannot find this program's own file")?;
        let log = File::create(folder.join("log")).context("cannot make a client's log")?;
        let mut command = Command::new(program);
        command.arg("bench").arg("--cluster").arg(folder);
        command.args(["--for", LASTS]).args(flags.split(' '));
        command.stdin(Stdio::null()).stdout(log.try_clone()?);
        let child = command.stderr(log).spawn();
        let child = child.context("cannot start a client")?;
        interrupt.add_process(child.id());
        Ok(SecondClient {
            child: Some(child),
            interrupt: interrupt.clone(),
        })
    }
}

impl Drop for SecondClient {
    fn drop(&mut self) {
        let child = self.child.take().into_iter().collect();
        end_children(child, Duration::ZERO, &self.interrupt);
    }
}
