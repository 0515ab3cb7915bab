//! `twostep gateway`: serves HTTP, Kafka and Redis clients until a signal ends it.

#[cfg(feature = "order")]
mod http;
#[cfg(feature = "kafka")]
mod kafka;
mod kafka_flags;
mod links;
mod listening;
#[cfg(not(feature = "order"))]
mod no_http;
#[cfg(not(feature = "kafka"))]
mod no_kafka;
mod positions;
mod refusals;

use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::{ArgGroup, Args};
use futures_util::future::{Either, OptionFuture, join, select};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::time::{sleep, timeout};
use tracing::warn;
use twostep_engine::__private::{BearerToken, MachineKind, Revocation, drain};
use twostep_engine::client::{Client, ClientOptions, ConnectError, SessionPool};
use twostep_engine::node::program::{start_log, wait_for_end_of_input};
use twostep_engine::node::{ClientFolder, raise_descriptor_limit};

#[cfg(feature = "order")]
use self::http::Http;
#[cfg(feature = "kafka")]
use self::kafka::{Kafka, KafkaPort};
use self::kafka_flags::KafkaFlags;
use self::listening::{Protection, follow_passwords, listen};
#[cfg(not(feature = "order"))]
use self::no_http::Http;
#[cfg(not(feature = "kafka"))]
use self::no_kafka::{Kafka, KafkaPort};
use self::positions::Positions;
use self::refusals::is_refused;
use crate::connection::{self, Connection};
use crate::interrupt::Interrupt;

/// The stack of a main thread.
const STACK_BYTES: usize = 8 << 20;
/// How often it looks for a signal.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// The last answers to Redis clients leave within this time.
const FLUSHED_WITHIN: Duration = Duration::from_millis(50);

#[derive(Args)]
#[command(group = ArgGroup::new("listen").required(true).multiple(true))]
pub struct GatewayArgs {
    /// Serve the key-value store to Redis clients at this address, such as 127.0.0.1:6379
    #[arg(long, value_name = "ADDR", group = "listen")]
    redis: Option<SocketAddr>,
    /// A file that contains the password that Redis clients must send. Empty lines separate several
    /// passwords. The gateway reads the file again when it changes
    #[arg(long, value_name = "FILE", requires = "redis")]
    redis_password_file: Option<PathBuf>,
    /// Serve the HTTP API (/order) at this address, such as 127.0.0.1:26657. A binary with the
    /// `abci` feature also serves CometBFT's RPC there
    #[arg(long, value_name = "ADDR", group = "listen")]
    http: Option<SocketAddr>,
    /// A file that contains the bearer token that HTTP clients must send, or one on each line. The
    /// gateway reads the file again when it changes. Health probes and /metrics need no token
    #[arg(long, value_name = "FILE", requires = "http", value_parser = crate::arguments::token)]
    http_token_file: Option<BearerToken>,
    #[command(flatten)]
    kafka: KafkaFlags,
    /// The format of server-sent `position` events. Change it only for an old consumer that ignores
    /// event types
    #[arg(long, value_name = "FORM", value_enum, default_value_t = Positions::Json)]
    position_events: Positions,
    /// Exit if the cluster does not answer within --timeout at startup. Use it if READY must mean
    /// that the gateway has connected
    #[arg(long)]
    require_cluster: bool,
    /// With an ABCI application: create an empty block after this long without a block, such as 5s
    /// [default: never]
    #[arg(long, value_name = "TIME", requires = "http", value_parser = crate::arguments::duration)]
    empty_blocks: Option<Duration>,
    /// Allow web pages from this origin to call CometBFT's RPC. Pass an origin such as
    /// `https://wallet.example`, or `*` for any. You can repeat this flag
    #[arg(long, value_name = "ORIGIN", requires = "http", value_parser = origin)]
    cors_origin: Vec<String>,
    /// Memory limit for the requests, queued commands, unread replies and order streams of all
    /// connections together. Raise it for many clients or large requests
    #[arg(long, value_name = "BYTES", default_value = "128MiB", value_parser = twostep_engine::node::units::size::<usize>)]
    memory: usize,
    /// Number of threads for HTTP connections and their appends. Raise it if the gateway saturates
    /// one CPU while others are idle
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    http_threads: u16,
    /// Exit when standard input closes. Use it to stop the gateway together with its parent process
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
        cfg!(feature = "abci") || args.empty_blocks.is_none() && args.cors_origin.is_empty(),
        "--empty-blocks, --cors-origin: build twostep with `--features abci`"
    );
    raise_descriptor_limit();
    #[cfg(any(feature = "redis", feature = "order"))]
    twostep_adapters::budget::set_bytes_max(args.memory);
    let (log, _) = start_log("info")?;
    let home = runtime("gateway", 1)?;
    let connections = (args.http_threads > 1)
        .then(|| runtime("http", args.http_threads))
        .transpose()?;
    let ended = home.block_on(serve(args, connections.as_ref().map(Runtime::handle)));
    log.flush();
    ended
}

/// It has a pool even for one thread, because the other scheduler makes a system call for each answer of the cluster.
fn runtime(name: &str, threads: u16) -> std::io::Result<Runtime> {
    Builder::new_multi_thread()
        .worker_threads(threads.into())
        .thread_name(name)
        .thread_stack_size(STACK_BYTES)
        .enable_all()
        .build()
}

