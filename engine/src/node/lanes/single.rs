//! A node with one lane: one loop has the links and the host.
//!
//! The loop carries out all effects of a message before it looks at the next one. It sends at the
//! end of the turn, in as few packets per link as possible.

use std::time::{Duration, Instant};

use tracing::{debug, info};
use twostep_net::__private::refuse_unlisted;
use twostep_net::{Address, Body, LinkDown, LinkId, Net, Reactor, RemoteEnd, SendOutcome, Service};

use crate::encoder::MessageEncoder;
use crate::machine::{Asker, To};
use crate::message::Message;
use crate::node::NodeError;
use crate::node::host::ports::{Links, NextEpoch, Reports};
use crate::node::host::replica_host::Host;
use crate::node::links::client_links::ClientLinks;
use crate::node::links::faults::set_fault;
use crate::node::links::line_limit::LineLimit;
use crate::node::links::link_change::redial;
use crate::node::links::report::LinksReport;
use crate::node::observe::control::Fault;
use crate::node::order::{OrderPort, PeerMessage};
use crate::types::{ClientId, NodeId, Party};

/// Runs until the node ends.
pub(crate) fn run(host: Host, mut reactor: Reactor) -> Result<(), NodeError> {
    let mut single = SingleLoop {
        sending: Sending::default(),
        refusal_lines: LineLimit::new(host.started),
        followers: OrderPort::new(&host.outbox.order, reactor.waker()),
        host,
    };
    single.sending.encoder.enter(single.host.epoch());
    let started = single.host.started;
    single
        .host
        .begin(&mut single.sending.over(reactor.net()), started);
    let ran = reactor.run(&mut single);
    let finished = single.host.finish(&mut single.sending.over(reactor.net()));
    ran.map_err(NodeError::from).and(finished)
}

struct SingleLoop {
    host: Host,
    sending: Sending,
    refusal_lines: LineLimit,
    followers: OrderPort,
}

#[derive(Default)]
struct Sending {
    clients: ClientLinks,
    /// Encodes each message once.
    encoder: MessageEncoder,
}

struct LoopLinks<'a> {
    net: &'a mut Net,
    clients: &'a ClientLinks,
    encoder: &'a mut MessageEncoder,
}

impl Sending {
    fn over<'a>(&'a mut self, net: &'a mut Net) -> LoopLinks<'a> {
        LoopLinks {
            net,
            clients: &self.clients,
            encoder: &mut self.encoder,
        }
    }
}

impl Links for LoopLinks<'_> {
    fn send(&mut self, to: To, message: &Message<'_>) {
        let encoder = self.encoder.encode(message);
        match to {
            To::Nodes(nodes) => {
                for node in nodes.iter() {
                    if let Some(link) = self.net.link_to(node) {
                        let _: SendOutcome = encoder.send(self.net, link);
                    }
                }
            }
            To::Client(client) => {
                for link in self.clients.of(client) {
                    let _: SendOutcome = encoder.send(self.net, *link);
                }
            }
        }
    }

    fn send_to_asker(&mut self, client: ClientId, asker: Asker, message: &Message<'_>) {
        if let Some(link) = self.clients.of_asker(client, asker) {
            let _: SendOutcome = self.encoder.encode(message).send(self.net, link);
        }
    }

    fn send_about_order(&mut self, PeerMessage { to, head, rest }: PeerMessage) {
        if let Some(link) = self.net.link_to(to) {
            let _: SendOutcome = self.net.send_shared(link, &head, &rest, &[]);
        }
    }

    fn tell_client(&mut self, client: ClientId, message: &[u8]) {
        for link in self.clients.of(client) {
            let _: SendOutcome = self.net.send_gapped(*link, &[message], &[]);
        }
    }

    fn clients(&self) -> Vec<ClientId> {
        self.clients.clients().collect()
    }

    fn pause(&mut self, client: ClientId, time: Duration) {
        for link in self.clients.of(client) {
            self.net.pause(*link, time);
        }
    }

    fn refuse_unlisted(&mut self) {
        refuse_unlisted(self.net);
    }

    fn enter(&mut self, next: NextEpoch<'_>) {
        next.change.apply(self.net);
        self.net.use_pool(next.pool.clone());
        self.encoder.enter(next.epoch);
    }

    fn redial(&mut self, addresses: &[(NodeId, Address)]) {
        redial(self.net, addresses);
    }

    fn inject(&mut self, fault: Option<&Fault>) -> Result<(), String> {
        match fault {
            Some(fault) => set_fault(self.net, fault),
            None => self.net.faults().clear(),
        }
        Ok(())
    }

    fn ask_reports(&mut self, _round: u64) -> Reports {
        Reports::Here(Box::new(LinksReport::of(self.net, self.clients.len())))
    }

    fn own_loop(&mut self) -> Option<&mut Net> {
        Some(self.net)
    }
}

fn asker(link: LinkId) -> Asker {
    Asker {
        lane: 0,
        link: link.number(),
    }
}

impl Service for SingleLoop {
    fn message(&mut self, net: &mut Net, link: LinkId, from: Party, bytes: &[u8]) {
        if !self.followers.takes(net, link, from, bytes) {
            let now = self.host.time(net.now());
            self.host
                .on_message(&mut self.sending.over(net), now, from, asker(link), bytes);
        }
    }

    fn large_message(&mut self, net: &mut Net, link: LinkId, from: Party, message: &Body) {
        if !self.followers.takes(net, link, from, message) {
            let now = self.host.time(net.now());
            self.host.on_large_message(
                &mut self.sending.over(net),
                now,
                from,
                asker(link),
                message,
            );
        }
    }

    fn link_up(&mut self, net: &mut Net, link: LinkId, party: Party) {
        match party {
            Party::Node(node) => info!("link to node {node} is up"),
            Party::Client(client) => {
                debug!("link to client {client} is up");
                self.sending.clients.add(client, link);
            }
        }
        let now = self.host.time(net.now());
        self.host
            .on_link_up(&mut self.sending.over(net), now, party);
    }

    fn link_down(&mut self, net: &mut Net, link: LinkId, end: RemoteEnd, why: &LinkDown) {
        if let RemoteEnd::Proved(Party::Client(client)) = end {
            self.sending.clients.remove(client, link);
        }
        self.refusal_lines.log_down(net.now(), end, why);
    }

    fn turn(&mut self, net: &mut Net, now: Instant) {
        self.host.turn(&mut self.sending.over(net), now);
        self.followers.send_answers(net);
    }

    fn takes_messages(&self) -> bool {
        self.host.takes_messages()
    }

    fn deadline(&self) -> Option<Instant> {
        self.host.deadline()
    }

    fn stopping(&self) -> bool {
        self.host.is_ending()
    }
}
