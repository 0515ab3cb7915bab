use super::oldest::{BUSY, SERVED};
use super::*;
use crate::message::batch::RequestKind;
use crate::message::wire::write_replies;
use crate::message::{Outcome, Reply};
use crate::protocol::testing::bare_bundle;

const ALICE: ClientId = ClientId([1; 16]);
const BOB: ClientId = ClientId([2; 16]);
const PROGRESS: Decree = Decree(1);
const ME: NodeId = NodeId(0);
const LIMIT: Duration = Duration::from_nanos(100);
const LIMITS: OverdueLimits = OverdueLimits {
    time: LIMIT,
    decrees: 8,
    least: Duration::from_nanos(1),
};
const SESSION: SessionId = SessionId::new(1, 0);
const EXECUTED: Outcome<'static> = Outcome::Executed(b"");

fn waiting() -> WaitingRequests {
    WaitingRequests::new(1 << 16, 2)
}

fn request(kind: RequestKind, session: SessionId, seq: u64) -> Request<'static> {
    Request {
        kind,
        session,
        seq: Seq(seq),
        operation: b"",
    }
}

fn calls(client: ClientId, seqs: impl Iterator<Item = u64>) -> Bundle {
    let request = |seq| request(RequestKind::Operation, SESSION, seq);
    bare_bundle(client, seqs.map(request))
}

fn names(seqs: &[u64]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for seq in seqs {
        RequestNames::write(SESSION, Seq(*seq), &mut bytes);
    }
    bytes
}

impl WaitingRequests {
    /// Tracks a bundle that came from its client. Returns whether some of its requests are new.
    fn add(&mut self, bundle: &Bundle, now: u64) -> bool {
        self.track(bundle, ME, Time(now), PROGRESS).requests
    }

    fn reply(&mut self, client: ClientId, seq: u64, outcome: Outcome<'_>) {
        self.reply_of(client, SESSION, seq, outcome);
    }

    fn reply_of(&mut self, client: ClientId, session: SessionId, seq: u64, outcome: Outcome<'_>) {
        let reply = Reply {
            session,
            seq: Seq(seq),
            decree: Decree(2),
            outcome,
        };
        let mut bytes = Vec::new();
        write_replies([reply], &mut bytes);
        self.on_replies(client, ReplyEntries::new(&bytes));
    }
}

#[test]
fn one_client_cannot_fill_the_memory_nor_crowd_out_another() {
    let mut waiting = waiting();
    assert!(waiting.add(&calls(ALICE, 0..1000), 0));
    assert!(!waiting.add(&calls(ALICE, 1000..1001), 0));
    assert!(waiting.add(&calls(BOB, 0..1), 0));
    let clients = waiting.clients.values();
    let counts = clients.map(|client| client.requests.len());
    assert!(counts.eq([TRACKED_MAX, 1]));
}

#[test]
fn a_request_is_tracked_until_it_has_a_reply() {
    let mut waiting = waiting();
    assert!(waiting.add(&calls(ALICE, 1..4), 0));
    assert!(!waiting.add(&calls(ALICE, 1..3), 0), "known");
    waiting.reply(BOB, 1, EXECUTED);
    assert_eq!(waiting.deadline(PROGRESS, LIMIT), Some(Time(0) + LIMIT));
    waiting.reply(ALICE, 1, Outcome::Executed(b"reply"));
    waiting.reply(ALICE, 2, Outcome::Stale);
    assert!(!waiting.is_empty(), "3 waits");
    waiting.reply(ALICE, 3, Outcome::SessionLapsed);
    assert!(waiting.is_empty());
    assert_eq!(waiting.deadline(PROGRESS, LIMIT), None);
}

#[test]
fn an_open_is_done_when_its_session_is_open() {
    let mut waiting = waiting();
    let nonce = 77;
    let opening = SessionId::opening(Decree(1));
    let open = request(RequestKind::Open, opening, nonce);
    assert!(waiting.add(&bare_bundle(ALICE, [open]), 0));
    waiting.reply_of(ALICE, opening, nonce, Outcome::Opened(SESSION));
    assert!(waiting.is_empty());
}

