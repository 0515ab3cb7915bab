//! The unit of work for the order's server.

use crate::order::links::Asked;
use crate::order::messages::Answer;
use crate::types::ClientId;

/// A question of a follower, or of another node.
pub(super) struct Job {
    pub client: ClientId,
    pub asked: Asked,
    pub reply: Box<dyn FnOnce(Answer) + Send>,
}
