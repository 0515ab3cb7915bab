//! The gateway of `dev`, at which users append to the order and follow it.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result};
use twostep_bench::__private::{Process, log_to};
use twostep_engine::node::ClientFolder;

use crate::lab::process::{own_command, spawn};

/// Dropping it ends the gateway.
pub struct Gateway {
    _process: Process,
    /// Two commands to paste.
    pub lines: [String; 2],
}

/// Serves the client in `folder` at a free port.
pub fn start(folder: &Path) -> Result<Gateway> {
    let (log, (output, writer)) = (folder.join("log"), std::io::pipe()?);
    let process = {
        let mut command = own_command()?;
        command.args([
            "gateway",
            "--http",
            "127.0.0.1:0",
            "--exit-with-parent",
            "--cluster",
        ]);
        log_to(command.arg(folder), &log)?;
        spawn(command.stdin(Stdio::piped()).stdout(writer), "the gateway")?
    };
    // Within its time-out the gateway prints this line, or ends.
    let mut ready = String::new();
    BufReader::new(output).read_line(&mut ready)?;
    let address = ready.split_whitespace().last().with_context(|| {
        let said = std::fs::read_to_string(log).unwrap_or_default();
        format!("the gateway has ended: {said}")
    })?;
    let client = ClientFolder::load(folder)?
        .identity
        .public()
        .client_id()
        .to_string();
    Ok(Gateway {
        _process: process,
        lines: [
            // The other operations are those of the load.
            format!("follow: curl -sN {address}/order | grep {}", &client[..16]),
            format!("append: curl -d hello {address}/order"),
        ],
    })
}
