//! The HTTP port of a gateway, with bounds on what idle and stalled clients can hold.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use rustix::net::sockopt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

use crate::metered::{BUFFER_BYTES_MAX, Metered, refuse};
use crate::raw_quotes::RawQuotes;

const CONNECTIONS_MAX: usize = 4096;
/// A connection ends if it sends no whole request, or takes no bytes, for this long.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// Serves `routes` for ever.
pub async fn serve(listener: TcpListener, routes: Router) {
    let room = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            // The process has no free descriptors.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let Ok(permit) = Arc::clone(&room).try_acquire_owned() else {
            refuse(&stream, "the gateway has too many connections");
            continue;
        };
        // A socket without these options works, too.
        let _ = tune(&stream);
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(PATIENCE)
            .max_buf_size(BUFFER_BYTES_MAX)
            .serve_connection(
                TokioIo::new(RawQuotes::new(Metered::new(stream, permit))),
                TowerToHyperService::new(routes.clone()),
            )
            .with_upgrades();
        tokio::spawn(connection);
    }
}

fn tune(stream: &TcpStream) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, PATIENCE)?;
    let ms = u32::try_from(PATIENCE.as_millis()).unwrap_or(u32::MAX);
    Ok(sockopt::set_tcp_user_timeout(stream, ms)?)
}
