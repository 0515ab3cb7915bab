//! Each test shows that a history is clean, and then falsifies it.

mod kept;
mod producers;
mod records;

use super::Guarantee::{Acknowledged, Never, NoInvention, Once, OneOrder, RealTime, WholeBatches};
use super::*;

const DAY_NS: u64 = 86_400_000_000_000;
const REFUSED: Answer = Answer::Never(Scope::Request);

/// A call that lasts for 5 ns and ends as unknown. Each letter is an operation.
fn call(began: u64, letters: &str) -> Call {
    Call {
        name: format!("the call at {began}"),
        operations: letters.bytes().map(|letter| vec![letter]).collect(),
        began: Moment(began),
        ended: Some(Moment(began + 5)),
        ..Call::default()
    }
}

impl Call {
    fn under(self, key: &str) -> Call {
        let key = Some(key.into());
        Call { key, ..self }
    }

    fn got(self, answer: Answer) -> Call {
        Call { answer, ..self }
    }

    fn at(mut self, decree: u64) -> Call {
        let (index, count) = (Some(0), self.operations.len());
        self.receipts = vec![Receipt {
            decree,
            index,
            count,
            offset: Offset::Untold,
        }];
        self.got(Answer::Appended)
    }
}

/// Decrees from 1 on, with `|` between them. A space is an index without an operation.
fn stream(decrees: &str) -> Stream {
    let mut stream = Stream {
        from: Some(Place::start_of(1)),
        ..Stream::default()
    };
    for (decree, letters) in (1..).zip(decrees.split('|')) {
        let operations = (0..).zip(letters.bytes()).filter(|(_, one)| *one != b' ');
        stream
            .entries
            .extend(operations.map(|(index, letter)| Entry {
                place: Place { decree, index },
                client: String::new(),
                time_ns: Some(decree),
                operation: vec![letter],
                seen: Moment(1000),
                ..Entry::default()
            }));
        stream.through = Some(Place::end_of(decree));
    }
    stream
}

fn history(calls: &[Call], streams: &[&str]) -> History {
    History {
        calls: calls.to_vec(),
        streams: streams.iter().copied().map(stream).collect(),
        ..History::default()
    }
}

#[track_caller]
fn breaks(clean: &History, guarantee: Guarantee, falsify: impl FnOnce(&mut History)) {
    judge(clean).unwrap();
    let mut falsified = clean.clone();
    falsify(&mut falsified);
    let breach = judge(&falsified).unwrap_err();
    assert_eq!(breach.guarantee, guarantee, "{breach}");
}

#[test]
fn streams_agree_and_have_no_gaps_or_doubles() {
    let clean = history(
        &[call(0, "a"), call(0, "b"), call(0, "c")],
        &["a|b|c", "a|b"],
    );
    for wrong in ["b|a", "a||c", "|b", "a|", "a| b"] {
        breaks(&clean, OneOrder, |it| it.streams[1] = stream(wrong));
    }
    breaks(&clean, OneOrder, |it| it.streams[1].entries.swap(0, 1));
    breaks(&clean, OneOrder, |it| {
        it.streams[1].entries.extend_from_within(1..);
    });
    breaks(&clean, OneOrder, |it| {
        it.streams[1].from = Some(Place::start_of(2));
    });
    breaks(&clean, OneOrder, |it| {
        it.streams[1].entries[0].time_ns = Some(7);
    });
}

#[test]
fn each_operation_was_sent_before_by_its_client() {
    let mut clean = history(&[call(0, "a")], &["a|x"]);
    clean.streams[0].entries[1].client = "other".into();
    clean.unrecorded_clients.insert("other".into());
    breaks(&clean, NoInvention, |it| it.unrecorded_clients.clear());
    breaks(&clean, NoInvention, |it| {
        it.calls[0].client = "third".into();
    });
    breaks(&clean, NoInvention, |it| it.calls[0] = call(2000, "a"));
}

