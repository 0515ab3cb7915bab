//! The identities of clients in a world: several processes may share one, and the admin may revoke one.

use twostep_engine::machine::Asker;
use twostep_engine::message::admin::Change;
use twostep_engine::types::{ClientId, NodeId};
use twostep_net::pool::Body;

use super::World;
use crate::network::End;
use crate::scale_model::ClientPart;
use crate::scenario::OldRelease;

impl World<'_> {
    /// Sends a message to each process with this identity. Their places follow each other.
    pub(super) fn send_to_processes(
        &mut self,
        node: NodeId,
        client: ClientId,
        bytes: &Body,
        part: ClientPart,
    ) {
        let Some(&first) = self.client_places.get(&client) else {
            return;
        };
        for place in first..self.clients.len() {
            if self.clients[place].keys() != client {
                break;
            }
            self.send(End::Node(node), End::Client(place), bytes, part);
        }
    }

    /// A node is about to handle a message of `from`. The place of a client serves as its lane.
    pub(super) fn note_asker(&mut self, from: End) {
        if let End::Client(lane) = from {
            let link = self.clients[lane].link.into();
            self.asker = Asker { lane, link };
        }
    }

    pub(super) fn send_to_asker(
        &mut self,
        node: NodeId,
        client: ClientId,
        asker: Asker,
        bytes: &Body,
    ) {
        let mix = self.scenario.clients.mix;
        let process = self
            .clients
            .get(asker.lane)
            .filter(|process| process.keys() == client);
        let is_up = process.map(|process| u64::from(process.link) == asker.link);
        if mix.shared.0 < mix.shared.1 && mix.identity_of(asker.lane) == mix.shared.0 {
            self.reached.note(match mix.old {
                OldRelease::Nobody => "answer for a shared identity",
                OldRelease::Clients => "answer for a shared identity, old clients",
                OldRelease::Nodes | OldRelease::Both => "answer for a shared identity, old nodes",
            });
        }
        match is_up.filter(|_| !mix.old.has_nodes()) {
            Some(true) => self.send(
                End::Node(node),
                End::Client(asker.lane),
                bytes,
                ClientPart::None,
            ),
            Some(false) => self.reached.note("answer for a link that ended"),
            // The node is old, or a test hands it queries that came over no link.
            None => self.send_to_processes(node, client, bytes, ClientPart::None),
        }
    }

    /// Lets the admin revoke a client, once that is due and no other change is under way.
    pub(super) fn revoke_if_due(&mut self) {
        let Some((place, at)) = self.scenario.clients.mix.revoked else {
            return;
        };
        if self.clients[place].revoked
            || self.committed < at
            || !self.clients[0].busy
            || self.changes()
        {
            return;
        }
        let id = self.clients[place].id();
        for process in &mut self.clients {
            process.revoked |= process.id() == id;
        }
        self.retried.forget_client(self.clients[place].keys());
        self.reached.note("client revoked");
        self.trace.line(|| format!("the admin revokes c{place}"));
        self.send_change(Change::RevokeClient(id));
    }
}
