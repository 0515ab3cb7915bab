//! A command as steps of the store, and how their replies become the reply of Redis.

use twostep_engine::store::key_value::transaction::{Action, Step, StepReply, TYPED_MARK};
use twostep_engine::store::key_value::{KEY_BYTES_MAX, KeyValueError};

use super::numbers::NOT_AN_INTEGER;
use super::reply::Reply;

pub const NO_ROOM: &str =
    "the reply would exceed reply_bytes_max of the cluster; ask for less at a time";

#[derive(Debug)]
pub struct Plan {
    pub encoded: Vec<u8>,
    pub steps: usize,
    pub writes: bool,
    /// How many steps reply with a value.
    pub values: usize,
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
    /// This one, if the first step finds a string.
    IfPresent(Reply),
    /// Those of all steps.
    All,
    /// The number of steps that were not skipped.
    Count,
    /// A time to live, rounded to seconds.
    Seconds,
}

impl Plan {
    /// Refuses all steps if one has a bad key, so that MSET is never done in part.
    pub fn new<'a>(shape: Shape, steps: impl IntoIterator<Item = Step<'a>>) -> Plan {
        let mut plan = Plan {
            encoded: Vec::new(),
            steps: 0,
            writes: false,
            values: 0,
            scans: 0,
            shape,
        };
        for step in steps {
            if !step.scans()
                && let Err(error) = check_key(step.key)
            {
                return Plan::fixed(error);
            }
            if let Action::Put(value, _) | Action::Append(value) = step.action {
                plan.encoded.reserve(value.len() + step.key.len() + 32);
            }
            step.encode(&mut plan.encoded);
            plan.steps += 1;
            plan.writes |= step.writes();
            plan.values += usize::from(step.returns_value);
            plan.scans += usize::from(step.scans());
        }
        plan.encoded.shrink_to(plan.encoded.len() + 64);
        plan
    }

    pub fn fixed(reply: Reply) -> Plan {
        Plan::new(Shape::Fixed(reply), [])
    }

    /// About what it takes in memory.
    pub fn bytes(&self) -> usize {
        self.encoded.capacity()
            + match &self.shape {
                Shape::Fixed(reply) => reply.bytes(),
                Shape::Get(key) => key.len(),
                _ => 0,
            }
    }

    /// Takes the replies of its steps from the front of `replies`. None if some are missing.
    pub fn reply(&self, replies: &mut &[StepReply<'_>]) -> Option<Reply> {
        let own = replies.split_off(..self.steps)?;
        let is_failure =
            |reply: &&StepReply<'_>| matches!(reply, StepReply::NoRoom | StepReply::Error(_));
        if let Some(failure) = own.iter().find(is_failure) {
            return Some(translate(failure));
        }
        let or_null = |one: &StepReply<'_>| match one {
            StepReply::Value(Some(TYPED_MARK)) => Reply::Null,
            one => translate(one),
        };
        Some(match (&self.shape, own) {
            (Shape::Fixed(reply), _) => reply.clone(),
            (Shape::All, _) => Reply::Array(own.iter().map(or_null).collect()),
            (Shape::Count, _) => {
                Reply::count(own.iter().filter(|one| **one == StepReply::Done).count())
            }
            (Shape::Seconds, [StepReply::Number(ms @ 0..)]) => {
                Reply::Integer(ms.saturating_add(500) / 1000)
            }
            (Shape::IfPresent(reply), [StepReply::Value(Some(value))]) if *value != TYPED_MARK => {
                reply.clone()
            }
            _ => translate(own.first()?),
        })
    }
}

pub fn check_key(key: &[u8]) -> Result<(), Reply> {
    let fits = (1..=KEY_BYTES_MAX).contains(&key.len());
    fits.then_some(())
        .ok_or_else(|| Reply::error(KeyValueError::KeyLength))
}

pub fn too_long(bytes_max: usize) -> Reply {
    Reply::error(format!(
        "a value has at most {bytes_max} bytes in this cluster; an admin can raise reply_bytes_max with `twostep cluster set`"
    ))
}

pub fn translate(reply: &StepReply<'_>) -> Reply {
    match reply {
        StepReply::Done => Reply::OK,
        StepReply::Skipped | StepReply::Value(None) => Reply::Null,
        StepReply::Value(Some(TYPED_MARK)) => Reply::wrong_type(),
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
