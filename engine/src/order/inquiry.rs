//! The questions about the order that release 0.2.0 does not know. Their answers are those of
//! [`super::messages`].
//!
//! ```text
//! inquiry  TAG | id u64 | 0x40 | the inquiry, in postcard's format
//! ```

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use serde::{Deserialize, Serialize};

use super::Learners;
use super::messages::{Answer, Content, TAG};
use crate::equal_answers::EqualAnswers;
use crate::types::{NodeId, NodeSet};

pub(super) const INQUIRY: u8 = 0x40;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Inquiry {
    /// Which decrees the learner has.
    Holdings,
    /// The summaries of consecutive decrees below this one, the newest first, as far as the learner has them.
    Summaries { below: u64 },
    /// The checkpoint certificates of these decrees, ascending: pairs of decree and bytes, in postcard's format.
    Certificates { from: u64, below: u64 },
}

impl Inquiry {
    pub fn to_bytes(self, id: u64) -> Vec<u8> {
        let head = [&[TAG][..], &id.to_le_bytes(), &[INQUIRY]].concat();
        postcard::to_extend(&self, head).expect("memory takes any inquiry")
    }
}

/// Learners that also take inquiries.
pub(crate) trait Holders: Learners {
    /// None if no answer comes in time.
    fn inquire(&self, node: NodeId, inquiry: Inquiry) -> impl Future<Output = Option<Answer>>;
}

/// Asks all these nodes. Once the answers are `enough`, the others get one pause more.
pub(crate) async fn inquire_all(
    holders: &impl Holders,
    (nodes, inquiry): (NodeSet, Inquiry),
    enough: impl Fn(&EqualAnswers<Content>) -> bool,
) -> EqualAnswers<Content> {
    let ask = |node| (node, Box::pin(holders.inquire(node, inquiry)));
    let mut asked: Vec<_> = nodes.iter().map(ask).collect();
    let (mut answers, mut is_enough) = (EqualAnswers::default(), false);
    let mut grace = pin!(async { holders.pause().await });
    poll_fn(|context| {
        asked.retain_mut(|(node, answer)| match answer.as_mut().poll(context) {
            Poll::Ready(Some(answer)) => {
                answers.add(*node, answer.content);
                is_enough = is_enough || enough(&answers);
                false
            }
            polled => polled.is_pending(),
        });
        match (asked.is_empty(), is_enough) {
            (true, _) => Poll::Ready(()),
            (false, true) => grace.as_mut().poll(context),
            (false, false) => Poll::Pending,
        }
    })
    .await;
    answers
}
