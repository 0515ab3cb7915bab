//! Falsified offsets, keys and headers.

use super::*;
use crate::judge::Offset::{Absent, At};

/// Decree 1 is from before protocol version 5.
fn counted() -> History {
    let calls = [call(0, "a").at(1), call(0, "bc").at(2), call(0, "d").at(4)];
    let mut clean = history(&calls, &["a|bc||d"]);
    clean.first_decree_with_offsets = Some(2);
    let entries = clean.streams[0].entries.iter_mut();
    for (entry, offset) in entries.zip([Absent, At(0), At(1), At(2)]) {
        entry.offset = offset;
    }
    for (call, offset) in clean.calls.iter_mut().zip([Absent, At(0), At(2)]) {
        call.receipts[0].offset = offset;
    }
    clean
}

fn lookup(cluster: usize, after_decree: u64, offset: u64) -> Lookup {
    Lookup {
        name: String::new(),
        cluster,
        cursor: Place::end_of(after_decree),
        offset,
    }
}

#[test]
fn offsets_count_from_the_switch_in_streams_answers_and_lookups() {
    let mut clean = counted();
    clean.lookups = vec![lookup(0, 2, 2), lookup(0, 4, 3)];
    for wrong in [Absent, At(1), At(3)] {
        breaks(&clean, Guarantee::Offsets, |it| {
            it.streams[0].entries[3].offset = wrong;
        });
        breaks(&clean, Guarantee::Offsets, |it| {
            it.calls[2].receipts[0].offset = wrong;
        });
    }
    breaks(&clean, Guarantee::Offsets, |it| it.lookups[1].offset = 2);
    for wrong in [None, Some(1), Some(3)] {
        breaks(&clean, Guarantee::Offsets, |it| {
            it.first_decree_with_offsets = wrong;
        });
    }
}

#[test]
fn only_answers_of_an_external_state_lack_offsets() {
    let mut clean = counted();
    clean.has_external_state = true;
    clean.calls[2].receipts[0].offset = Absent;
    breaks(&clean, Guarantee::Offsets, |it| {
        it.has_external_state = false;
    });
    breaks(&clean, Guarantee::Offsets, |it| {
        it.streams[0].entries[3].offset = Absent;
    });
}

#[test]
fn two_restores_of_one_backup_keep_its_offsets_and_give_none_out_again() {
    let mut clean = counted();
    clean.restores = vec![Restore { last_decree: 2 }; 2];
    clean.lookups = vec![lookup(1, 2, 100), lookup(2, 2, 200), lookup(2, 1, 0)];
    for (lookup, wrong) in [(0, 2), (1, 100), (1, 2), (2, 200)] {
        breaks(&clean, Guarantee::Offsets, |it| {
            it.lookups[lookup].offset = wrong;
        });
    }
}

#[test]
fn a_follower_gets_the_key_the_headers_and_the_null_value_that_were_sent() {
    let sent = Attributes {
        key: Some(Vec::new()),
        headers: vec![("trace".into(), Some(vec![7])), ("trace".into(), None)],
        is_null: true,
    };
    let mut clean = history(&[call(0, "ab")], &["ab", "ab"]);
    clean.calls[0].attributes = vec![Attributes::default(), sent.clone()];
    for stream in &mut clean.streams {
        stream.entries[1].attributes = sent.clone();
    }
    let changes: [fn(&mut Attributes); 4] = [
        |it| it.headers.truncate(1),
        |it| it.headers.reverse(),
        |it| it.key = None,
        |it| it.is_null = false,
    ];
    for change in changes {
        breaks(&clean, Guarantee::Attributes, |it| {
            change(&mut it.streams[1].entries[1].attributes);
        });
    }
    breaks(&clean, Guarantee::Attributes, |it| {
        it.streams[1].entries[0].attributes = sent;
    });
}
