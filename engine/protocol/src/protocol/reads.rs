//! Reads that are not ordered: what this node answers to clients (protocol.md section 12).
//! The engine's `client` has the other half: which answers a client believes.
//!
//! ```text
//! client ─(Query)─► learners ─► the host asks the state machine ─(Answer)─► client
//!    └─(Query, AskFrontier)─► acceptors ─(Frontier)─► client                 for the newest state only
//! ```
//!
//! | event | rule |
//! |---|---|
//! | `Query` | a learner answers from its newest state, once that has the decree `floor` |
//! | `Query` for the newest state | the same, and the state also has each decree for which this node had voted when the query came. An acceptor tells its *frontier* at once: the highest decree for which it ever voted, or its low |
//! | `AskFrontier` | an acceptor tells its frontier |
//! | `Query` for the newest state, at a leader with a [lease](crate::protocol::regency_change::lease) | it says that its answer is the newest. It looks at its clock once more after the query came, in the next turn |
//!
//! Answers and frontiers go only to the link that asked ([`Asker`]).
//!
//! A learner that diverged does not answer, and an acceptor that may not know all of its votes does
//! not tell its frontier. A state that has waited for a decree for more than D is not the newest: it
//! holds keys that have run out.
//!
//! *Cost.* Nothing is stored or signed, and the leader has no part in it. While no client reads, a step
//! costs one look at an empty map.
//!
//! *Bounds.* A client that floods a node with queries cannot starve the order: the host gets
//! [`ASKED_MAX`] queries at a time, between the decrees that it executes. [`QUERIES_MAX`] queries of one
//! client wait here, and 4096 of all. Beyond that the query leaves that needs the highest
//! decree. Its client has the question ordered.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::machine::{Asker, Question, Refusal};
use crate::message::Message;
use crate::protocol::ordering::Ordering;
use crate::protocol::regency_change::RegencyChange;
use crate::protocol::turn::Turn;
use crate::types::{ClientId, Decree, Time};

/// The most queries that the host answers at a time.
pub const ASKED_MAX: usize = 64;
/// The most queries of one client at a node.
pub const QUERIES_MAX: usize = 256;
/// The most queries that wait at a node, and the most bytes of their questions.
const WAITING_MAX: usize = 4096;
const WAITING_BYTES_MAX: usize = 16 << 20;

#[derive(Debug)]
struct Query {
    origin: Origin,
    question: Vec<u8>,
}

/// Who gets an answer, and what it says besides the reply.
#[derive(Clone, Copy, Debug)]
struct Origin {
    client: ClientId,
    asker: Asker,
    /// The asker's number for its read. Other askers of the same client may use it, too.
    number: u64,
    fresh: bool,
    /// Whether the leader answers with its lease.
    alone: bool,
}

/// The queries that this node has not answered yet.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// By the decree that they need, then by their arrival.
    waiting: BTreeMap<(Decree, u64), Query>,
    waiting_bytes: usize,
    arrived: u64,
    /// How many of each client wait or are asked.
    by_client: BTreeMap<ClientId, usize>,
    /// The queries that the host answers now, by their arrival.
    asked: BTreeMap<u64, Origin>,
    /// Those for the newest state that came to the leader in this turn, with the decrees that they need.
    for_leader: VecDeque<(Time, Decree, Query)>,
}

impl Reads {
    pub fn on_message(
        &mut self,
        client: ClientId,
        message: &Message<'_>,
        ordering: &Ordering,
        change: &mut RegencyChange,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        match *message {
            Message::Query {
                number,
                floor,
                fresh,
                question,
            } if turn.member.roles.learner => {
                let frontier = frontier(ordering, turn).filter(|_| fresh);
                if let Some(decree) = frontier {
                    tell_frontier(client, number, decree, turn);
                }
                let question = question.to_vec();
                let origin = Origin {
                    client,
                    asker: turn.fx.asker(),
                    number,
                    fresh,
                    alone: false,
                };
                let query = Query { origin, question };
                self.count(client)?;
                let needed = frontier.unwrap_or_default().max(floor);
                if fresh && change.is_leading() && change.lease.is_on() {
                    change.lease.want(turn.now);
                    self.for_leader.push_back((turn.now, needed, query));
                    return Ok(());
                }
                self.keep(query, needed);
                self.release(ordering, turn);
                self.make_room();
            }
            Message::AskFrontier { number } if turn.member.roles.acceptor => {
                if let Some(decree) = frontier(ordering, turn) {
                    tell_frontier(client, number, decree, turn);
                }
            }
            _ => return Err(Refusal::Role),
        }
        Ok(())
    }

    /// Counts a query of this client, if that may have one more.
    fn count(&mut self, client: ClientId) -> Result<(), Refusal> {
        let of_client = self.by_client.entry(client).or_default();
        if *of_client == QUERIES_MAX {
            return Err(Refusal::Share);
        }
        *of_client += 1;
        Ok(())
    }

