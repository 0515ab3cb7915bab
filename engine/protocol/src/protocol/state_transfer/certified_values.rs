//! The values up to a certified checkpoint, from any one other learner.
//!
//! With 2f+1 learners, or once some have left the epoch, a single correct learner may hold them. So f+1 equal answers to a
//! pull may never come. But the
//! certificate has the digest of the whole order. Values that lead from the chain of this learner to the
//! certified one are the decided ones. So this learner may take them from any other learner.
//!
//! | event | rule (protocol.md section 5.3) |
//! |---|---|
//! | a pull is due, and certified values are missing | ask each other learner for those that it has not sent |
//! | values come | ask their sender for the next ones |
//! | the values of one learner end in the certified chain | they are decided |
//! | they end in another chain | their sender lied. It is not asked again up to this checkpoint |
//!
//! *Bounds.* 32 bytes for each learner and missing decree. A learner that is far behind gets a snapshot
//! instead.

use std::collections::BTreeMap;

use twostep_crypto::Scope;

use crate::message::Values;
use crate::protocol::ordering::learner::chain;
use crate::types::{Decree, Digest, NodeId, Value};

#[derive(Debug)]
pub struct CertifiedValues {
    /// What this learner had learned when it began to ask, and its chain up to there.
    learned: (Decree, Digest),
    certified: (Decree, Digest),
    answers: BTreeMap<NodeId, Answer>,
}

#[derive(Debug)]
struct Answer {
    values: Vec<Value>,
    /// The chain after the last one.
    chain: Digest,
}

impl CertifiedValues {
    pub fn new(learned: (Decree, Digest), certified: (Decree, Digest)) -> CertifiedValues {
        CertifiedValues {
            learned,
            certified,
            answers: BTreeMap::new(),
        }
    }

    /// What this learner had learned when it began to ask.
    pub fn learned(&self) -> Decree {
        self.learned.0
    }

    /// The first decree whose value this learner has not sent, and how many follow. None if it has sent all.
    pub fn lacking(&self, learner: NodeId) -> Option<(Decree, u64)> {
        let sent = self.answers.get(&learner);
        let sent = sent.map_or(0, |answer| answer.values.len() as u64);
        let last = self.learned.0.plus(sent);
        let count = self.certified.0.since(last);
        (count > 0).then(|| (last.next(), count))
    }

    /// Takes values from `first` on. Returns all values of this learner, from the first one that was
    /// missing on, if they end in the certified chain.
    pub fn take(
        &mut self,
        scope: &Scope,
        learner: NodeId,
        first: Decree,
        values: Values<'_>,
    ) -> Option<(Decree, Vec<Value>)> {
        let (learned, begin) = self.learned;
        let answer = self.answers.entry(learner).or_insert_with(|| Answer {
            values: Vec::new(),
            chain: begin,
        });
        for (decree, value) in (first.0..).map(Decree).zip(values.iter()) {
            let next = learned.plus(answer.values.len() as u64 + 1);
            if decree == next && decree <= self.certified.0 {
                answer.values.push(value);
                answer.chain = chain(scope, answer.chain, decree, value);
            }
        }
        let complete = learned.plus(answer.values.len() as u64) == self.certified.0;
        let certified = complete && answer.chain == self.certified.1;
        certified.then(|| (learned.next(), std::mem::take(&mut answer.values)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::testing::scope;

    const LIAR: NodeId = NodeId(1);
    const CORRECT: NodeId = NodeId(2);

    fn value(decree: u64) -> Value {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&decree.to_le_bytes());
        Value(Digest(bytes))
    }

    fn chain_up_to(decree: u64) -> (Decree, Digest) {
        let decrees = (1..=decree).map(Decree);
        let end = decrees.fold(Digest::ZERO, |before, decree| {
            chain(&scope(), before, decree, value(decree.0))
        });
        (Decree(decree), end)
    }

    #[test]
    fn one_learner_is_enough_if_its_values_end_in_the_certified_chain() {
        let last = 300;
        let mut pull = CertifiedValues::new(chain_up_to(4), chain_up_to(last));
        let mut send = |learner, first: u64, count: u64, lie: u64| {
            let told = |decree| value(if decree == lie { 0 } else { decree });
            let bytes = (first..first + count).flat_map(|decree| told(decree).0.0);
            let bytes: Vec<u8> = bytes.collect();
            let values = Values::new(&bytes).expect("whole values");
            let taken = pull.take(&scope(), learner, Decree(first), values);
            (taken, pull.lacking(learner))
        };
        let rest = Some((Decree(205), 96));
        assert_eq!(send(LIAR, 5, 200, 7), (None, rest));
        assert_eq!(send(LIAR, 205, 96, 0), (None, None), "it lied once");
        assert_eq!(send(CORRECT, 5, 200, 0), (None, rest));
        assert_eq!(send(CORRECT, 206, 95, 0), (None, rest), "a gap");
        let (taken, _) = send(CORRECT, 201, 200, 0);
        let values: Vec<Value> = (5..=last).map(value).collect();
        assert_eq!(
            taken,
            Some((Decree(5), values)),
            "no more than is certified"
        );
    }
}
