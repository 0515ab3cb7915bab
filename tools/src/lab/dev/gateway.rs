//! The gateway of `dev`, at which users append to the order and follow it.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Result, anyhow};
use twostep_bench::__private::{Process, log_to};
use twostep_engine::node::ClientFolder;

use crate::lab::process::{own_command, spawn, tail};

const LOG_FILE: &str = "log";

/// Dropping it kills the gateway.
pub struct Gateway {
    #[cfg_attr(not(feature = "ops"), expect(dead_code, reason = "it is only dropped"))]
    process: Process,
    folder: PathBuf,
    pub address: String,
    /// With the flag `--kafka`.
    #[cfg_attr(
        not(feature = "ops"),
        expect(dead_code, reason = "only the server has that flag")
    )]
    pub kafka_address: Option<String>,
}

impl Gateway {
    /// Serves the client in `folder`.
    pub fn start(folder: &Path, address: SocketAddr, flags: &[&str]) -> Result<Gateway> {
        let (output, writer) = std::io::pipe()?;
        let process = {
            let mut command = own_command()?;
            command.args(["gateway", "--exit-with-parent"]).args(flags);
            command.args(["--http", &address.to_string(), "--cluster"]);
            log_to(command.arg(folder), &folder.join(LOG_FILE))?;
            spawn(command.stdin(Stdio::piped()).stdout(writer), "the gateway")?
        };
        // Within its timeout the gateway prints a line for each port, or exits.
        let mut lines = BufReader::new(output).lines();
        let mut ready = || -> Result<String> {
            let line = lines.next().transpose()?.unwrap_or_default();
            let address = line.split_whitespace().last();
            Ok(address.ok_or_else(|| exit_error(folder))?.to_owned())
        };
        Ok(Gateway {
            process,
            folder: folder.to_owned(),
            address: ready()?,
            kafka_address: flags.contains(&"--kafka").then(ready).transpose()?,
        })
    }

    /// Two commands to paste. The first one hides the operations of the load.
    pub fn commands_beside_load(&self) -> Result<[String; 2]> {
        let identity = ClientFolder::load(&self.folder)?.identity;
        let client = identity.public().client_id().to_string();
        let address = &self.address;
        Ok([
            format!("follow: curl -sN {address}/order | grep {}", &client[..16]),
            format!("append: curl -d hello {address}/order"),
        ])
    }

    /// Fails if the gateway has exited.
    #[cfg(feature = "ops")]
    pub fn check(&mut self) -> Result<()> {
        match self.process.ended()? {
            Some(_) => Err(exit_error(&self.folder)),
            None => Ok(()),
        }
    }

    /// Gives the gateway time to answer the requests in flight.
    #[cfg(feature = "ops")]
    pub fn stop(self) {
        twostep_bench::__private::end_all([self.process], std::time::Duration::from_secs(2));
    }
}

fn exit_error(folder: &Path) -> anyhow::Error {
    let log = tail(&folder.join(LOG_FILE)).unwrap_or_default();
    anyhow!("the gateway has ended: {log}")
}
