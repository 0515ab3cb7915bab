//! The live page of `dev`: all nodes, and buttons for its keys.

use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use anyhow::{Context, Result};
use axum::extract::{Path, State};
use axum::http::header::HOST;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use tokio::sync::oneshot;
use twostep_engine::node::control::SOCKET_FILE;
use twostep_engine::node::ops::{PATIENCE, Recent, page, server, unavailable};
use twostep_engine::node::overview::Overview;
use twostep_engine::node::status::NodeStatus;

use crate::screen::{Button, Key, Screen};
use crate::status::{Source, ask_all};

/// Serves the picture of the nodes, and announces it.
pub fn open(
    address: SocketAddr,
    folder: &std::path::Path,
    screen: &Screen,
    browser: bool,
) -> Result<Receiver<Button>> {
    let (url, pressed) = serve(address, folder, Router::new().route("/", get(page)))?;
    announce(url, screen, browser);
    Ok(pressed)
}

/// Prints the address of a page. A person at a desktop gets a browser, too.
pub fn announce(url: String, screen: &Screen, browser: bool) {
    screen.line(&format!("watch it: {url}"));
    let has_desktop = ["DISPLAY", "WAYLAND_DISPLAY"]
        .iter()
        .any(|name| std::env::var_os(name).is_some());
    if browser && has_desktop && screen.has_keys() {
        let mut command = Command::new("xdg-open");
        command
            .arg(url)
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        // If this fails, the address is on the screen.
        std::thread::spawn(move || command.status());
    }
}

/// Serves `routes`, the overview of all nodes in `folder`, and the buttons. Returns the URL, too.
pub fn serve(
    address: SocketAddr,
    folder: &std::path::Path,
    routes: Router,
) -> Result<(String, Receiver<Button>)> {
    let (buttons, pressed) = sync_channel(4);
    let folder = folder.to_owned();
    let ask = move || {
        let folders = folder
            .read_dir()
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path());
        let nodes: Vec<_> = folders
            .filter(|node| node.join(SOCKET_FILE).exists())
            .map(Source::Folder)
            .collect();
        let mut known: Vec<_> = ask_all(&nodes, false, PATIENCE)
            .into_iter()
            .flatten()
            .collect();
        known.sort_by_key(|status| status.node);
        known
    };
    let routes = routes
        .route("/overview", get(dev_overview).with_state(Recent::new(ask)))
        .route("/keys/{key}", post(press).with_state(buttons));
    let address = server::start(address, routes).context("--page")?;
    Ok((format!("http://{address}"), pressed))
}

/// False for a request from another site whose name leads to this machine.
pub fn is_local(headers: &HeaderMap) -> bool {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok());
    host.is_some_and(|host| host.starts_with("localhost:") || host.parse::<SocketAddr>().is_ok())
}

async fn dev_overview(State(nodes): State<Arc<Recent<Vec<NodeStatus>>>>) -> Response {
    let known = nodes.get().await;
    let overview = Overview::of(&Vec::from_iter(&*known), known.len());
    ([("twostep-buttons", "yes")], Json(overview)).into_response()
}

async fn press(
    State(buttons): State<SyncSender<Button>>,
    Path(key): Path<char>,
    headers: HeaderMap,
) -> (StatusCode, String) {
    // A browser lets no page of another site set this header, unless that site's name leads here.
    let is_own_page = is_local(&headers) && headers.contains_key("twostep-buttons");
    let Some(key) = Key::of(key).filter(|_| is_own_page) else {
        return (
            StatusCode::BAD_REQUEST,
            "expected a key of `twostep dev`, an IP address as host, and the header twostep-buttons\n".to_owned(),
        );
    };
    let (answer, answered) = oneshot::channel();
    // A full queue drops the button, and so ends the wait.
    drop(buttons.try_send(Button { key, answer }));
    answered.await.map_or_else(
        |_| unavailable("dev is busy; try again"),
        |line| (StatusCode::OK, line),
    )
}