#[test]
fn a_batch_is_whole_wherever_a_stream_shows_it() {
    let mut clean = history(&[call(0, "abc")], &["ab"]);
    clean.streams[0].through = None;
    for wrong in ["ab", "bc", " bc", "ab|c", "ab c", "acb"] {
        breaks(&clean, WholeBatches, |it| it.streams[0] = stream(wrong));
    }
}

#[test]
fn a_call_follows_what_was_acknowledged_or_read_but_not_what_was_unknown() {
    let clean = history(&[call(0, "a"), call(10, "b")], &["b|a"]);
    breaks(&clean, RealTime, |it| it.calls[0] = call(0, "a").at(2));
    breaks(&clean, RealTime, |it| it.calls[0].answer = Answer::Appended);
    breaks(&clean, RealTime, |it| {
        it.streams[0].entries[1].seen = Moment(9);
    });
}

#[test]
fn an_acknowledged_operation_is_in_each_stream_that_covers_its_place() {
    let mut clean = history(&[call(0, "a").at(1), call(0, "b").at(2)], &["a"]);
    breaks(&clean, Acknowledged, |it| it.streams[0] = stream("a| b"));
    breaks(&clean, Acknowledged, |it| it.calls.push(call(0, "c").at(2)));
    for index in [Some(0), None] {
        clean.calls[1].receipts[0].index = index;
        breaks(&clean, Acknowledged, |it| it.streams[0] = stream("a||b"));
        breaks(&clean, Acknowledged, |it| {
            it.streams[0].current_at = Some(Moment(6));
        });
    }
}

#[test]
fn an_answer_without_a_place_is_true() {
    let clean = history(&[call(0, "a").got(Answer::Appended), call(3, "b")], &["b"]);
    breaks(&clean, Acknowledged, |it| it.calls[1] = call(10, "b"));
    breaks(&clean, Acknowledged, |it| {
        it.streams[0].current_at = Some(Moment(6));
    });
}

#[test]
fn a_partial_answer_promises_its_receipts_and_is_not_a_refusal() {
    let mut lines = call(0, "abcd").at(1).got(Answer::Partial);
    lines.packing = Packing::Split;
    lines.receipts[0].count = 2;
    let clean = history(&[lines], &["ab|c"]);
    breaks(&clean, Acknowledged, |it| it.streams[0] = stream("a|c"));
    breaks(&clean, WholeBatches, |it| it.streams[0] = stream("ab|d"));
    breaks(&clean, Never, |it| {
        it.calls[0].answer = Answer::of_exit_status(69).unwrap();
    });
}

#[test]
fn never_holds_for_good_of_the_request_or_the_key() {
    let timed_out = call(0, "a")
        .under("k")
        .got(Answer::of_http_status(504).unwrap());
    let clean = history(
        &[timed_out, call(10, "a").under("k").got(REFUSED)],
        &["|||a"],
    );
    breaks(&clean, Never, |it| {
        it.calls[0].answer = Answer::of_http_status(503).unwrap();
    });
    breaks(&clean, Never, |it| {
        it.calls[1].answer = Answer::Never(Scope::Key);
    });
}

#[test]
fn a_taken_key_has_appended_other_bytes() {
    let calls = [
        call(0, "a").under("k"),
        call(10, "b").under("k").got(Answer::KeyTaken),
    ];
    let mut clean = history(&calls, &["a"]);
    clean.streams[0].current_at = Some(Moment(100));
    breaks(&clean, Never, |it| it.streams[0] = stream("a|b"));
    breaks(&clean, Never, |it| it.streams[0].entries.clear());
    breaks(&clean, Never, |it| it.calls[0].key = None);
    breaks(&clean, Never, |it| {
        it.calls[1].operations = vec![b"a".to_vec()];
    });
}

#[test]
fn a_call_without_a_key_appends_once() {
    let clean = history(&[call(0, "a"), call(10, "a")], &["a|a"]);
    breaks(&clean, Once, |it| it.calls[1].answer = REFUSED);
    breaks(&clean, Once, |it| it.calls = vec![call(0, "a").at(1)]);
}

