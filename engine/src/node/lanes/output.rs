//! The output of the order loop: all messages of one turn, encoded once. The lanes share it.

use std::ops::Range;
use std::sync::Arc;

use twostep_net::__private::LinkOrigin;
use twostep_net::LinkId;
use twostep_net::packet::GAP_BYTES_MIN;
use twostep_net::pool::Body;

use crate::encoder::EncodedMessage;
use crate::machine::{Asker, To};
use crate::message::{Message, wire};
use crate::types::{ClientId, Epoch, NodeId, NodeSet, Party};

/// Outputs that the order loop keeps for reuse.
const KEPT_MAX: usize = 64;
/// The memory that an empty output keeps.
const KEPT_BYTES: usize = 1 << 20;

/// The messages of one turn.
#[derive(Debug, Default)]
pub(super) struct Output {
    bytes: Vec<u8>,
    gaps: Vec<Range<usize>>,
    messages: Vec<Outgoing>,
}

/// The links that get a message.
#[derive(Clone, Copy, Debug)]
pub(super) enum Route {
    All(To),
    Asker(ClientId, Asker),
}

#[derive(Debug)]
struct Outgoing {
    to: Route,
    /// Where its bytes end in `Output::bytes`.
    end: usize,
    /// Where its gaps end in `Output::gaps`.
    gaps_end: usize,
    /// The body follows the bytes. It is shared, not copied.
    body: Option<Body>,
}

impl Output {
    fn push(&mut self, epoch: Epoch, to: Route, message: &Message<'_>) {
        let start = self.bytes.len();
        wire::write_epoch(epoch, &mut self.bytes);
        let rest = wire::encode_head(message, &mut self.bytes);
        let head = self.bytes.len() - start;
        wire::gaps(message, head, GAP_BYTES_MIN, &mut self.gaps);
        let body = message.body().cloned();
        if body.is_none() {
            self.bytes.extend_from_slice(rest);
        }
        self.messages.push(Outgoing {
            to,
            end: self.bytes.len(),
            gaps_end: self.gaps.len(),
            body,
        });
    }

    fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(KEPT_BYTES);
        self.gaps.clear();
        self.messages.clear();
    }

    pub fn messages(&self) -> impl Iterator<Item = (Route, EncodedMessage<'_>)> {
        let (mut start, mut gaps_start) = (0, 0);
        self.messages.iter().map(move |message| {
            let head = &self.bytes[start..message.end];
            let gaps = &self.gaps[gaps_start..message.gaps_end];
            (start, gaps_start) = (message.end, message.gaps_end);
            let body = message.body.as_deref().unwrap_or_default();
            let (parts, shared) = ([head, body], message.body.as_ref());
            (
                message.to,
                EncodedMessage {
                    parts,
                    shared,
                    gaps,
                },
            )
        })
    }
}

/// Which lane has the links to each node and client.
#[derive(Debug)]
pub(super) struct LinkTable {
    /// By lane: the nodes that the lane has a link to.
    nodes: Vec<NodeSet>,
    node_links: Vec<NodeLink>,
    client_links: std::collections::BTreeMap<ClientId, Vec<(usize, LinkId)>>,
}

#[derive(Debug)]
struct NodeLink {
    node: NodeId,
    lane: usize,
    link: LinkId,
    origin: Option<LinkOrigin>,
}

impl LinkTable {
    pub fn new(lanes: usize) -> LinkTable {
        LinkTable {
            nodes: vec![NodeSet::EMPTY; lanes],
            node_links: Vec::new(),
            client_links: std::collections::BTreeMap::new(),
        }
    }

    /// Adds a link. Returns the links to close: those of other lanes to the same node, or this one if
    /// one of them outranks it.
    pub fn up(
        &mut self,
        lane: usize,
        link: LinkId,
        party: Party,
        origin: Option<LinkOrigin>,
    ) -> Vec<(usize, LinkId)> {
        match party {
            Party::Client(client) => {
                self.client_links
                    .entry(client)
                    .or_default()
                    .push((lane, link));
                Vec::new()
            }
            Party::Node(node) => {
                let older = self.node_links.iter();
                let older = older.filter(|one| one.node == node && one.lane != lane);
                let mut origins = older.clone().filter_map(|one| one.origin.zip(origin));
                let spare = if origins.any(|(older, newer)| older.outranks(&newer)) {
                    vec![(lane, link)]
                } else {
                    older.map(|one| (one.lane, one.link)).collect()
                };
                self.node_links.push(NodeLink {
                    node,
                    lane,
                    link,
                    origin,
                });
                self.nodes[lane].insert(node);
                spare
            }
        }
    }

