//! Reassembles long direct questions from their pieces, and splits long answers into pieces.

use std::collections::VecDeque;

use crate::execution::responder::DIRECT_BYTES_MAX;
use crate::order::direct::DIRECT_PIECE_BYTES;

/// Above these bounds, the least recently used exchange is dropped. Its client retries.
const EXCHANGES_MAX: usize = 128;
const BYTES_MAX: usize = 4 * DIRECT_BYTES_MAX;

/// A client numbers its exchanges, so a number is unique only on its link.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct ExchangeId<L> {
    pub link: L,
    pub number: u64,
}

#[derive(Debug)]
struct Exchange<L> {
    id: ExchangeId<L>,
    /// The question as far as it has arrived, or the whole answer.
    bytes: Vec<u8>,
    /// How many bytes of the answer were sent.
    sent: usize,
}

#[derive(Debug)]
pub(super) struct Exchanges<L> {
    open: VecDeque<Exchange<L>>,
}

impl<L: PartialEq> Exchanges<L> {
    pub fn new() -> Self {
        Exchanges {
            open: VecDeque::new(),
        }
    }

    pub fn keep(&mut self, id: ExchangeId<L>, bytes: Vec<u8>, sent: usize) {
        self.open.push_back(Exchange { id, bytes, sent });
        while self.open.len() > EXCHANGES_MAX
            || self
                .open
                .iter()
                .map(|exchange| exchange.bytes.len())
                .sum::<usize>()
                > BYTES_MAX
        {
            self.open.pop_front();
        }
    }

    pub fn take(&mut self, id: &ExchangeId<L>) -> Option<(Vec<u8>, usize)> {
        let place = self.open.iter().position(|exchange| exchange.id == *id)?;
        self.open
            .remove(place)
            .map(|exchange| (exchange.bytes, exchange.sent))
    }

    /// Appends a piece to a question. Returns None if the exchange was dropped, or if the question
    /// is too long.
    pub fn extended(&mut self, id: &ExchangeId<L>, piece: &[u8]) -> Option<Vec<u8>> {
        let (mut question, _) = self.take(id)?;
        question.extend_from_slice(piece);
        (question.len() <= DIRECT_BYTES_MAX).then_some(question)
    }

    /// Returns the piece of an answer after `sent` bytes, and keeps the rest for the next request.
    pub fn piece(&mut self, id: ExchangeId<L>, mut answer: Vec<u8>, sent: usize) -> Vec<u8> {
        let end = sent + DIRECT_PIECE_BYTES;
        if end < answer.len() {
            let piece = [&answer[sent..end], &[1]].concat();
            self.keep(id, answer, end);
            return piece;
        }
        answer.drain(..sent);
        answer.push(0);
        answer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn on_link(link: usize) -> ExchangeId<usize> {
        ExchangeId { link, number: 1 }
    }

    #[test]
    fn an_answer_leaves_in_pieces_and_then_holds_no_memory() {
        let mut exchanges = Exchanges::new();
        let id = on_link(1);
        let answer: Vec<u8> = (0..=250).cycle().take(2 * DIRECT_PIECE_BYTES + 1).collect();
        let mut next = Some((answer.clone(), 0));
        let mut got = Vec::new();
        while let Some((whole, sent)) = next {
            got.extend(exchanges.piece(id, whole, sent));
            next = exchanges.take(&id);
            assert_eq!(got.pop(), Some(u8::from(next.is_some())));
        }
        assert_eq!(got, answer);
    }

    #[test]
    fn questions_that_nobody_ends_make_room() {
        let mut exchanges = Exchanges::new();
        for link in 0..=EXCHANGES_MAX {
            exchanges.keep(on_link(link), vec![1], 0);
        }
        assert_eq!(exchanges.extended(&on_link(0), &[2]), None);
        assert_eq!(exchanges.extended(&on_link(1), &[2]), Some(vec![1, 2]));
        assert_eq!(
            exchanges.extended(&on_link(2), &vec![0; DIRECT_BYTES_MAX]),
            None
        );
    }
}