#[test]
fn the_oldest_request_is_overdue_first_and_then_all_wait_again() {
    let mut waiting = waiting();
    waiting.add(&calls(ALICE, 1..2), 10);
    waiting.add(&calls(BOB, 1..2), 50);
    waiting.add(&calls(ALICE, 1..2), 60);
    assert_eq!(
        waiting.deadline(PROGRESS, LIMIT),
        Some(Time(110)),
        "a retry is as old"
    );
    let mut overdue = |now| waiting.is_overdue(Time(now), Decree::NONE, LIMITS);
    assert!(!overdue(109));
    assert!(overdue(110));
    assert!(!overdue(209), "all wait anew");
    assert!(overdue(210));
}

#[test]
fn a_new_leader_gets_as_much_time_as_the_old_one() {
    let mut waiting = waiting();
    waiting.add(&calls(ALICE, 1..2), 10);
    waiting.restart(Time(90), PROGRESS);
    assert_eq!(waiting.deadline(PROGRESS, LIMIT), Some(Time(190)));
    assert!(!waiting.is_overdue(Time(189), Decree::NONE, LIMITS));
}

/// Its links may be full, so that requests wait long although it treats all alike.
#[test]
fn a_leader_that_serves_others_meanwhile_has_more_time_but_not_for_ever() {
    let (served, some) = (Decree(PROGRESS.0 + SERVED), Decree(PROGRESS.0 + SERVED - 1));
    let mut waiting = waiting();
    waiting.add(&calls(ALICE, 1..2), 0);
    let deadline = Time(0) + LIMIT * BUSY;
    assert_eq!(waiting.deadline(served, LIMIT), Some(deadline));
    assert!(!waiting.is_overdue(Time(deadline.0 - 1), served, LIMITS));
    assert!(waiting.is_overdue(deadline, served, LIMITS));
    waiting.restart(Time(0), PROGRESS);
    assert!(waiting.is_overdue(Time(0) + LIMIT, some, LIMITS));
}

#[test]
fn late_copies_of_a_kept_bundle_bring_nothing_new() {
    let mut waiting = waiting();
    let bundle = calls(ALICE, 1..3);
    assert!(waiting.add(&bundle, 0));
    waiting.reply(ALICE, 1, EXECUTED);
    assert!(!waiting.add(&bundle, 1), "1 is executed, and 2 is known");
    assert_eq!(waiting.bundles().count(), 1);
    waiting.reply(ALICE, 2, EXECUTED);
    assert!(waiting.is_empty());
}

#[test]
fn a_bundle_is_kept_while_one_of_its_requests_waits() {
    let mut waiting = waiting();
    let (first, second) = (calls(ALICE, 1..3), calls(ALICE, 2..4));
    assert!(waiting.add(&first, 0));
    assert!(waiting.add(&second, 0), "3 is new");
    let again = calls(ALICE, 1..4);
    assert!(!waiting.add(&again, 0));
    let kept = |waiting: &WaitingRequests| -> Vec<Digest> {
        waiting.bundles().map(Bundle::digest).collect()
    };
    assert_eq!(kept(&waiting), [first.digest(), second.digest()]);
    assert!(waiting.kept(ALICE, &first.digest()).is_some());
    assert!(waiting.kept(ALICE, &again.digest()).is_none());
    assert!(waiting.kept(BOB, &first.digest()).is_none());

    waiting.reply(ALICE, 2, EXECUTED);
    assert_eq!(kept(&waiting), [first.digest(), second.digest()]);
    waiting.reply(ALICE, 1, EXECUTED);
    assert_eq!(kept(&waiting), [second.digest()]);
    waiting.reply(ALICE, 3, EXECUTED);
    assert_eq!((kept(&waiting).len(), waiting.bytes), (0, 0));
}

#[test]
fn the_bytes_of_all_clients_are_bounded() {
    let (alices, bobs) = (calls(ALICE, 1..2), calls(BOB, 1..2));
    let mut waiting = WaitingRequests::new(alices.len() + alices.len() / 2, 2);
    assert!(waiting.add(&alices, 0));
    assert!(!waiting.add(&bobs, 0));
    assert_eq!(
        waiting.clients.len(),
        1,
        "a client without room leaves nothing"
    );
    waiting.reply(ALICE, 1, Outcome::Stale);
    assert!(waiting.add(&bobs, 0));
}

