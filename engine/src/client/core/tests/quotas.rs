//! A client at its quota withdraws what is in flight, on the word of f+1 learners.

use std::sync::atomic::Ordering::Relaxed;

use super::*;
use crate::client::pipeline::{Fate, Pipeline};
use crate::client::quota_watch::{QuotaReports, QuotaWatch};
use crate::execution::cluster_request::ClusterAnswer;
use crate::execution::producers::wire::{Generation, Refusal};

fn client_of_version(version: u32) -> TestClient {
    let mut client = TestClient::open();
    let configuration = (*client.core.sender.configuration).clone();
    client.core.sender.configuration = Arc::new(configuration.with_version(version));
    client
}

fn closed_seqs(sent: &[SentRequest]) -> Vec<u64> {
    assert!(
        sent.iter().all(|one| one.kind == RequestKind::Close),
        "{sent:?}"
    );
    sent.iter().map(|one| one.seq).collect()
}

fn tell(watch: &mut QuotaWatch, is_full: bool) {
    let mut reply = Vec::new();
    ClusterAnswer::IsQuotaFull(is_full).write(100, &mut reply);
    watch.on_answer(ReadOutcome::Answered {
        decree: Decree(9),
        reply: Some(&reply),
    });
}

#[test]
fn a_withdrawal_proves_the_fate_of_each_call_without_sending_it() {
    let mut client = TestClient::open();
    let [executed, waiting] = [1, 2].map(|token| client.call(&[7; 1000], token));
    assert_eq!(client.flush().len(), 2);
    client.call(&[7; 1000], 3);
    client.core.withdraw_appends(client.now);
    assert_eq!(closed_seqs(&client.flush()), [executed, waiting]);
    assert_eq!(client.ended(), [(3, Ended::Busy)]);
    client.core.withdraw_appends(client.now);
    assert_eq!(client.flush(), [], "one request to close in each timeout");

    client.executed(&[0, 1], executed, b"done");
    client.replies(&[0], waiting, 10, Outcome::SessionLapsed);
    assert_eq!(client.ended(), [(1, committed(b"done"))]);
    client.replies(&[1], waiting, 10, Outcome::SessionLapsed);
    assert_eq!(
        client.ended(),
        [(2, Ended::Rejected(Rejection::SessionLapsed))]
    );
}

#[test]
fn a_withdrawal_leaves_sessions_without_appends_alone() {
    let mut client = TestClient::open();
    client
        .core
        .administer(client.session, b"r", 1, client.now)
        .unwrap();
    client.flush();
    client.core.withdraw_appends(client.now);
    assert_eq!(client.flush(), []);
    assert!(client.try_call(b"next").is_ok());
}

#[test]
fn a_busy_leader_makes_the_client_ask_but_only_learners_make_it_withdraw() {
    for version in [4, 5] {
        let mut client = client_of_version(version);
        let reports = Arc::<QuotaReports>::default();
        let mut watch = QuotaWatch::new(Arc::clone(&reports));
        client.now = client.now + Duration::from_secs(1);
        client.call(b"tea", 1);
        client.flush();
        client.busy(0, 0, 10);
        assert!(!watch.turn(&mut client.core, client.now));
        assert_eq!(client.core.reads.len(), usize::from(version == 5));
        assert!(!reports.may_be_full.load(Relaxed));
        if version == 4 {
            continue;
        }
        for is_full in [true, false] {
            tell(&mut watch, is_full);
            client.busy(0, 0, 10);
            assert_eq!(watch.turn(&mut client.core, client.now), is_full);
            assert_eq!(reports.may_be_full.load(Relaxed), is_full);
            assert_eq!(closed_seqs(&client.flush()).len(), usize::from(is_full));
        }
        assert_eq!(client.core.reads.len(), 1, "a busy leader causes few reads");
    }
}

#[test]
fn a_producer_at_its_quota_sends_no_more_and_keeps_its_doubts() {
    let mut client = TestClient::open();
    let mut pipeline = Pipeline::new("tea", Generation([1; 16]), 0, Some(client.session), 0);
    for _ in 0..2 {
        pipeline.push(b"cup");
        client.now = client.now.max(client.core.gathers_until());
        pipeline.turn(&mut client.core, client.now);
        client.flush();
    }
    pipeline.push(b"cup");
    pipeline.on_quota_full();
    assert_eq!(
        pipeline.take_settled(),
        None,
        "the calls in flight may still run"
    );
    pipeline.on_done(
        0,
        CallOutcome::Unknown {
            session: SESSION,
            seq: Seq(1),
        },
    );
    pipeline.on_done(1, CallOutcome::Rejected(Rejection::SessionLapsed));
    let fates = std::iter::from_fn(|| pipeline.take_settled()).map(|one| one.fate);
    let never = Fate::Never(Refusal::Quota);
    assert_eq!(Vec::from_iter(fates), [Fate::Unknown, never, never]);
}
