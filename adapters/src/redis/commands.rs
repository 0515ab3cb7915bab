//! The commands that the store executes by itself, each as a [`Plan`].

use std::time::UNIX_EPOCH;

use twostep_engine::store::key_value::transaction::{Action, Condition, Expiry, Step, TYPED_MARK};

use super::introspection;
use super::numbers::integer;
use super::plan::{Plan, Shape, too_long};
use super::reply::{Reply, SYNTAX_ERROR};
use super::resp::word;

/// What the cluster permits at present.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rules {
    pub value_bytes_max: usize,
    pub steps_max: usize,
    pub is_second_version: bool,
}

impl Rules {
    pub fn check_string<'a>(&self, value: &'a [u8]) -> Result<&'a [u8], Reply> {
        if value.len() > self.value_bytes_max {
            Err(too_long(self.value_bytes_max))
        } else if value.starts_with(TYPED_MARK) {
            Err(Reply::error(
                r"a string cannot begin with \xfftwostep, which marks other types",
            ))
        } else {
            Ok(value)
        }
    }
}

/// The caller has checked the name and the least number of arguments. None if the gateway must
/// compute the command.
pub fn plan(name: &str, arguments: &[Vec<u8>], rules: Rules) -> Result<Option<Plan>, Reply> {
    let one = |shape, key, action| Plan::new(shape, [Step::new(key, action)]);
    let get = |key, action| Step::new(key, action).returning_value();
    let present = |key, action| Step::new(key, action).only_if(Condition::Present);
    let put = |key, value, expiry| {
        Ok(Step::new(
            key,
            Action::Put(rules.check_string(value)?, expiry),
        ))
    };
    let first = |step| Plan::new(Shape::First, [step]);
    Ok(Some(match (name, arguments) {
        ("get", [key]) => Plan::new(Shape::Get(key.clone()), [get(key, Action::Look)]),
        ("mget", keys) => Plan::new(Shape::All, keys.iter().map(|key| get(key, Action::Look))),
        ("getdel", [key]) => first(get(key, Action::Delete)),
        ("getset", [key, value]) => first(put(key, value, Expiry::Never)?.returning_value()),
        ("getex", [key, options @ ..]) => match Options::parse(name, options)?.expiry(name) {
            Ok(Some(Expiry::Never)) => first(get(key, Action::ChangeDeadline(Expiry::Never))),
            Ok(expiry) => first(get(key, expiry.map_or(Action::Look, Action::Expire))),
            Err(error) => Plan::new(Shape::IfPresent(error), [get(key, Action::Look)]),
        },
        ("set", [key, value, options @ ..]) => {
            let options = Options::parse(name, options)?;
            let step = put(key, value, options.expiry(name)?.unwrap_or(Expiry::Never))?;
            first(Step {
                returns_value: options.returns_value,
                ..step.only_if(options.condition)
            })
        }
        ("setex", [key, time, value]) => first(put(key, value, expiry(name, "ex", time)?)?),
        ("psetex", [key, time, value]) => first(put(key, value, expiry(name, "px", time)?)?),
        ("setnx", [key, value]) => Plan::new(
            Shape::Count,
            [put(key, value, Expiry::Never)?.only_if(Condition::Absent)],
        ),
        ("mset", _) => {
            let steps = pairs(name, arguments)?
                .iter()
                .map(|[key, value]| put(key, value, Expiry::Never));
            Plan::new(Shape::First, steps.collect::<Result<Vec<_>, Reply>>()?)
        }
        ("del" | "unlink", keys) => Plan::new(
            Shape::Count,
            keys.iter().map(|key| present(key, Action::Delete)),
        ),
        ("exists", keys) => Plan::new(
            Shape::Count,
            keys.iter().map(|key| present(key, Action::Look)),
        ),
        ("incr", [key]) => one(Shape::First, key, Action::Increment(1)),
        ("decr", [key]) => one(Shape::First, key, Action::Increment(-1)),
        ("incrby", [key, by]) => one(Shape::First, key, Action::Increment(integer(by)?)),
        ("decrby", [key, by]) => {
            let by = integer(by)?
                .checked_neg()
                .ok_or_else(|| Reply::error("decrement would overflow"))?;
            one(Shape::First, key, Action::Increment(by))
        }
        ("append", [key, more]) => {
            one(Shape::First, key, Action::Append(rules.check_string(more)?))
        }
        ("strlen", [key]) => one(Shape::First, key, Action::Length),
        ("expire" | "pexpire" | "expireat" | "pexpireat", [key, time]) => {
            one(Shape::Count, key, Action::Expire(any_expiry(name, time)?))
        }
        ("persist", [key]) => one(Shape::Count, key, Action::ChangeDeadline(Expiry::Never)),
        ("ttl", [key]) => one(Shape::Seconds, key, Action::TimeToLive),
        ("pttl", [key]) => one(Shape::First, key, Action::TimeToLive),
        ("dbsize", []) => one(Shape::First, b"", Action::Count),
        _ => return Ok(introspection::answer(name, arguments)?.map(Plan::fixed)),
    }))
}

