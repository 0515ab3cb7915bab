//! The commands that the gateway computes on a [`View`], because the store has no step for them.

mod hashes;
mod keys;
mod sorted_sets;

use super::collection::Changes;
use super::reply::Reply;
use super::view::View;

/// The caller has checked the name and the least number of arguments.
pub fn execute(name: &str, arguments: &[Vec<u8>], view: &mut View) -> Result<Reply, Reply> {
    match (name.as_bytes().first(), arguments) {
        (Some(b'h'), [key, rest @ ..]) => hashes::execute(name, key, rest, view),
        (Some(b'z'), [key, rest @ ..]) => sorted_sets::execute(name, key, rest, view),
        _ => keys::execute(name, arguments, view),
    }
}

/// Removes the pairs with these names, and replies with their number.
fn remove(kind: u8, key: &[u8], names: &[Vec<u8>], view: &mut View) -> Result<Reply, Reply> {
    let collection = view.collection(kind, key)?;
    let found = names.iter().filter(|name| collection.get(name).is_some());
    let changes: Changes<'_> = found.map(|name| (&name[..], None)).collect();
    let count = changes.len();
    view.change(kind, key, changes)?;
    Ok(Reply::count(count))
}

/// The places from `first` to `last` among `length`. Negative ones count from the end.
fn range(first: i64, last: i64, length: usize) -> std::ops::Range<usize> {
    let signed = i64::try_from(length).unwrap_or(i64::MAX);
    let [first, last] = [first, last].map(|place| if place < 0 { place + signed } else { place });
    let [start, end] = [first, last.saturating_add(1)]
        .map(|place| usize::try_from(place).unwrap_or(0).min(length));
    start..end.max(start)
}