    /// Keeps a query until the state has the decree `needed`.
    fn keep(&mut self, query: Query, needed: Decree) {
        self.arrived += 1;
        self.waiting_bytes += query.question.len();
        self.waiting.insert((needed, self.arrived), query);
    }

    /// Takes the queries for the newest state that came to this leader in earlier turns. If it holds the
    /// lease now, it held it when they came, and no decree is decided above those that it proposed.
    pub fn end_turn(&mut self, ordering: &Ordering, change: &RegencyChange, turn: &mut Turn<'_>) {
        if self.by_client.is_empty() {
            return;
        }
        let came_before = |(at, ..): &(Time, Decree, Query)| *at < turn.now;
        while let Some((_, needed, mut query)) =
            self.for_leader.pop_front_if(|one| came_before(one))
        {
            let ending = ordering.checkpoints.ending();
            let goes_on = ending.goes_on_after(ordering.highest_proposed());
            let alone = goes_on && change.is_leading();
            let alone = alone && change.lease.is_held(turn.member, turn.now);
            let needed = if alone {
                query.origin.alone = true;
                needed.max(ordering.highest_proposed())
            } else {
                needed
            };
            self.keep(query, needed);
        }
        self.release(ordering, turn);
        self.make_room();
    }

    pub fn deadline(&self) -> Option<Time> {
        let first = self.for_leader.front();
        first.map(|(at, ..)| *at + Duration::from_nanos(1))
    }

    fn make_room(&mut self) {
        while self.waiting.len() > WAITING_MAX || self.waiting_bytes > WAITING_BYTES_MAX {
            let (_, query) = self.waiting.pop_last().expect("some query waits");
            self.waiting_bytes -= query.question.len();
            self.forget(query.origin.client);
        }
    }

    /// Passes the queries to the host that its state can answer.
    pub fn release(&mut self, ordering: &Ordering, turn: &mut Turn<'_>) {
        while self.asked.len() < ASKED_MAX
            && ordering.answers_questions()
            && let Some(next) = self.waiting.first_entry()
            && next.key().0 <= ordering.execution.executed
        {
            let ((_, number), Query { origin, question }) = next.remove_entry();
            self.waiting_bytes -= question.len();
            self.asked.insert(number, origin);
            turn.ask(Question::Query {
                client: origin.client,
                number,
                question,
            });
        }
    }

    /// The host answered a query, from the state after `decree`.
    pub fn on_answered(
        &mut self,
        client: ClientId,
        (number, decree): (u64, Decree),
        reply: Option<&[u8]>,
        ordering: &Ordering,
        turn: &mut Turn<'_>,
    ) {
        let Some(origin) = self.asked.remove(&number) else {
            return;
        };
        assert_eq!(origin.client, client, "the host answers what it was asked");
        self.forget(client);
        let is_outdated = origin.fresh && ordering.agreed_time.is_overdue(turn.now);
        if ordering.answers_questions() && !is_outdated {
            let answer = Message::Answer {
                number: origin.number,
                decree,
                newest: origin.alone,
                reply,
            };
            turn.fx.send_to_asker(client, origin.asker, &answer);
        }
        self.release(ordering, turn);
    }

    /// A query of this client is done.
    fn forget(&mut self, client: ClientId) {
        if let Some(left) = self.by_client.get_mut(&client) {
            *left -= 1;
            if *left == 0 {
                self.by_client.remove(&client);
            }
        }
    }
}

/// The highest decree for which this acceptor ever voted, or its low. None without its disk, and after a
/// restart until the learners have said what they saw of its votes.
///
/// Once it has voted for the end of the epoch, it is silent: the next epoch may have newer decrees. That epoch begins
/// only after n − f acceptors have voted for the end, and the others are too few for an answer.
fn frontier(ordering: &Ordering, turn: &Turn<'_>) -> Option<Decree> {
    let knows = ordering.acceptor.is_some() && turn.outbox.is_writable();
    let frontier = knows.then(|| ordering.own_votes().decree);
    frontier.filter(|frontier| ordering.checkpoints.ending().goes_on_after(*frontier))
}

