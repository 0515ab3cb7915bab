//! What expires when, and what consumers hold.

use super::consumers::{COMMITS_MAX, NAMES_MAX};
use super::setting::RetentionChange;
use super::wire::{RetentionAnswer, RetentionRefusal, RetentionRequest};
use super::*;
use crate::clients::{Admins, ClientDirectory};
use crate::configuration::testing::{cluster, identity};
use crate::configuration::{Admission, Limits};
use crate::execution::members::roster::Roster;
use crate::execution::producers::wire::Place;
use crate::execution::state_machine::Context;
use crate::quorum::FaultModel;
use crate::types::{Seq, SessionId};

const SECOND: u64 = 1_000_000_000;
const DAY: u64 = 86_400 * SECOND;
const WEEK: Retention = RetentionSetting::USUAL.retention;
/// Both must sign.
const ADMINS: [u8; 2] = [50, 51];

struct Order {
    epoch: Configuration,
    table: RetentionTable,
    decree: u64,
    time: u64,
}

impl Order {
    fn keeping(retention: Retention, consumer_hold: u64) -> Order {
        let admins = Admins {
            identities: ADMINS.map(|seed| identity(seed).public()).to_vec(),
            needed: 2,
        };
        let epoch = cluster(FaultModel::Lean, 1, Admission::Signed, Limits::default());
        let epoch = epoch
            .with_clients(ClientDirectory::new([]), admins)
            .unwrap();
        let mut table = RetentionTable::new(&epoch);
        table.head.setting = Some(RetentionSetting {
            retention,
            consumer_hold,
        });
        Order {
            epoch,
            table,
            decree: 0,
            time: 1000 * DAY,
        }
    }

    fn append(&mut self, decrees: u64, counted: u64) {
        for _ in 0..decrees {
            self.decree += 1;
            self.time += 1;
            let weight = Weight {
                counted,
                wasted: 1 << 10,
                ..Weight::default()
            };
            self.table
                .on_decree(Decree(self.decree), Timestamp(self.time), weight);
        }
    }

    /// Orders the empty decrees that the table asks for.
    fn idle(&mut self, time: u64) {
        let until = self.time + time;
        while let Some(at) = self.table.wake_at().filter(|at| at.0 <= until) {
            self.time = self.time.max(at.0);
            self.append(1, 0);
        }
        self.time = self.time.max(until);
    }

    fn send(&mut self, client: ClientId, request: RetentionRequest) -> RetentionAnswer {
        let context = Context {
            decree: Decree(self.decree + 1),
            time: Timestamp(self.time),
            client,
            session: SessionId::NONE,
            seq: Seq(1),
            reply_bytes_max: 1 << 16,
            release: 0,
        };
        self.table.execute(
            &context,
            &self.epoch,
            Roster::without_members(self.epoch.clients()),
            request,
        )
    }

    fn report(
        &mut self,
        client: u8,
        name: &str,
        decree: u64,
        digest: Option<&str>,
    ) -> RetentionAnswer {
        let request = RetentionRequest::Commit {
            name: name.to_owned(),
            place: Place { decree, index: 0 },
            digest: digest.map(str::to_owned),
        };
        self.send(ClientId([client; 16]), request)
    }

    fn commit(&mut self, name: &str, decree: u64) -> RetentionAnswer {
        self.report(1, name, decree, None)
    }

    fn expired(&self) -> u64 {
        self.table.state().expired
    }

    fn consumers(&self) -> Vec<ConsumerState> {
        self.table.consumers_after(&ConsumerId::default()).collect()
    }
}

fn refused(why: RetentionRefusal) -> RetentionAnswer {
    RetentionAnswer::Refused(why)
}

#[test]
fn a_size_keeps_that_much_and_at_most_a_sixteenth_more_in_few_marks() {
    let mut order = Order::keeping(Retention::Bytes(16_000_000), 0);
    order.append(16_000, 1000);
    order.append(1000, 0);
    assert_eq!(
        order.expired(),
        0,
        "decrees without operations push nothing out"
    );
    for _ in 0..20_000 {
        order.append(1, 1000);
        assert!((16_000_000..=17_001_000).contains(&order.table.state().kept_bytes));
        assert!(order.table.head.marks.kept.len() < 400);
    }
}

#[test]
fn an_idle_order_ages_and_then_asks_for_no_more_decrees() {
    let mut order = Order::keeping(WEEK, 0);
    order.append(100, 1000);
    order.idle(7 * DAY - SECOND);
    assert_eq!(order.expired(), 0);
    order.idle(DAY / 4);
    assert_eq!((order.expired(), order.table.wake_at()), (100, None));
}

