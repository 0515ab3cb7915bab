//! The three Lua scripts of redis-py's `Lock`, known by their digests. The gateway runs no Lua.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use twostep_engine::store::key_value::transaction::{Action, Condition, Expiry, Step};

use super::plan::{Plan, Shape};
use super::resp::{Reply, SYNTAX_ERROR, integer, word};

#[derive(Clone, Copy)]
enum Script {
    Release,
    Extend,
    Reacquire,
}

/// Newer versions of redis-py have changed two of them: a time of 0 now changes nothing.
fn find(digest: &str) -> Option<Script> {
    match digest {
        "c3f8721cbb97f72bc19e972846bd7aaf91901658" => Some(Script::Release),
        "a4e8783852e6b949f9ef3a97212805108459a890" | "f335028e570b0f7f958d558097d9857b8dd9b09b" => {
            Some(Script::Extend)
        }
        "1cac51482acf5858da00f6d685d68f886cd6b6b2" | "86adac77e1e4eac7090cbbe12386ad98a2b4124c" => {
            Some(Script::Reacquire)
        }
        _ => None,
    }
}

pub fn plan(name: &str, first: &[u8], rest: &[Vec<u8>]) -> Result<Plan, Reply> {
    match (name, &*word(first), rest) {
        ("eval", ..) => run(&load(first)?, rest),
        ("evalsha", digest, _) => run(digest, rest),
        (_, "load", [text]) => Ok(Plan::fixed(Reply::bulk(load(text)?))),
        (_, "exists", digests) => {
            let known = digests
                .iter()
                .map(|digest| Reply::Integer(find(&word(digest)).is_some().into()));
            Ok(Plan::fixed(Reply::Array(known.collect())))
        }
        _ => Err(Reply::error(SYNTAX_ERROR)),
    }
}

fn load(text: &[u8]) -> Result<String, Reply> {
    let digest = hex::encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, text));
    let unknown =
        || Reply::error("twostep runs only the scripts of redis-py's Lock; use WATCH and MULTI");
    find(&digest).map(|_| digest).ok_or_else(unknown)
}

fn run(digest: &str, arguments: &[Vec<u8>]) -> Result<Plan, Reply> {
    let script = find(digest)
        .ok_or_else(|| Reply::Error("NOSCRIPT No matching script. Please use EVAL.".to_owned()))?;
    let [_, key, token, times @ ..] = arguments else {
        return Err(Reply::error(SYNTAX_ERROR));
    };
    let ms = times.first().map_or(Ok(0), |ms| integer(ms))?;
    // A negative time changes nothing. In Redis, a small one that is added would shorten the lock.
    let ms = u64::try_from(ms).unwrap_or(0);
    let from_now = if ms == 0 {
        Expiry::Later(0)
    } else {
        Expiry::After(ms)
    };
    let action = match (script, times) {
        (Script::Release, []) => Action::Delete,
        (Script::Extend, [_, replaces]) if replaces == b"0" => {
            Action::ChangeDeadline(Expiry::Later(ms))
        }
        (Script::Extend, [_, _]) => Action::ChangeDeadline(from_now),
        (Script::Reacquire, [_]) => Action::Expire(from_now),
        _ => return Err(Reply::error(SYNTAX_ERROR)),
    };
    Ok(Plan::new(
        Shape::Count,
        [Step::new(key, action).only_if(Condition::Equals(token))],
    ))
}
