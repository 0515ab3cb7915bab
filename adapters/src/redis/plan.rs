//! A command as steps of the store, and how their replies become the reply of Redis.

use twostep_engine::store::key_value::transaction::{Step, StepReply};
use twostep_engine::store::key_value::{KEY_BYTES_MAX, KeyValueError};

use super::resp::{NOT_AN_INTEGER, Reply};

pub const NO_ROOM: &str =
    "the reply would exceed reply_bytes_max of the cluster; ask for less at a time";

#[derive(Debug)]
pub struct Plan {
    pub encoded: Vec<u8>,
    pub steps: usize,
    pub writes: bool,
    /// How many steps concern all keys.
    pub scans: usize,
    pub shape: Shape,
}

#[derive(Debug)]
pub enum Shape {
    /// The gateway knows the reply.
    Fixed(Reply),
    /// That of the first step.
    First,
    /// The same, for a GET of this key.
    Get(Vec<u8>),
    /// Those of all steps.
    All,
    /// The number of steps that were not skipped.
    Count,
    /// A time to live, rounded to seconds.
    Seconds,
    Type,
}

impl Plan {
    /// Refuses all steps if one has a bad key, so that MSET is never done in part.
    pub fn new<'a>(shape: Shape, steps: impl IntoIterator<Item = Step<'a>>) -> Plan {
        let mut plan = Plan {
            encoded: Vec::new(),
            steps: 0,
            writes: false,
            scans: 0,
            shape,
        };
        for step in steps {
            if !step.scans() && !(1..=KEY_BYTES_MAX).contains(&step.key.len()) {
                return Plan::fixed(Reply::error(KeyValueError::KeyLength));
            }
            step.encode(&mut plan.encoded);
            plan.steps += 1;
            plan.writes |= step.writes();
            plan.scans += usize::from(step.scans());
        }
        plan
    }

    pub fn fixed(reply: Reply) -> Plan {
        Plan::new(Shape::Fixed(reply), [])
    }

    /// Takes the replies of its steps from the front of `replies`. None if some are missing.
    pub fn reply(&self, replies: &mut &[StepReply<'_>]) -> Option<Reply> {
        let own = replies.split_off(..self.steps)?;
        let is_failure =
            |reply: &&StepReply<'_>| matches!(reply, StepReply::NoRoom | StepReply::Error(_));
        if let Some(failure) = own.iter().find(is_failure) {
            return Some(translate(failure));
        }
        Some(match (&self.shape, own) {
            (Shape::Fixed(reply), _) => reply.clone(),
            (Shape::All, _) => Reply::Array(own.iter().map(translate).collect()),
            (Shape::Count, _) => Reply::Integer(
                own.iter()
                    .map(|one| i64::from(*one == StepReply::Done))
                    .sum(),
            ),
            (Shape::Seconds, [StepReply::Number(ms @ 0..)]) => Reply::Integer((ms + 500) / 1000),
            (Shape::Type, [StepReply::Done]) => Reply::Status("string"),
            (Shape::Type, _) => Reply::Status("none"),
            _ => translate(own.first()?),
        })
    }
}

fn translate(reply: &StepReply<'_>) -> Reply {
    match reply {
        StepReply::Done => Reply::OK,
        StepReply::Skipped | StepReply::Value(None) => Reply::Null,
        StepReply::Value(Some(value)) => Reply::bulk(*value),
        StepReply::Number(number) => Reply::Integer(*number),
        StepReply::Keys(keys) => Reply::Array(keys.iter().cloned().map(Reply::Bulk).collect()),
        StepReply::NoRoom => Reply::error(NO_ROOM),
        StepReply::Error(KeyValueError::NotANumber) => Reply::error(NOT_AN_INTEGER),
        StepReply::Error(KeyValueError::Overflow) => {
            Reply::error("increment or decrement would overflow")
        }
        StepReply::Error(error) => Reply::error(error),
    }
}
