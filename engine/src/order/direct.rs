//! Direct questions on a link. They travel in pieces, as questions about the order do.
//!
//! ```text
//! question  TAG | id u64 | 0x80 | exchange u64 | step u8 | bytes …
//! answer    the bytes of an answer about the order: bytes … | whether more follow u8
//! ```

use super::messages::{Envelope, TAG, number};

pub(super) const DIRECT: u8 = 0x80;
/// The most bytes of one piece.
pub const DIRECT_PIECE_BYTES: usize = 512 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The whole question.
    Whole,
    /// The pieces of a longer one.
    First,
    Middle,
    Last,
    /// Asks for the next piece of the answer.
    More,
}

const STEPS: [Step; 5] = [
    Step::Whole,
    Step::First,
    Step::Middle,
    Step::Last,
    Step::More,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Piece<'a> {
    /// Tells the questions of one link apart.
    pub exchange: u64,
    pub step: Step,
    pub bytes: &'a [u8],
}

impl<'a> Piece<'a> {
    pub fn to_bytes(self, id: u64) -> Vec<u8> {
        let (id, exchange) = (id.to_le_bytes(), self.exchange.to_le_bytes());
        [
            &[TAG][..],
            &id,
            &[DIRECT],
            &exchange,
            &[self.step as u8],
            self.bytes,
        ]
        .concat()
    }

    /// Returns its id, too.
    pub fn parse(message: &'a [u8]) -> Option<(u64, Piece<'a>)> {
        let envelope = Envelope::parse(message).filter(|envelope| envelope.kind == DIRECT)?;
        Some((envelope.id, Piece::from_body(envelope.body)?))
    }

    pub(super) fn from_body(mut body: &'a [u8]) -> Option<Piece<'a>> {
        Some(Piece {
            exchange: number(&mut body)?,
            step: *STEPS.get(usize::from(*body.split_off_first()?))?,
            bytes: body,
        })
    }
}
