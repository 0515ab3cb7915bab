//! `twostep dev --order`: a cluster that only orders, as a server to develop against.
//!
//! It runs the nodes of one directory, a gateway and a page. It appends nothing by itself.

mod directory;
mod nodes;
mod options;
mod shape;
mod view;

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use axum::extract::State;
use axum::http::header::CONTENT_SECURITY_POLICY;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Html;
use axum::routing::get;
use axum::{Json, Router};
use serde_json::Value;
use twostep_engine::node::ops::Recent;

use self::directory::Directory;
use self::nodes::Nodes;
use self::options::Options;
pub use self::shape::Shape;
use self::view::Viewer;
use super::gateway::Gateway;
use super::{DevArgs, page};
use crate::interrupt::Interrupt;
use crate::output::quoted;
use crate::screen::{Button, Key, Screen};

const KEYS: &str = "keys: k kill the leader   n kill another node   h restart them   q quit";
const POLICY: &str = "default-src 'none'; connect-src 'self'; img-src data:; script-src 'unsafe-inline'; style-src 'unsafe-inline'; frame-ancestors 'none'";
const POLL_EVERY: Duration = Duration::from_millis(50);
const STATUS_EVERY: Duration = Duration::from_millis(500);

/// Serves until `q`, a signal or the end of `--for`.
pub fn run(args: &DevArgs) -> Result<()> {
    let gateway_address = SocketAddr::new(args.bind, args.port);
    let page_address = args.page.unwrap_or_else(|| page_beside(gateway_address));
    check_free(gateway_address, "--port")?;
    check_free(page_address, "--page")?;
    let gateway_flags = gateway_flags(args)?;
    let options = Options::new(&args.cluster.tunables)?;

    let interrupt = Interrupt::install()?;
    let directory = Directory::open(args, &options, &interrupt)?;
    let nodes = Nodes::start(&directory, &args.shape, &options)
        .and_then(|mut nodes| nodes.wait_ready(&interrupt).map(|()| nodes))
        .inspect_err(|_| directory.discard_if_new())?;
    if interrupt.is_raised() {
        return Ok(());
    }
    let viewer = Viewer::connect(&directory)?;
    let gateway_flags = Vec::from_iter(gateway_flags.iter().map(String::as_str));
    let gateway = Gateway::start(&directory.client(), gateway_address, &gateway_flags)?;
    let (url, buttons) = page::serve(page_address, directory.path(), routes(viewer))?;

    let screen = Screen::open(true);
    print_commands(&screen, &directory, &reachable(&gateway.address));
    if let Some(address) = args
        .kafka_advertise
        .as_ref()
        .or(gateway.kafka_address.as_ref())
    {
        print_kafka_commands(&screen, &reachable(address));
    }
    if let Some(lines) = nodes.in_words() {
        screen.whole_line(&lines);
    }
    page::announce(url, &screen, !args.no_browser);
    if screen.has_keys() {
        screen.line(KEYS);
    }
    let mut server = Server {
        gateway,
        nodes,
        screen,
        buttons,
        interrupt,
    };
    let served = server.serve(args.duration);
    server.screen.status("stopping");
    server.gateway.stop();
    served
}

struct Server {
    gateway: Gateway,
    nodes: Nodes,
    screen: Screen,
    buttons: Receiver<Button>,
    interrupt: Interrupt,
}

impl Server {
    fn serve(&mut self, duration: Option<Duration>) -> Result<()> {
        let began = Instant::now();
        let mut status_at = began;
        while !self.interrupt.is_raised() && duration.is_none_or(|all| began.elapsed() < all) {
            self.gateway.check()?;
            if Instant::now() >= status_at {
                self.screen.status(&self.nodes.summary()?);
                status_at = Instant::now() + STATUS_EVERY;
            }
            if let Some(key) = self.screen.key(POLL_EVERY) {
                self.on_key(key)?;
            }
            if let Ok(Button { key, answer }) = self.buttons.try_recv() {
                drop(answer.send(self.on_key(key)?));
            }
        }
        Ok(())
    }

