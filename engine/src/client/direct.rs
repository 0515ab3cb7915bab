//! Asks one learner a [direct question](crate::execution::responder).

use std::sync::atomic::{AtomicU64, Ordering};

use thiserror::Error;

use super::facade::Client;
use super::order_questions::NoAnswer;
use crate::execution::responder::DIRECT_BYTES_MAX;
use crate::order::direct::{DIRECT_PIECE_BYTES, Piece, Step};
use crate::order::messages::Content;
use crate::types::NodeId;

static EXCHANGES: AtomicU64 = AtomicU64::new(0);

#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum DirectError {
    /// The question did not arrive, or its answer is lost.
    #[error("no link")]
    NoLink,
    #[error("busy")]
    Busy,
    #[error("its state machine takes no direct questions")]
    Unsupported,
}

impl Client {
    /// The learner may lie, or never answer. Short questions leave in the order in which their futures
    /// were first polled.
    ///
    /// # Cancel safety
    /// After a drop, the learner may still get the question. The next call starts over.
    #[doc(hidden)]
    pub async fn ask_directly(
        &self,
        node: NodeId,
        question: &[u8],
    ) -> Result<Vec<u8>, DirectError> {
        let answer = self.exchange(node, question).await;
        answer.map_err(|error| error.unwrap_or(DirectError::NoLink))
    }

    /// The error is None if a piece of the question never left, for lack of a link.
    pub(crate) async fn exchange(
        &self,
        node: NodeId,
        question: &[u8],
    ) -> Result<Vec<u8>, Option<DirectError>> {
        let exchange = EXCHANGES.fetch_add(1, Ordering::Relaxed);
        let ask = async |step, bytes| {
            let piece = Piece {
                exchange,
                step,
                bytes,
            };
            let answer = self.try_ask_about_order(node, piece.to_bytes(0)).await;
            match answer.map(|answer| answer.content) {
                Ok(Content::Bytes(bytes)) => Ok(bytes),
                Ok(Content::Busy) => Err(Some(DirectError::Busy)),
                Ok(Content::Lacks(_) | Content::Withheld) => Err(Some(DirectError::Unsupported)),
                Err(NoAnswer::Unsent) if !matches!(step, Step::More) => Err(None),
                Err(_) => Err(Some(DirectError::NoLink)),
            }
        };
        let (mut rest, mut steps) = (question, (Step::First, Step::Whole));
        while rest.len() > DIRECT_PIECE_BYTES {
            ask(steps.0, &rest[..DIRECT_PIECE_BYTES]).await?;
            (rest, steps) = (&rest[DIRECT_PIECE_BYTES..], (Step::Middle, Step::Last));
        }
        let mut answer = ask(steps.1, rest).await?;
        while answer.pop() == Some(1) {
            if answer.len() > DIRECT_BYTES_MAX || answer.len() % DIRECT_PIECE_BYTES != 0 {
                return Err(Some(DirectError::Busy));
            }
            answer.extend(ask(Step::More, &[]).await?);
        }
        Ok(answer)
    }
}
