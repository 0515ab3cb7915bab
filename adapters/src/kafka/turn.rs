//! Keeps the answers of a connection in the order of its requests.
//!
//! A request may begin its work early. Its *turn* comes when the request before it has its answer, and
//! passes the connection's output on.

use std::future::pending;

use tokio::sync::oneshot;

pub(super) struct Turns<T> {
    last: oneshot::Receiver<T>,
}

pub(super) struct Turn<T> {
    earlier: Option<oneshot::Receiver<T>>,
    held: Option<T>,
    later: oneshot::Sender<T>,
}

impl<T> Turns<T> {
    pub fn new(output: T) -> Turns<T> {
        let (first, last) = oneshot::channel();
        let _ = first.send(output);
        Turns { last }
    }

    pub fn take(&mut self) -> Turn<T> {
        let (later, last) = oneshot::channel();
        Turn {
            earlier: Some(std::mem::replace(&mut self.last, last)),
            held: None,
            later,
        }
    }

    /// None unless all turns have ended.
    pub fn into_output(mut self) -> Option<T> {
        self.last.try_recv().ok()
    }
}

impl<T> Turn<T> {
    /// Waits for ever if an earlier request has ended the connection. A drop loses nothing.
    pub async fn wait(&mut self) -> &mut T {
        if let Some(earlier) = &mut self.earlier {
            self.held = earlier.await.ok();
            self.earlier = None;
        }
        match &mut self.held {
            Some(held) => held,
            None => pending().await,
        }
    }

    /// Lets the next request have its turn. This one must have had it.
    pub fn end(self) {
        let _ = self
            .later
            .send(self.held.expect("it has waited for its turn"));
    }
}
