//! Tests of the outcomes of calls, also with nodes that lie.

use std::sync::Arc;
use std::time::Duration;

use twostep_crypto::{Identity, Party, Signature, Signed, authenticator_key};
use twostep_net::pool::Pool;

use super::*;
use crate::client::{CallOutcome, OpenError, ReadOutcome, Rejection};
use crate::configuration::testing::cluster;
use crate::configuration::{Admission, Configuration, Limits};
use crate::message::batch::{Authenticator, Bundle, BundleClaim, RequestKind};
use crate::message::wire::write_replies;
use crate::message::{Message, Outcome, Reply, ReplyEntries, Status, reply_digest};
use crate::quorum::FaultModel;
use crate::types::{Decree, Digest};

mod bundles;
mod pipelines;
mod quotas;
mod reads;
mod retries;
mod slow_link;
mod tentative;

const SEED: u64 = 42;
const SESSION: SessionId = SessionId::new(3, 7);

/// A request that the client sent.
#[derive(Clone, Debug, PartialEq)]
struct SentRequest {
    to: Vec<u16>,
    retry: bool,
    proof: &'static str,
    kind: RequestKind,
    session: SessionId,
    seq: u64,
    operation: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq)]
enum Ended {
    Opened(Result<SessionId, OpenError>),
    Committed(u64, Option<Vec<u8>>),
    Rejected(Rejection),
    Busy,
    Unknown(u64),
    /// The decree of the state and the reply; none if the question must be ordered.
    Answered(Option<(u64, Option<Vec<u8>>)>),
}

/// A question that nobody orders: its receivers, the least decree, and whether it is for the newest state.
/// None asks acceptors for their frontier.
type SentQuery = (Vec<u16>, Option<(u64, bool)>);

/// Collects the effects of the core. Checks and unpacks every bundle as a node does.
struct Sink {
    configuration: Arc<Configuration>,
    identity: Arc<Identity>,
    sent: Vec<SentRequest>,
    bundles: usize,
    /// The digest of the last bundle.
    digest: Digest,
    /// The signatures for single bundles, with their receivers.
    signed: Vec<(Vec<u16>, Digest)>,
    queries: Vec<SentQuery>,
    /// The number of the newest question for frontiers.
    asked: Option<u64>,
    /// The receivers of each claim of the session.
    claims: Vec<Vec<u16>>,
    ended: Vec<(u64, Ended)>,
}

impl Sink {
    fn check_signature(&self, client: ClientId, bundle: Digest, signature: Signature) {
        let claim = Signed {
            signer: Party::Client(client),
            content: BundleClaim(bundle),
            signature,
        };
        let verified = claim.check(&self.configuration.scope(), &self.identity.public().sign);
        verified.expect("the signature verifies");
    }
}

impl ClientEffects for Sink {
    fn send(&mut self, to: NodeSet, message: &Message<'_>) {
        let (scope, limits) = (self.configuration.scope(), *self.configuration.limits());
        if let Message::BundleSignature {
            client,
            bundle,
            signature,
        } = message
        {
            self.check_signature(*client, *bundle, *signature);
            let to = to.iter().map(|node| node.0).collect();
            self.signed.push((to, *bundle));
            return;
        }
        let nodes = || to.iter().map(|node| node.0).collect();
        let claim = twostep_protocol::__private::claims(&[SESSION], 64).next();
        match message {
            Message::Query { question, .. } if claim.as_deref() == Some(question) => {
                return self.claims.push(nodes());
            }
            Message::Query { floor, fresh, .. } => {
                return self.queries.push((nodes(), Some((floor.0, *fresh))));
            }
            Message::AskFrontier { number } => {
                self.asked = Some(*number);
                return self.queries.push((nodes(), None));
            }
            _ => {}
        }
        let Message::Submit { retry, bundle, .. } = message else {
            panic!("a client submits and signs, nothing else: {message:?}")
        };
        let bundle = Bundle::parse(Pool::new(0).copy(bundle), &scope, &limits)
            .expect("a correct client's bundle");
        let view = bundle.view();
        assert_eq!(view.client, self.identity.public().client_id());
        let proof = match view.authenticator {
            Authenticator::None => "none",
            Authenticator::Mac(_) => {
                for (place, node) in self.configuration.voting().iter().enumerate() {
                    let member = self.configuration.member(*node).unwrap().public;
                    let key =
                        authenticator_key(&scope, &self.identity, &member, view.client, *node)
                            .unwrap();
                    let tag = twostep_crypto::Tag(
                        view.authenticator
                            .tag(place)
                            .expect("a tag for every voting node"),
                    );
                    key.verify(&[&bundle.digest().0], &tag)
                        .expect("the tag verifies");
                }
                "tags"
            }
            Authenticator::Signature(signature) | Authenticator::Identified { signature, .. } => {
                self.check_signature(view.client, bundle.digest(), signature);
                "signature"
            }
        };
        self.bundles += 1;
        self.digest = bundle.digest();
        self.sent.extend(view.requests().map(|request| SentRequest {
            to: to.iter().map(|node| node.0).collect(),
            retry: *retry,
            proof,
            kind: request.kind,
            session: request.session,
            seq: request.seq.0,
            operation: request.operation.to_vec(),
        }));
    }

