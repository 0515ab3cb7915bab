//! The way from a stream to its socket. It holds one slice, and a few short lines behind it.

use axum::body::Bytes;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

use super::problem::Problem;
use super::wish::Format;
use crate::exchange::Exchange;

const TEXTS_MAX: usize = 3;

pub(super) struct Outlet {
    sender: mpsc::Sender<Bytes>,
    /// None if a program serves these routes with a server of its own.
    exchange: Option<Exchange>,
}

impl Outlet {
    pub fn new(exchange: Option<Exchange>) -> (Outlet, mpsc::Receiver<Bytes>) {
        if let Some(exchange) = &exchange {
            exchange.set_is_stream(true);
        }
        let (sender, receiver) = mpsc::channel(TEXTS_MAX);
        (Outlet { sender, exchange }, receiver)
    }

    /// Waits until the socket has taken all earlier text. If the reader has gone, it waits for ever.
    pub async fn room(&self) {
        if self.sender.reserve_many(TEXTS_MAX).await.is_err() {
            return std::future::pending().await;
        }
        if let Some(exchange) = &self.exchange {
            exchange.drained().await;
        }
    }

    pub fn is_full(&self) -> bool {
        self.sender.capacity() == 0
    }

    /// Panics if it is full.
    pub fn send(&self, text: impl Into<Bytes>) {
        let sent = self.sender.try_send(text.into());
        assert!(
            !matches!(sent, Err(TrySendError::Full(_))),
            "a stream waits for room"
        );
    }

    /// Waits until the reader has gone.
    pub async fn closed(&self) {
        self.sender.closed().await;
    }
}

pub(super) fn last_line(problem: &Problem, format: Format) -> String {
    let json = problem.to_json();
    match format {
        Format::Events => format!("retry: 1000\nevent: error\ndata: {json}\n\n"),
        Format::Lines | Format::Page => format!("{json}\n"),
    }
}
