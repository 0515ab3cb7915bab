//! The one decoder of the requests that begin with tag 126.
//!
//! ```text
//! request  TAG | id u64 | kind u8 | body
//! ```
//!
//! | kind | request | since release |
//! |---|---|---|
//! | 0 to 5 | a [`Question`], whose topic is the kind | 0.2.0 |
//! | 0x40 | an [`Inquiry`] | 0.3.0 |
//! | 0x41 | a [`Held`] question | 0.3.0 |
//! | 0x80 | a [`Piece`] of a direct question | 0.2.0 |
//!
//! A node does not answer a request that its release does not know.

use super::direct::{DIRECT, Piece};
use super::held::{HELD, Held};
use super::inquiry::{INQUIRY, Inquiry};
use super::links::Asked;
use super::messages::{Envelope, Question};

/// What a client or another node asks of a learner, past the replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum OrderRequest<'a> {
    Question(Question),
    Inquiry(Inquiry),
    Held(Held),
    Direct(Piece<'a>),
}

impl<'a> OrderRequest<'a> {
    /// None for the requests that only clients send.
    pub fn asked(self) -> Option<Asked> {
        match self {
            OrderRequest::Question(question) => Some(Asked::Question(question)),
            OrderRequest::Inquiry(inquiry) => Some(Asked::Inquiry(inquiry)),
            OrderRequest::Held(_) | OrderRequest::Direct(_) => None,
        }
    }

    /// Returns the request with its id, or None if the message is malformed.
    pub fn parse(message: &'a [u8]) -> Option<(u64, OrderRequest<'a>)> {
        let Envelope { id, kind, body } = Envelope::parse(message)?;
        let request = match kind {
            INQUIRY => OrderRequest::Inquiry(postcard::from_bytes(body).ok()?),
            HELD => OrderRequest::Held(Held::from_body(body)?),
            DIRECT => OrderRequest::Direct(Piece::from_body(body)?),
            topic => OrderRequest::Question(Question::from_body(topic, body)?),
        };
        Some((id, request))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::execution::changes::Keys;
    use crate::order::direct::Step;
    use crate::order::held::Stripe;
    use crate::order::messages::Topic;

    const ID: u64 = 0x0102;

    /// A message with the id [`ID`], and then these hexadecimal bytes.
    fn message(rest: &str) -> Vec<u8> {
        hex::decode(format!("7e 0201000000000000 {rest}").replace(' ', "")).unwrap()
    }

    /// Released programs send and read these bytes, so a pin never changes.
    #[track_caller]
    fn pin(request: OrderRequest<'_>, rest: &str) {
        let pinned = message(rest);
        let written = match &request {
            OrderRequest::Question(question) => question.to_bytes(ID),
            OrderRequest::Inquiry(inquiry) => inquiry.to_bytes(ID),
            OrderRequest::Held(held) => held.to_bytes(ID),
            OrderRequest::Direct(piece) => piece.to_bytes(ID),
        };
        assert_eq!(hex::encode(written), hex::encode(&pinned));
        // The bytes of a piece run to the end of its message, so a shorter piece is valid.
        let required = match &request {
            OrderRequest::Direct(piece) => pinned.len() - piece.bytes.len(),
            _ => pinned.len(),
        };
        assert!((0..required).all(|len| OrderRequest::parse(&pinned[..len]).is_none()));
        assert_eq!(OrderRequest::parse(&pinned), Some((ID, request)));
    }

    #[test]
    fn questions_keep_their_pinned_bytes() {
        for (topic, kind) in [
            (Topic::Digests, "00"),
            (Topic::Decrees, "01"),
            (Topic::Certificate, "02"),
            (Topic::Snapshot, "03"),
            (Topic::Manifest, "04"),
            (Topic::Chunks, "05"),
        ] {
            let question = Question {
                topic,
                decree: 7,
                count: 8,
                offset: 9,
                bytes_max: 10,
            };
            let body = "0700000000000000 0800000000000000 0900000000000000 0a000000";
            pin(OrderRequest::Question(question), &format!("{kind} {body}"));
        }
    }

    #[test]
    fn inquiries_keep_their_pinned_bytes() {
        let summaries = Inquiry::Summaries { below: 300 };
        let certificates = Inquiry::Certificates { from: 7, below: 9 };
        pin(OrderRequest::Inquiry(Inquiry::Holdings), "40 00");
        pin(OrderRequest::Inquiry(summaries), "40 01 ac02");
        pin(OrderRequest::Inquiry(certificates), "40 02 07 09");
        pin(OrderRequest::Inquiry(Inquiry::Snapshots), "40 03");
        pin(
            OrderRequest::Inquiry(Inquiry::NoLink { node: 7 }),
            "40 04 07",
        );
        let rest = Inquiry::RestOfDecree {
            decree: 7,
            index: 9,
        };
        pin(OrderRequest::Inquiry(rest), "40 05 07 09");
        let offset = Inquiry::OffsetAfter {
            decree: 7,
            index: 9,
        };
        pin(OrderRequest::Inquiry(offset), "40 06 07 09");
    }

    #[test]
    fn held_questions_keep_their_pinned_bytes() {
        let decrees = Held::Decrees {
            from: 7,
            below: 300,
            has_bodies: true,
            is_anew: false,
            decompresses: false,
            is_tentative: false,
            stripe: Stripe::default(),
        };
        let change = Held::Change {
            keys: Keys::new(5, b"ab", true),
            since: 9,
        };
        pin(OrderRequest::Held(decrees), "41 00 07 ac02 01 00");
        pin(OrderRequest::Held(change), "41 01 03056162 01 09");
        pin(OrderRequest::Held(Held::End), "41 02");
    }

    #[test]
    fn direct_questions_keep_their_pinned_bytes() {
        for (step, byte) in [
            (Step::Whole, "00"),
            (Step::First, "01"),
            (Step::Middle, "02"),
            (Step::Last, "03"),
            (Step::More, "04"),
        ] {
            let piece = Piece {
                exchange: 7,
                step,
                bytes: b"ab",
            };
            let rest = format!("80 0700000000000000 {byte} 6162");
            assert_eq!(Piece::parse(&message(&rest)), Some((ID, piece)));
            pin(OrderRequest::Direct(piece), &rest);
        }
    }

    #[test]
    fn kinds_and_variants_without_pinned_bytes_are_refused() {
        for head in ["06", "42", "ff", "40 07", "41 03", "80 0700000000000000 05"] {
            let unknown = message(&format!("{head} {}", "00".repeat(28)));
            assert_eq!(OrderRequest::parse(&unknown), None, "{head}");
        }
    }
}