    fn opened(&mut self, _: SessionHandle, token: u64, result: Result<SessionId, OpenError>) {
        self.ended.push((token, Ended::Opened(result)));
    }

    fn done(&mut self, _: SessionHandle, token: u64, outcome: CallOutcome<'_>) {
        let ended = match outcome {
            CallOutcome::Committed { decree, reply } => {
                Ended::Committed(decree.0, reply.map(<[u8]>::to_vec))
            }
            CallOutcome::Rejected(why) => Ended::Rejected(why),
            CallOutcome::Busy { .. } => Ended::Busy,
            CallOutcome::Unknown { session, seq } => {
                assert_eq!(session, SESSION);
                Ended::Unknown(seq.0)
            }
        };
        self.ended.push((token, ended));
    }

    fn answered(&mut self, token: u64, outcome: ReadOutcome<'_>) {
        let answer = match outcome {
            ReadOutcome::Answered { decree, reply } => Some((decree.0, reply.map(<[u8]>::to_vec))),
            ReadOutcome::Unanswered => None,
        };
        self.ended.push((token, Ended::Answered(answer)));
    }
}

/// A client of a cluster with f = 1.
struct TestClient {
    core: ClientCore,
    sink: Sink,
    now: Time,
    /// Its open session.
    session: SessionHandle,
}

impl TestClient {
    fn with(
        model: FaultModel,
        admission: Admission,
        tune: impl FnOnce(&mut ClientTuning),
    ) -> TestClient {
        let limits = Limits {
            body_bytes_max: 8192,
            request_bytes_max: 1024,
            ..Limits::default()
        };
        let configuration = Arc::new(cluster(model, 1, admission, limits));
        let identity = Arc::new(Identity::from_seed([200; 32]));
        let mut setup = ClientSetup::new(configuration.clone(), identity.clone(), SEED).unwrap();
        setup.tuning.retry = Duration::from_millis(100);
        setup.tuning.deadline = Duration::from_secs(5);
        tune(&mut setup.tuning);
        let mut core = ClientCore::new(setup);
        configuration
            .nodes()
            .iter()
            .for_each(|node| core.link_up(node));
        let sink = Sink {
            configuration,
            identity,
            sent: Vec::new(),
            bundles: 0,
            digest: Digest::ZERO,
            signed: Vec::new(),
            queries: Vec::new(),
            asked: None,
            claims: Vec::new(),
            ended: Vec::new(),
        };
        TestClient {
            core,
            sink,
            now: Time(1),
            session: SessionHandle {
                index: 0,
                generation: 0,
            },
        }
    }

    fn new() -> TestClient {
        TestClient::with(FaultModel::Fab, Admission::Mac, |_| {})
    }

    fn open() -> TestClient {
        let mut client = TestClient::new();
        client.open_session();
        client
    }

    /// A client that has sent a call with the token 5. Returns its number, too.
    fn with_sent_call() -> (TestClient, u64) {
        let mut client = TestClient::open();
        let seq = client.call(b"incr", 5);
        client.flush();
        (client, seq)
    }

