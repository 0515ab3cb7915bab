//! The commands that need nothing of their connection, each as a [`Plan`].

use twostep_engine::store::key_value::KeyValueError;
use twostep_engine::store::key_value::transaction::{Action, Condition, Expiry, Step};

use super::plan::{Plan, Shape};
use super::resp::{Reply, SYNTAX_ERROR, integer, word};
use super::{introspection, scripts};

/// The caller has checked the name and the least number of arguments.
pub fn plan(name: &str, arguments: &[Vec<u8>], value_bytes_max: usize) -> Result<Plan, Reply> {
    let one = |shape, key, action| Plan::new(shape, [Step::new(key, action)]);
    let get = |key, action| Step::new(key, action).returning_value();
    let present = |key, action| Step::new(key, action).only_if(Condition::Present);
    let put = |key, value| Step::new(key, Action::Put(value, Expiry::Never));
    Ok(match (name, arguments) {
        ("get", [key]) => Plan::new(Shape::Get(key.clone()), [get(key, Action::Look)]),
        ("mget", keys) => Plan::new(Shape::All, keys.iter().map(|key| get(key, Action::Look))),
        ("getdel", [key]) => Plan::new(Shape::First, [get(key, Action::Delete)]),
        ("getex", [key, options @ ..]) => Plan::new(Shape::First, [get(key, getex(options)?)]),
        ("set", [key, value, options @ ..]) => Plan::new(Shape::First, [set(key, value, options)?]),
        ("setex", [key, time, value]) => one(
            Shape::First,
            key,
            Action::Put(value, expiry(name, "ex", time)?),
        ),
        ("psetex", [key, time, value]) => one(
            Shape::First,
            key,
            Action::Put(value, expiry(name, "px", time)?),
        ),
        ("setnx", [key, value]) => {
            Plan::new(Shape::Count, [put(key, value).only_if(Condition::Absent)])
        }
        ("mset", _) if let (pairs, []) = arguments.as_chunks() => {
            if pairs.iter().any(|[_, value]| value.len() > value_bytes_max) {
                return Err(Reply::error(KeyValueError::ValueLength));
            }
            Plan::new(
                Shape::First,
                pairs.iter().map(|[key, value]| put(key, value)),
            )
        }
        ("del" | "unlink", keys) => Plan::new(
            Shape::Count,
            keys.iter().map(|key| present(key, Action::Delete)),
        ),
        ("exists", keys) => Plan::new(
            Shape::Count,
            keys.iter().map(|key| present(key, Action::Look)),
        ),
        ("type", [key]) => Plan::new(Shape::Type, [present(key, Action::Look)]),
        ("incr", [key]) => one(Shape::First, key, Action::Increment(1)),
        ("decr", [key]) => one(Shape::First, key, Action::Increment(-1)),
        ("incrby", [key, by]) => one(Shape::First, key, Action::Increment(integer(by)?)),
        ("decrby", [key, by]) => {
            let by = integer(by)?
                .checked_neg()
                .ok_or_else(|| Reply::error("decrement would overflow"))?;
            one(Shape::First, key, Action::Increment(by))
        }
        ("append", [key, more]) => one(Shape::First, key, Action::Append(more)),
        ("strlen", [key]) => one(Shape::First, key, Action::Length),
        ("expire" | "pexpire", [key, time]) if integer(time)? <= 0 => {
            Plan::new(Shape::Count, [present(key, Action::Delete)])
        }
        ("expire", [key, time]) => {
            one(Shape::Count, key, Action::Expire(expiry(name, "ex", time)?))
        }
        ("pexpire", [key, time]) => {
            one(Shape::Count, key, Action::Expire(expiry(name, "px", time)?))
        }
        ("persist", [key]) => one(Shape::Count, key, Action::ChangeDeadline(Expiry::Never)),
        ("ttl", [key]) => one(Shape::Seconds, key, Action::TimeToLive),
        ("pttl", [key]) => one(Shape::First, key, Action::TimeToLive),
        ("dbsize", []) => one(Shape::First, b"", Action::Count),
        ("eval" | "evalsha" | "script", [first, rest @ ..]) => scripts::plan(name, first, rest)?,
        _ => Plan::fixed(introspection::answer(name, arguments)?),
    })
}

fn set<'a>(key: &'a [u8], value: &'a [u8], options: &[Vec<u8>]) -> Result<Step<'a>, Reply> {
    let (mut condition, mut deadline, mut returns_value) = (Condition::Always, None, false);
    let mut options = options.iter();
    while let Some(option) = options.next() {
        match &*word(option) {
            "nx" if condition != Condition::Present => condition = Condition::Absent,
            "xx" if condition != Condition::Absent => condition = Condition::Present,
            "get" => returns_value = true,
            "keepttl" if deadline.is_none() => deadline = Some(Expiry::Later(0)),
            unit if deadline.is_none()
                && let Some(time) = options.next() =>
            {
                deadline = Some(expiry("set", unit, time)?);
            }
            _ => return Err(Reply::error(SYNTAX_ERROR)),
        }
    }
    let action = Action::Put(value, deadline.unwrap_or(Expiry::Never));
    Ok(Step {
        key,
        condition,
        action,
        returns_value,
    })
}

fn getex(options: &[Vec<u8>]) -> Result<Action<'static>, Reply> {
    match options {
        [] => Ok(Action::Look),
        [option] if word(option) == "persist" => Ok(Action::Expire(Expiry::Never)),
        [unit, time] => expiry("getex", &word(unit), time).map(Action::Expire),
        _ => Err(Reply::error(SYNTAX_ERROR)),
    }
}

fn expiry(command: &str, unit: &str, time: &[u8]) -> Result<Expiry, Reply> {
    let (expiry, ms_per_unit): (fn(u64) -> Expiry, _) = match unit {
        "ex" => (Expiry::After, 1000),
        "px" => (Expiry::After, 1),
        "exat" => (Expiry::At, 1000),
        "pxat" => (Expiry::At, 1),
        _ => return Err(Reply::error(SYNTAX_ERROR)),
    };
    match integer(time)?.checked_mul(ms_per_unit) {
        Some(ms @ 1..) => Ok(expiry(ms.unsigned_abs())),
        _ => Err(Reply::error(format!(
            "invalid expire time in '{command}' command"
        ))),
    }
}
