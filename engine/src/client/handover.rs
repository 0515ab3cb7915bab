//! Receives something from the client's loop that its owner must close, such as a session.

use tokio::sync::oneshot::Receiver;
use tokio::sync::oneshot::error::RecvError;

/// The loop closes what it cannot send. This closes what has arrived for a future that is dropped
/// before its next poll.
pub(super) struct Handover<T, E, F: FnMut(T)> {
    receiver: Receiver<Result<T, E>>,
    close: F,
}

impl<T, E, F: FnMut(T)> Handover<T, E, F> {
    pub fn new(receiver: Receiver<Result<T, E>>, close: F) -> Self {
        Handover { receiver, close }
    }

    pub async fn take(mut self) -> Result<Result<T, E>, RecvError> {
        (&mut self.receiver).await
    }
}

impl<T, E, F: FnMut(T)> Drop for Handover<T, E, F> {
    fn drop(&mut self) {
        self.receiver.close();
        if let Ok(Ok(unclaimed)) = self.receiver.try_recv() {
            (self.close)(unclaimed);
        }
    }
}
