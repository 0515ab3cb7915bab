//! Falsified histories of named producers.

use super::*;
use crate::judge::Guarantee::{Fenced, Prefix, TrueVerdict};
use crate::judge::NameAnswer::{Absent, Deleted, Unknown};
use crate::judge::NameRequest::{Delete, Open, Show};

impl Call {
    fn by(self, generation: &str, sequence: u64) -> Call {
        let sequenced = Some(Sequenced {
            generation: generation.into(),
            sequence,
            ..Sequenced::default()
        });
        Call { sequenced, ..self }
    }

    fn told(mut self, verdict: Verdict, next: u64) -> Call {
        let head = self.sequenced.as_mut().unwrap();
        (head.verdict, head.next) = (Some(verdict), Some(next));
        if self.receipts.is_empty() {
            self.got(REFUSED)
        } else {
            self
        }
    }
}

fn held(generation: &str, next: u64) -> NameAnswer {
    NameAnswer::Held {
        generation: generation.into(),
        next,
        last: None,
    }
}

fn asked(began: u64, request: NameRequest, answer: NameAnswer) -> NameCall {
    NameCall {
        name: format!("{request:?} at {began}"),
        request,
        began: Moment(began),
        ended: Some(Moment(began + 5)),
        answer,
        ..NameCall::default()
    }
}

fn current(decrees: &str) -> Stream {
    Stream {
        current_at: Some(Moment(1000)),
        ..stream(decrees)
    }
}

/// The generation G is opened at 10, before `name_calls`.
fn named(name_calls: &[NameCall], calls: &[Call], decrees: &str) -> History {
    History {
        name_calls: [&[asked(10, Open, held("G", 0))], name_calls].concat(),
        streams: vec![current(decrees)],
        ..history(calls, &[])
    }
}

#[test]
fn a_holder_leaves_a_prefix_and_one_writer_wins_each_sequence() {
    let calls = [("a", 0), ("a", 0), ("b", 1), ("x", 1), ("cd", 2)]
        .map(|(letters, sequence)| call(20, letters).by("G", sequence));
    let clean = named(&[], &calls, "a|x|cd");
    for wrong in ["b", "b|a", "a|cd", "a|a", "a|b|x", "a|b|cd|a"] {
        breaks(&clean, Prefix, |it| it.streams[0] = current(wrong));
    }
    breaks(&clean, WholeBatches, |it| {
        it.streams[0] = current("a|b|c|d");
    });
}

#[test]
fn a_successor_continues_at_its_next_with_other_batches() {
    let calls = [
        call(20, "a").by("G", 0),
        call(20, "bc").by("G", 1),
        call(40, "b").by("H", 1),
    ];
    let clean = named(&[asked(30, Open, held("H", 1))], &calls, "a|b");
    breaks(&clean, Prefix, |it| it.name_calls[1].answer = held("H", 0));
    breaks(&clean, Prefix, |it| it.streams[0] = current("b"));
    breaks(&clean, TrueVerdict, |it| it.streams[0] = current("a|bc"));
}

#[test]
fn a_zombie_appends_nothing() {
    for fence in [asked(30, Open, held("H", 0)), asked(30, Delete, Deleted)] {
        let calls = [
            call(20, "a").by("G", 0),
            call(40, "b").by("G", 0),
            call(40, "x"),
        ];
        let clean = named(&[fence], &calls, "x");
        for wrong in ["b|x", "x|a"] {
            breaks(&clean, Fenced, |it| it.streams[0] = current(wrong));
        }
    }
}

#[test]
fn a_deleted_name_begins_at_zero_with_a_new_generation() {
    let changes = [asked(30, Delete, Deleted), asked(40, Open, held("H", 0))];
    let clean = named(&changes, &[call(20, "a").by("G", 0)], "a");
    breaks(&clean, Fenced, |it| it.name_calls[2].answer = held("G", 0));
    breaks(&clean, TrueVerdict, |it| {
        it.name_calls[2].answer = held("H", 1);
    });
    for wrong in [Absent, NameAnswer::Never] {
        breaks(&clean, TrueVerdict, |it| it.name_calls[1].answer = wrong);
    }
}

