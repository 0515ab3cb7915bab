//! Routes the questions on one loop's links. The port holds a question, or passes it to the server
//! or to the state machine's responder, and sends the answer back.

use std::collections::BTreeMap;
use std::sync::Arc;

use twostep_net::packet::GAP_BYTES_MIN;
use twostep_net::{Body, LinkId, WakeUp, queue};

use super::client_links::{ClientLinks, QUEUED_BYTES_MAX};
use super::exchanges::{ExchangeId, Exchanges};
use super::held::{HeldQuestions, QuestionKey};
use super::history_share::{LinkCharges, history_bytes};
use super::job::Job;
use super::shared::KeptOrder;
use crate::execution::notes::Note;
use crate::execution::responder::{DIRECT_BYTES_MAX, Reply};
use crate::order::direct::{Piece, Step};
use crate::order::links::Asked;
use crate::order::messages::{Answer, Content, Topic, is_about_order};
use crate::order::request::OrderRequest;
use crate::platform;
use crate::types::{ClientId, Party, Time};

/// The maximum number of questions in flight, in total and per client.
const OPEN_MAX: usize = 128;
const CLIENT_OPEN_MAX: usize = 32;
// A search by time reads the beginning of a note, which no digest checks. The link's MAC must cover it.
const _: () = assert!(size_of::<u32>() + Note::TIME_WITHIN_BYTES < GAP_BYTES_MIN);

/// `L` names a link.
pub(crate) struct OrderPort<L = LinkId> {
    order: Arc<KeptOrder>,
    sender: queue::Sender<(Asker<L>, Answer)>,
    answers: queue::Receiver<(Asker<L>, Answer)>,
    open: BTreeMap<ClientId, usize>,
    history: LinkCharges<L>,
    exchanges: Exchanges<L>,
    held: HeldQuestions<L>,
}

#[derive(Clone, Copy)]
struct Asker<L> {
    client: ClientId,
    link: L,
    id: u64,
    /// The exchange number, if this is a direct question.
    exchange: Option<u64>,
    /// The bytes that the answer is charged against the history share.
    history_bytes: usize,
    /// Whether the client checks the bytes of the answer against digests.
    is_verifiable: bool,
}