async fn serve(args: &GatewayArgs, connections: Option<&Handle>) -> Result<ExitCode> {
    let mut folder = args.connection.folder()?;
    let password = args
        .redis_password_file
        .as_deref()
        .map(follow_passwords)
        .transpose()?;
    let redis = args
        .redis
        .map(|address| listen(address, Protection::of(password.is_some())));
    let http = args
        .http
        .map(|address| listen(address, Protection::of(args.http_token_file.is_some())));
    let (redis, http) = (redis.transpose()?, http.transpose()?);
    let kafka = KafkaPort::open(&args.kafka)?;
    let mut options = args.connection.options(&folder)?;
    // Each call has a session of its own. Only the write of a script shares it, with up to 16 releases before it.
    options.setup.tuning.window = if redis.is_some() { 17 } else { 1 };
    if http.is_some() || kafka.is_some() {
        // A read waits this long, and an application is slower than the store.
        options.setup.tuning.retry = Duration::from_secs(1);
    }
    let interrupt = Interrupt::install()?;
    if args.exit_with_parent {
        let interrupt = interrupt.clone();
        std::thread::Builder::new().spawn(move || {
            wait_for_end_of_input();
            interrupt.raise();
        })?;
    }
    let mut http = http
        .map(|listener| {
            Http::start(
                listener,
                args.http_token_file.clone(),
                args.position_events,
                connections,
            )
        })
        .transpose()?;
    let interrupted = async {
        while !interrupt.is_raised() {
            sleep(LOOK_EVERY).await;
        }
    };
    let may_wait = (http.is_some() || kafka.is_some()) && !args.require_cluster;
    let f = folder.cluster.configuration.f();
    let connected = connect(options, f, may_wait, http.as_mut());
    let client = match select(pin!(connected), pin!(interrupted)).await {
        Either::Left((client, _)) => client?,
        Either::Right(_) => return Ok(ExitCode::SUCCESS),
    };
    let sessions = Arc::new(SessionPool::new(client, args.connection.timeout));
    tokio::spawn(links::watch(Arc::downgrade(&sessions)));
    let machine = connection::machine(sessions.client(), &folder);
    if let Some(kind) = machine.filter(|kind| *kind != MachineKind::Abci) {
        ensure!(
            args.empty_blocks.is_none(),
            "--empty-blocks: this needs an ABCI application, but the cluster runs {kind}"
        );
    }
    ensure!(
        kafka.is_none() || machine != Some(MachineKind::Abci),
        "--kafka: the cluster runs an ABCI application, whose appends have no offsets; use its RPC"
    );
    if let Some(port) = &kafka {
        port.check(&sessions).await?;
    }
    if let Some(listener) = redis {
        let address = listener.local_addr()?;
        match connection::check_store(sessions.client(), machine).await {
            Err(why) if http.is_none() && kafka.is_none() => return Err(why.context("--redis")),
            Err(why) => {
                warn!("--redis: {why}");
                tokio::spawn(refuse_redis(listener, format!("-ERR {why}\r\n")));
            }
            #[cfg(feature = "redis")]
            Ok(()) => drop(tokio::spawn(twostep_adapters::__private::serve_redis(
                listener,
                Arc::clone(&sessions),
                password,
            ))),
            #[cfg(not(feature = "redis"))]
            Ok(()) => {}
        }
        print_line!("READY for Redis clients at {address}");
    }
    if let Some(http) = &mut http {
        http.on_connected(&sessions, &folder, (args.empty_blocks, &args.cors_origin))?;
    }
    let kafka = OptionFuture::from(kafka.map(|port| port.serve(&sessions, http.as_ref())));
    let kafka = kafka.await.transpose()?;
    follow_nodes(&mut folder, &sessions, &interrupt).await;
    // A call may wait for a session, and then for its answer.
    let patience = args.connection.timeout * 2;
    let http = OptionFuture::from(http.map(Http::end));
    let _ = timeout(
        patience,
        join(http, OptionFuture::from(kafka.map(Kafka::end))),
    )
    .await;
    let _ = timeout(patience, drain(&sessions)).await;
    sleep(FLUSHED_WITHIN).await;
    Ok(ExitCode::SUCCESS)
}

/// With `may_wait` it waits for the end of an outage or of a refusal. The probes of `http` tell of that.
async fn connect(
    options: ClientOptions,
    f: usize,
    may_wait: bool,
    mut http: Option<&mut Http>,
) -> Result<Client> {
    loop {
        match Client::connect(options.clone()).await {
            Err(ref error @ ConnectError::Unreachable(ref missing)) if may_wait => {
                if is_refused(missing, f) {
                    warn!("the nodes refuse this gateway, so it waits: {error}");
                    http.iter()
                        .for_each(|it| it.on_refused(Revocation::among(missing)));
                } else {
                    warn!("the gateway waits: {error}");
                    http.iter_mut().for_each(|it| it.on_unreachable());
                }
            }
            connected => return Ok(connected?),
        }
    }
}

/// Keeps the folder up to date until a signal comes.
async fn follow_nodes(folder: &mut ClientFolder, sessions: &SessionPool, interrupt: &Interrupt) {
    let mut has_warned = false;
    while !interrupt.is_raised() {
        sleep(LOOK_EVERY).await;
        if let Err(error) = folder.follow(&sessions.client().cluster().births)
            && !std::mem::replace(&mut has_warned, true)
        {
            warn!("cannot save the current nodes: {error}");
        }
    }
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
            Err(_) => sleep(Duration::from_millis(100)).await,
        }
    }
}
