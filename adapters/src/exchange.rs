//! What the socket of an HTTP connection and the handler of its present request know of each other.
//!
//! The socket answers 503 by itself if the gateway has no memory. That status says "not appended",
//! so it must not answer a request that the cluster has. Metrics must count it, and not the
//! handler's answer, which nobody gets.
//!
//! A stream of the order waits until the socket has taken its last slice, and the socket never cuts it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;

use crate::budget::Account;
use crate::peer::Peer;

/// Counts a 503 of a socket. It gets the route, if the head of the request has arrived.
pub(crate) type CountRefusal = Arc<dyn Fn(Option<&'static str>) + Send + Sync>;

/// Each request has its connection's exchange as an extension.
#[derive(Clone)]
pub(crate) struct Exchange {
    pub peer: Arc<Peer>,
    state: Arc<Mutex<State>>,
    count_refusal: CountRefusal,
    is_drained: watch::Sender<bool>,
}

#[derive(Default)]
struct State {
    route: Option<&'static str>,
    is_passed_on: bool,
    is_cut: bool,
    is_stream: bool,
    has_large_buffer: bool,
}

/// While it lives, the cluster may execute the request.
pub(crate) struct PassedOn<'a>(&'a Exchange);

impl Exchange {
    pub fn new(peer: Arc<Peer>, count_refusal: CountRefusal) -> Exchange {
        Exchange {
            peer,
            state: Arc::default(),
            count_refusal,
            is_drained: watch::Sender::new(true),
        }
    }

    /// For memory that stays held until the client reads.
    pub fn account(&self) -> Account {
        Account::of(&self.peer)
    }

    pub fn begin(&self, route: &'static str) {
        self.state().route = Some(route);
    }

    /// Returns whether the handler's answer can still reach the client.
    pub fn end(&self) -> bool {
        let mut state = self.state();
        state.route = None;
        !state.is_cut
    }

    /// None if the socket has refused the request already.
    pub fn pass_on(&self) -> Option<PassedOn<'_>> {
        let mut state = self.state();
        state.is_passed_on = !state.is_cut;
        state.is_passed_on.then(|| PassedOn(self))
    }

    /// The socket writes no further answer of a handler. Returns whether it may answer 503.
    pub fn cut(&self) -> bool {
        let mut state = self.state();
        !std::mem::replace(&mut state.is_cut, true) && !state.is_passed_on
    }

    pub fn set_is_stream(&self, is_stream: bool) {
        self.state().is_stream = is_stream;
    }

    pub fn is_stream(&self) -> bool {
        self.state().is_stream
    }

    pub fn on_large_buffer(&self) {
        self.state().has_large_buffer = true;
    }

    /// Whether the connection would hold a part of the budget while it is idle.
    pub fn has_large_buffer(&self) -> bool {
        self.state().has_large_buffer
    }

    pub fn on_write(&self, is_complete: bool) {
        self.is_drained
            .send_if_modified(|it| std::mem::replace(it, is_complete) != is_complete);
    }

    /// Waits until the socket has taken all that it was given.
    pub async fn drained(&self) {
        let _ = self.is_drained.subscribe().wait_for(|it| *it).await;
    }

    pub fn on_refused(&self) {
        let route = self.state().route;
        (self.count_refusal)(route);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for PassedOn<'_> {
    fn drop(&mut self) {
        self.0.state().is_passed_on = false;
    }
}
