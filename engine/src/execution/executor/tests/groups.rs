//! The lease of gateways, and their groups.

use super::quotas::scene::{ADMINS, Learner, OTHER, WRITER, client_id};
use super::*;
use crate::execution::producers::wire::Place;
use crate::execution::retention::groups::wire::{
    Action, Gateway, GroupAnswer, GroupRefusal, GroupRequest, Position, Ticket,
};
use crate::execution::retention::setting::Retention;
use crate::execution::retention::wire::{
    ConsumerId, RetentionAnswer, RetentionRefusal, RetentionRequest,
};

const HOUR_S: u64 = 3600;

fn gateway(address: &str, started: u64) -> Gateway {
    let address = address.to_owned();
    Gateway { address, started }
}

fn commit_at(decree: u64, offset: i64) -> Action {
    let position = Position {
        offset,
        metadata: String::new(),
        protocol_type: String::new(),
    };
    Action::Commit(Some(Place { decree, index: 0 }), position)
}

fn change_of(name: &str, (term, counter): (u64, u64), action: Action) -> GroupRequest {
    GroupRequest::Change {
        ticket: Ticket { term, counter },
        name: name.to_owned(),
        action,
    }
}

impl Learner {
    fn for_group(&mut self, seed: u8, request: &GroupRequest) -> GroupAnswer {
        GroupAnswer::parse(
            &self
                .call(seed, RequestKind::Admin, &request.to_bytes())
                .unwrap(),
        )
        .unwrap()
    }

    /// The term, the holder and all gateways.
    fn renew(&mut self, address: &str, started: u64) -> String {
        match self.for_group(WRITER, &GroupRequest::Renew(gateway(address, started))) {
            GroupAnswer::Lease(it) => {
                format!("{} {} of {}", it.term, it.holder, it.gateways.concat())
            }
            other => format!("{other:?}"),
        }
    }

    fn change_group(
        &mut self,
        name: &str,
        ticket: (u64, u64),
        action: Action,
    ) -> Result<bool, GroupRefusal> {
        match self.for_group(WRITER, &change_of(name, ticket, action)) {
            GroupAnswer::Done { existed } => Ok(existed),
            GroupAnswer::Refused(refusal) => Err(refusal),
            other => panic!("{other:?}"),
        }
    }

    fn offset_of(&mut self, seed: u8, name: &str) -> Option<i64> {
        let name = name.to_owned();
        match self.for_group(seed, &GroupRequest::Show { name }) {
            GroupAnswer::Position(position) => position.map(|it| it.offset),
            other => panic!("{other:?}"),
        }
    }

    fn for_consumer(&mut self, seed: u8, request: &RetentionRequest) -> RetentionAnswer {
        let answer = self.call(seed, RequestKind::Admin, &request.to_bytes());
        RetentionAnswer::parse(&answer.unwrap()).unwrap()
    }

    /// Orders the empty decrees that the learner asks for.
    fn idle_for(&mut self, seconds: u64) {
        let until = self.seconds + seconds;
        let wanted = |it: &Learner| it.executor.wake_at().map(|at| at.0.div_ceil(1_000_000_000));
        while let Some(at) = wanted(self).filter(|at| *at <= until) {
            self.seconds = at;
            let time = Timestamp(at * 1_000_000_000);
            let empty = Batch::noop_at(time, &self.configuration.scope());
            self.executor
                .execute(self.executor.executed().next(), &empty);
        }
        self.seconds = until;
    }
}

#[test]
fn the_lease_changes_hands_after_it_lapses_at_a_restart_and_when_its_holder_leaves() {
    let mut learner = Learner::new();
    assert_eq!(learner.renew("a", 1), "1 a of a");
    learner.seconds += 9;
    assert_eq!(learner.renew("b", 1), "1 a of ab");
    learner.seconds += 60;
    assert_eq!(learner.renew("a", 1), "1 a of a", "nobody has taken over");
    learner.seconds += 9;
    learner.change_group("g", (1, 1), Action::Fence).unwrap();
    learner.seconds += 9;
    assert_eq!(learner.renew("b", 1), "1 a of ab", "a request renews");
    learner.seconds += 2;
    assert_eq!(learner.renew("b", 1), "2 b of b");
    assert_eq!(learner.renew("b", 2), "3 b of b");
    assert_eq!(learner.renew("b", 1), "Refused(Replaced)");
    learner.for_group(WRITER, &GroupRequest::Leave(gateway("b", 1)));
    assert_eq!(
        learner.renew("a", 1),
        "3 b of ab",
        "another process has left"
    );
    learner.for_group(WRITER, &GroupRequest::Leave(gateway("b", 2)));
    let deposed = learner.change_group("g", (3, 1), Action::Fence);
    assert_eq!(deposed, Err(GroupRefusal::Deposed));
    assert_eq!(learner.reloaded().renew("a", 1), "4 a of a");
    let taken = (0..20).filter(|it| !learner.renew(&it.to_string(), 1).starts_with("Refused"));
    assert_eq!(taken.count(), 15);
}

