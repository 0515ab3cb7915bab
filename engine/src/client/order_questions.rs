//! The questions about the order that wait for their answers on the client's loop.

#![expect(clippy::disallowed_types, reason = "this is a host, with a clock")]

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Instant;

use tokio::sync::{Notify, OwnedSemaphorePermit, oneshot};
use twostep_net::LinkId;

use super::host::ClientTurn;
use super::inbox::Inbox;
use crate::order::held::Held;
use crate::order::links::Replier;
use crate::order::messages::{Answer, set_id};
use crate::platform;
use crate::types::{NodeId, Time};

/// Held questions, and those of readers, that may be on their way to the loop.
pub(super) const HOLDS_MAX: usize = 4096;
/// The ids of held questions begin here.
pub(super) const HELD_IDS: u64 = 1 << 63;

pub(super) struct OrderQuestion {
    pub node: NodeId,
    /// Encoded, with any id.
    pub question: Vec<u8>,
    pub asker: Asker,
    /// It bounds the questions on their way to the loop, and those of futures until they end.
    pub permit: Option<OwnedSemaphorePermit>,
}

/// Why a question has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoAnswer {
    Unsent,
    /// The node may have got the question.
    Lost,
}

pub(super) enum Asker {
    /// It gets None if the question never leaves.
    Future(oneshot::Sender<Option<Answer>>),
    /// It has bounds of its own.
    Reader {
        replier: Replier,
        /// The beginning of its time.
        started: Instant,
        doorbell: Doorbell,
    },
}

/// Wakes a reader when it is dropped, so also if no answer comes.
pub(super) struct Doorbell(pub Arc<Notify>);

impl Drop for Doorbell {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

impl Asker {
    fn is_waiting(&self) -> bool {
        match self {
            Asker::Future(sender) => !sender.is_closed(),
            Asker::Reader { replier, .. } => replier.is_wanted(),
        }
    }

    fn reply(self, answer: Answer) {
        match self {
            // The future may be gone.
            Asker::Future(sender) => drop(sender.send(Some(answer))),
            Asker::Reader {
                replier,
                started,
                doorbell,
            } => {
                replier.reply(answer, Time(0) + platform::since(started));
                drop(doorbell);
            }
        }
    }
}

pub(super) struct Hold {
    pub node: NodeId,
    pub id: u64,
    pub question: Held,
    pub inbox: Weak<Inbox>,
    pub _permit: OwnedSemaphorePermit,
}

#[derive(Default)]
pub(super) struct OrderQuestions {
    /// By id. An answer comes over the link that asked, so no other process has a part in the ids.
    waiting: BTreeMap<u64, OrderQuestion>,
    next: u64,
    held: BTreeMap<(NodeId, u64), Weak<Inbox>>,
    sweeps_at: usize,
    /// Held questions whose answers nobody takes.
    unwanted: Vec<(NodeId, u64)>,
    /// The links over which it has asked.
    links: BTreeMap<NodeId, LinkId>,
}

impl OrderQuestions {
    pub fn ask(&mut self, client: &mut ClientTurn<'_>, mut asked: OrderQuestion) {
        asked
            .permit
            .take_if(|_| matches!(asked.asker, Asker::Reader { .. }));
        self.next += 1;
        set_id(&mut asked.question, self.next);
        if self.send(client, asked.node, &std::mem::take(&mut asked.question)) {
            self.waiting.insert(self.next, asked);
        } else if let Asker::Future(sender) = asked.asker {
            drop(sender.send(None));
        }
    }

    pub fn hold(&mut self, client: &mut ClientTurn<'_>, hold: Hold) {
        if self.held.len() >= self.sweeps_at {
            // An end may have found no room on its way here.
            self.held.retain(|_, inbox| inbox.strong_count() > 0);
            self.sweeps_at = 2 * self.held.len() + 64;
        }
        client.core.want_link(hold.node);
        let is_sent = self.send(client, hold.node, &hold.question.to_bytes(hold.id));
        if hold.question == Held::End {
            self.held.remove(&(hold.node, hold.id));
        } else if is_sent {
            self.held.insert((hold.node, hold.id), hold.inbox);
        } else if let Some(inbox) = hold.inbox.upgrade() {
            inbox.put(hold.node, None);
        }
    }

    fn send(&mut self, client: &mut ClientTurn<'_>, node: NodeId, question: &[u8]) -> bool {
        let link = client.ask_about_order(node, question);
        self.links.extend(link.map(|link| (node, link)));
        link.is_some()
    }

    /// Ends the questions whose asker or link is gone. Call it before the questions of a turn.
    pub fn turn(&mut self, client: &mut ClientTurn<'_>) {
        self.waiting.retain(|_, one| one.asker.is_waiting());
        let lost = self
            .links
            .extract_if(.., |node, link| client.link_to(*node) != Some(*link));
        for (node, _) in lost {
            self.waiting.retain(|_, one| one.node != node);
            let held = self
                .held
                .extract_if((node, 0)..=(node, u64::MAX), |_, _| true);
            for inbox in held.filter_map(|(_, inbox)| inbox.upgrade()) {
                inbox.put(node, None);
            }
        }
        for (node, id) in self.unwanted.drain(..) {
            client.ask_about_order(node, &Held::End.to_bytes(id));
        }
    }

    pub fn on_answer(&mut self, node: NodeId, message: &[u8]) {
        let Some((id, answer)) = Answer::parse(message) else {
            return;
        };
        if let Some(inbox) = self.held.get(&(node, id)) {
            if !inbox
                .upgrade()
                .is_some_and(|inbox| inbox.put(node, Some(answer)))
            {
                self.held.remove(&(node, id));
                self.unwanted.push((node, id));
            }
        } else if self
            .waiting
            .get(&id)
            .is_some_and(|asked| asked.node == node)
            && let Some(asked) = self.waiting.remove(&id)
        {
            asked.asker.reply(answer);
        }
    }
}