pub fn pairs<'a>(name: &str, arguments: &'a [Vec<u8>]) -> Result<&'a [[Vec<u8>; 2]], Reply> {
    match arguments.as_chunks() {
        (pairs, []) => Ok(pairs),
        _ => Err(Reply::wrong_arity(name)),
    }
}

/// Those of SET or GETEX.
struct Options<'a> {
    condition: Condition<'static>,
    returns_value: bool,
    /// The option about the deadline, and its argument.
    deadline: Option<(String, &'a [u8])>,
}

impl<'a> Options<'a> {
    fn parse(name: &str, arguments: &'a [Vec<u8>]) -> Result<Options<'a>, Reply> {
        let mut all = Options {
            condition: Condition::Always,
            returns_value: false,
            deadline: None,
        };
        let mut arguments = arguments.iter();
        while let Some(option) = arguments.next().map(|option| word(option)) {
            let is_free = all
                .deadline
                .as_ref()
                .is_none_or(|(given, _)| *given == option);
            match (name, &*option) {
                ("set", "nx") if all.condition != Condition::Present => {
                    all.condition = Condition::Absent;
                }
                ("set", "xx") if all.condition != Condition::Absent => {
                    all.condition = Condition::Present;
                }
                ("set", "get") => all.returns_value = true,
                ("set", "keepttl") | ("getex", "persist") if is_free => {
                    all.deadline = Some((option, &[]));
                }
                (_, "ex" | "px" | "exat" | "pxat")
                    if is_free && let Some(time) = arguments.next() =>
                {
                    all.deadline = Some((option, time));
                }
                _ => return Err(Reply::error(SYNTAX_ERROR)),
            }
        }
        Ok(all)
    }

    fn expiry(&self, name: &str) -> Result<Option<Expiry>, Reply> {
        let expiry = self
            .deadline
            .as_ref()
            .map(|(option, time)| match &**option {
                "keepttl" => Ok(Expiry::Later(0)),
                "persist" => Ok(Expiry::Never),
                unit => expiry(name, unit, time),
            });
        expiry.transpose()
    }
}

/// A time that must be above zero.
fn expiry(name: &str, unit: &str, time: &[u8]) -> Result<Expiry, Reply> {
    let time = Some(integer(time)?).filter(|time| *time > 0);
    in_unit(name, time, unit.starts_with('p'), unit.ends_with("at"))
}

/// The time of EXPIRE and its siblings. It may have passed.
pub fn any_expiry(name: &str, time: &[u8]) -> Result<Expiry, Reply> {
    in_unit(
        name,
        Some(integer(time)?),
        name.starts_with('p'),
        name.ends_with("at"),
    )
}

fn in_unit(name: &str, time: Option<i64>, is_ms: bool, is_absolute: bool) -> Result<Expiry, Reply> {
    let now_ms =
        || i64::try_from(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis()).unwrap_or(0);
    match time.and_then(|time| time.checked_mul(if is_ms { 1 } else { 1000 })) {
        Some(..=0) => Ok(Expiry::At(0)),
        Some(ms) if is_absolute => Ok(Expiry::At(ms.unsigned_abs())),
        Some(ms) if ms.checked_add(now_ms()).is_some() => Ok(Expiry::After(ms.unsigned_abs())),
        _ => Err(Reply::error(format!(
            "invalid expire time in '{name}' command"
        ))),
    }
}