#[test]
fn a_late_commit_moves_nothing_after_a_commit_a_fence_a_deletion_or_a_new_term() {
    let mut learner = Learner::new();
    learner.renew("a", 1);
    let outdated = Err(GroupRefusal::Outdated);
    assert_eq!(learner.change_group("g", (1, 2), Action::Fence), Ok(false));
    assert_eq!(
        learner.change_group("g", (1, 1), commit_at(1, 10)),
        outdated
    );
    assert_eq!(
        learner.change_group("g", (1, 4), commit_at(2, 20)),
        Ok(false)
    );
    assert_eq!(
        learner.change_group("g", (1, 3), commit_at(1, 10)),
        outdated
    );
    assert_eq!(learner.change_group("g", (1, 6), Action::Fence), Ok(true));
    let mut copy = learner.reloaded();
    assert_eq!(
        copy.executor.state_digest(),
        learner.executor.state_digest()
    );
    assert_eq!(copy.change_group("g", (1, 5), commit_at(1, 10)), outdated);
    assert_eq!(
        [WRITER, OTHER].map(|it| copy.offset_of(it, "g")),
        [Some(20), None]
    );
    assert_eq!(copy.change_group("g", (1, 8), Action::Delete), Ok(true));
    assert_eq!(copy.change_group("g", (1, 7), commit_at(1, 10)), outdated);
    copy.renew("a", 2);
    let deposed = copy.change_group("g", (1, 9), commit_at(1, 10));
    assert_eq!(deposed, Err(GroupRefusal::Deposed));
    assert_eq!(copy.change_group("g", (2, 1), commit_at(1, 5)), Ok(false));
}

#[test]
fn a_group_holds_the_retention_until_it_has_been_idle_for_a_week_of_uptime() {
    let mut learner = Learner::new();
    learner.set_retention(Retention::Bytes(100));
    learner.renew("a", 1);
    learner.append(WRITER, None).unwrap();
    let held = learner.executor.executed().0;
    learner
        .change_group("g", (1, 2), commit_at(held, 1))
        .unwrap();
    for _ in 0..5 {
        learner.append(WRITER, None).unwrap();
    }
    let expired = |it: &Learner| it.executor.stream().retention().state().expired;
    learner.seconds += 1000 * HOUR_S;
    learner.append(WRITER, None).unwrap();
    learner.idle_for(7 * 24 * HOUR_S - HOUR_S);
    let mut learner = learner.reloaded();
    assert!(learner.offset_of(WRITER, "g") == Some(1) && expired(&learner) <= held);
    learner.idle_for(2 * HOUR_S);
    assert!(expired(&learner) > held && learner.offset_of(WRITER, "g").is_none());
    let late = learner.change_group("g", (1, 1), commit_at(held, 0));
    assert_eq!(late, Err(GroupRefusal::Outdated));
}

#[test]
fn groups_and_other_consumers_share_the_list_but_neither_names_nor_limits() {
    let mut learner = Learner::new();
    learner.renew("a", 1);
    let commit = |name: &str| RetentionRequest::Commit {
        name: name.to_owned(),
        place: Place {
            decree: 1,
            index: 0,
        },
        digest: None,
    };
    let mut counter = 0;
    let mut create = |learner: &mut Learner, name: &str| {
        counter += 1;
        learner.seconds += 1;
        learner.change_group(name, (1, counter), commit_at(1, 0))
    };
    assert!((0..1024).all(|it| create(&mut learner, &it.to_string()).is_ok()));
    assert_eq!(
        create(&mut learner, "more"),
        Err(GroupRefusal::TooManyGroups)
    );
    assert_eq!(
        learner.for_consumer(WRITER, &commit("plain")),
        RetentionAnswer::Done
    );
    assert_eq!(create(&mut learner, "plain"), Err(GroupRefusal::NameTaken));
    let forbidden = RetentionAnswer::Refused(RetentionRefusal::Forbidden);
    assert_eq!(learner.for_consumer(WRITER, &commit("7")), forbidden);
    let id = ConsumerId {
        name: "7".to_owned(),
        client: client_id(WRITER).0,
    };
    let deleted = learner.for_consumer(ADMINS[0], &RetentionRequest::Delete(id));
    assert_eq!(deleted, RetentionAnswer::Deleted { existed: true });
    assert_eq!(learner.offset_of(WRITER, "7"), None);
    assert_eq!(create(&mut learner, "more"), Ok(false));
}

#[test]
fn a_renewal_beside_an_append_keeps_its_tentative_answer_and_version_4_has_no_groups() {
    let mut learner = Learner::new();
    let renewal = GroupRequest::Renew(gateway("a", 1)).to_bytes();
    let mut callers = [WRITER, OTHER].map(|it| learner.open(it));
    let bundles = [
        learner.bundle(&mut callers[0], RequestKind::Admin, &renewal),
        learner.bundle(&mut callers[1], RequestKind::Operation, b"tea"),
    ];
    let decree = learner.executor.executed().next();
    let batch = learner.batch(&bundles);
    let early = super::tentative::ask(&mut learner.executor, decree.0, &batch).unwrap();
    let decided = lines(learner.executor.execute(decree, &batch).replies);
    assert!(early.len() == 1 && decided.len() == 2 && decided.contains(&early[0]));

    let mut old = Learner::with(4, KeyValue::new());
    let before = old.executor.stream().retention().group_frames().count();
    old.call(WRITER, RequestKind::Admin, &renewal).unwrap();
    assert_eq!(
        [
            before,
            old.executor.stream().retention().group_frames().count()
        ],
        [0, 0]
    );
}