    fn open_session(&mut self) {
        self.session = self.core.open_session(1000, self.now).unwrap();
        let nonce = self.flush()[0].seq;
        let learners = &[0, 1][..self.core.reply_quorum];
        self.answers_open(learners, nonce, 3, Outcome::Opened(SESSION));
        assert_eq!(self.ended(), [(1000, Ended::Opened(Ok(SESSION)))]);
    }

    fn call(&mut self, operation: &[u8], token: u64) -> u64 {
        let called = self.core.call(self.session, operation, token, self.now);
        called.unwrap().0
    }

    fn try_call(&mut self, operation: &[u8]) -> Result<Seq, CallRefused> {
        self.core.call(self.session, operation, 0, self.now)
    }

    fn flush(&mut self) -> Vec<SentRequest> {
        self.core.flush(self.now, &mut self.sink);
        std::mem::take(&mut self.sink.sent)
    }

    /// Flushes once a small bundle may follow those in flight.
    fn gathered(&mut self) -> Vec<SentRequest> {
        self.now = self.now.max(self.core.gathers_until());
        self.flush()
    }

    /// Moves the time to the core's deadline and flushes.
    fn pass(&mut self) -> Vec<SentRequest> {
        self.now = self
            .now
            .max(self.core.deadline().expect("something is under way"));
        self.flush()
    }

    fn ended(&mut self) -> Vec<(u64, Ended)> {
        std::mem::take(&mut self.sink.ended)
    }

    fn receive(&mut self, from: u16, message: &Message<'_>) {
        self.core
            .on_message(self.now, NodeId(from), message, &mut self.sink);
    }

    fn busy(&mut self, from: u16, regency: u64, retry_after_ms: u32) {
        let busy = Message::Busy {
            regency: Regency(regency),
            retry_after_ms,
        };
        self.receive(from, &busy);
    }

    /// These learners reply to a request when its decree is executed.
    fn replies(&mut self, from: &[u16], seq: u64, decree: u64, outcome: Outcome<'_>) {
        self.receive_replies(from, &entry(SESSION, seq, decree, outcome));
    }

    /// These learners reply to an Open when its decree is executed.
    fn answers_open(&mut self, from: &[u16], nonce: u64, decree: u64, outcome: Outcome<'_>) {
        let opening = SessionId::opening(Decree::NONE);
        self.receive_replies(from, &entry(opening, nonce, decree, outcome));
    }

    /// A node tells how far it is.
    fn status(&mut self, from: u16, regency: u64, learned: u64) {
        let status = Status {
            regency: Regency(regency),
            learned: Decree(learned),
            ..Status::default()
        };
        self.receive(from, &Message::Status(status));
    }

    fn receive_replies(&mut self, from: &[u16], bytes: &[u8]) {
        let (regency, entries) = (Regency(0), ReplyEntries::new(bytes));
        for learner in from {
            self.receive(*learner, &Message::Replies { regency, entries });
        }
    }

    /// These learners answer a retry from their session tables.
    fn finds(&mut self, from: &[u16], seq: u64, decree: u64, outcome: Outcome<'_>) {
        let (regency, bytes) = (Regency(0), entry(SESSION, seq, decree, outcome));
        let entries = ReplyEntries::new(&bytes);
        for learner in from {
            self.receive(*learner, &Message::Found { regency, entries });
        }
    }

    /// These learners reply that they executed `seq` in decree 9.
    fn executed(&mut self, from: &[u16], seq: u64, reply: &[u8]) {
        self.replies(from, seq, 9, Outcome::Executed(reply));
    }
}

fn committed(reply: &[u8]) -> Ended {
    Ended::Committed(9, Some(reply.to_vec()))
}

fn entry(session: SessionId, seq: u64, decree: u64, outcome: Outcome<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    let reply = Reply {
        session,
        seq: Seq(seq),
        decree: Decree(decree),
        outcome,
    };
    write_replies([reply], &mut bytes);
    bytes
}

