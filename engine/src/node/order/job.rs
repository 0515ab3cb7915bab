//! What the server of the order is asked.

use crate::order::inquiry::Inquiry;
use crate::order::messages::{Answer, Question};
use crate::types::ClientId;

/// A question of a follower, or of another node.
pub(super) struct Job {
    pub client: ClientId,
    pub asked: Asked,
    pub reply: Box<dyn FnOnce(Answer) + Send>,
}

#[derive(Clone, Copy)]
pub(super) enum Asked {
    Question(Question),
    Inquiry(Inquiry),
}
