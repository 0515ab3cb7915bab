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
        Ok(open_session(world, 0)?.map(|session| Rogue { session, seq: 0 }))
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

/// Opens a session in the name of the client at `place`.
pub(super) fn open_session(
    world: &mut World<'_>,
    place: usize,
) -> Result<Option<SessionId>, Violation> {
    let open = Request {
        kind: RequestKind::Open,
        session: SessionId::opening(world.decrees()),
        seq: Seq(world.now.0),
        operation: &[],
    };
    let bundle = sign(world, place, &[open]);
    send(world, place, &bundle, world.configuration.nodes(), true);
    let (until, pause) = (world.now + world.progress_bound(), world.scenario.tuning.t0);
    while world.now < until {
        world.run(pause, |_| false)?;
        let opened = look_up(world, bundle.clone(), |outcome| match outcome {
            Outcome::Opened(session) => Some(session),
            _ => None,
        });
        if opened.is_some() {
            world.run(pause, |_| false)?;
            return Ok(opened);
        }
    }
    Ok(None)
}

/// Reads what a correct learner answers to the first request of a bundle.
pub(super) fn look_up<T>(
    world: &World<'_>,
    bundle: Bundle,
    read: impl FnOnce(Outcome<'_>) -> Option<T>,
) -> Option<T> {
    let learner = world.correct_learners().iter().next()?;
    world.with_executor(learner, |executor| {
        let Input::Found(replies) = executor.answer(&Question::Retried(bundle))? else {
            return None;
        };
        let (_, entries) = replies.groups().next()?;
        read(entries.iter().flatten().next()?.outcome)
    })?
}

/// The checkers know the bundle afterwards.
pub(super) fn sign(world: &mut World<'_>, place: usize, requests: &[Request<'_>]) -> Bundle {
    let (identity, cluster) = (client_identity(place), &world.configuration);
    let mut writer = BundleWriter::new(identity.public().client_id());
    assert!(
        requests.iter().all(|request| writer.push(request)),
        "they fit"
    );
    let bundle = writer.finish_signed_in(cluster.model(), &cluster.scope(), &identity, &[]);
    let parsed = Bundle::parse(world.pool.copy(bundle), &cluster.scope(), cluster.limits());
    world.allow(bundle);
    parsed.expect("a bundle within the limits")
}

/// Sends a bundle over the links of the client at `place`.
pub fn send(world: &mut World<'_>, place: usize, bundle: &Bundle, to: NodeSet, retry: bool) {
    let bundle = bundle.bytes();
    let message = ClientMessage::new(to, &Message::Submit { retry, bundle }, &world.pool);
    for node in to.iter().map(End::Node) {
        world.send(End::Client(place), node, &message.bytes, ClientPart::All);
    }
}

fn submit(world: &mut World<'_>, requests: &[Request<'_>], to: NodeSet, retry: bool) {
    let bundle = sign(world, 0, requests);
    send(world, 0, &bundle, to, retry);
}
