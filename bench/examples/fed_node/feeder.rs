//! Plays a node towards the real one. It only sends what was recorded.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use twostep_engine::NodeConfig;
use twostep_engine::message::wire::{self, Bounds};
use twostep_engine::message::{Message, SeenVotes};
use twostep_engine::protocol::vote::Proposal;
use twostep_engine::types::{Decree, NodeId, Party, Regency};
use twostep_net::packet::GAP_BYTES_MIN;
use twostep_net::pool::Pool;
use twostep_net::{LinkDown, LinkId, Net, Reactor, ReactorConfig, RemoteEnd, Service, dials};

use crate::{REAL, Result};

/// As a leader does by default.
const IN_FLIGHT: usize = 16;
const PATIENCE: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);

struct Feeder<'a> {
    stream: &'a [Proposal],
    leads: bool,
    bounds: Bounds,
    link: Option<LinkId>,
    sent: usize,
    learned: usize,
    began: Option<Instant>,
    now: Instant,
    until: Instant,
    repeat_at: Instant,
    done: &'a AtomicBool,
}

/// Sends the votes of its node, and the proposals if that is node 0. Then it ends once the real node
/// has learned them, and returns when the first one left. Other nodes end once `done` is set.
pub fn feed(config: &NodeConfig, stream: &[Proposal], done: &AtomicBool) -> Result<Instant> {
    let (cluster, me) = (&config.cluster, Party::Node(config.node));
    let configuration = &cluster.configuration;
    let public = configuration.member(REAL).map(|member| member.public);
    let (scope, identity) = (configuration.shared_scope(), Arc::clone(&config.identity));
    let directory = move |party| public.filter(|_| party == Party::Node(REAL));
    let mut reactor = Reactor::new(ReactorConfig::default(), scope, identity, me, directory)?;
    if dials(me, Party::Node(REAL)) {
        let address = cluster.listen_address(REAL)?;
        reactor.net().dial(Party::Node(REAL), address);
    } else {
        reactor.listen(cluster.listen_address(config.node)?)?;
    }
    let mut feeder = Feeder {
        stream,
        leads: config.node == NodeId(0),
        bounds: Bounds::of(configuration),
        link: None,
        sent: 0,
        learned: 0,
        began: None,
        now: Instant::now(),
        until: Instant::now() + PATIENCE,
        repeat_at: Instant::now(),
        done,
    };
    reactor.run(&mut feeder)?;
    let began = feeder.began.filter(|_| feeder.now < feeder.until);
    Ok(began.ok_or(format!("the node stopped at decree {}", feeder.learned))?)
}

impl Service for Feeder<'_> {
    fn message(&mut self, _: &mut Net, _: LinkId, _: Party, bytes: &[u8]) {
        if let Ok(Message::Ack { learned, .. }) = wire::decode(bytes, &Pool::new(0), &self.bounds) {
            self.learned = usize::try_from(learned.0).unwrap_or(usize::MAX);
            // The first decree only shows that all links are up.
            self.began.get_or_insert(self.now);
        }
    }

    fn link_up(&mut self, net: &mut Net, link: LinkId, _: Party) {
        // A node with a journal votes only when it knows that the journal is no old copy.
        let (regency, decree, mut bytes) = (Regency(0), Decree::NONE, Vec::new());
        wire::encode(
            &Message::SeenVotes(SeenVotes { regency, decree }),
            &mut bytes,
        );
        let _ = net.send(link, &bytes);
        (self.link, self.sent) = (Some(link), self.learned);
    }

    fn link_down(&mut self, _: &mut Net, _: LinkId, _: RemoteEnd, _: &LinkDown) {}

    fn turn(&mut self, net: &mut Net, now: Instant) {
        self.now = now;
        let Some(link) = self.link else { return };
        if self.leads && self.learned == 0 && now >= self.repeat_at {
            // A node that has just started drops proposals.
            (self.sent, self.repeat_at) = (0, now + POLL);
        }
        let due = match (self.leads, self.learned) {
            (true, 0) => 1,
            (true, learned) => self.stream.len().min(learned + IN_FLIGHT),
            (false, _) => self.stream.len(),
        };
        for proposal in self.stream.iter().take(due).skip(self.sent) {
            let (mut head, mut gaps) = (Vec::new(), Vec::new());
            if self.leads {
                let message = proposal.message();
                let _body = wire::encode_head(&message, &mut head);
                wire::gaps(&message, head.len(), GAP_BYTES_MIN, &mut gaps);
                let _ = net.send_shared(link, &head, proposal.batch.body(), &gaps);
                head.clear();
            }
            wire::encode(&proposal.vote().message(), &mut head);
            let _ = net.send(link, &head);
        }
        self.sent = self.sent.max(due);
    }

    fn deadline(&self) -> Option<Instant> {
        Some(self.now + POLL)
    }

    fn stopping(&self) -> bool {
        let has_ended = self.leads && self.learned == self.stream.len();
        has_ended || self.done.load(Ordering::Relaxed) || self.now >= self.until
    }
}
