//! Serves the key-value store to Redis clients, in RESP2 and RESP3. `docs/redis.md` lists the commands.
//!
//! ```text
//! socket ─► resp ─► connection ─► commands ─► plan: steps of the store ─► store ─► cluster
//! ```
//!
//! A connection has one transaction under way, with all commands that have arrived. So its commands
//! keep their order, also when the leader changes.

mod commands;
mod connection;
mod glob;
mod introspection;
mod plan;
mod resp;
mod scan;
mod scripts;
mod socket;
mod store;

use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tracing::{debug, warn};

use self::connection::{Connection, Shared};
use twostep_engine::client::SessionPool;

/// Serves clients for ever. With a `password`, they must send it first.
pub async fn serve(listener: TcpListener, sessions: Arc<SessionPool>, password: Option<Vec<u8>>) {
    let shared = Arc::new(Shared::new(sessions, password));
    for id in 1.. {
        match listener.accept().await {
            Ok((stream, address)) => {
                let connection = Connection::new(id, stream, Arc::clone(&shared));
                tokio::spawn(async move {
                    if let Err(error) = connection.serve().await {
                        debug!("the connection of {address} ended: {error}");
                    }
                });
            }
            Err(error) => {
                warn!("cannot accept a connection: {error}");
                // Connections that end free their descriptors.
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
    }
}
