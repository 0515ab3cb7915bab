//! Puts and fresh reads on many keys: which one comes next, and which replies fit it.
//!
//! A key is `bench/` and ten characters that look random. Each value begins with its key, so a read
//! shows whether it got the answer to its own question.

use twostep_engine::client::CallOutcome;
use twostep_engine::store::key_value::{KeyValueReply, Operation};

use crate::driver::workload::{Way, Workload};
use crate::report::LoadReport;

/// The most keys of a load.
pub const KEYS_MAX: u64 = 1 << 30;

const KEY_BYTES: usize = 16;
const PREFIX: &[u8] = b"bench/";
const LETTERS: &[u8; 32] = b"0123456789abcdefghijklmnopqrstuv";

/// The keys of a load. Each call chooses one of them, all with the same chance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeySpace {
    /// 1 to [`KEYS_MAX`].
    pub keys: u64,
    /// The share of calls that read. The others put.
    pub reads_per_cent: u8,
}

impl KeySpace {
    /// All its keys.
    pub fn all(self) -> impl Iterator<Item = Vec<u8>> {
        (0..self.keys).map(|number| key(number).to_vec())
    }

    /// The keys and values that the client at this place of a load puts, without an end.
    pub fn puts_of(
        self,
        place: usize,
        op_bytes: usize,
    ) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
        let mut steps = Steps::new(self, false, op_bytes).of_client(place);
        std::iter::from_fn(move || {
            let step @ (Step::Put(number) | Step::Read(number)) = steps.peek()?;
            steps.take();
            steps.encode(step);
            Some((key(number).to_vec(), steps.value.clone()))
        })
    }

    pub(crate) fn check(self) -> Result<(), String> {
        let (keys, reads) = (self.keys, self.reads_per_cent);
        if keys == 0 || keys > KEYS_MAX {
            return Err(format!("{keys} keys: expected 1 to {KEYS_MAX}"));
        }
        if reads > 100 {
            return Err(format!("{reads} % reads: expected 0 to 100"));
        }
        Ok(())
    }
}

/// What a call does with the key of this number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Put(u64),
    Read(u64),
}

impl Step {
    pub fn fits(self, reply: &KeyValueReply<'_>) -> bool {
        match (self, reply) {
            (Step::Put(_), KeyValueReply::Done) => true,
            (Step::Read(number), KeyValueReply::Value(value)) => value.starts_with(&key(number)),
            _ => false,
        }
    }
}

/// The steps of one load.
pub(crate) struct Steps {
    space: KeySpace,
    /// Whether it puts each key once, and then ends.
    fills: bool,
    pub is_checked: bool,
    taken: u64,
    /// Steps of a fill that the cluster had no room for.
    again: Vec<Step>,
    value: Vec<u8>,
    operation: Vec<u8>,
}

impl Steps {
    /// Puts have `op_bytes`, or as many as a value that holds its key needs.
    pub fn new(space: KeySpace, fills: bool, op_bytes: usize) -> Steps {
        let mut steps = Steps {
            space,
            fills,
            is_checked: true,
            taken: 0,
            again: Vec::new(),
            value: vec![0; KEY_BYTES],
            operation: Vec::new(),
        };
        let padding = op_bytes.saturating_sub(steps.put_bytes()) as u64;
        let noise = (0..padding).map(|at| mixed(at).to_be_bytes()[2]);
        steps.value.extend(noise);
        steps
    }

    /// Each client of a team draws other keys.
    pub fn of_client(mut self, place: usize) -> Steps {
        self.taken = (place as u64) << 40;
        self
    }

    pub fn put_bytes(&mut self) -> usize {
        self.encode(Step::Put(0)).len()
    }

    pub fn value_bytes(&self) -> usize {
        self.value.len()
    }

    /// The same step until it is [taken](Self::take). None at the end of a fill.
    pub fn peek(&self) -> Option<Step> {
        if self.fills {
            let next = (self.taken < self.space.keys).then_some(Step::Put(self.taken));
            return self.again.last().copied().or(next);
        }
        let drawn = mixed(!self.taken);
        let number = drawn / 100 % self.space.keys;
        let reads = drawn % 100 < u64::from(self.space.reads_per_cent);
        Some(if reads {
            Step::Read(number)
        } else {
            Step::Put(number)
        })
    }

    pub fn take(&mut self) {
        if self.again.pop().is_none() {
            self.taken += 1;
        }
    }

