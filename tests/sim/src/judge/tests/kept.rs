//! Histories of retention, each at the edge of a promise and one step beyond it.

use std::time::Duration;

use crate::judge::Guarantee::{self, Kept, TrueVerdict};
use crate::judge::Place;
use crate::judge::kept::*;

const SECOND_NS: u64 = 1_000_000_000;
const TINY: OwnLimits = OwnLimits {
    order_bytes: 1,
    order_age_s: 1,
    clock_ns: u64::MAX,
};

/// Decree n has the time of n seconds.
#[derive(Clone, Default)]
struct Story(Vec<Decided>);

impl Story {
    fn under(retention: Limit) -> Story {
        Story::default().then(set(1, retention))
    }

    fn with(mut self, count: usize, decided: &Decided) -> Story {
        for _ in 0..count {
            let time_ns = (self.0.len() as u64 + 1) * SECOND_NS;
            self.0.push(Decided {
                time_ns,
                ..decided.clone()
            });
        }
        self
    }

    /// Each of these decrees counts 1,000 bytes.
    fn appends(self, count: usize) -> Story {
        self.with(
            count,
            &Decided {
                operations: vec![500, 18],
                ..Decided::default()
            },
        )
    }

    fn idles(self, count: usize) -> Story {
        self.with(count, &Decided::default())
    }

    fn then(&self, request: Request) -> Story {
        self.clone().with(
            1,
            &Decided {
                requests: vec![request],
                ..Decided::default()
            },
        )
    }

    fn ledger(&self) -> Result<Ledger, Guarantee> {
        let mut ledger = Ledger::default();
        let added = self.0.iter().try_for_each(|one| ledger.add(one));
        added.map(|()| ledger).map_err(|breach| breach.guarantee)
    }

    fn verdict(&self, request: Request) -> Option<Guarantee> {
        self.then(request).ledger().err()
    }

    #[track_caller]
    fn keeps_from(&self, first: u64, limits: OwnLimits) {
        let verdicts = [first - 1, first].map(|newest| {
            let deletion = Deletion {
                node: 0,
                newest,
                executed: self.0.len() as u64,
                limits,
            };
            let judged = self.ledger().unwrap().judge_deletion(deletion);
            judged.err().map(|breach| breach.guarantee)
        });
        assert_eq!(verdicts, [None, Some(Kept)]);
    }
}

fn setting(retention: Limit) -> Setting {
    Setting {
        retention,
        consumer_hold: 3000,
    }
}

fn set(number: u64, retention: Limit) -> Request {
    Request::Set {
        setting: setting(retention),
        number,
        is_signed: true,
        is_done: true,
    }
}

fn consumer_of(client: &str) -> ConsumerName {
    ConsumerName {
        name: "index".to_owned(),
        client: client.to_owned(),
    }
}

fn commit(decree: u64, answer: CommitAnswer) -> Request {
    Request::Commit {
        consumer: consumer_of("a"),
        place: Place::end_of(decree),
        digest: None,
        answer,
    }
}

#[test]
fn a_size_counts_only_operations_and_no_option_shortens_it() {
    Story::under(Limit::Bytes(3000))
        .appends(9)
        .idles(50)
        .keeps_from(7, TINY);
    Story::under(Limit::Bytes(3001))
        .appends(9)
        .keeps_from(6, TINY);
    Story::under(Limit::Forever).appends(9).keeps_from(1, TINY);
}

#[test]
fn an_age_follows_the_agreed_time_and_spares_the_cursor_of_an_idle_consumer() {
    let story = Story::under(Limit::Age(Duration::from_secs(4))).appends(9);
    story.keeps_from(6, TINY);
    story.idles(50).keeps_from(10, TINY);
}

#[test]
fn without_a_setting_each_node_keeps_what_its_options_say() {
    let story = Story::default().appends(10).idles(50);
    let by_size = OwnLimits {
        order_bytes: 3000,
        ..OwnLimits::default()
    };
    story.keeps_from(1, OwnLimits::default());
    story.keeps_from(8, by_size);
    story.keeps_from(
        6,
        OwnLimits {
            order_bytes: 0,
            order_age_s: 60,
            clock_ns: 65 * SECOND_NS,
        },
    );
    let old = Decided {
        ordered_bytes: Some(1500),
        ..Decided::default()
    };
    Story::default().with(10, &old).keeps_from(9, by_size);
}

#[test]
fn answers_do_not_know_of_deletions_from_before_version_4() {
    let old = Decided {
        ordered_bytes: Some(1000),
        ..Decided::default()
    };
    let limit = Limit::Bytes(3000);
    let shown = Request::Show {
        setting: Some(setting(limit)),
        expired: 0,
    };
    let verdict_after = |story: &Story, newest| {
        let mut ledger = story.ledger().unwrap();
        let deletion = Deletion {
            node: 0,
            newest,
            executed: story.0.len() as u64,
            limits: TINY,
        };
        ledger.judge_deletion(deletion).unwrap();
        let next = story.then(shown.clone()).0.pop().unwrap();
        ledger.add(&next).err().map(|breach| breach.guarantee)
    };
    let story = Story::default().with(10, &old).then(set(1, limit));
    assert_eq!(verdict_after(&story, 6), None);
    assert_eq!(verdict_after(&story.appends(9), 12), Some(Kept));
}

