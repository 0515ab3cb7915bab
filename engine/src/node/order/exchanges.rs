//! Joins the pieces of long direct questions, and cuts long answers up.

use std::collections::VecDeque;

use crate::execution::responder::DIRECT_BYTES_MAX;
use crate::order::direct::DIRECT_PIECE_BYTES;

/// Beyond these bounds the exchange goes that has rested longest. Its client asks again.
const EXCHANGES_MAX: usize = 128;
const BYTES_MAX: usize = 4 * DIRECT_BYTES_MAX;

pub(super) type Name<L> = (L, u64);

#[derive(Debug)]
pub(super) struct Exchanges<L> {
    /// A question so far, or an answer and how much of it was sent.
    open: VecDeque<(Name<L>, Vec<u8>, usize)>,
}

impl<L: PartialEq> Exchanges<L> {
    pub fn new() -> Self {
        Exchanges {
            open: VecDeque::new(),
        }
    }

    pub fn keep(&mut self, name: Name<L>, bytes: Vec<u8>, sent: usize) {
        self.open.push_back((name, bytes, sent));
        while self.open.len() > EXCHANGES_MAX
            || self
                .open
                .iter()
                .map(|(_, bytes, _)| bytes.len())
                .sum::<usize>()
                > BYTES_MAX
        {
            self.open.pop_front();
        }
    }

    pub fn take(&mut self, name: &Name<L>) -> Option<(Vec<u8>, usize)> {
        let place = self.open.iter().position(|(known, ..)| known == name)?;
        self.open
            .remove(place)
            .map(|(_, bytes, sent)| (bytes, sent))
    }

    /// The question with one more piece. None if its beginning is gone, or it is too long.
    pub fn extended(&mut self, name: &Name<L>, piece: &[u8]) -> Option<Vec<u8>> {
        let (mut question, _) = self.take(name)?;
        question.extend_from_slice(piece);
        (question.len() <= DIRECT_BYTES_MAX).then_some(question)
    }

    /// The piece of an answer after `sent` bytes. It keeps the rest.
    pub fn piece(&mut self, name: Name<L>, mut answer: Vec<u8>, sent: usize) -> Vec<u8> {
        let end = sent + DIRECT_PIECE_BYTES;
        if end < answer.len() {
            let piece = [&answer[sent..end], &[1]].concat();
            self.keep(name, answer, end);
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

    #[test]
    fn an_answer_leaves_in_pieces_and_then_holds_no_memory() {
        let (mut exchanges, name) = (Exchanges::new(), (1, 1));
        let answer: Vec<u8> = (0..=250).cycle().take(2 * DIRECT_PIECE_BYTES + 1).collect();
        let (mut next, mut got) = (Some((answer.clone(), 0)), Vec::new());
        while let Some((whole, sent)) = next {
            got.extend(exchanges.piece(name, whole, sent));
            next = exchanges.take(&name);
            assert_eq!(got.pop(), Some(u8::from(next.is_some())));
        }
        assert_eq!(got, answer);
    }

    #[test]
    fn questions_that_nobody_ends_make_room() {
        let mut exchanges = Exchanges::new();
        for link in 0..=EXCHANGES_MAX {
            exchanges.keep((link, 1), vec![1], 0);
        }
        assert_eq!(exchanges.extended(&(0, 1), &[2]), None);
        assert_eq!(exchanges.extended(&(1, 1), &[2]), Some(vec![1, 2]));
        assert_eq!(
            exchanges.extended(&(2, 1), &vec![0; DIRECT_BYTES_MAX]),
            None
        );
    }
}
