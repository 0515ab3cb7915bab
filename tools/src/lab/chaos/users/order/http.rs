//! One HTTP request on a connection of its own, for users that are threads.

use std::io::{self, Read};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use http_body_util::BodyExt;
use hyper::Request;
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1;
use hyper::header::HOST;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

/// Reading it yields the body, and fails if the body is cut short. Dropping it hangs up.
pub struct Response {
    pub status: u16,
    /// How long a read waits before it fails with `TimedOut`. A later read may succeed.
    pub patience: Duration,
    body: Incoming,
    unread: Bytes,
    runtime: Runtime,
}

/// Fails unless the head of a response comes within `patience`.
pub fn send(to: SocketAddr, mut request: Request<String>, patience: Duration) -> Result<Response> {
    request.headers_mut().insert(HOST, to.to_string().parse()?);
    let exchange = async {
        let stream = TokioIo::new(TcpStream::connect(to).await?);
        let (mut sender, connection) = http1::handshake(stream).await?;
        tokio::spawn(connection);
        anyhow::Ok(sender.send_request(request).await?)
    };
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let response = runtime.block_on(async { timeout(patience, exchange).await? })?;
    Ok(Response {
        status: response.status().as_u16(),
        patience,
        body: response.into_body(),
        unread: Bytes::new(),
        runtime,
    })
}

impl Read for Response {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            let next = async { timeout(self.patience, self.body.frame()).await };
            let Some(frame) = self.runtime.block_on(next)? else {
                return Ok(0);
            };
            self.unread = frame
                .map_err(io::Error::other)?
                .into_data()
                .unwrap_or_default();
        }
        let length = buffer.len().min(self.unread.len());
        buffer[..length].copy_from_slice(&self.unread.split_to(length));
        Ok(length)
    }
}
