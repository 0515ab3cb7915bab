//! Nobody alone destroys the backlog of another's consumer.

use super::super::quotas::scene::{Learner, OTHER, WRITER, client_id};
use super::super::*;
use super::scene::{ACME, BOLT, DONE};
use crate::execution::edits::Edit;
use crate::execution::producers::wire::Place;
use crate::execution::retention::grace::GRACE_PERIOD;
use crate::execution::retention::setting::Retention;
use crate::execution::retention::wire::{
    ConsumerId, RetentionAnswer, RetentionRefusal, RetentionRequest,
};
use crate::message::admin::Change;

const DELETED: RetentionAnswer = RetentionAnswer::Deleted { existed: true };
const FORBIDDEN: RetentionAnswer = RetentionAnswer::Refused(RetentionRefusal::Forbidden);

fn place(decree: u64) -> Place {
    Place { decree, index: 0 }
}

fn billing() -> ConsumerId {
    ConsumerId {
        name: "billing".to_owned(),
        client: client_id(WRITER).0,
    }
}

fn diverged(learner: &Learner) -> usize {
    let table = learner.executor.stream().retention();
    let all = table.consumers_after(&ConsumerId::default());
    all.filter(|it| it.is_diverged).count()
}

impl Learner {
    pub fn ask(&mut self, seed: u8, request: &RetentionRequest) -> RetentionAnswer {
        let reply = self.call(seed, RequestKind::Admin, &request.to_bytes());
        RetentionAnswer::parse(&reply.unwrap()).unwrap()
    }

    pub fn commit(&mut self, seed: u8, name: &str, decree: u64) -> RetentionAnswer {
        self.report(seed, name, decree, None)
    }

    fn report(
        &mut self,
        seed: u8,
        name: &str,
        decree: u64,
        digest: Option<&str>,
    ) -> RetentionAnswer {
        let (name, digest) = (name.to_owned(), digest.map(str::to_owned));
        self.ask(
            seed,
            &RetentionRequest::Commit {
                name,
                place: place(decree),
                digest,
            },
        )
    }

    /// Only the consumer [`billing`] holds some operations.
    fn with_backlog(mut self) -> Learner {
        self.set_retention(Retention::Seconds(2));
        assert_eq!(self.commit(WRITER, "billing", 1), RetentionAnswer::Done);
        for _ in 0..3 {
            self.append(OTHER, None).unwrap();
            self.wait(1);
        }
        assert!(self.holds_backlog());
        self
    }

    fn holds_backlog(&mut self) -> bool {
        self.wait(5);
        self.executor.stream().retention().state().expired <= 1
    }
}

#[test]
fn without_members_only_a_deletion_by_one_of_several_admins_has_a_grace_period() {
    for (sender, is_held) in [(WRITER, false), (BOLT, true)] {
        let mut learner = Learner::new().with_backlog();
        assert_eq!(
            learner.ask(BOLT, &RetentionRequest::Release(billing())),
            FORBIDDEN
        );
        assert_eq!(
            learner.ask(sender, &RetentionRequest::Delete(billing())),
            DELETED
        );
        assert_eq!(learner.holds_backlog(), is_held);
    }
}

#[test]
fn no_other_member_deletes_a_consumer() {
    let mut learner = Learner::with_members().with_backlog();
    for sender in [BOLT, OTHER] {
        for request in [RetentionRequest::Delete, RetentionRequest::Release] {
            assert_eq!(learner.ask(sender, &request(billing())), FORBIDDEN);
        }
        let newest = learner.executor.executed().0;
        learner.commit(sender, "billing", newest);
    }
    assert!(learner.holds_backlog());
}

#[test]
fn the_grace_period_ends_with_time_with_the_word_of_the_owner_or_with_the_signatures() {
    let endings: [fn(&mut Learner); 4] = [
        |it| it.seconds += GRACE_PERIOD.as_secs(),
        |it| {
            assert_eq!(
                it.ask(WRITER, &RetentionRequest::Release(billing())),
                DELETED
            );
        },
        |it| assert_eq!(it.ask(ACME, &RetentionRequest::Release(billing())), DELETED),
        |it| {
            let client = client_id(WRITER);
            assert_eq!(
                it.change(vec![Edit::Release {
                    client,
                    consumer: None
                }]),
                DONE
            );
        },
    ];
    for end in endings {
        let mut learner = Learner::with_members().with_backlog();
        assert_eq!(
            learner.ask(WRITER, &RetentionRequest::Delete(billing())),
            DELETED
        );
        learner.seconds += GRACE_PERIOD.as_secs() - 60;
        assert!(learner.holds_backlog());
        end(&mut learner);
        assert!(!learner.holds_backlog());
    }
}

