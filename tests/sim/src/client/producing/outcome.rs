//! What a client's core reports to its producers.

use serde::de::DeserializeOwned;
use twostep_engine::__private::producers::ProducerAnswer;
use twostep_engine::client::{CallOutcome, OpenError, SessionHandle};
use twostep_engine::types::{Decree, SessionId};

/// The other calls of a client have lower tokens.
pub(crate) const FIRST_TOKEN: u64 = 1 << 40;

#[derive(Debug)]
pub(crate) enum Outcome {
    Opened(SessionHandle, Result<SessionId, OpenError>),
    Committed {
        decree: Decree,
        reply: Option<Vec<u8>>,
    },
    Failed(CallOutcome<'static>),
    Read(Option<Vec<u8>>),
}

impl Outcome {
    pub fn of_call(outcome: CallOutcome<'_>) -> Outcome {
        match outcome {
            CallOutcome::Committed { decree, reply } => Outcome::Committed {
                decree,
                reply: reply.map(<[u8]>::to_vec),
            },
            CallOutcome::Rejected(why) => Outcome::Failed(CallOutcome::Rejected(why)),
            CallOutcome::Busy { retry_after } => Outcome::Failed(CallOutcome::Busy { retry_after }),
            CallOutcome::Unknown { session, seq } => {
                Outcome::Failed(CallOutcome::Unknown { session, seq })
            }
        }
    }

    pub fn answer(&self) -> Option<ProducerAnswer<'_>> {
        let (Outcome::Committed { reply, .. } | Outcome::Read(reply)) = self else {
            return None;
        };
        Some(ProducerAnswer::parse(reply.as_ref()?).expect("correct learners answer producers"))
    }

    /// What the answer says from protocol version 5 on.
    pub fn more<T: DeserializeOwned>(&self) -> Option<T> {
        let Outcome::Committed { reply, .. } = self else {
            return None;
        };
        ProducerAnswer::more_in(reply.as_ref()?)
    }

    pub fn is_never(&self) -> bool {
        matches!(
            self,
            Outcome::Failed(CallOutcome::Rejected(_) | CallOutcome::Busy { .. })
        )
    }
}
