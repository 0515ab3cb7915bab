//! Opens a port of the gateway, and warns if strangers can reach it.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context, Result};
use tokio::net::TcpListener;
use tracing::warn;
use twostep_engine::__private::{SecretFile, SecretKind, Secrets};
use twostep_net::__private::tcp_listener;

/// Connections that wait to be accepted.
const BACKLOG: i32 = 4096;

#[derive(Clone, Copy)]
pub enum Protection {
    None,
    /// With advice on how to encrypt it.
    Secret(&'static str),
    #[cfg(feature = "kafka")]
    SecretAndTls,
}

impl Protection {
    /// For a port without TLS of its own.
    pub fn of(has_secret: bool) -> Protection {
        match has_secret {
            true => Protection::Secret("put a proxy with TLS in front of it"),
            false => Protection::None,
        }
    }
}

pub fn listen(address: SocketAddr, protection: Protection) -> Result<TcpListener> {
    let is_exposed = !address.ip().to_canonical().is_loopback();
    match protection {
        Protection::None if is_exposed => {
            warn!("anybody who reaches {address} acts as this client; prefer 127.0.0.1");
        }
        Protection::Secret(advice) if is_exposed => {
            warn!("clients send their secret to {address} in the clear; {advice}");
        }
        _ => {}
    }
    let listener = tcp_listener(address, BACKLOG).and_then(TcpListener::from_std);
    listener.with_context(|| format!("cannot listen at {address}"))
}

pub fn follow_passwords(path: &Path) -> Result<Secrets> {
    let file = SecretFile::read(path, SecretKind::Password)?;
    Ok(Secrets::following(file)?)
}
