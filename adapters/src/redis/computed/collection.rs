//! A hash or a sorted set as one value of the store: `TYPED_MARK | kind u8 | pairs`.
//!
//! The pairs are a list in postcard's format. A score is the eight bytes of its float, little endian.

use indexmap::IndexMap;
use twostep_engine::store::key_value::transaction::TYPED_MARK;

use crate::redis::reply::Reply;
use crate::redis::view::View;

pub const HASH: u8 = b'h';
pub const SORTED_SET: u8 = b'z';

pub type Pairs = IndexMap<Vec<u8>, Vec<u8>>;

/// The name that TYPE gives.
pub fn type_of(value: &[u8]) -> &'static str {
    match value.strip_prefix(TYPED_MARK) {
        Some([HASH, ..]) => "hash",
        Some([SORTED_SET, ..]) => "zset",
        _ => "string",
    }
}

/// An absent key has no pairs.
pub fn read(kind: u8, key: &[u8], view: &mut View) -> Result<Pairs, Reply> {
    let Some(entry) = view.get(key)? else {
        return Ok(Pairs::new());
    };
    let pairs = entry
        .value
        .strip_prefix(TYPED_MARK)
        .and_then(|rest| rest.strip_prefix(&[kind]));
    let pairs = pairs.and_then(|pairs| postcard::from_bytes::<Vec<(&[u8], &[u8])>>(pairs).ok());
    let pairs = pairs.ok_or_else(Reply::wrong_type)?.into_iter();
    Ok(pairs
        .map(|(name, value)| (name.to_vec(), value.to_vec()))
        .collect())
}

/// Without pairs, the key is removed.
pub fn write(kind: u8, key: &[u8], pairs: &Pairs, view: &mut View) -> Result<(), Reply> {
    if pairs.is_empty() {
        return view.set(key, None);
    }
    if !view.rules.is_second_version {
        return Err(Reply::error(
            "hashes and sorted sets need protocol version 2; an admin can run `twostep cluster set version=2`",
        ));
    }
    let value = postcard::to_extend(&Vec::from_iter(pairs), [TYPED_MARK, &[kind]].concat());
    view.replace(key, &value.expect("memory takes any pairs"))
}

/// Removes the pairs with these names, and replies with their number.
pub fn remove<'a>(
    kind: u8,
    key: &[u8],
    names: impl IntoIterator<Item = &'a Vec<u8>>,
    view: &mut View,
) -> Result<Reply, Reply> {
    let (mut pairs, names) = (
        read(kind, key, view)?,
        std::collections::BTreeSet::from_iter(names),
    );
    let before = pairs.len();
    pairs.retain(|name, _| !names.contains(name));
    if pairs.len() < before {
        write(kind, key, &pairs, view)?;
    }
    Ok(Reply::count(before - pairs.len()))
}
