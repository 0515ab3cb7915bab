//! The messages about the order between nodes. They bypass the replica, and belong to no epoch.
//!
//! ```text
//! TAG | 0 | a question or an inquiry
//! TAG | 1 | its answer
//! TAG | 2 | a bulletin | a bitmap of the nodes that its sender misses | its last expired decree
//! TAG | 3 | a notice of the gate, which `host/gating.rs` takes
//! ```
//!
//! All is in postcard's format. Releases before 0.3.0 count these messages as malformed. Release 0.3.0
//! ignores what follows a bulletin, and release 0.4.0 what follows the bitmap.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use twostep_net::queue::Sender;
use twostep_net::{Body, WakeUp};

use super::job::Job;
use crate::disk::lock;
use crate::order::holdings::Holdings;
use crate::order::inquiry::Inquiry;
use crate::order::links::{Asked, Replier};
use crate::order::messages::{Answer, TAG};
use crate::order::request::OrderRequest;
use crate::types::{ClientId, NodeId, NodeSet, Time};

const QUESTION: u8 = 0;
const ANSWER: u8 = 1;
const BULLETIN: u8 = 2;
/// The maximum number of unanswered questions per peer.
const SERVED_MAX: usize = 8;
/// Bounds the queue while the loop is stuck. Further questions and bulletins are dropped.
const OUTGOING_MAX: usize = 1024;

/// What each node with a disk tells the others once a second.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bulletin {
    pub epoch: u32,
    pub holdings: Holdings,
    /// Whether the sender has gaps or corruption that it can repair.
    pub is_repairing: bool,
    /// The sender's journal is corrupt, so it needs a checkpoint one window above its votes.
    pub wants_window: bool,
    /// The sender's wall clock, since 1970.
    pub clock: Duration,
}

/// A message for another node: `head`, and then `rest`.
pub struct PeerMessage {
    pub to: NodeId,
    pub head: Vec<u8>,
    pub rest: Body,
}

pub(super) struct Peers {
    state: Mutex<State>,
    has_outgoing: AtomicBool,
    /// Whether a node with a corrupt journal has asked for a window of NOOPs.
    pub is_noop_fill_requested: AtomicBool,
    loop_waker: WakeUp,
    upkeep_waker: Option<WakeUp>,
}

#[derive(Default)]
pub(super) struct State {
    outgoing: Vec<PeerMessage>,
    /// This node's open questions, by id.
    awaited: BTreeMap<u64, OpenQuestion>,
    /// The answers that have arrived, until the upkeep delivers them.
    answered: Vec<(Replier, Answer)>,
    asked: u64,
    served: BTreeMap<NodeId, usize>,
    pub heard: BTreeMap<NodeId, HeardBulletin>,
    /// The nodes that do not take part, as this node and as each peer sees it.
    pub missing: NodeSet,
    pub missed_by: BTreeMap<NodeId, NodeSet>,
}

struct OpenQuestion {
    /// Only this node may answer.
    node: NodeId,
    replier: Replier,
}

pub(super) struct HeardBulletin {
    /// The number of census rounds since the bulletin arrived.
    pub age_rounds: u32,
    pub bulletin: Bulletin,
    /// The last decree that has expired in its sender's retention table, or 0.
    pub expired: u64,
}

impl Peers {
    pub fn new(loop_waker: WakeUp, upkeep_waker: Option<WakeUp>) -> Peers {
        Peers {
            state: Mutex::default(),
            has_outgoing: AtomicBool::new(false),
            is_noop_fill_requested: AtomicBool::new(false),
            loop_waker,
            upkeep_waker,
        }
    }

    pub fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    pub fn wake_upkeep(&self) {
        self.upkeep_waker.iter().for_each(WakeUp::wake);
    }

    pub fn wake_loop(&self) {
        self.loop_waker.wake();
    }

    fn send(&self, to: NodeId, kind: u8, head: &[u8], rest: Vec<u8>) {
        let head = [&[TAG, kind], head].concat();
        let rest = Body::from_vec(rest);
        let mut state = self.lock();
        if kind != ANSWER && state.outgoing.len() >= OUTGOING_MAX {
            return;
        }
        state.outgoing.push(PeerMessage { to, head, rest });
        self.has_outgoing.store(true, Ordering::Release);
        drop(state);
        self.wake_loop();
    }

    pub fn ask(&self, node: NodeId, asked: Asked, replier: Replier) {
        let mut state = self.lock();
        state.asked += 1;
        let id = state.asked;
        state.awaited.retain(|_, open| open.replier.is_wanted());
        state.awaited.insert(id, OpenQuestion { node, replier });
        drop(state);
        self.send(node, QUESTION, &asked.to_bytes(id), Vec::new());
    }

    /// Passes the received answers to the jobs that asked. Returns whether there were any.
    pub fn deliver(&self, now: Time) -> bool {
        let answered = std::mem::take(&mut self.lock().answered);
        let has_any = !answered.is_empty();
        for (replier, answer) in answered {
            replier.reply(answer, now);
        }
        has_any
    }

    pub fn send_bulletin(&self, node: NodeId, bulletin: &Bulletin, expired: u64) {
        let bytes = encode(bulletin, self.lock().missing, expired);
        self.send(node, BULLETIN, &bytes, Vec::new());
    }