#[test]
fn a_late_open_or_delete_does_nothing() {
    for (request, shown) in [(Open, held("H", 0)), (Delete, Absent)] {
        let fenced = call(20, "a").by("G", 0).told(Verdict::Fenced, 0);
        for clean in [
            named(&[asked(6, request, Unknown)], &[fenced], ""),
            named(
                &[asked(6, request, Unknown), asked(20, Show, shown)],
                &[],
                "",
            ),
        ] {
            breaks(&clean, TrueVerdict, |it| {
                it.name_calls[1].ended = Some(Moment(9));
            });
        }
    }
}

#[test]
fn verdicts_and_places_are_true() {
    use Verdict::{Gap, New, Repeat, Reused, Taken};
    let later = |letters, sequence| call(30, letters).by("G", sequence);
    let calls = [
        call(20, "ab").by("G", 0).at(1).told(New, 2),
        later("ab", 0).at(1).told(Repeat, 2),
        later("x", 0).told(Reused, 2),
        later("x", 1).told(Taken, 2),
        later("x", 3).told(Gap, 2),
    ];
    let clean = named(&[asked(30, Show, held("G", 2))], &calls, "ab|");
    for wrong in [
        later("ab", 0).at(1).told(New, 2),
        later("ab", 0).at(1).told(Repeat, 3),
        later("b", 0).told(Taken, 2),
        later("ab", 0).told(Reused, 2),
        later("x", 1).told(Reused, 2),
        later("x", 2).told(Gap, 2),
        later("x", 2).told(Gap, 0),
        later("x", 2).told(Verdict::Fenced, 0),
    ] {
        breaks(&clean, TrueVerdict, |it| it.calls.push(wrong));
    }
    breaks(&clean, Acknowledged, |it| {
        it.calls[1].receipts[0].decree = 2;
    });
    breaks(&clean, Never, |it| it.streams[0] = current("ab|x"));
    let misplaced = NameAnswer::Held {
        generation: "G".into(),
        next: 2,
        last: Some(Place::start_of(1)),
    };
    for wrong in [held("G", 0), held("H", 2), Absent, misplaced] {
        breaks(&clean, TrueVerdict, |it| it.name_calls[1].answer = wrong);
    }
}

#[test]
fn a_restore_fences_all_holders_and_keeps_next() {
    let calls = [
        call(20, "a").by("G", 0).at(1),
        call(30, "b").by("G", 1).at(2),
        Call {
            cluster: 1,
            ..call(60, "c").by("G", 1)
        },
    ];
    let mut clean = named(
        &[NameCall {
            cluster: 1,
            ..asked(50, Show, held("H", 1))
        }],
        &calls,
        "a|b",
    );
    clean.restores.push(Restore { last_decree: 1 });
    clean.streams.push(Stream {
        cluster: 1,
        ..current("a")
    });
    breaks(&clean, Fenced, |it| {
        it.streams[1] = Stream {
            cluster: 1,
            ..current("a|c")
        }
    });
    breaks(&clean, Fenced, |it| it.name_calls[1].answer = held("G", 1));
    for wrong in [held("H", 0), held("H", 2), Absent] {
        breaks(&clean, TrueVerdict, |it| it.name_calls[1].answer = wrong);
    }
}

#[test]
fn an_open_returns_the_mark_of_the_last_append() {
    let marked = |began, letter, sequence, mark: &str| {
        let mut call = call(began, letter).by("G", sequence).at(sequence + 1);
        call.sequenced.as_mut().unwrap().mark = mark.into();
        call
    };
    for last in ["second", ""] {
        let calls = [marked(20, "a", 0, "first"), marked(30, "b", 1, last)];
        let mut clean = named(&[asked(40, Open, held("H", 2))], &calls, "a|b");
        clean.name_calls[0].mark = Some(Vec::new());
        clean.name_calls[1].mark = Some(last.into());
        for open in [0, 1] {
            breaks(&clean, TrueVerdict, |it| {
                it.name_calls[open].mark = Some("first".into());
            });
        }
    }
}
