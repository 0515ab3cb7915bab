//! Where statuses come from: control sockets on this machine, or operations ports on any.

use std::io::Read;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use anyhow::{Result, bail};
use twostep_engine::node::control;
use twostep_engine::node::status::NodeStatus;

/// A status of 128 nodes is far shorter.
const ANSWER_BYTES_MAX: u64 = 1 << 20;

#[derive(Clone)]
pub enum Source {
    Folder(PathBuf),
    /// HOST:PORT
    Port(String),
}

impl Source {
    pub fn name(&self) -> String {
        match self {
            Source::Folder(folder) => folder
                .file_name()
                .unwrap_or(folder.as_os_str())
                .display()
                .to_string(),
            Source::Port(address) => address.clone(),
        }
    }

    /// Only a folder gives `digests`: they cost too much to let anybody ask for them.
    fn ask(&self, digests: bool, patience: Duration) -> Result<NodeStatus> {
        let address = match self {
            Source::Folder(folder) => return Ok(control::status(folder, digests, patience)?),
            Source::Port(address) => address.trim_start_matches("http://").trim_end_matches('/'),
        };
        let request = minreq::get(format!("http://{address}/status")).with_max_redirects(0);
        let response = match request.with_timeout(patience.as_secs()).send_lazy() {
            Ok(response) => response,
            Err(error) => bail!("{error}; expected the address that a running node got with --ops"),
        };
        let mut body = String::new();
        Read::take(response, ANSWER_BYTES_MAX).read_to_string(&mut body)?;
        serde_json::from_str(&body)
            .or_else(|_| bail!("expected a status, found: {:.300}", body.trim()))
    }
}

/// Asks all at once, so that several that hang cost no more time than one.
pub fn ask_all(sources: &[Source], digests: bool, patience: Duration) -> Vec<Result<NodeStatus>> {
    thread::scope(|scope| {
        let ask = |source| {
            thread::Builder::new()
                .spawn_scoped(scope, move || Source::ask(source, digests, patience))
        };
        let asked: Vec<_> = sources.iter().map(ask).collect();
        asked
            .into_iter()
            .map(|thread| thread?.join().expect("asking does not panic"))
            .collect()
    })
}
