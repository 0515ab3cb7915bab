//! Where statuses come from: control sockets on this machine, or operations ports on any.

use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use http_body_util::{BodyExt, Limited};
use hyper::Request;
use hyper::client::conn::http1;
use hyper::header::HOST;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpStream, lookup_host};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use twostep_engine::node::control::{self, ControlError};
use twostep_engine::node::status::NodeStatus;
use twostep_net::__private::first_to_answer;

/// A status of 128 nodes is far shorter.
const ANSWER_BYTES_MAX: usize = 1 << 20;
/// Answers that are further apart may contradict each other.
const ONE_MOMENT: Duration = Duration::from_secs(2);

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
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let answer =
            runtime.block_on(async { timeout(patience, get_status(address, patience)).await });
        // A name server that hangs must not hold the end up.
        runtime.shutdown_background();
        let late = |_| Err(anyhow!("no answer within {} s", patience.as_secs()));
        let body = match answer.unwrap_or_else(late) {
            Ok(body) => body,
            Err(error) => bail!("{error}; expected the address that a running node got with --ops"),
        };
        serde_json::from_str(&body)
            .or_else(|_| bail!("expected a status, found: {:.300}", body.trim()))
    }
}

/// As [`ask_all`], but a node whose state machine waits answers too, without digests.
pub fn ask_figures(
    sources: &[Source],
    digests: bool,
    patience: Duration,
) -> Vec<Result<NodeStatus>> {
    let begun = Instant::now();
    let mut answers = ask_all(sources, digests, patience);
    // What the quick nodes said of a slow one is old by now.
    if !digests && begun.elapsed() > ONE_MOMENT {
        for (source, answer) in sources
            .iter()
            .zip(&mut answers)
            .filter(|(_, it)| it.is_ok())
        {
            if let Ok(status) = source.ask(false, ONE_MOMENT / 4) {
                *answer = Ok(status);
            }
        }
    }
    for (source, answer) in sources.iter().zip(&mut answers) {
        ask_stalled(source, answer, patience);
    }
    answers
}

fn ask_stalled(source: &Source, answer: &mut Result<NodeStatus>, patience: Duration) {
    if let (Source::Folder(folder), Err(error)) = (source, &answer)
        && let Some(ControlError::Refused(_)) = error.downcast_ref()
        && let Ok((status, _)) = control::health(folder, patience)
    {
        *answer = Ok(status);
    }
}

async fn connect(address: &str, patience: Duration) -> Result<TcpStream> {
    let addresses = lookup_host(address).await?.collect();
    // The caller's time-out ends first, and says how long it was.
    let connect = move |at| std::net::TcpStream::connect_timeout(&at, patience.saturating_mul(2));
    let stream = spawn_blocking(move || first_to_answer(addresses, connect)).await??;
    stream.set_nonblocking(true)?;
    Ok(TcpStream::from_std(stream)?)
}

async fn get_status(address: &str, patience: Duration) -> Result<String> {
    let stream = connect(address, patience).await?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let request = Request::get("/status").header(HOST, address);
    let response = sender.send_request(request.body(String::new())?).await?;
    let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect();
    let body = body.await.map_err(anyhow::Error::from_boxed)?.to_bytes();
    Ok(String::from_utf8_lossy(&body).into_owned())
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