    /// The call of a step ended as busy.
    pub fn on_busy(&mut self, step: Step) {
        if self.fills {
            self.again.push(step);
        }
    }

    fn encode(&mut self, step: Step) -> &[u8] {
        let (Step::Put(number) | Step::Read(number)) = step;
        let key = &key(number);
        self.value[..KEY_BYTES].copy_from_slice(key);
        let value = &self.value;
        self.operation.clear();
        match step {
            Step::Put(_) => Operation::Put { key, value }.encode(&mut self.operation),
            Step::Read(_) => Operation::Get { key }.encode(&mut self.operation),
        }
        &self.operation
    }
}

impl Workload for Steps {
    type Step = Step;

    fn next(&mut self, _: usize) -> Option<(Step, Way)> {
        self.peek().map(|step| match step {
            Step::Put(_) => (step, Way::Ordered),
            Step::Read(_) => (step, Way::Read),
        })
    }

    fn operation(&mut self, _: usize, step: &Step) -> &[u8] {
        self.encode(*step)
    }

    fn made(&mut self, _: usize, _: &Step) {
        self.take();
    }

    fn ended(&mut self, _: usize, step: Step, outcome: CallOutcome<'_>) -> Result<(), String> {
        match outcome {
            CallOutcome::Busy { .. } => self.on_busy(step),
            CallOutcome::Committed {
                reply: Some(reply), ..
            } if self.is_checked => {
                let reply = KeyValueReply::decode(reply);
                if !reply.as_ref().is_ok_and(|reply| step.fits(reply)) {
                    return Err(format!("the reply to {step:?} was {reply:?}"));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn is_over(&self, in_flight: usize, has_given_up: bool) -> bool {
        self.fills && (has_given_up || self.peek().is_none() && in_flight == 0)
    }

    /// No counter is read back, so nothing else would tell of a cluster that has stopped.
    fn abandons(&self, in_flight: usize) -> Option<String> {
        (in_flight > 0 && !self.fills)
            .then(|| format!("{in_flight} calls had no answer at the end"))
    }

    fn complete(&mut self, report: &mut LoadReport) {
        report.op_bytes = self.put_bytes();
    }
}

fn key(number: u64) -> [u8; KEY_BYTES] {
    let mixed = mixed(number);
    std::array::from_fn(|at| match at.checked_sub(PREFIX.len()) {
        Some(place) => LETTERS[usize::from((mixed >> (5 * place)).to_le_bytes()[0] % 32)],
        None => PREFIX[at],
    })
}

/// 50 bits that look random. They differ for all numbers below 2^50, since each round can be undone.
fn mixed(number: u64) -> u64 {
    const BITS: u64 = (1 << 50) - 1;
    let round = |number: u64| {
        let product = number.wrapping_mul(0x9e37_79b9_7f4a_7c15) & BITS;
        product ^ (product >> 25)
    };
    round(round(round(number.wrapping_add(1))))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const SPACE: KeySpace = KeySpace {
        keys: 100,
        reads_per_cent: 30,
    };

    fn next(steps: &mut Steps) -> Option<Step> {
        steps.peek().inspect(|_| steps.take())
    }

    #[test]
    fn a_fill_puts_each_key_once_and_again_what_was_busy() {
        let mut steps = Steps::new(SPACE, true, 512);
        let busy = next(&mut steps).unwrap();
        steps.on_busy(busy);
        let all: Vec<Step> = std::iter::from_fn(|| next(&mut steps)).collect();
        assert_eq!(all, (0..100).map(Step::Put).collect::<Vec<_>>());
        let keys: BTreeSet<_> = (0..20_000).map(key).collect();
        assert_eq!((keys.len(), steps.put_bytes()), (20_000, 512));
    }

    #[test]
    fn a_load_reaches_each_key_and_reads_its_share() {
        let mut steps = Steps::new(SPACE, false, 0);
        let all: Vec<Step> = (0..10_000).filter_map(|_| next(&mut steps)).collect();
        assert!((0..100).all(|key| all.contains(&Step::Put(key))));
        let reads = all.iter().filter(|step| matches!(step, Step::Read(..100)));
        assert!((2800..3200).contains(&reads.count()));
    }

    #[test]
    fn a_read_must_get_the_value_of_its_own_key() {
        let value = key(4);
        assert!(Step::Read(4).fits(&KeyValueReply::Value(&value)));
        assert!(!Step::Read(5).fits(&KeyValueReply::Value(&value)));
        assert!(!Step::Read(4).fits(&KeyValueReply::Absent));
    }
}
