//! `twostep gateway`: serves Redis and HTTP clients until a signal ends it.

use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{ArgGroup, Args};
use tokio::net::{TcpListener, TcpSocket};
use tracing::warn;
use twostep_engine::__private::MachineKind;
use twostep_engine::client::Client;
use twostep_engine::client::SessionPool;
use twostep_engine::node::program::{start_log, wait_for_end_of_input};
use twostep_engine::node::raise_descriptor_limit;

use crate::connection::{self, Connection};
use crate::interrupt::Interrupt;

/// Connections that wait to be accepted.
const BACKLOG: u32 = 4096;

#[derive(Args)]
#[command(group = ArgGroup::new("listen").required(true).multiple(true))]
pub struct GatewayArgs {
    /// Serve the key-value store to Redis clients at this address, such as 127.0.0.1:6379
    #[arg(long, value_name = "ADDR", group = "listen")]
    redis: Option<SocketAddr>,
    /// A file with the password that Redis clients must send
    #[arg(long, value_name = "FILE", requires = "redis")]
    redis_password_file: Option<PathBuf>,
    /// Serve /order, and with the feature abci the RPC of CometBFT, at this address, such as 127.0.0.1:26657
    #[arg(long, value_name = "ADDR", group = "listen")]
    http: Option<SocketAddr>,
    /// With an ABCI application: make an empty block when there was none for this long, such as 5s
    /// [default: never]
    #[arg(long, value_name = "TIME", requires = "http", value_parser = crate::arguments::duration)]
    empty_blocks: Option<Duration>,
    /// Let web pages of this origin use the RPC of CometBFT, such as `https://wallet.example`, or `*` for
    /// any. You may repeat it
    #[arg(long, value_name = "ORIGIN", requires = "http", value_parser = origin)]
    cors_origin: Vec<String>,
    /// The memory that all clients may hold together: requests, queued commands, unread replies
    #[arg(long, value_name = "BYTES", default_value = "128MiB", value_parser = twostep_engine::node::units::size::<usize>)]
    memory: usize,
    /// End when the standard input ends. Use it if another program starts the gateway
    #[arg(long)]
    exit_with_parent: bool,
    #[command(flatten)]
    connection: Connection,
}

fn origin(text: &str) -> Result<String, &'static str> {
    let origin = text.trim_end_matches('/').to_ascii_lowercase();
    let host = origin.split_once("://").map(|(_, host)| host);
    let is_sound = origin == "*"
        || host.is_some_and(|host| !host.is_empty() && !host.contains(['/', '*', ' ', ',']));
    is_sound
        .then_some(origin)
        .ok_or("expected an origin such as https://wallet.example, or *")
}

pub fn run(args: &GatewayArgs) -> Result<ExitCode> {
    ensure!(
        cfg!(feature = "redis") || args.redis.is_none(),
        "--redis: build twostep with `--features redis`"
    );
    ensure!(
        cfg!(feature = "order") || args.http.is_none(),
        "--http: build twostep with `--features order`"
    );
    ensure!(
        cfg!(feature = "abci") || args.empty_blocks.is_none() && args.cors_origin.is_empty(),
        "--empty-blocks, --cors-origin: build twostep with `--features abci`"
    );
    raise_descriptor_limit();
    #[cfg(any(feature = "redis", feature = "order"))]
    twostep_adapters::budget::set_bytes_max(args.memory);
    let (log, _) = start_log("info")?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let ended = runtime.block_on(serve(args));
    log.flush();
    ended
}