#[test]
fn a_long_run_of_waste_after_the_newest_operation_expires_too() {
    let mut order = Order::keeping(WEEK, 0);
    order.append(1, 1000);
    order.append(20_000, 0);
    order.idle(8 * DAY);
    assert_eq!(
        (order.expired(), order.table.state().newest_operation),
        (1 + 2 * 8192, 1)
    );
}

#[test]
fn clocks_that_run_ahead_and_are_set_back_cost_nothing_and_stop_no_expiry() {
    let mut order = Order::keeping(WEEK, 0);
    order.append(1, 1000);
    order.idle(3 * DAY);
    order.time += 400 * DAY;
    order.append(1, 1000);
    let ahead = order.decree;
    order.time -= 400 * DAY;
    order.table.set_time_back(Timestamp(order.time));
    for (days, expired) in [(3, 0), (2, 1), (1, 1), (2, ahead)] {
        order.idle(days * DAY);
        assert_eq!(order.expired(), expired);
    }
}

#[test]
fn the_restore_of_an_old_backup_keeps_its_operations_and_consumers() {
    let mut order = Order::keeping(WEEK, 0);
    order.append(10, 1000);
    order.report(1, "ledger", 4, Some("a"));
    let before = (order.table.state(), order.consumers());
    let mut backup = RetentionTable::default();
    for frame in order.table.image() {
        let mut bytes = Vec::new();
        frame.write(&mut bytes).unwrap();
        backup
            .feed(bytes.strip_prefix(&FRAME_PREFIX).unwrap())
            .unwrap();
    }
    order.table = RetentionTable::new(&order.epoch);
    order.table.inherit_all(backup);
    // The first decree of the new cluster may have no time.
    for time in [0, 1030 * DAY] {
        order.time = time;
        order.append(1, 0);
    }
    order.idle(6 * DAY);
    assert_eq!((order.table.state(), order.consumers()), before);
}

#[test]
fn a_consumer_holds_up_to_the_hold_and_is_then_overrun_alone() {
    let mut order = Order::keeping(Retention::Bytes(5000), 10_000);
    order.append(5, 1000);
    order.commit("dead", 2);
    order.commit("slow", 5);
    order.append(12, 1000);
    assert_eq!(
        (order.expired(), order.consumers()[0].held_bytes),
        (2, 10_000)
    );
    order.append(1, 1000);
    assert_eq!(order.expired(), 5);
    let lags = order
        .consumers()
        .into_iter()
        .map(|one| (one.lag_decrees, one.is_overrun));
    assert_eq!(Vec::from_iter(lags), [(16, true), (13, false)]);
    assert_eq!(
        order.commit("dead", 4),
        refused(RetentionRefusal::Gone { expired: 5 })
    );
    assert_eq!(
        order.commit("slow", 19),
        refused(RetentionRefusal::Beyond { newest: 18 })
    );
    let last = Place {
        decree: 5,
        index: 0,
    };
    assert_eq!(
        order.commit("slow", 4),
        refused(RetentionRefusal::Behind { last })
    );
    let slow = order.consumers().remove(1).id;
    let delete = RetentionRequest::Delete(slow.clone());
    assert_eq!(
        order.send(ClientId([2; 16]), delete.clone()),
        refused(RetentionRefusal::Forbidden)
    );
    order.send(identity(ADMINS[0]).public().client_id(), delete);
    order.append(1, 0);
    assert_eq!(order.expired(), 5, "one of two admins leaves a grace");
    order.send(ClientId([1; 16]), RetentionRequest::Release(slow));
    order.append(1, 0);
    assert_eq!(order.expired(), 13);
}

#[test]
fn the_minority_of_replicas_has_diverged_until_it_agrees_again() {
    let mut order = Order::keeping(WEEK, 0);
    order.append(9, 1000);
    for (client, decree, digest, diverged) in [
        (1, 3, "a", &[false][..]),
        (1, 6, "b", &[false]),
        (2, 3, "x", &[true, true]),
        (3, 3, "a", &[false, true, false]),
        (2, 6, "b", &[false, false, false]),
    ] {
        order.report(client, "ledger", decree, Some(digest));
        assert_eq!(
            Vec::from_iter(order.consumers().iter().map(|one| one.is_diverged)),
            diverged
        );
    }
    order.report(1, "ledger", 7, Some("c"));
    order.report(2, "ledger", 7, Some("x"));
    order
        .table
        .drop_revoked(|client| client != ClientId([1; 16]), None);
    assert!(!order.consumers()[0].is_diverged, "no peer is left");
}