#[test]
fn a_call_commits_with_two_equal_replies() {
    let mut client = TestClient::open();
    let seq = client.call(b"incr", 5);
    let sent = client.flush();
    let expected = SentRequest {
        to: vec![0],
        retry: false,
        proof: "tags",
        kind: RequestKind::Operation,
        session: SESSION,
        seq: 1,
        operation: b"incr".to_vec(),
    };
    assert_eq!(sent, [expected], "tagged, once, to the leader alone");
    client.executed(&[2], seq, b"1");
    assert_eq!(client.ended(), []);
    client.executed(&[1], seq, b"1");
    assert_eq!(client.ended(), [(5, committed(b"1"))]);
    assert_eq!(client.core.unresolved(), 0);
    assert_eq!(client.core.deadline(), None, "nothing is under way");
    // Late and repeated replies change nothing.
    for learner in [0, 3, 1, 2] {
        client.executed(&[learner], seq, b"1");
        client.executed(&[learner], seq, b"2");
    }
    assert_eq!(client.ended(), []);
    // Two learners repeat their reply.
    assert_eq!(client.core.counters().late, 2);
}

#[test]
fn an_open_is_signed_and_needs_two_equal_answers() {
    let mut client = TestClient::new();
    client.session = client.core.open_session(1, client.now).unwrap();
    assert_eq!(client.try_call(b"x"), Err(CallRefused::Opening));
    let sent = client.flush();
    assert_eq!(
        (sent[0].kind, sent[0].proof, sent[0].retry),
        (RequestKind::Open, "signature", false)
    );
    let nonce = sent[0].seq;
    let elsewhere = SessionId::new(4, 0);
    client.answers_open(&[3], nonce, 4, Outcome::Opened(elsewhere));
    client.answers_open(&[2], nonce, 3, Outcome::Executed(b"no answer to an Open"));
    client.answers_open(&[1], nonce, 3, Outcome::Opened(SESSION));
    assert_eq!(client.ended(), []);
    client.answers_open(&[0], nonce, 3, Outcome::Opened(SESSION));
    assert_eq!(client.ended(), [(1, Ended::Opened(Ok(SESSION)))]);
    assert_eq!(client.core.room(client.session), 64);
    let other = client.core.open_session(2, client.now).unwrap();
    assert_ne!(other.index(), client.session.index());
    assert_ne!(client.flush()[0].seq, nonce, "a nonce is used once");
}

#[test]
fn an_open_names_a_recent_decree_and_an_old_one_is_replaced() {
    let mut client = TestClient::new();
    client.status(3, 0, u64::MAX);
    client.status(1, 0, 500);
    client.status(2, 0, 400);
    client.session = client.core.open_session(1, client.now).unwrap();
    let sent = client.flush();
    assert_eq!(sent[0].session, SessionId::opening(Decree(500)));
    let mut refuse = |old: &SentRequest, decree| {
        let refused = entry(old.session, old.seq, decree, Outcome::Stale);
        client.receive_replies(&[0, 1], &refused);
        client.flush()
    };
    let again = refuse(&sent[0], 70_000);
    assert_eq!(again[0].session, SessionId::opening(Decree(70_000)));
    assert_ne!(again[0].seq, sent[0].seq, "a nonce is used once");
    assert_eq!(refuse(&sent[0], 70_001), [], "it was replaced");
    let opened = entry(
        again[0].session,
        again[0].seq,
        70_002,
        Outcome::Opened(SESSION),
    );
    client.receive_replies(&[1, 2], &opened);
    assert_eq!(client.ended(), [(1, Ended::Opened(Ok(SESSION)))]);
}

/// Learners answered nothing to the retry of a lapsed session, so the client waited in vain.
#[test]
fn a_retry_of_a_lapsed_session_is_answered() {
    let (mut client, seq) = TestClient::with_sent_call();
    client.pass();
    client.finds(&[0], seq, 0, Outcome::SessionLapsed);
    assert_eq!(client.ended(), []);
    client.finds(&[2], seq, 0, Outcome::SessionLapsed);
    assert_eq!(
        client.ended(),
        [(5, Ended::Rejected(Rejection::SessionLapsed))]
    );
    assert_eq!(client.try_call(b"x"), Err(CallRefused::SessionLapsed));
}

