//! Judges reads that nobody ordered and that may be old (protocol.md section 12). Counters show how old a
//! state is, because they only rise.
//!
//! - *No older state*: a read returns at least what its session saw before it began, as the reply to an
//!   increment or to another read.
//! - *No invented state*: it returns at most the number of increments that had begun when it ended.
//!
//! *Cost*: two sorts and one pass for each session and key.

use std::collections::{BTreeMap, BTreeSet};

use twostep_engine::client::call_history::{Call, End};
use twostep_engine::store::key_value::{KeyValueReply, Operation};
use twostep_engine::types::SessionId;

/// What one session did with one counter.
#[derive(Default)]
struct Seen {
    /// When the session learned that the counter has this value.
    values: Vec<(u64, i64)>,
    /// Begin, end and value of the reads.
    reads: Vec<(u64, u64, i64)>,
}

/// A sentence for each stale read of a wrong state.
pub fn outdated(calls: &[Call]) -> Vec<String> {
    let mut others = BTreeSet::new();
    let mut increments: BTreeMap<&[u8], Vec<u64>> = BTreeMap::new();
    let mut sessions: BTreeMap<(&[u8], SessionId), Seen> = BTreeMap::new();
    for call in calls {
        let key = match Operation::decode(&call.operation) {
            Ok(Operation::Get { key }) => key,
            Ok(Operation::Increment { key, by: 1, .. }) => {
                increments.entry(key).or_default().push(call.invoked);
                key
            }
            Ok(
                Operation::Put { key, .. }
                | Operation::Delete { key }
                | Operation::Increment { key, .. }
                | Operation::CompareAndSwap { key, .. },
            ) => {
                others.insert(key);
                continue;
            }
            Err(_) => continue,
        };
        let (reply, stale) = match &call.end {
            End::Committed { reply, .. } => (reply, false),
            End::Read { reply, fresh, .. } => (reply, !fresh),
            _ => continue,
        };
        let value = reply.as_deref().and_then(number);
        if let (Some(value), Some(answered)) = (value, call.answered) {
            let seen = sessions.entry((key, call.session)).or_default();
            seen.values.push((answered, value));
            if stale {
                seen.reads.push((call.invoked, answered, value));
            }
        }
    }
    increments
        .values_mut()
        .for_each(|begun| begun.sort_unstable());
    let counters = sessions
        .iter_mut()
        .filter(|((key, _), _)| !others.contains(key));
    counters
        .flat_map(|((key, session), seen)| {
            let begun = increments.get(key).map_or(&[][..], Vec::as_slice);
            wrong(seen, begun).into_iter().map(move |(read, least, most)| {
                let key = String::from_utf8_lossy(key);
                format!(
                    "a stale read of \"{key:.80}\" for session {session}, from {} to {} ns, returned {}: it had to be from {least} to {most}",
                    read.0, read.1, read.2
                )
            })
        })
        .collect()
}

/// The wrong reads, each with the least and the largest right value.
fn wrong(seen: &mut Seen, begun: &[u64]) -> Vec<((u64, u64, i64), i64, i64)> {
    seen.values.sort_unstable();
    seen.reads.sort_unstable();
    let mut values = seen.values.iter().peekable();
    let mut least = 0;
    let mut found = Vec::new();
    for read in &seen.reads {
        while let Some((_, value)) = values.next_if(|(learned, _)| *learned < read.0) {
            least = least.max(*value);
        }
        let most = begun.partition_point(|invoked| *invoked <= read.1);
        let most = i64::try_from(most).expect("few increments");
        if !(least..=most).contains(&read.2) {
            found.push((*read, least, most));
        }
    }
    found
}

/// The value of a counter in a reply.
fn number(reply: &[u8]) -> Option<i64> {
    match KeyValueReply::decode(reply) {
        Ok(KeyValueReply::Number(value)) => Some(value),
        Ok(KeyValueReply::Value(text)) => std::str::from_utf8(text).ok()?.parse().ok(),
        Ok(KeyValueReply::Absent) => Some(0),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{call, committed};
    use super::*;
    use crate::workload;
    use twostep_engine::types::Decree;

    fn add(times: (u64, u64), value: i64) -> Call {
        let mut reply = Vec::new();
        KeyValueReply::Number(value).encode(&mut reply);
        let seq = times.0;
        call(
            times.0,
            Some(times.1),
            seq,
            &workload::increment(1),
            committed(seq, &reply),
        )
    }

    fn read(times: (u64, u64), fresh: bool, value: i64) -> Call {
        let mut reply = Vec::new();
        KeyValueReply::Value(value.to_string().as_bytes()).encode(&mut reply);
        let end = End::Read {
            fresh,
            decree: Decree(1),
            reply: Some(reply),
        };
        call(times.0, Some(times.1), 0, &workload::get(1), end)
    }

    #[test]
    fn a_stale_read_lies_between_what_was_seen_and_what_was_begun() {
        let history = |value| [add((1, 2), 1), add((3, 9), 2), read((4, 5), false, value)];
        let found = [0, 1, 2, 3].map(|value| outdated(&history(value)).len());
        assert_eq!(found, [1, 0, 0, 1]);
        let found = outdated(&history(0));
        assert!(
            found[0].ends_with("returned 0: it had to be from 1 to 2"),
            "{found:?}"
        );
    }

    #[test]
    fn no_read_is_older_than_one_that_ended_before() {
        let writes = [add((1, 2), 1), add((3, 4), 2), add((5, 6), 3)];
        let history = |reads: &[Call]| outdated(&[&writes, reads].concat()).len();
        // Another session wrote.
        let other = |mut call: Call| {
            call.session.index = 7;
            call
        };
        let of = |times, value| other(read(times, false, value));
        assert_eq!(history(&[of((10, 11), 2), of((12, 13), 1)]), 1);
        assert_eq!(history(&[of((10, 11), 2), of((12, 13), 2)]), 0);
        assert_eq!(
            history(&[of((10, 13), 2), of((12, 14), 1)]),
            0,
            "at the same time"
        );
        let fresh = other(read((10, 11), true, 3));
        assert_eq!(history(&[fresh, of((12, 13), 2)]), 1);
    }
}
