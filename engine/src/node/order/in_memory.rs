//! Gives the simulator access to the order of a host without sockets.

use std::sync::Arc;

use twostep_net::{Body, WakeUp};

use super::client_links::ClientLinks;
use super::port::OrderPort;
use super::shared::KeptOrder;
use crate::node::observe::storage::StorageStatus;
use crate::order::holdings::Holdings;
use crate::types::{ClientId, Party};

pub struct OrderView(Arc<KeptOrder>);

impl OrderView {
    pub(crate) fn of(order: &Arc<KeptOrder>) -> OrderView {
        OrderView(Arc::clone(order))
    }

    pub fn holdings(&self) -> Holdings {
        self.0.holdings()
    }

    /// The newest decree on the node's disk.
    pub fn saved(&self) -> u64 {
        self.0.saved().0
    }

    pub fn storage(&self) -> Option<StorageStatus> {
        self.0.storage()
    }
}

pub struct FollowerLink {
    port: OrderPort<()>,
    answers: Answers,
}

struct Answers(Vec<Vec<u8>>);

impl ClientLinks<()> for Answers {
    fn queued_bytes(&self, _link: ()) -> usize {
        self.0.iter().map(Vec::len).sum()
    }

    fn send_answer(&mut self, _link: (), head: &[u8], rest: &Body) -> bool {
        self.0.push([head, rest].concat());
        true
    }
}

impl FollowerLink {
    pub(crate) fn new(order: &Arc<KeptOrder>) -> FollowerLink {
        FollowerLink {
            port: OrderPort::new(order, WakeUp::new(|| {})),
            answers: Answers(Vec::new()),
        }
    }

    /// Returns whether the message is a question. The task `followers` answers it.
    pub fn ask(&mut self, client: ClientId, message: &[u8]) -> bool {
        self.port
            .takes(&mut self.answers, (), Party::Client(client), message)
    }

    pub fn take_answers(&mut self) -> Vec<Vec<u8>> {
        self.port.send_answers(&mut self.answers);
        std::mem::take(&mut self.answers.0)
    }
}
