//! A lying process with the identity of client 0. It signs what it likes, and shows that to whom it likes.
//! Its requests are questions, so they change no state.

use std::time::Duration;

use twostep_engine::machine::{Input, Question};
use twostep_engine::message::batch::{Bundle, BundleWriter, Request, RequestKind};
use twostep_engine::message::{Message, Outcome};
use twostep_engine::types::{NodeSet, Seq, SessionId};

use super::World;
use crate::byzantine::ACCOMPLICE;
use crate::byzantine::clients::ClientMessage;
use crate::checkers::Violation;
use crate::network::End;
use crate::scale_model::ClientPart;
use crate::topology::client_identity;

/// One of its sessions.
#[derive(Debug)]
pub struct Rogue {
    session: SessionId,
    seq: u64,
}

impl Rogue {
    /// None if the cluster does not open a session for it.
    pub fn open(world: &mut World<'_>) -> Result<Option<Rogue>, Violation> {
        let open = Request {
            kind: RequestKind::Open,
            session: SessionId::opening(world.decrees()),
            seq: Seq(world.now.0),
            operation: &[],
        };
        let question = Question::Retried(submit(world, &[open], world.configuration.nodes(), true));
        let (until, pause) = (world.now + world.progress_bound(), world.scenario.tuning.t0);
        while world.now < until {
            world.run(pause, |_| false)?;
            if let Some(session) = opened(world, &question) {
                world.run(pause, |_| false)?;
                return Ok(Some(Rogue { session, seq: 0 }));
            }
        }
        Ok(None)
    }

    /// Sends a bundle of `count` new requests with this many bytes each.
    pub fn send(
        &mut self,
        world: &mut World<'_>,
        to: NodeSet,
        retry: bool,
        (count, bytes): (usize, usize),
    ) {
        let mut question = ACCOMPLICE.to_vec();
        question.resize(bytes, 0);
        let requests = Vec::from_iter((0..count).map(|_| self.next(1, &question)));
        submit(world, &requests, to, retry);
    }

    /// Shows a retry to all but the leader, and lets the leader order requests that make it stale.
    pub fn overtake_retry(&mut self, world: &mut World<'_>) {
        let leader = NodeSet::one(world.leader());
        let others = world.configuration.nodes().minus(leader);
        submit(world, &[self.next(1, b"")], others, true);
        submit(
            world,
            &[self.next(63, b""), self.next(64, b"")],
            leader,
            false,
        );
    }

    /// Gives the leader a request of this length after each `pause`, until `done`. Returns whether that came in time.
    pub fn keep_busy(
        &mut self,
        world: &mut World<'_>,
        (bytes, pause): (usize, Duration),
        lasting: Duration,
        done: impl Fn(&World<'_>) -> bool,
    ) -> Result<bool, Violation> {
        let until = world.now + lasting;
        while world.now < until && !done(world) {
            self.send(world, NodeSet::one(world.leader()), false, (1, bytes));
            world.run(pause.min(until.since(world.now)), &done)?;
        }
        Ok(done(world))
    }

    fn next<'a>(&mut self, step: u64, operation: &'a [u8]) -> Request<'a> {
        self.seq += step;
        Request {
            kind: RequestKind::Query,
            session: self.session,
            seq: Seq(self.seq),
            operation,
        }
    }
}

fn opened(world: &World<'_>, question: &Question) -> Option<SessionId> {
    let learner = world.correct_learners().iter().next()?;
    world.with_executor(learner, |executor| {
        let Input::Found(replies) = executor.answer(question)? else {
            return None;
        };
        let (_, entries) = replies.groups().next()?;
        match entries.iter().flatten().next()?.outcome {
            Outcome::Opened(session) => Some(session),
            _ => None,
        }
    })?
}

fn submit(world: &mut World<'_>, requests: &[Request<'_>], to: NodeSet, retry: bool) -> Bundle {
    let (identity, cluster) = (client_identity(0), &world.configuration);
    let mut writer = BundleWriter::new(identity.public().client_id());
    assert!(
        requests.iter().all(|request| writer.push(request)),
        "they fit"
    );
    let bundle = writer.finish_signed_in(cluster.model(), &cluster.scope(), &identity, &[]);
    let parsed = Bundle::parse(world.pool.copy(bundle), &cluster.scope(), cluster.limits());
    world.allow(bundle);
    let message = ClientMessage::new(to, &Message::Submit { retry, bundle }, &world.pool);
    for node in to.iter().map(End::Node) {
        world.send(End::Client(0), node, &message.bytes, ClientPart::All);
    }
    parsed.expect("a bundle within the limits")
}
