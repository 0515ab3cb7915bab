//! The links of one follower, mirror or proof to the learners.

#![expect(clippy::disallowed_types, reason = "this is a host, with a clock")]

use std::sync::Arc;
use std::time::Instant;

use tokio::sync::Notify;

use super::facade::Client;
use super::order_questions::{Asker, Doorbell};
use super::timer;
use crate::configuration::Configuration;
use crate::order::links::{Asked, Links, Replier};
use crate::platform;
use crate::types::{NodeId, Time};

#[derive(Debug)]
pub(crate) struct OrderLinks<'a> {
    client: &'a Client,
    started: Instant,
    answered: Arc<Notify>,
}

impl OrderLinks<'_> {
    pub fn new(client: &Client) -> OrderLinks<'_> {
        OrderLinks {
            client,
            started: platform::now(),
            answered: Arc::default(),
        }
    }
}

impl Links for OrderLinks<'_> {
    fn view(&self) -> (Arc<Configuration>, NodeId) {
        self.client.epoch_and_leader()
    }

    fn now(&self) -> Time {
        Time(0) + platform::since(self.started)
    }

    fn send(&mut self, node: NodeId, asked: Asked, replier: Replier) {
        let asker = Asker::Reader {
            replier,
            started: self.started,
            doorbell: Doorbell(Arc::clone(&self.answered)),
        };
        self.client.holds.ask(node, asked.to_bytes(0), asker);
    }

    async fn wait(&mut self, until: Time) {
        timer::within(until.since(self.now()), self.answered.notified()).await;
    }
}
