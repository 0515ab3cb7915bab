//! Searches an order of the calls of one key that follows the decrees in their replies: one layer
//! of configurations per decree.
//!
//! ```text
//! decree 7          decree 8          decree 9      all orders of the calls of one decree, from each
//! ┌ put a ┐         ┌ get ┐           ┌ add ┐       configuration of the layer before, with open
//! └ put b ┘  a, b   └ b   ┘   b       └ …   ┘       calls in between
//! ```
//!
//! This is the order that the cluster claims. The search is cheap, because a wrong choice fails
//! within a decree or two. Of two configurations with the same stored value, it drops the one that
//! used more open calls. If it finds an order, the key is linearizable. If not, the cluster
//! contradicts itself, and [`search`](super::search) tells whether any other order explains the
//! replies.
//!
//! *Cost*: a few steps per decree. *Bounds*: a layer keeps the [`WIDTH_MAX`] configurations that
//! used the fewest open calls. If it dropped others and finds no order, the result is undecided.

use super::pending::Step;
use super::register::{Interner, Stored};
use super::search::{Advance, Search, SearchResult};

/// Configurations in a layer.
pub const WIDTH_MAX: usize = 4;

/// What may be stored after a decree, and the open calls that this took.
struct Configuration {
    held: Stored,
    /// Ascending.
    used: Vec<usize>,
}

/// Searches such an order for the calls of a key that is absent at first.
pub fn search_by_decrees(interner: &Interner, steps: &[Step]) -> SearchResult {
    let mut answered: Vec<usize> = (0..steps.len())
        .filter(|step| !steps[*step].is_open())
        .collect();
    answered.sort_by_key(|step| (steps[*step].decree, *step));
    let decrees: Vec<&[usize]> = answered
        .chunk_by(|one, other| steps[*one].decree == steps[*other].decree)
        .collect();
    // The first reply from later decrees, for each decree: no call up to it may start after that.
    let mut until = vec![u64::MAX; decrees.len()];
    for place in (1..decrees.len()).rev() {
        let first = decrees[place].iter().map(|step| steps[*step].answered);
        let first = first.min().expect("a decree has calls");
        until[place - 1] = until[place].min(first);
    }
    let mut search = Search::new(interner, steps);
    let mut left_out = false;
    let mut layer = vec![Configuration {
        held: Stored::Absent,
        used: Vec::new(),
    }];
    for (decree, until) in decrees.into_iter().zip(until) {
        let mut after = Vec::new();
        search.next_layer();
        for before in &layer {
            search.begin(decree, until, before.held, &before.used);
            loop {
                match search.advance() {
                    Advance::End => {
                        let mut used = before.used.clone();
                        used.extend(search.opened());
                        used.sort_unstable();
                        let held = search.held;
                        add(&mut after, Configuration { held, used });
                    }
                    Advance::Exhausted => break,
                    Advance::OverBound => return SearchResult::Undecided,
                }
                if after.len() > 2 * WIDTH_MAX {
                    after.sort_by_key(|one: &Configuration| one.used.len());
                    after.truncate(WIDTH_MAX);
                    left_out = true;
                }
            }
        }
        if after.is_empty() && left_out {
            return SearchResult::Undecided;
        }
        if after.is_empty() {
            let longest = search.longest.expect("a decree has calls");
            return SearchResult::Violated(longest);
        }
        // The best ones first.
        after.sort_by_key(|one| one.used.len());
        layer = after;
    }
    SearchResult::Linearizable
}

/// Adds a configuration unless another one is as good, and drops those that are not better than it.
fn add(layer: &mut Vec<Configuration>, new: Configuration) {
    let as_good = |one: &Configuration, other: &Configuration| {
        one.held == other.held && is_part(&one.used, &other.used)
    };
    if !layer.iter().any(|one| as_good(one, &new)) {
        layer.retain(|other| !as_good(&new, other));
        layer.push(new);
    }
}

/// Whether the ascending `other` contains all items of the ascending `one`, as often as `one` does.
fn is_part(one: &[usize], other: &[usize]) -> bool {
    let mut other = other.iter();
    one.len() <= other.len() && one.iter().all(|item| other.any(|found| found == item))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_has_no_item_more_often() {
        assert!(is_part(&[], &[1]) && is_part(&[1, 3], &[1, 2, 3]));
        assert!(is_part(&[1, 1], &[1, 1]) && !is_part(&[1, 1], &[1, 2]));
        assert!(!is_part(&[2], &[1, 3]) && !is_part(&[1, 2], &[1]));
    }

    #[test]
    fn configurations_with_fewer_open_calls_stay() {
        let of = |used: &[usize]| Configuration {
            held: Stored::Absent,
            used: used.to_vec(),
        };
        let mut layer = Vec::new();
        for used in [&[1, 2][..], &[1], &[1, 3], &[4]] {
            add(&mut layer, of(used));
        }
        let kept: Vec<&[usize]> = layer.iter().map(|one| one.used.as_slice()).collect();
        assert_eq!(kept, [&[1][..], &[4]]);
    }
}