    pub fn down(&mut self, lane: usize, link: LinkId, party: Party) {
        match party {
            Party::Client(client) => {
                if let Some(links) = self.client_links.get_mut(&client) {
                    links.retain(|one| *one != (lane, link));
                    if links.is_empty() {
                        self.client_links.remove(&client);
                    }
                }
            }
            Party::Node(node) => {
                self.node_links
                    .retain(|one| (one.node, one.lane, one.link) != (node, lane, link));
                let still = |one: &NodeLink| (one.node, one.lane) == (node, lane);
                if !self.node_links.iter().any(still) {
                    self.nodes[lane].remove(node);
                }
            }
        }
    }

    /// All clients with a link.
    pub fn clients(&self) -> impl Iterator<Item = ClientId> + '_ {
        self.client_links.keys().copied()
    }

    /// The lanes that have links for this message, one bit each.
    pub fn lanes(&self, to: To) -> u64 {
        let bit = |lane: usize| 1 << lane;
        match to {
            To::Nodes(wanted) => {
                let with = self.nodes.iter().enumerate();
                let with = with.filter(|(_, nodes)| wanted.minus(**nodes) != wanted);
                with.map(|(lane, _)| bit(lane)).sum()
            }
            To::Client(client) => {
                let links = self.client_links.get(&client).into_iter().flatten();
                links.fold(0, |lanes, (lane, _)| lanes | bit(*lane))
            }
        }
    }
}

/// Collects the messages of a turn for the lanes.
#[derive(Debug, Default)]
pub(super) struct Outputs {
    /// The epoch of all messages.
    pub epoch: Epoch,
    current: Arc<Output>,
    /// The lanes that `current` is for, one bit each.
    lanes: u64,
    /// Earlier outputs, which lanes may still be reading.
    kept: Vec<Arc<Output>>,
}

impl Outputs {
    /// Adds a message for these lanes, one bit each.
    pub fn push(&mut self, lanes: u64, to: Route, message: &Message<'_>) {
        let epoch = self.epoch;
        if let Some(output) = self.current_for(lanes) {
            output.push(epoch, to, message);
        }
    }

    pub fn push_about_order(&mut self, lanes: u64, to: To, head: &[u8], body: Option<Body>) {
        if let Some(output) = self.current_for(lanes) {
            output.bytes.extend(head);
            output.messages.push(Outgoing {
                to: Route::All(to),
                end: output.bytes.len(),
                gaps_end: output.gaps.len(),
                body,
            });
        }
    }

    /// None if no lane has a link for the next message.
    fn current_for(&mut self, lanes: u64) -> Option<&mut Output> {
        self.lanes |= lanes;
        let current = Arc::get_mut(&mut self.current).expect("no lane has the current output yet");
        (lanes != 0).then_some(current)
    }

    /// The messages of the turn and the lanes that they are for, if there are any.
    pub fn take(&mut self) -> Option<(Arc<Output>, u64)> {
        if self.lanes == 0 {
            return None;
        }
        let lanes = std::mem::take(&mut self.lanes);
        let next = self.spare();
        let full = std::mem::replace(&mut self.current, next);
        if self.kept.len() < KEPT_MAX {
            self.kept.push(Arc::clone(&full));
        }
        Some((full, lanes))
    }

    /// An empty output that no lane holds.
    fn spare(&mut self) -> Arc<Output> {
        let free = self
            .kept
            .iter_mut()
            .position(|output| Arc::get_mut(output).is_some());
        let Some(free) = free else {
            return Arc::default();
        };
        let mut output = self.kept.swap_remove(free);
        Arc::get_mut(&mut output).expect("no lane holds it").clear();
        output
    }
}