    /// None if the message is malformed. Questions go to `jobs`.
    pub fn on_message(
        self: &Arc<Self>,
        from: NodeId,
        message: &[u8],
        jobs: &Sender<Job>,
    ) -> Option<()> {
        match message.strip_prefix(&[TAG])?.split_first()? {
            (&QUESTION, question) => {
                let (id, request) = OrderRequest::parse(question)?;
                if matches!(request, OrderRequest::Inquiry(Inquiry::NoLink { .. })) {
                    // A node must not pose as a gateway.
                    return None;
                }
                self.serve(from, id, request.asked()?, jobs);
            }
            (&ANSWER, answer) => {
                let (id, answer) = Answer::parse(answer)?;
                let mut state = self.lock();
                let asked = state
                    .awaited
                    .extract_if(id..=id, |_, open| open.node == from)
                    .next();
                state
                    .answered
                    .extend(asked.map(|(_, open)| (open.replier, answer)));
                drop(state);
                self.wake_upkeep();
            }
            (&BULLETIN, bulletin) => {
                let (bulletin, missing, expired) = decode(bulletin)?;
                let mut state = self.lock();
                let heard = HeardBulletin {
                    age_rounds: 0,
                    bulletin,
                    expired,
                };
                state.heard.insert(from, heard);
                state.missed_by.insert(from, missing);
            }
            _ => return None,
        }
        Some(())
    }

    /// Passes a peer's question to the server. If a queue is full, drops the question: the peer
    /// retries.
    fn serve(self: &Arc<Self>, node: NodeId, id: u64, asked: Asked, jobs: &Sender<Job>) {
        let peers = Arc::downgrade(self);
        let reply = move |answer: Answer| {
            if let Some(peers) = peers.upgrade() {
                let (head, rest) = answer.into_parts(id);
                peers.send(node, ANSWER, &head, rest);
            }
        };
        let job = Job {
            // Peers use the zero id, from which admins never withhold the order.
            client: ClientId([0; 16]),
            asked,
            reply: Box::new(reply),
        };
        let mut state = self.lock();
        let served = state.served.entry(node).or_default();
        *served += usize::from(*served < SERVED_MAX && jobs.send(job).is_ok());
    }

    pub fn take_messages(&self) -> Vec<PeerMessage> {
        if !self.has_outgoing.load(Ordering::Acquire) {
            return Vec::new();
        }
        let mut state = self.lock();
        self.has_outgoing.store(false, Ordering::Release);
        let messages = std::mem::take(&mut state.outgoing);
        for answer in messages.iter().filter(|one| one.head[1] == ANSWER) {
            state
                .served
                .entry(answer.to)
                .and_modify(|served| *served -= 1);
        }
        messages
    }
}

fn encode(bulletin: &Bulletin, missing: NodeSet, expired: u64) -> Vec<u8> {
    let bits: u128 = missing.iter().map(|node| 1_u128 << node.0).sum();
    postcard::to_vec(&(bulletin, bits, expired)).expect("memory takes any bulletin")
}

/// Takes the next field, which the messages of earlier releases lack.
fn later_field<T: DeserializeOwned + Default>(rest: &mut &[u8]) -> Option<T> {
    if rest.is_empty() {
        return Some(T::default());
    }
    let field;
    (field, *rest) = postcard::take_from_bytes(rest).ok()?;
    Some(field)
}

fn decode(bytes: &[u8]) -> Option<(Bulletin, NodeSet, u64)> {
    let (bulletin, mut rest) = postcard::take_from_bytes::<Bulletin>(bytes).ok()?;
    let bits: u128 = later_field(&mut rest)?;
    let expired = later_field(&mut rest)?;
    let missing = (0..128_u16)
        .filter(|node| bits >> node & 1 == 1)
        .map(NodeId);
    (bulletin.holdings.is_bounded()).then(|| (bulletin, missing.collect(), expired))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Release 0.3.0 sends and reads these bytes.
    #[test]
    fn bulletins_keep_their_pinned_bytes() {
        let bulletin = Bulletin {
            epoch: 3,
            holdings: Holdings {
                floor: 4,
                end: 300,
                gaps: vec![5..6, 7..9],
                has_room: true,
            },
            is_repairing: false,
            wants_window: true,
            clock: Duration::new(10, 11),
        };
        let pinned = "03 04 ac02 0205060709 01 00 01 0a0b".replace(' ', "");
        let written = postcard::to_vec(&bulletin).unwrap();
        assert_eq!(hex::encode(&written), pinned);
        assert_eq!(
            decode(&written),
            Some((bulletin.clone(), NodeSet::EMPTY, 0))
        );
        let missing = NodeSet::from_iter([0, 7].map(NodeId));
        let longer = encode(&bulletin, missing, 9);
        assert_eq!(hex::encode(&longer), pinned + "810109");
        assert_eq!(decode(&longer), Some((bulletin.clone(), missing, 9)));
        let of_fourth_release = &longer[..longer.len() - 1];
        assert_eq!(
            decode(of_fourth_release),
            Some((bulletin.clone(), missing, 0))
        );
        assert_eq!(postcard::from_bytes(&longer), Ok(bulletin.clone()));
        assert_eq!(postcard::from_bytes(&written), Ok(bulletin));
        assert_eq!([QUESTION, ANSWER, BULLETIN], [0, 1, 2]);
    }
}
