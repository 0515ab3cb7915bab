//! `twostep mirror`: a replica of the cluster's state machine that is not a member.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use clap::Args;
use http_body_util::{BodyExt, Full, Limited};
use hyper::Request;
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::header::{AUTHORIZATION, HOST, RETRY_AFTER};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use twostep_engine::__private::{BearerToken, MachineKind, let_inherit};
use twostep_engine::execution::null::Null;
use twostep_engine::node::program::start_log;
use twostep_engine::store::key_value::KeyValue;
use twostep_engine::{ClientFolder, Decree, Mirror, StateMachine};

use crate::exit::{Failure, Status};
use crate::interrupt::Interrupt;
use crate::node::BLOCKS_FILE;

const ANSWER_BYTES_MAX: usize = 256 << 20;

#[derive(Args)]
pub struct MirrorArgs {
    /// The client directory, such as client-0. A read-only client is enough
    #[arg(long, value_name = "DIR")]
    cluster: PathBuf,
    /// The directory for the mirror's snapshots. It is created if necessary
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Serve /metrics, /healthz, /readyz, /status, /digest and /query at this address. Use a
    /// private address such as 127.0.0.1:27300: unless you set --http-token-file, anyone can read
    /// the state through /query
    #[arg(long, value_name = "ADDR")]
    ops: Option<SocketAddr>,
    /// A file that contains the bearer token required for /query, or one on each line. The mirror
    /// reads the file again when it changes
    #[arg(long, value_name = "FILE", requires = "ops", value_parser = crate::arguments::token)]
    http_token_file: Option<BearerToken>,
    /// Use the ABCI application at this address instead of the key-value store: tcp://HOST:PORT or
    /// unix:///PATH. First copy the nodes' genesis.json or app_state.json into --dir
    #[arg(long, value_name = "URL")]
    abci: Option<String>,
}

pub fn run(args: &MirrorArgs) -> Result<ExitCode> {
    for (flag, folder) in [("--cluster", &args.cluster), ("--dir", &args.dir)] {
        let is_node = folder.join("config.toml").exists();
        anyhow::ensure!(
            !is_node,
            "{flag}: {} is a node directory; a mirror needs a client directory, and one of its own",
            folder.display()
        );
    }
    for name in [BLOCKS_FILE, "genesis.json", "app_state.json"] {
        let file = args.dir.join(name);
        anyhow::ensure!(
            args.abci.is_some() || !file.exists(),
            "{} belongs to an ABCI application; name its address with --abci",
            file.display()
        );
    }
    let (log, _) = start_log("info")?;
    let ended = start(args, ClientFolder::load(&args.cluster)?);
    log.flush();
    ended.map(|()| ExitCode::SUCCESS)
}

fn start(args: &MirrorArgs, client: ClientFolder) -> Result<()> {
    match &args.abci {
        None => {
            let store = |_: &Path| Ok(Box::new(KeyValue::new()) as Box<dyn StateMachine>);
            let mut mirror = Mirror::open(client, &args.dir, store)?;
            let_inherit(&mut mirror, |kind| {
                (kind == MachineKind::Null).then(|| Box::new(Null) as _)
            });
            follow(args, mirror, || {})
        }
        #[cfg(feature = "abci")]
        Some(url) => {
            use twostep_adapters::abci::{AbciMachine, AbciOptions};
            use twostep_engine::node::{ClusterFile, Stall};
            let first = ClusterFile::load(&client.cluster.path)?.configuration;
            let (options, stall) = (
                AbciOptions::of_mirror(&args.dir, url, &first)?,
                Stall::default(),
            );
            let new_files = crate::node::NewAbciFiles::of(&args.dir);
            let open = |_: &Path| AbciMachine::open(options, stall.clone());
            let mut mirror = Mirror::open(client, &args.dir, open)?;
            let_inherit(&mut mirror, |_| None);
            let handle = mirror.handle();
            let ended = follow(args, mirror, move || stall.interrupt());
            if ended.is_err() && handle.status().executed == 0 {
                new_files.remove();
            }
            ended
        }
        #[cfg(not(feature = "abci"))]
        Some(_) => anyhow::bail!("--abci: build twostep with `--features abci`"),
    }
}

/// `interrupt` ends a wait of the state machine.
fn follow<S: StateMachine + 'static>(
    args: &MirrorArgs,
    mirror: Mirror<S>,
    interrupt: impl FnOnce() + Send + 'static,
) -> Result<()> {
    let (handle, signal) = (mirror.handle(), Interrupt::install()?);
    #[cfg(feature = "ops")]
    if let Some(address) = args.ops {
        let address = twostep_engine::__private::serve_mirror(
            &handle,
            address,
            args.http_token_file.clone(),
        )?;
        print_line!("the operations port is at {address}");
    }
    anyhow::ensure!(
        cfg!(feature = "ops") || args.ops.is_none(),
        "--ops: build twostep with `--features ops`"
    );
    thread::Builder::new().spawn(move || {
        let mut was_ready = false;
        while !signal.is_raised() {
            let status = handle.status();
            if status.not_ready.is_none() && !std::mem::replace(&mut was_ready, true) {
                print_line!("READY at decree {}", status.executed);
            }
            thread::sleep(Duration::from_millis(50));
        }
        handle.stop();
        interrupt();
    })?;
    Ok(mirror.run()?)
}

/// Asks the mirror with this operations port. Returns the decree of its state, too.
pub fn query(
    (address, token): (SocketAddr, Option<&BearerToken>),
    question: Vec<u8>,
    patience: Duration,
) -> Result<(Decree, Vec<u8>)> {
    let ask = async {
        let (mut sender, connection) =
            http1::handshake(TokioIo::new(TcpStream::connect(address).await?)).await?;
        tokio::spawn(connection);
        let mut request = Request::post("/query").header(HOST, address.to_string());
        if let Some(token) = token {
            request = request.header(AUTHORIZATION, token.header());
        }
        let (head, body) = sender
            .send_request(request.body(Full::new(Bytes::from(question)))?)
            .await?
            .into_parts();
        let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await;
        let body = body.map_err(|why| anyhow!(why))?.to_bytes();
        let decree = head
            .headers
            .get("twostep-decree")
            .and_then(|one| one.to_str().ok()?.parse().ok());
        let said = || {
            let said = format!(
                "it answers {}: {}",
                head.status,
                body.trim_ascii().escape_ascii()
            );
            said.trim_end_matches([':', ' ']).to_owned()
        };
        anyhow::ensure!(
            !head.headers.contains_key(RETRY_AFTER),
            Failure(Status::Busy, said())
        );
        anyhow::Ok((Decree(decree.with_context(said)?), body.to_vec()))
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let answer = runtime.block_on(async { tokio::time::timeout(patience, ask).await? });
    answer.with_context(|| format!("no answer from a mirror at {address}"))
}
