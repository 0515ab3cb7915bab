//! The HTTP port of a gateway, with bounds on what idle and stalled clients can hold.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::response::Response;
use futures_util::FutureExt;
use futures_util::future::{Either, select};
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper::{Request, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};

use crate::exchange::{CountRefusal, Exchange};
use crate::metered::{BUFFER_BYTES_MAX, Metered, refuse};
use crate::peer::{OpenPeer, find_slot, on_accept_error};
use crate::raw_quotes::RawQuotes;

const CONNECTIONS_MAX: usize = 4096;
/// A connection ends if it sends no whole request for this long.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// Serves `routes` for ever.
///
/// # Cancel safety
/// A drop closes the listener. Each HTTP connection ends after its present response.
pub async fn serve(listener: TcpListener, routes: Router) {
    serve_until(
        listener,
        Arc::new(routes),
        Arc::new(|_| ()),
        &watch::Sender::new(false),
    )
    .await;
}

/// Answers the requests of all connections.
pub(crate) trait Handler: Send + Sync + 'static {
    fn handle(
        &self,
        request: Request<Incoming>,
        exchange: &Exchange,
    ) -> impl Future<Output = Response> + Send;
}

impl Handler for Router {
    async fn handle(&self, mut request: Request<Incoming>, exchange: &Exchange) -> Response {
        request.extensions_mut().insert(exchange.clone());
        let Ok(response) = TowerToHyperService::new(self.clone()).call(request).await;
        response
    }
}

/// Once `is_ending`, it takes no further request, and waits for the answers to the others.
pub(crate) async fn serve_until(
    listener: TcpListener,
    handler: Arc<impl Handler>,
    count_refusal: CountRefusal,
    is_ending: &watch::Sender<bool>,
) {
    // Each connection has a receiver.
    let is_closing = watch::Sender::new(());
    let mut is_ending = is_ending.subscribe();
    let ends = async { drop(is_ending.wait_for(|ends| *ends).await) };
    let accepts = accept(listener, handler, count_refusal, &is_closing);
    select(pin!(accepts), pin!(ends)).await;
    is_closing.send_replace(());
    is_closing.closed().await;
}

async fn accept(
    listener: TcpListener,
    handler: Arc<impl Handler>,
    count_refusal: CountRefusal,
    is_closing: &watch::Sender<()>,
) {
    let room = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let (stream, address) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                on_accept_error(&error);
                // Connections that end free their descriptors.
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let Some(slot) = find_slot(&room, "connection") else {
            if refuse(&stream, "the gateway has too many connections") {
                count_refusal(None);
            }
            continue;
        };
        let (reader, writer) = stream.into_split();
        let peer = OpenPeer::new(writer, address, slot);
        let exchange = Exchange::new(Arc::clone(&peer.0), Arc::clone(&count_refusal));
        let socket = RawQuotes::new(Metered::new(reader, peer, exchange.clone()));
        let (handler, mut is_closing) = (Arc::clone(&handler), is_closing.subscribe());
        tokio::spawn(async move {
            let service = service_fn(|request| {
                exchange.set_is_stream(false);
                let response = handler.handle(request, &exchange);
                response.map(|response| Ok::<_, Infallible>(close_if_large(&exchange, response)))
            });
            let connection = http1::Builder::new()
                .timer(TokioTimer::new())
                .header_read_timeout(PATIENCE)
                .max_buf_size(BUFFER_BYTES_MAX)
                .serve_connection(TokioIo::new(socket), service)
                .with_upgrades();
            let mut connection = pin!(connection);
            let closes = matches!(
                select(&mut connection, pin!(is_closing.changed())).await,
                Either::Right(_)
            );
            if closes {
                connection.as_mut().graceful_shutdown();
                let _ = connection.await;
            }
        });
    }
}

/// The library never shrinks a buffer that a long head has enlarged.
fn close_if_large(exchange: &Exchange, mut response: Response) -> Response {
    if exchange.has_large_buffer() && response.status() != StatusCode::SWITCHING_PROTOCOLS {
        let close = HeaderValue::from_static("close");
        response.headers_mut().insert(CONNECTION, close);
    }
    response
}
