//! Counts equal answers by sender. Its users say what must be equal, and how many must agree.

use crate::types::{NodeId, NodeSet};

/// The latest answer of each node, in the order of their arrival. So a liar takes the room of one
/// answer, and counts once.
#[derive(Debug)]
pub struct EqualAnswers<A>(Vec<(NodeId, A)>);

impl<A> Default for EqualAnswers<A> {
    fn default() -> EqualAnswers<A> {
        EqualAnswers(Vec::new())
    }
}

impl<A> FromIterator<(NodeId, A)> for EqualAnswers<A> {
    fn from_iter<I: IntoIterator<Item = (NodeId, A)>>(answers: I) -> EqualAnswers<A> {
        let mut all = EqualAnswers::default();
        for (from, answer) in answers {
            all.add(from, answer);
        }
        all
    }
}

impl<A> EqualAnswers<A> {
    pub fn add(&mut self, from: NodeId, answer: A) {
        self.remove(NodeSet::one(from));
        self.0.push((from, answer));
    }

    pub fn remove(&mut self, nodes: NodeSet) {
        self.0.retain(|(from, _)| !nodes.contains(*from));
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// How many nodes have answered.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    pub fn iter(&self) -> impl Iterator<Item = &A> + Clone {
        self.0.iter().map(|(_, answer)| answer)
    }

    /// The answers of these nodes.
    pub fn of(&self, nodes: NodeSet) -> impl Iterator<Item = &A> {
        let chosen = self.0.iter().filter(move |(from, _)| nodes.contains(*from));
        chosen.map(|(_, answer)| answer)
    }

    pub fn into_answers(self, nodes: NodeSet) -> impl Iterator<Item = A> {
        let chosen = self.0.into_iter().filter(move |one| nodes.contains(one.0));
        chosen.map(|(_, answer)| answer)
    }

    /// The nodes whose answer `fits`.
    pub fn senders<'a>(&'a self, fits: impl Fn(&'a A) -> bool) -> NodeSet {
        let fitting = self.0.iter().filter(|(_, answer)| fits(answer));
        fitting.map(|(from, _)| *from).collect()
    }

    /// The first `key` that at least `quorum` answers have, and their senders. An answer without a
    /// key does not count.
    pub fn agreed<'a, K: PartialEq>(
        &'a self,
        quorum: usize,
        key: impl Fn(&'a A) -> Option<K>,
    ) -> Option<(K, NodeSet)> {
        self.iter().filter_map(&key).find_map(|candidate| {
            let senders = self.senders(|other| key(other).as_ref() == Some(&candidate));
            (senders.len() >= quorum).then_some((candidate, senders))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn agreed(answers: &[(u16, char)]) -> Option<(char, Vec<u16>)> {
        let answers = answers.iter().map(|(from, one)| (NodeId(*from), *one));
        let answers: EqualAnswers<char> = answers.collect();
        let (key, senders) = answers.agreed(2, |one| one.is_alphabetic().then_some(*one))?;
        Some((key, senders.iter().map(|node| node.0).collect()))
    }

    #[test]
    fn each_node_counts_once_with_its_latest_answer() {
        assert_eq!(agreed(&[(0, 'x'), (0, 'x'), (1, 'y')]), None);
        assert_eq!(agreed(&[(0, 'x'), (0, 'y'), (1, 'x')]), None);
        let replaced = [(0, 'x'), (0, 'y'), (1, 'x'), (2, 'y')];
        assert_eq!(agreed(&replaced), Some(('y', vec![0, 2])));
    }

    #[test]
    fn answers_without_a_key_never_agree() {
        assert_eq!(agreed(&[(0, '?'), (1, '?'), (2, 'x')]), None);
    }

    #[test]
    fn many_lies_take_the_room_of_one() {
        let lies: EqualAnswers<u32> = (0..1000).map(|lie| (NodeId(3), lie)).collect();
        assert_eq!(Vec::from_iter(lies.iter()), [&999]);
    }
}
