//! Serves the key-value store to Redis clients, in RESP2 and RESP3. `docs/redis.md` lists the commands.
//!
//! ```text
//! socket ─► resp ─► connection ─► pipeline ─┬─► plan: steps of the store ──────────► store ─► cluster
//!                                           └─► optimistic: computed and lua, on a view ─┘
//! ```
//!
//! A connection has one transaction under way, with all commands that have arrived. So its commands
//! keep their order, also when the leader changes.

mod collection;
mod commands;
mod computed;
mod connection;
mod evaluate;
mod fetch;
mod glob;
mod introspection;
mod lua;
mod numbers;
mod optimistic;
mod pipeline;
mod plan;
mod reply;
mod reservation;
mod resp;
mod scan;
mod scripts;
mod socket;
mod store;
mod transaction;
mod unsent;
mod view;
mod work;

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tracing::{debug, warn};

use self::connection::{Connection, Shared};
use crate::peer::{OpenPeer, find_slot, on_accept_error};
use twostep_engine::__private::Secrets;
use twostep_engine::client::SessionPool;

/// Serves clients for ever. With a `password`, they must send it first.
///
/// # Cancel safety
/// A drop closes the listener. Tasks of the runtime continue to serve the open connections.
pub async fn serve(listener: TcpListener, sessions: Arc<SessionPool>, password: Option<Vec<u8>>) {
    serve_with(listener, sessions, password.as_deref().map(Secrets::fixed)).await;
}

/// The same with passwords that may change.
pub(crate) async fn serve_with(
    listener: TcpListener,
    sessions: Arc<SessionPool>,
    passwords: Option<Secrets>,
) {
    let shared = Arc::new(Shared::new(sessions, passwords));
    for id in 1..i64::MAX {
        match listener.accept().await {
            Ok((stream, address)) => {
                let Some(slot) = find_slot(&shared.connections, "connection") else {
                    let refusal = b"-ERR max number of clients reached\r\n";
                    let _ = stream
                        .into_std()
                        .and_then(|mut stream| stream.write(refusal));
                    continue;
                };
                let peer = OpenPeer::new(stream.into_split().1, address, slot);
                let connection = Connection::new(id, peer, Arc::clone(&shared));
                tokio::spawn(async move {
                    if let Err(error) = connection.serve().await {
                        debug!("the connection of {address} ended: {error}");
                    }
                });
            }
            Err(error) => {
                warn!("cannot accept a connection: {error}");
                on_accept_error(&error);
                // Connections that end free their descriptors.
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
    }
}