#[test]
fn a_request_that_f_plus_one_proposers_relayed_is_overdue_after_a_window_of_decrees() {
    let mut waiting = waiting();
    let call = calls(ALICE, 1..2);
    let overdue = |waiting: &mut WaitingRequests, progress: u64| {
        waiting.is_overdue(Time(1), Decree(progress), LIMITS)
    };
    waiting.track(&call, ME, Time(0), Decree(10));
    waiting.track(&call, ME, Time(0), Decree(11));
    assert!(!overdue(&mut waiting, 100), "one proposer relayed it twice");
    waiting.track(&call, NodeId(3), Time(0), Decree(20));
    assert!(!overdue(&mut waiting, 27));
    assert!(overdue(&mut waiting, 28));
    assert!(!overdue(&mut waiting, 35), "it waits anew");
    waiting.restart(Time(0), Decree(35));
    assert!(
        !overdue(&mut waiting, 42),
        "a new leader gets a whole window"
    );
    assert!(overdue(&mut waiting, 43));
}

#[test]
fn a_quorum_of_learners_settles_a_request_and_one_learner_cannot() {
    let mut waiting = waiting();
    waiting.add(&calls(ALICE, 1..4), 0);
    let all = [(ALICE, names(&[1, 2, 3]))];
    assert!(waiting.names().eq(all));
    let mut settle = |learner: u16, seqs: &[u64]| {
        let bytes = names(seqs);
        let settled = RequestNames::new(ALICE, &bytes).unwrap();
        waiting.on_settled(NodeId(learner), settled, 2);
        waiting.names_of(ALICE)
    };
    assert_eq!(settle(1, &[1, 2]), names(&[1, 2, 3]));
    assert_eq!(settle(1, &[1, 2]), names(&[1, 2, 3]), "the same learner");
    assert_eq!(settle(2, &[2, 3, 9]), names(&[1, 3]));
    assert_eq!(settle(3, &[1, 3]), names(&[]));
    assert!(waiting.is_empty());
}

#[test]
fn a_request_that_no_learner_can_execute_is_not_tracked() {
    let mut waiting = waiting();
    let mut track = |session, progress| {
        let bundle = bare_bundle(ALICE, [request(RequestKind::Operation, session, 1)]);
        let added = waiting.track(&bundle, ME, Time(0), Decree(progress));
        (added.requests, waiting.is_empty())
    };
    let later = SessionId::new(9, 0);
    assert_eq!(track(SessionId::NONE, 20), (false, true), "no session");
    assert_eq!(track(later, 8), (false, true), "it cannot be open yet");
    assert_eq!(track(later, 9), (true, false));
}

#[test]
fn each_relayer_is_new_once() {
    let mut waiting = waiting();
    let call = calls(ALICE, 1..2);
    let mut track = |relayer: u16| {
        let added = waiting.track(&call, NodeId(relayer), Time(0), PROGRESS);
        (added.requests, added.relayer)
    };
    assert_eq!(track(3), (true, true));
    assert_eq!(track(0), (false, true), "the request is known");
    assert_eq!(track(0), (false, false));
}

#[test]
fn a_kept_bundle_covers_its_untracked_requests_too() {
    let (mut waiting, many) = (waiting(), 2 * TRACKED_MAX as u64);
    assert!(!waiting.covers(&calls(ALICE, 1..=many), |_| true));
    assert!(waiting.add(&calls(ALICE, 1..=many), 0));
    assert!(waiting.covers(&calls(ALICE, (2..=many).rev()), |_| true));
    assert!(!waiting.covers(&calls(ALICE, 2..=many + 1), |_| true));
    assert!(!waiting.covers(&calls(BOB, 1..=many), |_| true));
    assert!(!waiting.covers(&calls(ALICE, 1..=many), |_| false));
}

/// A liar's relay makes f+1 holders, although nobody has told the leader.
#[test]
fn the_turn_around_begins_when_this_proposer_has_told_the_leader() {
    let (mut waiting, call) = (waiting(), calls(ALICE, 1..2));
    waiting.track(&call, ME, Time(1), PROGRESS);
    waiting.track(&call, NodeId(3), Time(2), PROGRESS);
    waiting.on_told(Some(&calls(ALICE, 2..3)), Time(3));
    assert_eq!(waiting.oldest_told(), None);
    waiting.on_told(None, Time(4));
    waiting.on_told(Some(&call), Time(5));
    assert_eq!(waiting.oldest_told(), Some(Time(4)));
}

#[test]
fn requests_of_a_forgotten_client_wait_no_more() {
    let mut waiting = waiting();
    for client in [ALICE, BOB] {
        assert!(waiting.add(&calls(client, 0..2), 0));
    }
    waiting.keep_clients(|client| client == BOB);
    let left = waiting.bundles().map(|bundle| bundle.view().client);
    assert_eq!(Vec::from_iter(left), [BOB]);
}