/// The key `k` appends again after two later keys. Its first call is open until then.
fn outlived_key() -> History {
    let calls = [
        Call {
            ended: None,
            ..call(0, "a").under("k")
        },
        call(10, "a").under("k").at(1),
        call(20, "bc").under("l").at(2),
        call(30, "d").under("m").at(3),
    ];
    let mut history = history(&calls, &["a|bc|d|a"]);
    history.key_lifetime.later_keys = 2;
    history
}

#[test]
fn a_key_appends_once_within_its_lifetime() {
    let mut clean = outlived_key();
    assert_eq!(judge(&clean).unwrap().keys_appended_again, 1);
    breaks(&clean, Once, |it| it.key_lifetime.later_keys = 3);
    clean.key_lifetime = KeyLifetime::default();
    clean.streams[0].entries[4].time_ns = Some(1 + DAY_NS);
    breaks(&clean, Once, |it| {
        it.streams[0].entries[4].time_ns = Some(DAY_NS);
    });
    let unread = history(&[call(0, "a").under("k").at(1), call(10, "b").at(2)], &[]);
    breaks(&unread, Once, |it| it.calls[1].key = Some("k".into()));
}

#[test]
fn only_a_call_after_the_lifetime_lets_a_key_append_again() {
    let mut clean = outlived_key();
    breaks(&clean, Once, |it| it.calls[0].ended = Some(Moment(29)));
    clean.calls[0].ended = Some(Moment(5));
    clean.calls.push(call(40, "a").under("k"));
    breaks(&clean, Once, |it| it.calls[4].answer = REFUSED);
    breaks(&clean, Once, |it| it.calls[4] = call(2000, "a").under("k"));
}

#[test]
fn before_version_4_a_late_copy_of_an_unknown_call_may_append_again() {
    let mut clean = outlived_key();
    clean.calls[0].ended = Some(Moment(5));
    clean.last_decree_before_version_4 = 4;
    breaks(&clean, Once, |it| it.last_decree_before_version_4 = 3);
    breaks(&clean, Once, |it| it.calls[0].answer = Answer::Appended);
}

#[test]
fn a_restore_loses_what_follows_its_backup_and_before_version_4_the_keys() {
    let calls = [
        call(0, "a").under("k").at(1),
        call(10, "b").at(2),
        call(20, "a").under("k").at(2),
    ];
    let mut clean = history(&calls, &["a|a"]);
    clean.restores.push(Restore { last_decree: 1 });
    clean.last_decree_before_version_4 = 1;
    clean.calls[2].cluster = 1;
    clean.streams[0].cluster = 1;
    breaks(&clean, Once, |it| it.last_decree_before_version_4 = 0);
    let restored = |decrees| Stream {
        cluster: 1,
        ..stream(decrees)
    };
    breaks(&clean, Acknowledged, |it| it.streams[0] = restored("|a"));
    breaks(&clean, Acknowledged, |it| it.restores[0].last_decree = 2);
    breaks(&clean, NoInvention, |it| it.streams[0] = restored("a|a|b"));
}

#[test]
fn the_judge_imports_nothing_of_the_engine_or_the_simulator() {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/src/judge");
    let mut files = Vec::from_iter(std::fs::read_dir(directory).unwrap());
    while let Some(file) = files.pop() {
        let path = file.unwrap().path();
        if path.ends_with("tests") {
            continue;
        }
        if path.is_dir() {
            files.extend(std::fs::read_dir(path).unwrap());
            continue;
        }
        let source = std::fs::read_to_string(&path)
            .unwrap()
            .replace("crate::judge::", "");
        let parent = if path.ends_with("judge/mod.rs") {
            "super::"
        } else {
            "super::super"
        };
        for way_out in ["twostep_", "crate::", "#[path", "include!", parent] {
            assert!(!source.contains(way_out), "{path:?} has {way_out}");
        }
    }
}