    /// Returns what happened, for the page.
    fn on_key(&mut self, key: Key) -> Result<String> {
        match key {
            Key::KillLeader => Ok(self.nodes.kill_leader()),
            Key::KillNode => Ok(self.nodes.kill_other()),
            Key::Heal => self.nodes.restart(),
            Key::Quit => {
                self.interrupt.raise();
                Ok(String::new())
            }
            _ => Ok("Only `twostep dev` without --order has this key.".to_owned()),
        }
    }
}

/// A fixed port, so that an open page still works after a restart. It is the one below the gateway's,
/// because the one above 26657 is the default of ABCI applications. Port 0 selects a free one.
fn page_beside(gateway: SocketAddr) -> SocketAddr {
    SocketAddr::new(gateway.ip(), gateway.port().saturating_sub(1))
}

fn gateway_flags(args: &DevArgs) -> Result<Vec<String>> {
    let mut flags = vec!["--require-cluster".to_owned()];
    let Some(port) = args.kafka else {
        return Ok(flags);
    };
    ensure!(
        cfg!(feature = "kafka"),
        "--kafka: build twostep with `--features kafka`"
    );
    let address = SocketAddr::new(args.bind, port);
    check_free(address, "port with --kafka PORT")?;
    let usual = (args.bind.is_unspecified() && port > 0).then(|| format!("localhost:{port}"));
    let advertised = args.kafka_advertise.clone().or(usual);
    flags.extend(["--kafka".to_owned(), address.to_string()]);
    flags.extend(advertised.map(|it| format!("--kafka-advertise={it}")));
    Ok(flags)
}

/// How a client on this machine names a port that may listen on all addresses.
fn reachable(address: &str) -> String {
    match address.parse::<SocketAddr>() {
        Ok(it) if it.ip().is_unspecified() => format!("localhost:{}", it.port()),
        _ => address.to_owned(),
    }
}

/// Reports a port that is in use before anything is created.
fn check_free(address: SocketAddr, flag: &str) -> Result<()> {
    TcpListener::bind(address).map(drop).with_context(|| {
        format!("cannot listen at {address}; stop what uses that port, or choose another {flag}")
    })
}

fn print_commands(screen: &Screen, directory: &Directory, gateway: &str) {
    // After `cargo run`, the binary is not on the PATH.
    let binary = quoted(Path::new(&std::env::args_os().next().unwrap_or_default()));
    let (path, client) = (quoted(directory.path()), quoted(&directory.client()));
    let lifetime = match directory.is_temporary() {
        true => "deleted on exit; use --dir to keep it",
        false => "kept on exit",
    };
    screen.whole_line(&format!(
        "READY: the gateway listens at http://{gateway}
data:   {path} ({lifetime})
append: curl -d hello {gateway}/order
read:   curl -N '{gateway}/order?from=oldest'
follow: {binary} client follow --from oldest --cluster {client}
status: {binary} status --dir {path}"
    ));
}

fn print_kafka_commands(screen: &Screen, broker: &str) {
    screen.whole_line(&format!(
        "kafka:  bootstrap.servers={broker}, topic order
        echo hello | kcat -P -b {broker} -t order
        kcat -C -b {broker} -t order"
    ));
}

fn routes(viewer: Viewer) -> Router {
    let page = async || {
        (
            [(CONTENT_SECURITY_POLICY, POLICY)],
            Html(include_str!("page.html")),
        )
    };
    let recent = Recent::new(move || viewer.look());
    Router::new()
        .route("/", get(page))
        .route("/view", get(view).with_state(recent))
}

async fn view(
    State(recent): State<Arc<Recent<Value>>>,
    headers: HeaderMap,
) -> Result<Json<Value>, (StatusCode, &'static str)> {
    if !page::is_local(&headers) {
        let why = "expected an IP address or localhost as host\n";
        return Err((StatusCode::BAD_REQUEST, why));
    }
    Ok(Json(Value::clone(&*recent.get().await)))
}