#[test]
fn a_liar_alone_never_completes_a_call() {
    let (mut client, seq) = TestClient::with_sent_call();
    for _ in 0..3 {
        client.executed(&[3], seq, b"lie");
        client.replies(&[3], seq, 9, Outcome::Stale);
        client.replies(&[3], seq, 9, Outcome::SessionLapsed);
        client.replies(&[3], seq, 9, Outcome::ExecutedReplyGone);
        client.replies(&[3], seq, 9, Outcome::ExecutedDigest(Digest::ZERO));
        client.replies(&[3], seq, 9, Outcome::Opened(SESSION));
        client.finds(&[3], seq, 9, Outcome::Executed(b"lie"));
        client.finds(&[3], seq, 9, Outcome::Stale);
        client.finds(&[3], seq, 9, Outcome::ExecutedReplyGone);
        client.busy(3, 0, u32::MAX);
    }
    assert_eq!(client.ended(), [], "one node's word never ends a call");
    client.executed(&[0], seq, b"1");
    assert_eq!(client.ended(), []);
    client.executed(&[1], seq, b"1");
    assert_eq!(client.ended(), [(5, committed(b"1"))]);
}

#[test]
fn different_lies_complete_no_call() {
    let (mut client, seq) = TestClient::with_sent_call();
    client.executed(&[2], seq, b"lie");
    client.executed(&[3], seq, b"another lie");
    client.replies(&[1], seq, 10, Outcome::Executed(b"lie"));
    client.finds(&[2], seq, 9, Outcome::Executed(b"lie"));
    client.finds(&[1], seq, 10, Outcome::Executed(b"lie"));
    // Equal replies at different decrees are not equal.
    assert_eq!(client.ended(), []);
}

#[test]
fn replies_of_other_nodes_do_not_count() {
    let (mut client, seq) = TestClient::with_sent_call();
    client.executed(&[4, 5, 6, 127, u16::MAX], seq, b"1");
    assert_eq!(client.ended(), []);
    assert_eq!(client.core.counters().refused, 5);
}

#[test]
fn replies_before_anything_was_sent_do_not_count() {
    let mut client = TestClient::open();
    let seq = client.call(b"incr", 5);
    client.executed(&[0, 1], seq, b"1");
    assert_eq!(client.ended(), []);
}

#[test]
fn full_replies_and_an_equal_digest_complete_all_calls_of_a_decree() {
    let mut client = TestClient::open();
    let seqs = [1, 2, 3].map(|token| client.call(b"get", token));
    client.flush();
    let mut bytes = Vec::new();
    let replies = seqs.map(|seq| Reply {
        session: SESSION,
        seq: Seq(seq),
        decree: Decree(9),
        outcome: Outcome::Executed(b"value"),
    });
    write_replies(replies, &mut bytes);
    let (regency, entries) = (Regency(0), ReplyEntries::new(&bytes));
    let digest = entries.digest(&client.core.scope);
    client.receive(3, &Message::RepliesDigest { regency, digest });
    client.receive(1, &Message::RepliesDigest { regency, digest });
    assert_eq!(client.ended(), [], "no learner has sent the replies yet");
    client.receive(0, &Message::Replies { regency, entries });
    let expected = [1, 2, 3].map(|token| (token, committed(b"value")));
    assert_eq!(client.ended(), expected);
}

#[test]
fn a_reply_and_an_answer_to_a_retry_are_counted_apart() {
    let (mut client, seq) = TestClient::with_sent_call();
    client.executed(&[0], seq, b"value");
    client.pass();
    client.finds(&[0], seq, 9, Outcome::Executed(b"value"));
    assert_eq!(client.ended(), [], "one learner, twice");
    client.finds(&[3], seq, 9, Outcome::Executed(b"value"));
    assert_eq!(client.ended(), [(5, committed(b"value"))]);
}