#[test]
fn a_revoked_client_keeps_its_backlog_for_the_grace_period() {
    let mut learner = Learner::with_members().with_backlog();
    learner.change_as_of_old(Change::RevokeClient(client_id(WRITER)));
    assert!(learner.holds_backlog());
    assert!(learner.executor.wake_at().is_some());
}

#[test]
fn only_a_rewind_moves_a_consumer_back() {
    let mut learner = Learner::with_members().with_backlog();
    assert_eq!(learner.commit(WRITER, "billing", 3), RetentionAnswer::Done);
    let behind = RetentionRefusal::Behind { last: place(3) };
    assert_eq!(
        learner.commit(WRITER, "billing", 2),
        RetentionAnswer::Refused(behind)
    );
    let rewind = RetentionRequest::Rewind {
        name: billing().name,
        place: place(1),
    };
    assert_eq!(learner.ask(WRITER, &rewind), RetentionAnswer::Done);
    assert_eq!(learner.commit(WRITER, "billing", 2), RetentionAnswer::Done);
}

#[test]
fn the_clients_of_a_member_are_one_witness() {
    let mut learner = Learner::with_members();
    for (seed, digest) in [(WRITER, "right"), (BOLT, "wrong"), (OTHER, "wrong")] {
        learner.report(seed, "ledger", 1, Some(digest));
    }
    assert_eq!(diverged(&learner), 3, "it is a tie");
    for seed in [BOLT, OTHER] {
        learner.report(seed, "ledger", 2, Some("wrong"));
    }
    assert_eq!(diverged(&learner), 3, "a member cannot clear itself");
}

#[test]
fn a_liar_that_deletes_its_consumer_leaves_no_finding_against_the_other() {
    for deletion in [RetentionRequest::Delete, RetentionRequest::Release] {
        let mut learner = Learner::with_members();
        learner.report(OTHER, "billing", 1, Some("right"));
        learner.report(WRITER, "billing", 1, Some("wrong"));
        assert_eq!(diverged(&learner), 2);
        assert_eq!(learner.ask(WRITER, &deletion(billing())), DELETED);
        learner.commit(WRITER, "billing", 1);
        assert_eq!(diverged(&learner), 0);
    }
}

#[test]
fn a_finding_outlasts_a_deletion_while_a_compared_peer_remains() {
    let mut learner = Learner::with_members();
    for (seed, digest) in [(WRITER, "right"), (ACME, "right"), (OTHER, "wrong")] {
        learner.report(seed, "billing", 1, Some(digest));
    }
    learner.ask(WRITER, &RetentionRequest::Delete(billing()));
    assert_eq!(diverged(&learner), 2);
}

#[test]
fn an_admin_alone_deletes_no_consumer_whose_backlog_has_no_room_for_a_grace_period() {
    let mut learner = Learner::new();
    let answers = (1..=257).map(|decree| {
        learner.commit(WRITER, "billing", decree);
        learner.ask(BOLT, &RetentionRequest::Delete(billing()))
    });
    let answers = Vec::from_iter(answers);
    assert_eq!(answers[255..], [DELETED, FORBIDDEN]);
    assert_eq!(
        learner.ask(WRITER, &RetentionRequest::Delete(billing())),
        DELETED
    );
}

#[test]
fn a_liar_with_a_second_client_leaves_no_finding_against_the_other() {
    let mut learner = Learner::with_members();
    for (seed, decree, digest) in [
        (OTHER, 1, "right"),
        (WRITER, 1, "a"),
        (WRITER, 2, "a"),
        (ACME, 2, "b"),
    ] {
        learner.report(seed, "billing", decree, Some(digest));
    }
    assert_eq!(diverged(&learner), 3);
    learner.ask(WRITER, &RetentionRequest::Delete(billing()));
    assert_eq!(diverged(&learner), 0);
}