#[test]
fn names_and_commits_are_bounded_for_each_client() {
    let mut order = Order::keeping(WEEK, 0);
    for name in (0..NAMES_MAX).cycle().take(COMMITS_MAX as usize) {
        assert_eq!(order.commit(&name.to_string(), 0), RetentionAnswer::Done);
    }
    assert_eq!(order.commit("0", 0), refused(RetentionRefusal::TooOften));
    assert_eq!(order.report(2, "other", 0, None), RetentionAnswer::Done);
    order.time += SECOND;
    assert_eq!(
        order.commit("more", 0),
        refused(RetentionRefusal::TooManyNames)
    );
    assert_eq!(order.commit("", 0), refused(RetentionRefusal::Malformed));
}

#[test]
fn only_enough_admins_shorten_the_retention_and_the_preview_is_true() {
    let mut order = Order::keeping(Retention::Forever, 0);
    order.append(20, 1000);
    let admin = identity(ADMINS[0]).public().client_id();
    let scope = order.epoch.shared_scope();
    let setting = |bytes| RetentionSetting {
        retention: Retention::Bytes(bytes),
        consumer_hold: 0,
    };
    let set = |number, bytes, signers: [u8; 2]| {
        let change = RetentionChange {
            number,
            setting: setting(bytes),
        };
        let signatures = signers
            .map(|seed| change.sign(&scope, &identity(seed)))
            .to_vec();
        RetentionRequest::Set { change, signatures }
    };
    for (sender, request, why) in [
        (
            ClientId([1; 16]),
            set(1, 1, ADMINS),
            RetentionRefusal::Forbidden,
        ),
        (
            admin,
            set(1, 1, [50, 50]),
            RetentionRefusal::TooFewSignatures,
        ),
        (
            admin,
            set(1, 1, [50, 60]),
            RetentionRefusal::TooFewSignatures,
        ),
        (
            admin,
            set(2, 1, ADMINS),
            RetentionRefusal::Number { next: 1 },
        ),
        (admin, set(1, 0, ADMINS), RetentionRefusal::Malformed),
    ] {
        assert_eq!(order.send(sender, request), refused(why));
    }
    let preview = order.send(admin, RetentionRequest::Preview(setting(5000)));
    order.append(1, 0);
    assert_eq!(order.expired(), 0);
    assert_eq!(
        order.send(admin, set(1, 5000, ADMINS)),
        RetentionAnswer::Done
    );
    order.append(1, 0);
    assert_eq!(order.expired(), 15);
    assert_eq!(
        preview,
        RetentionAnswer::State(RetentionState {
            changes: 0,
            ..order.table.state()
        })
    );
}

#[test]
fn a_retention_reads_back_and_a_doubtful_one_is_refused() {
    for text in ["forever", "7d", "36h", "90s", "500GiB", "20MB", "1001B"] {
        assert_eq!(text.parse::<Retention>().unwrap().to_string(), text);
    }
    for text in [
        "",
        "0",
        "0d",
        "0GiB",
        "7",
        "-1d",
        "7x",
        "500G",
        "6M",
        "1.5s",
        "99999999999TiB",
    ] {
        assert!(text.parse::<Retention>().is_err(), "{text}");
    }
}

/// Journals and snapshots hold these bytes.
#[test]
fn requests_keep_their_pinned_bytes() {
    let name = "a".to_owned();
    let change = RetentionChange {
        number: 1,
        setting: RetentionSetting::USUAL,
    };
    let place = Place {
        decree: 2,
        index: 3,
    };
    for (request, pinned) in [
        (
            RetentionRequest::Set {
                change,
                signatures: Vec::new(),
            },
            "72 00 01 0180f524 8080808010 00",
        ),
        (
            RetentionRequest::Commit {
                name: name.clone(),
                place,
                digest: None,
            },
            "72 01 0161 0203 00",
        ),
        (
            RetentionRequest::Delete(ConsumerId {
                name,
                client: [0; 16],
            }),
            "72 02 0161 00000000000000000000000000000000",
        ),
        (RetentionRequest::Show, "72 03"),
        (
            RetentionRequest::Preview(change.setting),
            "72 04 0180f524 8080808010",
        ),
    ] {
        assert_eq!(hex::encode(request.to_bytes()), pinned.replace(' ', ""));
    }
}

#[test]
fn an_outage_does_not_age_the_decrees_from_before_version_4() {
    let mut order = Order::keeping(WEEK, 0);
    let setting = order.table.head.setting.take();
    order.table.head.unmarked = 100;
    order.decree = 100;
    order.append(1, 0);
    order.table.head.setting = setting;
    let since = |order: &Order| order.table.unmarked_share().unwrap().since.unwrap();
    assert_eq!(since(&order).as_secs(), 993 * 86_400);
    order.time += 30 * DAY;
    order.append(1, 100);
    assert_eq!(since(&order).as_secs(), 993 * 86_400);
}
