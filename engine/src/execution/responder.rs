//! Direct questions: a client asks one learner, and a part of its state machine answers beside the
//! execution loop. Nothing is ordered, and the client compares the answers of several learners itself.

use std::fmt;

use crate::types::ClientId;

/// The longest direct question, and the longest answer. Bytes.
pub const DIRECT_BYTES_MAX: usize = 32 << 20;

pub trait Responder: fmt::Debug + Send + Sync {
    /// A loop with links calls this, so it must not wait. The questions of one link come in their order.
    fn ask(&self, question: Vec<u8>, may_write: bool, reply: Reply);

    /// The same with the client that asks. The node calls this one.
    #[doc(hidden)]
    fn ask_as(&self, _client: ClientId, question: Vec<u8>, may_write: bool, reply: Reply) {
        self.ask(question, may_write, reply);
    }
}

type Sender = Box<dyn FnOnce(Option<Vec<u8>>) + Send>;

/// Takes one answer back. If it is dropped, the client learns that the node is busy.
pub struct Reply(Option<Sender>);

impl Reply {
    pub fn new(send: impl FnOnce(Option<Vec<u8>>) + Send + 'static) -> Reply {
        Reply(Some(Box::new(send)))
    }

    pub fn send(mut self, answer: Vec<u8>) {
        if let Some(send) = self.0.take() {
            send(Some(answer));
        }
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        if let Some(send) = self.0.take() {
            send(None);
        }
    }
}

impl fmt::Debug for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reply")
    }
}
