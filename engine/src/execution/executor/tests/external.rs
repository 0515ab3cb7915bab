//! State machines that get whole decrees.

use super::*;
use crate::clients::{Admins, ClientDirectory, ClientEntry};
use crate::configuration::testing::{CLIENT, identity};
use crate::execution::append_batch::{TAKES_NO_APPENDS, encode_call, requests_of};
use crate::execution::null::Null;
use crate::execution::state_machine::{Invocation, Unsupported};
use crate::message::part::AppendReply;

/// Replies with the number of operations in the decree, and reports a fixed digest.
pub(super) struct External(pub Digest);

impl StateMachine for External {
    fn execute(&mut self, _: &Context, _: &[u8], _: &mut Vec<u8>) {
        unreachable!("it gets whole decrees")
    }
    fn execute_decree(&mut self, invocations: &mut [Invocation<'_>]) -> Option<Digest> {
        let count = invocations.len().to_string();
        invocations
            .iter_mut()
            .for_each(|one| one.reply = count.clone().into());
        Some(self.0)
    }
    fn is_external(&self) -> bool {
        true
    }
    fn query(&self, _: &[u8], _: &mut Vec<u8>) -> Result<(), Unsupported> {
        Ok(())
    }
    fn digest(&self) -> Digest {
        self.0
    }
    fn snapshot(&self) -> Box<dyn SnapshotReader> {
        Box::new(Null)
    }
    fn restore(&mut self, _: &mut dyn ChunkSource) -> io::Result<()> {
        Ok(())
    }
}

/// The replies and the results of the last decree. The first decree opens a session.
fn execute(state: u8, decrees: &[&[Request<'_>]]) -> (Vec<Line>, Digest) {
    let configuration = small();
    let mut executor = Executor::new(&configuration, External(Digest([state; 32])));
    for requests in [&[open(1)][..]].iter().chain(decrees) {
        let batch = batch(&configuration, &[(ALICE, requests)]);
        executor.execute(executor.executed().next(), &batch);
    }
    (lines(&executor.replies), executor.results())
}

#[test]
fn each_operation_is_executed_once_and_a_retry_gets_its_reply() {
    let session = id(1, 0);
    let calls = [1, 2, 1].map(|seq| call(session, seq, b""));
    let replies = [1, 2].map(|seq| line(session, seq, 2, "= 2"));
    assert_eq!(execute(0, &[&calls]).0, replies);
    assert_eq!(execute(0, &[&calls, &calls[..2]]).0, replies);
}

#[test]
fn a_number_that_left_the_window_does_not_overwrite_the_reply_in_its_place() {
    let calls = [1, 65].map(|seq| call(id(1, 0), seq, b""));
    assert_eq!(
        execute(0, &[&calls, &calls[1..]]).0,
        [line(id(1, 0), 65, 2, "= 2")]
    );
}

#[test]
fn another_state_gives_other_results_and_ordered_questions_get_no_answer() {
    let mut request = call(id(1, 0), 1, b"");
    assert_ne!(execute(0, &[&[request]]).1, execute(1, &[&[request]]).1);
    request.kind = RequestKind::Query;
    assert_eq!(
        execute(0, &[&[request]]).0,
        [line(id(1, 0), 1, 2, "ExecutedReplyGone")]
    );
}

/// Hides the operation `-` from followers, and shows them `*` in place of an empty one.
#[derive(Default)]
struct Chain(Vec<(usize, Option<Vec<u8>>)>);

impl StateMachine for Chain {
    fn execute(&mut self, _: &Context, _: &[u8], _: &mut Vec<u8>) {
        unreachable!("it gets whole decrees")
    }
    fn execute_decree(&mut self, invocations: &mut [Invocation<'_>]) -> Option<Digest> {
        for (place, one) in invocations.iter().enumerate() {
            match one.operation {
                b"-" => self.0.push((place, None)),
                b"" => self.0.push((place, Some(b"*".to_vec()))),
                _ => {}
            }
        }
        None
    }
    fn take_substitutes(&mut self) -> Vec<(usize, Option<Vec<u8>>)> {
        std::mem::take(&mut self.0)
    }
    fn is_external(&self) -> bool {
        true
    }
    fn makes_blocks(&self) -> bool {
        true
    }
    fn takes_only_blocks(&self) -> bool {
        true
    }
    fn digest(&self) -> Digest {
        Digest::ZERO
    }
    fn snapshot(&self) -> Box<dyn SnapshotReader> {
        Box::new(Null)
    }
    fn restore(&mut self, _: &mut dyn ChunkSource) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn followers_get_substitutes_at_the_places_of_their_requests() {
    let configuration = configuration(Limits::default());
    let session = id(1, 0);
    let learner = configuration.members()[0].public.client_id();
    let mut executor = Executor::new(&configuration, Chain::default());
    executor.keep_stream(1 << 20);
    let bytes = encode_call(None, &[&b"-"[..], b"", b"b"]);
    let part = Request {
        kind: RequestKind::Part,
        ..call(session, 3, &bytes)
    };
    let first = [
        call(session, 1, b"-"),
        call(session, 1, b"-"),
        call(session, 2, b"a"),
    ];
    for requests in [
        vec![open(1)],
        [first.to_vec(), requests_of(&part).unwrap()].concat(),
    ] {
        let batch = batch(&configuration, &[(learner, &requests)]);
        executor.execute(executor.executed().next(), &batch);
    }
    let recent = executor.stream().lock();
    let mut seen = Vec::new();
    for decree in recent.since(2).unwrap() {
        decree.operations(|index, _, operation| seen.push((index, operation[0])));
    }
    assert_eq!(seen, [(2, b'a'), (5, b'*'), (6, b'b')]);
}

#[test]
fn only_the_learners_of_a_chain_are_clients_and_only_from_version_3_on() {
    fn listed(version: u32, machine: impl StateMachine) -> usize {
        let configuration = small().with_version(version);
        let executor = Executor::new(&configuration, machine);
        let members = configuration.members().iter();
        let clients = members.filter_map(|one| executor.clients().get(one.public.client_id()));
        clients.count()
    }
    assert_eq!(listed(3, Chain::default()), 3);
    assert_eq!(listed(2, Chain::default()), 0);
    assert_eq!(listed(3, External(Digest::ZERO)), 0);
}

#[test]
fn from_version_5_on_a_chain_refuses_the_appends_that_it_would_hide() {
    let answer = |version| {
        let client = identity(CLIENT).public();
        let clients = ClientDirectory::new([ClientEntry::new(client)]);
        let listed = configuration(Limits::default()).with_clients(clients, Admins::default());
        let configuration = listed.unwrap().with_version(version);
        let mut executor = Executor::new(&configuration, Chain::default());
        let bytes = encode_call(None, &[&b"-"[..], b"-"]);
        let part = Request {
            kind: RequestKind::Part,
            ..call(id(1, 0), 1, &bytes)
        };
        for requests in [vec![open(1)], requests_of(&part).unwrap()] {
            let batch = batch(&configuration, &[(client.client_id(), &requests)]);
            executor.execute(executor.executed().next(), &batch);
        }
        let (_, replies) = executor.replies.groups().next().unwrap();
        let answer = replies.iter().find_map(|it| match it.unwrap().outcome {
            Outcome::Executed(bytes) => Some(bytes.to_vec()),
            _ => None,
        });
        answer.unwrap()
    };
    assert!(AppendReply::parse(&answer(4)).is_some());
    assert_eq!(answer(5), TAKES_NO_APPENDS);
    assert!(AppendReply::parse(&TAKES_NO_APPENDS).is_none());
}