impl<L: Copy + Ord + Send + 'static> OrderPort<L> {
    pub fn new(order: &Arc<KeptOrder>, waker: WakeUp) -> OrderPort<L> {
        let (sender, answers) = queue::bounded(OPEN_MAX, waker.clone());
        OrderPort {
            held: HeldQuestions::new(order.recent.clone(), waker),
            order: Arc::clone(order),
            sender,
            answers,
            open: BTreeMap::new(),
            history: LinkCharges::new(Arc::clone(&order.history)),
            exchanges: Exchanges::new(),
        }
    }

    /// Handles a client's direct question, or its question about the order. Returns false for any
    /// other message.
    #[inline]
    pub fn takes(
        &mut self,
        net: &mut impl ClientLinks<L>,
        link: L,
        from: Party,
        message: &[u8],
    ) -> bool {
        let Party::Client(client) = from else {
            return false;
        };
        if !is_about_order(message) {
            return false;
        }
        let Some((id, request)) = OrderRequest::parse(message) else {
            return false;
        };
        let mut asker = Asker {
            client,
            link,
            id,
            exchange: None,
            history_bytes: 0,
            is_verifiable: false,
        };
        let immediate = match request {
            OrderRequest::Question(question) => self.ask(net, asker, Asked::Question(question)),
            OrderRequest::Inquiry(inquiry) => self.ask(net, asker, Asked::Inquiry(inquiry)),
            OrderRequest::Direct(piece) => {
                asker.exchange = Some(piece.exchange);
                self.on_piece(net, asker, piece)
            }
            OrderRequest::Held(question) => {
                self.held
                    .on_question(net, QuestionKey { client, link, id }, question, self.now());
                return true;
            }
        };
        match immediate {
            Some(content) => send(net, asker, answer(content)),
            None => *self.open.entry(client).or_default() += 1,
        }
        true
    }

    fn now(&self) -> Time {
        Time(0) + platform::since(self.order.started)
    }

    fn has_room(&self, net: &impl ClientLinks<L>, asker: Asker<L>) -> bool {
        self.open
            .get(&asker.client)
            .is_none_or(|open| *open < CLIENT_OPEN_MAX)
            && self.open.values().sum::<usize>() < OPEN_MAX
            && net.queued_bytes(asker.link) < QUEUED_BYTES_MAX
    }

    fn reply_to(&self, asker: Asker<L>) -> impl FnOnce(Answer) + Send + use<L> {
        let answers = self.sender.clone();
        // The queue cannot be full, because it has a slot for each open question.
        move |answer| drop(answers.send((asker, answer)))
    }

    /// Passes a question to the server. Returns an immediate refusal, or None if the answer comes
    /// later.
    fn ask(&mut self, net: &impl ClientLinks<L>, asker: Asker<L>, asked: Asked) -> Option<Content> {
        let asker = Asker {
            history_bytes: history_bytes(asked),
            is_verifiable: matches!(asked, Asked::Question(it) if matches!(it.topic, Topic::Decrees | Topic::Chunks)),
            ..asker
        };
        let job = Job {
            client: asker.client,
            asked,
            reply: Box::new(self.reply_to(asker)),
        };
        let queued = net.queued_bytes(asker.link);
        let is_taken = self.has_room(net, asker)
            && (asker.history_bytes == 0 || self.history.admits(asker.link, queued))
            && self.order.jobs.send(job).is_ok();
        if is_taken {
            self.history.on_question(asker.link, asker.history_bytes);
        }
        (!is_taken).then_some(Content::Busy)
    }

    /// Handles a piece of a direct question. Returns None if the answer comes later.
    fn on_piece(
        &mut self,
        net: &impl ClientLinks<L>,
        asker: Asker<L>,
        piece: Piece<'_>,
    ) -> Option<Content> {
        let Some(responder) = &self.order.responder else {
            return Some(Content::Lacks(0));
        };
        if !self.order.recent.lock().has_state() {
            return Some(Content::Busy);
        }
        let id = ExchangeId {
            link: asker.link,
            number: piece.exchange,
        };
        let question = match piece.step {
            Step::Whole | Step::First => Some(piece.bytes.to_vec()),
            Step::Middle | Step::Last => self.exchanges.extended(&id, piece.bytes),
            Step::More => {
                let rest = self.exchanges.take(&id);
                let piece = rest.map(|(answer, sent)| self.exchanges.piece(id, answer, sent));
                return Some(piece.map_or(Content::Busy, Content::Bytes));
            }
        };
        let Some(question) = question.filter(|_| self.has_room(net, asker)) else {
            return Some(Content::Busy);
        };
        if matches!(piece.step, Step::First | Step::Middle) {
            self.exchanges.keep(id, question, 0);
            return Some(Content::Bytes(Vec::new()));
        }
        let clients = Arc::clone(&self.order.recent.lock().clients);
        let may_write = !clients.is_read_only(asker.client) && !clients.has_revoked(asker.client);
        let pass_on = self.reply_to(asker);
        let reply = Reply::new(move |bytes| {
            let bytes = bytes.filter(|bytes| bytes.len() <= DIRECT_BYTES_MAX);
            pass_on(answer(bytes.map_or(Content::Busy, Content::Bytes)));
        });
        responder.ask_as(asker.client, question, may_write, reply);
        None
    }

    pub fn send_answers(&mut self, net: &mut impl ClientLinks<L>) {
        if !self.held.is_idle() {
            self.held.turn(net, self.now());
        }
        while let Some((asker, mut answer)) = self.answers.receive() {
            let open = self.open.remove(&asker.client).filter(|open| *open > 1);
            self.open.extend(open.map(|open| (asker.client, open - 1)));
            if let Some(number) = asker.exchange
                && let Content::Bytes(bytes) = &mut answer.content
            {
                let id = ExchangeId {
                    link: asker.link,
                    number,
                };
                *bytes = self.exchanges.piece(id, std::mem::take(bytes), 0);
            }
            self.history.on_answer(asker.link, asker.history_bytes);
            send(net, asker, answer);
        }
        self.history.recount(|link| net.queued_bytes(link));
    }
}

fn answer(content: Content) -> Answer {
    Answer {
        executed: 0,
        content,
    }
}

fn send<L: Copy>(net: &mut impl ClientLinks<L>, asker: Asker<L>, first: Answer) {
    // If the answer does not fit on the link, a short `Busy` saves the client a timeout.
    for one in [first, answer(Content::Busy)] {
        let (head, bytes) = one.into_parts(asker.id);
        let rest = Body::from_vec(bytes);
        let is_sent = if asker.is_verifiable {
            net.send_verifiable(asker.link, &head, &rest)
        } else {
            net.send_answer(asker.link, &head, &rest)
        };
        if is_sent {
            return;
        }
    }
}