#[test]
fn only_admins_shorten_and_lengthening_brings_nothing_back() {
    let (story, short) = (Story::under(Limit::Forever).appends(9), Limit::Bytes(1000));
    let forged = |is_done| Request::Set {
        setting: setting(short),
        number: 2,
        is_signed: false,
        is_done,
    };
    story.then(forged(false)).keeps_from(1, TINY);
    for wrong in [forged(true), set(1, short), set(2, Limit::Bytes(0))] {
        assert_eq!(story.verdict(wrong), Some(Kept));
    }
    story
        .then(set(2, short))
        .then(set(3, Limit::Forever))
        .appends(9)
        // After a shorter retention, the last expired decree may go, too.
        .keeps_from(10, TINY);
}

#[test]
fn a_consumer_holds_until_it_is_overrun_deleted_or_revoked() {
    let story = Story::under(Limit::Bytes(1000))
        .appends(2)
        .then(commit(3, CommitAnswer::Done))
        .appends(3);
    let delete = |is_allowed| Request::Delete {
        consumer: consumer_of("a"),
        is_allowed,
        has_grace: false,
        existed: Some(true),
    };
    story.keeps_from(3, TINY);
    assert_eq!(story.verdict(delete(false)), Some(TrueVerdict));
    story.then(delete(true)).keeps_from(6, TINY);
    story
        .then(Request::Revoke {
            client: "a".to_owned(),
            has_grace: false,
        })
        .keeps_from(6, TINY);
    story.appends(1).keeps_from(7, TINY);
}

#[test]
fn a_deleted_consumer_holds_until_its_grace_ends() {
    let deleted = Story::under(Limit::Bytes(1000))
        .appends(2)
        .then(commit(3, CommitAnswer::Done))
        .then(Request::Delete {
            consumer: consumer_of("a"),
            is_allowed: true,
            has_grace: true,
            existed: Some(true),
        })
        .appends(3);
    deleted.keeps_from(3, TINY);
    let release = |is_allowed, existed| Request::Release {
        consumer: consumer_of("a"),
        is_allowed,
        existed,
    };
    deleted.then(release(false, None)).keeps_from(3, TINY);
    deleted.then(release(true, Some(true))).keeps_from(7, TINY);
    for wrong in [release(false, Some(true)), release(true, Some(false))] {
        assert_eq!(deleted.verdict(wrong), Some(TrueVerdict));
    }
    // A later place under that name does not take the backlog away.
    let later = deleted.then(commit(8, CommitAnswer::Done));
    later.keeps_from(3, TINY);
    for (days, first) in [(6, 3), (8, 7)] {
        let mut story = deleted.clone();
        story.0.push(Decided {
            time_ns: days * 86_400 * SECOND_NS,
            ..Decided::default()
        });
        story.keeps_from(first, TINY);
    }
}

#[test]
fn answers_to_commits_are_true() {
    use CommitAnswer::{Behind, Beyond, Done, Gone};
    let story = Story::under(Limit::Bytes(3000)).appends(9);
    assert_eq!(story.verdict(commit(7, Gone)), Some(Kept));
    assert_eq!(story.verdict(commit(6, Gone)), None);
    assert_eq!(
        story.then(commit(6, Gone)).verdict(commit(6, Done)),
        Some(Kept)
    );
    assert_eq!(story.verdict(commit(11, Beyond)), None);
    assert_eq!(story.verdict(commit(10, Beyond)), Some(TrueVerdict));
    assert_eq!(story.verdict(commit(11, Done)), Some(TrueVerdict));
    let (story, last) = (story.then(commit(6, Done)), Place::end_of(6));
    story.keeps_from(6, TINY);
    assert_eq!(story.verdict(commit(5, Behind { last })), None);
    assert_eq!(story.verdict(commit(6, Behind { last })), Some(TrueVerdict));
    assert_eq!(story.verdict(commit(5, Done)), Some(TrueVerdict));
}

#[test]
fn lists_are_true() {
    let (mut story, mut list) = (Story::under(Limit::Forever).appends(9), Vec::new());
    for client in ["a", "b"] {
        let (consumer, place, digest) = (consumer_of(client), Place::end_of(4), client.to_owned());
        story = story.then(Request::Commit {
            consumer: consumer.clone(),
            place,
            digest: Some(digest.clone()),
            answer: CommitAnswer::Done,
        });
        let report = Some(Report { place, digest });
        list.push(Listed {
            consumer,
            place,
            report,
            lag_decrees: 6,
            is_overrun: false,
            is_diverged: client == "b",
        });
    }
    let verdict = |falsify: fn(&mut Vec<Listed>)| {
        let mut list = list.clone();
        falsify(&mut list);
        story.verdict(Request::List(list))
    };
    assert_eq!(verdict(|_| {}), None);
    assert_eq!(verdict(|list| list[0].is_overrun = true), Some(Kept));
    assert_eq!(verdict(|list| list.truncate(1)), Some(TrueVerdict));
    assert_eq!(verdict(|list| list[0].place.index = 0), Some(TrueVerdict));
    assert_eq!(verdict(|list| list[0].lag_decrees = 0), Some(TrueVerdict));
    assert_eq!(
        verdict(|list| list[1].is_diverged = false),
        Some(TrueVerdict)
    );
}