#[cfg_attr(
    not(all(feature = "redis", feature = "order")),
    allow(unused_variables)
)]
async fn serve(args: &GatewayArgs) -> Result<ExitCode> {
    let mut folder = args.connection.folder()?;
    let password = args
        .redis_password_file
        .as_deref()
        .map(read_password)
        .transpose()?;
    let (redis, http) = (
        args.redis.map(listen).transpose()?,
        args.http.map(listen).transpose()?,
    );
    let mut options = args.connection.options(&folder)?;
    // Each call has a session of its own.
    options.setup.tuning.window = 1;
    if http.is_some() {
        // A read waits this long, and an application is slower than the store.
        options.setup.tuning.retry = Duration::from_secs(1);
    }
    let sessions = Arc::new(SessionPool::new(
        Client::connect(options).await?,
        args.connection.timeout,
    ));
    let machine = connection::machine(sessions.client(), &folder);
    if let Some(kind) = machine.filter(|kind| *kind != MachineKind::Abci) {
        ensure!(
            args.empty_blocks.is_none(),
            "--empty-blocks: this needs an ABCI application, but the cluster runs {kind}"
        );
    }
    let has_store = connection::check_store(sessions.client(), machine).await;
    let redis = match (redis, has_store) {
        (Some(_), Err(why)) if http.is_none() => return Err(why.context("--redis")),
        (Some(listener), Err(why)) => {
            warn!("--redis: {why}");
            print_line!("READY for Redis clients at {}", listener.local_addr()?);
            tokio::spawn(refuse_redis(listener, format!("-ERR {why}\r\n")));
            None
        }
        (redis, _) => redis,
    };
    let interrupt = Interrupt::install()?;
    if args.exit_with_parent {
        let interrupt = interrupt.clone();
        std::thread::Builder::new().spawn(move || {
            wait_for_end_of_input();
            interrupt.raise();
        })?;
    }
    #[cfg(feature = "redis")]
    if let Some(listener) = redis {
        print_line!("READY for Redis clients at {}", listener.local_addr()?);
        tokio::spawn(twostep_adapters::redis::serve(
            listener,
            Arc::clone(&sessions),
            password,
        ));
    }
    #[cfg(feature = "order")]
    if let Some(listener) = http {
        let address = listener.local_addr()?;
        let routes = twostep_adapters::order::routes(Arc::clone(&sessions));
        #[cfg(feature = "abci")]
        let routes = {
            let first =
                twostep_engine::node::ClusterFile::load(&folder.cluster.path)?.configuration;
            let mut options = twostep_adapters::rpc::RpcOptions::default();
            (options.empty_blocks, options.cors_origins) =
                (args.empty_blocks, args.cors_origin.clone());
            routes.merge(twostep_adapters::rpc::routes(
                Arc::clone(&sessions),
                &first,
                address,
                &options,
            ))
        };
        print_line!("READY for HTTP clients at {address}");
        tokio::spawn(twostep_adapters::http_server::serve(listener, routes));
    }
    let mut has_warned = false;
    while !interrupt.is_raised() {
        tokio::time::sleep(Duration::from_millis(200)).await;
        if let Err(error) = folder.follow(&sessions.client().cluster().births)
            && !std::mem::replace(&mut has_warned, true)
        {
            warn!("cannot note the present nodes: {error}");
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Gives each Redis client this error, and hangs up.
async fn refuse_redis(listener: TcpListener, error: String) {
    loop {
        match listener.accept().await {
            // A new socket has room for one line.
            Ok((stream, _)) => drop(
                stream
                    .into_std()
                    .and_then(|mut it| it.write(error.as_bytes())),
            ),
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

fn listen(address: SocketAddr) -> Result<TcpListener> {
    if !address.ip().is_loopback() {
        warn!("anybody who reaches {address} acts as this client; prefer 127.0.0.1");
    }
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()
    } else {
        TcpSocket::new_v6()
    }?;
    socket.set_reuseaddr(true)?;
    let listener = socket.bind(address).and_then(|()| socket.listen(BACKLOG));
    listener.with_context(|| format!("cannot listen at {address}"))
}

fn read_password(path: &Path) -> Result<Vec<u8>> {
    let text = twostep_engine::node::file::read(path)?;
    ensure!(
        !text.trim().is_empty(),
        "{}: expected a password, found an empty file",
        path.display()
    );
    Ok(text.trim().into())
}