/// A Byzantine leader orders a bundle twice. One correct learner reported that it executed the
/// first copy, but the others lag. Then the learners drop the session and refuse the second copy.
#[test]
fn a_refusal_does_not_count_if_the_learner_may_have_executed_the_request() {
    let (mut client, seq) = TestClient::with_sent_call();
    client.executed(&[0], seq, b"1");
    client.replies(&[0, 3], seq, 12, Outcome::SessionLapsed);
    assert_eq!(client.ended(), [], "it was executed");
    assert!(client.flush()[0].retry, "so the client asks again");
    client.executed(&[1], seq, b"1");
    assert_eq!(client.ended(), [(5, committed(b"1"))]);
}

/// The other replies of the earlier decree were lost, and the session is gone. So nobody will ever
/// confirm that reply.
#[test]
fn a_call_of_a_dropped_session_ends_after_one_look_up() {
    for outcome in [Outcome::SessionLapsed, Outcome::Stale] {
        let (mut client, seq) = TestClient::with_sent_call();
        client.executed(&[0], seq, b"1");
        client.replies(&[0, 3], seq, 12, outcome);
        assert_eq!(client.ended(), []);
        assert!(client.flush()[0].retry);
        client.replies(&[0, 3], seq, 13, outcome);
        let expected = match outcome {
            Outcome::Stale => Ended::Unknown(seq),
            _ => Ended::Rejected(Rejection::SessionLapsed),
        };
        assert_eq!(client.ended(), [(5, expected)]);
    }
}

/// The other replies were lost, and the learners have dropped that session since.
#[test]
fn a_stale_open_is_replaced_although_one_learner_had_opened_a_session() {
    let mut client = TestClient::new();
    client.core.open_session(1, client.now).unwrap();
    let nonce = client.flush()[0].seq;
    client.answers_open(&[0], nonce, 3, Outcome::Opened(SESSION));
    client.answers_open(&[0, 1], nonce, 70_000, Outcome::Stale);
    let again = client.flush().remove(0);
    assert_eq!(again.kind, RequestKind::Open);
    assert_ne!(again.seq, nonce);
}

#[test]
fn a_refusal_does_not_count_if_the_learner_found_the_request_executed() {
    let (mut client, seq) = TestClient::with_sent_call();
    client.pass();
    client.finds(&[0], seq, 9, Outcome::Executed(b"1"));
    client.replies(&[0, 3], seq, 12, Outcome::TooFar);
    assert_eq!(client.ended(), []);
    client.finds(&[1], seq, 9, Outcome::Executed(b"1"));
    assert_eq!(client.ended(), [(5, committed(b"1"))]);
}

#[test]
fn a_reply_without_room_in_its_decree_is_fetched_at_once() {
    let (mut client, seq) = TestClient::with_sent_call();
    let digest = reply_digest(&client.core.scope, b"value");
    for learner in [0, 1] {
        assert_eq!(client.flush(), []);
        client.replies(&[learner], seq, 9, Outcome::ExecutedDigest(digest));
    }
    assert_eq!(client.ended(), [], "the reply itself is still missing");
    assert!(client.flush()[0].retry, "so the client asks for it");
    client.replies(&[2], seq, 9, Outcome::ExecutedDigest(digest));
    client.finds(&[3], seq, 9, Outcome::ExecutedDigest(digest));
    assert_eq!(client.flush(), [], "once");
    client.finds(&[3, 0], seq, 9, Outcome::Executed(b"value"));
    assert_eq!(client.ended(), [(5, committed(b"value"))]);
}

#[test]
fn a_lost_reply_is_a_commit_without_reply() {
    let (mut client, seq) = TestClient::with_sent_call();
    client.replies(&[0, 1], seq, 9, Outcome::ExecutedReplyGone);
    assert_eq!(client.ended(), [(5, Ended::Committed(9, None))]);
}

#[test]
fn oversized_replies_are_refused() {
    let (mut client, seq) = TestClient::with_sent_call();
    let large = vec![0; client.core.reply_bytes_max + 1];
    client.executed(&[0, 1], seq, &large);
    assert_eq!(client.ended(), []);
    client.executed(&[0, 1], seq, &large[1..]);
    assert_eq!(client.ended().len(), 1, "at the limit it counts");
}
