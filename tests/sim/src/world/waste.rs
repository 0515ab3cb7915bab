//! What tests of the gate need: a cluster with an agreed retention, its whole order, and a lying process
//! that wastes space in the name of a listed client.

use std::collections::VecDeque;
use std::time::Duration;

use twostep_engine::__private::order::BatchHead;
use twostep_engine::__private::producers::{
    Form, Generation, NamedAppend, ProducerAnswer, ProducerRequest,
};
use twostep_engine::__private::retention::Retention;
use twostep_engine::execution::notes::ExecutedDecree;
use twostep_engine::message::Outcome;
use twostep_engine::message::batch::{Bundle, Request, RequestKind};
use twostep_engine::types::{NodeSet, Seq, SessionId};

use super::World;
use super::rogue::{look_up, open_session, send, sign};
use crate::random::Random;

const NAME: &str = "waste";
/// A session takes numbers this far ahead of those that were ordered.
const AHEAD: u64 = 48;
const WAIT_MAX: Duration = Duration::from_secs(10);

/// What the admin does to a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restriction {
    ReadOnly,
    Quota(u64),
}

/// The kinds of bundles that append nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Junk {
    /// An append of a generation that never held the name.
    Refused,
    /// An append far beyond the producer's next sequence.
    Gap,
    /// A copy of a bundle that was ordered.
    Replay,
    /// An ordered read.
    Control,
}

/// It has a session and a producer of its own.
#[derive(Debug)]
pub struct Waster {
    place: usize,
    session: SessionId,
    generation: Generation,
    /// The highest number that was ordered, as far as it knows.
    ordered: u64,
    made: u64,
    /// Its first bundles were ordered. It replays them in turn.
    old: VecDeque<Bundle>,
}

/// The world needs an admin. From now on it keeps its order.
pub fn agree_on_retention(world: &mut World<'_>) {
    assert_eq!(world.decrees().0, 0, "the judge needs all decrees");
    world.order_random = Some(Random::fork(0, "about the order"));
    world.kept_order = Some(Vec::new());
    world.set_clients_busy(false);
    await_that(world, World::sessions_open);
    world.set_retention(Retention::Seconds(86_400), 0);
    await_that(world, |world| world.retaining.ledger.setting().is_some());
}

pub fn restrict(world: &mut World<'_>, place: usize, restriction: Restriction) {
    match restriction {
        Restriction::ReadOnly => world.make_read_only(place),
        Restriction::Quota(bytes) => world.set_quota(place, Some(bytes)),
    }
    await_that(world, |world| !world.changes());
}

/// All decrees, from the first one on.
pub fn kept_order<'w>(world: &'w World<'_>) -> &'w [ExecutedDecree] {
    world
        .kept_order
        .as_ref()
        .expect("the world keeps its order")
}

impl Waster {
    /// The client must still be allowed to append. Its bundles have operations of this length.
    pub fn open(world: &mut World<'_>, place: usize, bytes: usize) -> Waster {
        let session = open_session(world, place).expect("the world is sound");
        let mut waster = Waster {
            place,
            session: session.expect("the session opens"),
            generation: Generation([0; 16]),
            ordered: 0,
            made: 0,
            old: VecDeque::new(),
        };
        let open = ProducerRequest::Open {
            name: NAME,
            seen: world.decrees().0,
        };
        let bundle = waster.bundle(world, &[(RequestKind::Admin, &open.to_bytes())]);
        waster.order(world, &bundle);
        let generation = look_up(world, bundle, |outcome| match outcome {
            Outcome::Executed(reply) => match ProducerAnswer::parse(reply)? {
                ProducerAnswer::Opened { generation, .. } => Some(generation),
                _ => None,
            },
            _ => None,
        });
        waster.generation = generation.expect("the name opens");
        for sequence in 0..4 {
            let bundle = waster.append(world, waster.generation, sequence, bytes);
            waster.order(world, &bundle);
            waster.old.push_back(bundle);
        }
        waster
    }

    pub fn send(
        &mut self,
        world: &mut World<'_>,
        (junk, bytes): (Junk, usize),
        to: NodeSet,
        retry: bool,
    ) {
        let bundle = match junk {
            Junk::Refused => self.append(world, Generation([7; 16]), self.made, bytes),
            Junk::Gap => self.append(world, self.generation, 1000 + self.made, bytes),
            Junk::Replay => {
                self.old.rotate_left(1);
                self.old[0].clone()
            }
            Junk::Control => self.bundle(world, &[(RequestKind::Query, &vec![0xff; bytes])]),
        };
        send(world, self.place, &bundle, to, retry);
    }

    fn order(&self, world: &mut World<'_>, bundle: &Bundle) {
        let leader = NodeSet::one(world.leader());
        send(world, self.place, bundle, leader, false);
        let pause = world.scenario.tuning.t0 / 8;
        world.run(pause, |_| false).expect("the world is sound");
    }

    fn append(
        &mut self,
        world: &mut World<'_>,
        generation: Generation,
        sequence: u64,
        bytes: usize,
    ) -> Bundle {
        let head = NamedAppend {
            name: NAME,
            generation,
            sequence,
            form: Form::Batch,
        };
        let operation = vec![0xff; bytes];
        let call = head.encode_call(&[&operation]);
        let head = &call[..call.len() - BatchHead::MEMBER_BYTES - bytes];
        let requests = [
            (RequestKind::Admin, head),
            (RequestKind::Operation, &operation),
        ];
        self.bundle(world, &requests)
    }

    /// The requests share a number that is new for the session.
    fn bundle(&mut self, world: &mut World<'_>, requests: &[(RequestKind, &[u8])]) -> Bundle {
        let (client, session) = (world.clients[self.place].id(), self.session);
        let learner = world
            .correct_learners()
            .iter()
            .next()
            .expect("one is correct");
        let newest = world.with_executor(learner, |executor| {
            let mut numbers = self.ordered + 1..=self.ordered + AHEAD;
            numbers.rfind(|seq| executor.sessions().settled(client, session, Seq(*seq)))
        });
        self.ordered = newest.flatten().unwrap_or(self.ordered);
        let seq = Seq(self.ordered + 1 + self.made % AHEAD);
        self.made += 1;
        let request = |&(kind, operation)| Request {
            kind,
            session,
            seq,
            operation,
        };
        sign(
            world,
            self.place,
            &Vec::from_iter(requests.iter().map(request)),
        )
    }
}

fn await_that<'f>(world: &mut World<'f>, done: impl Fn(&World<'f>) -> bool) {
    assert!(world.run(WAIT_MAX, done).expect("the world is sound"));
}