fn tell_frontier(client: ClientId, number: u64, decree: Decree, turn: &mut Turn<'_>) {
    let frontier = Message::Frontier { number, decree };
    let asker = turn.fx.asker();
    turn.fx.send_to_asker(client, asker, &frontier);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::Admission;
    use crate::machine::{Input, To};
    use crate::message::batch::Batch;
    use crate::protocol::testing::{Effect, TestNode, scope};
    use crate::protocol::vote::Proposal;
    use crate::types::{Party, Regency};

    const CLIENT: ClientId = ClientId([7; 16]);

    /// The queries that the host gets, and the frontiers that the client gets.
    #[derive(Debug, Default, PartialEq)]
    struct Notes {
        asked: usize,
        frontiers: Vec<u64>,
    }

    fn note(notes: &mut Notes, effect: Effect<'_>) {
        match effect {
            Effect::Send(To::Client(CLIENT), Message::Frontier { decree, .. }) => {
                notes.frontiers.push(decree.0);
            }
            Effect::Other(other) if format!("{other:?}").starts_with("Query") => notes.asked += 1,
            _ => {}
        }
    }

    fn node(me: u8) -> TestNode<Notes> {
        let mut node = TestNode::one_of_six(me, Admission::Mac, note);
        let ordering = &mut node.replica.protocols.ordering;
        ordering.execution.restart_at(Decree(5));
        let noop = Proposal::new(Regency(0), Decree(8), Batch::noop(&scope()));
        ordering.acceptor.as_mut().expect("it accepts").vote(noop);
        node
    }

    fn query(node: &mut TestNode<Notes>, client: ClientId, floor: u64, fresh: bool) -> Notes {
        let (from, floor) = (Party::Client(client), Decree(floor));
        let message = Message::Query {
            number: 1,
            floor,
            fresh,
            question: b"?",
        };
        node.step(Input::Message { from, message });
        node.take_notes().0
    }

    #[test]
    fn a_state_that_waits_too_long_for_a_decree_answers_no_fresh_read() {
        let noon = crate::types::Timestamp(1 << 60);
        for (waits_ms, fresh, answers) in [(900, true, 1), (1100, true, 0), (1100, false, 1)] {
            let mut node = TestNode::one_of_six(0, Admission::Mac, |sent: &mut u32, effect| {
                *sent += u32::from(matches!(effect, Effect::Send(_, Message::Answer { .. })));
            });
            node.step(Input::Clock(noon));
            node.step(Input::Wake(Some(noon - Duration::from_millis(waits_ms))));
            let message = Message::Query {
                number: 7,
                floor: Decree::NONE,
                fresh,
                question: b"?",
            };
            let from = Party::Client(CLIENT);
            node.step(Input::Message { from, message });
            node.step(Input::Answered {
                client: CLIENT,
                number: 1,
                decree: Decree::NONE,
                reply: Some(b"!"),
            });
            assert_eq!(node.take_notes().0, answers, "{waits_ms} {fresh}");
        }
    }

    #[test]
    fn a_query_waits_for_the_decrees_that_it_needs() {
        let mut node = node(0);
        assert_eq!(query(&mut node, CLIENT, 5, false).asked, 1);
        assert_eq!(query(&mut node, CLIENT, 6, false).asked, 0);
        let fresh = query(&mut node, CLIENT, 0, true);
        let frontiers = vec![8];
        assert_eq!(
            fresh,
            Notes {
                asked: 0,
                frontiers
            },
            "it has voted for 8"
        );
        let ordering = &mut node.replica.protocols.ordering;
        ordering.execution.restart_at(Decree(8));
        assert_eq!(query(&mut node, CLIENT, 9, false).asked, 2);
    }

    #[test]
    fn a_node_without_its_disk_tells_no_frontier() {
        let mut node = node(5);
        let ask = |node: &mut TestNode<Notes>| {
            let (from, message) = (Party::Client(CLIENT), Message::AskFrontier { number: 1 });
            node.step(Input::Message { from, message });
            node.take_notes().0.frontiers
        };
        assert_eq!(ask(&mut node), [8]);
        node.replica.outbox.hold();
        assert!(ask(&mut node).is_empty(), "others may have seen more");
        assert!(node.replica.outbox.end_hold());
        assert_eq!(ask(&mut node), [8]);
        node.replica.protocols.ordering.abstain();
        assert!(ask(&mut node).is_empty());
    }

    #[test]
    fn a_client_that_floods_leaves_room_for_others_and_the_host() {
        let mut node = node(0);
        let asked = (0..ASKED_MAX + 5).map(|_| query(&mut node, CLIENT, 0, false).asked);
        assert_eq!(asked.sum::<usize>(), ASKED_MAX);
        (0..QUERIES_MAX).for_each(|_| drop(query(&mut node, CLIENT, 0, false)));
        let from = Party::Client(CLIENT);
        let message = Message::Query {
            number: 1,
            floor: Decree(0),
            fresh: false,
            question: b"?",
        };
        node.step(Input::Message { from, message });
        assert_eq!(node.take_notes().1, [Refusal::Share]);
        // Others with hopeless queries fill the rest. Those leave first.
        for client in 0..u8::MAX {
            for _ in 0..WAITING_MAX / 200 {
                query(&mut node, ClientId([client; 16]), u64::MAX, false);
            }
        }
        let reads = &node.replica.protocols.reads;
        assert_eq!(reads.waiting.len(), WAITING_MAX);
        assert_eq!(reads.by_client[&CLIENT], QUERIES_MAX);
        let counted: usize = reads.by_client.values().sum();
        assert_eq!(counted, WAITING_MAX + ASKED_MAX);
        let (client, of) = (CLIENT, (1, Decree(5)));
        let (number, decree) = of;
        let reply = None;
        node.step(Input::Answered {
            client,
            number,
            decree,
            reply,
        });
        assert_eq!(node.take_notes().0.asked, 1, "the next one");
    }
}
