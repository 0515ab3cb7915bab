//! An HTTP server on a thread of its own, which slow or idle readers cannot block.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use axum::Router;
use futures_util::FutureExt;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use twostep_net::__private::tcp_listener;

use crate::node::observe::control::OPS_CONNECTIONS_MAX;

/// A connection serves one request, and must have its answer within this time. Its reader may then
/// take any time, until a new connection needs the room.
const ANSWERED_WITHIN: Duration = Duration::from_secs(10);
/// Most connections that wait to be accepted.
const BACKLOG: i32 = 128;

/// Serves `routes` until the process ends. Returns the address.
pub fn start(address: SocketAddr, routes: Router) -> Result<SocketAddr> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .thread_name("ops")
        .build()?;
    let listener = runtime
        .block_on(async { TcpListener::from_std(tcp_listener(address, BACKLOG)?) })
        .with_context(|| {
            format!("cannot serve HTTP at {address}; expected a free port of this machine")
        })?;
    let address = listener.local_addr()?;
    thread::Builder::new()
        .name("ops".to_owned())
        .spawn(move || runtime.block_on(accept(listener, routes)))?;
    Ok(address)
}

async fn accept(listener: TcpListener, routes: Router) {
    let mut open: VecDeque<JoinHandle<_>> = VecDeque::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            // The process has no free descriptors.
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        open.retain(|task| !task.is_finished());
        if open.len() == OPS_CONNECTIONS_MAX
            && let Some(oldest) = open.pop_front()
        {
            oldest.abort();
            drop(oldest.await);
        }
        open.push_back(tokio::spawn(serve(stream, routes.clone())));
    }
}

async fn serve(stream: TcpStream, routes: Router) {
    let (routes, is_answered) = (TowerToHyperService::new(routes), AtomicBool::new(false));
    let service = service_fn(|request| {
        let response = routes.call(request);
        response.inspect(|_| is_answered.store(true, Relaxed))
    });
    let connection = http1::Builder::new()
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = pin!(connection);
    if timeout(ANSWERED_WITHIN, &mut connection).await.is_err() && is_answered.load(Relaxed) {
        // A broken connection concerns only its other end.
        let _ = connection.await;
    }
}
