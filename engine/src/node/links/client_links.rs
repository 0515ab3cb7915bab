//! The links of the clients that are connected to one loop.

use std::collections::BTreeMap;

use twostep_net::LinkId;

use crate::machine::Asker;
use crate::types::ClientId;

#[derive(Debug, Default)]
pub(crate) struct ClientLinks(BTreeMap<ClientId, Vec<LinkId>>);

impl ClientLinks {
    pub fn add(&mut self, client: ClientId, link: LinkId) {
        self.0.entry(client).or_default().push(link);
    }

    /// Removes a link. Returns false if there was none.
    pub fn remove(&mut self, client: ClientId, link: LinkId) -> bool {
        let Some(links) = self.0.get_mut(&client) else {
            return false;
        };
        let before = links.len();
        links.retain(|one| *one != link);
        let was_up = links.len() < before;
        if links.is_empty() {
            self.0.remove(&client);
        }
        was_up
    }

    pub fn of(&self, client: ClientId) -> &[LinkId] {
        self.0.get(&client).map_or(&[], Vec::as_slice)
    }

    /// The link of an asker at this loop, if it is still up.
    pub fn of_asker(&self, client: ClientId, asker: Asker) -> Option<LinkId> {
        let mut links = self.of(client).iter().copied();
        links.find(|link| link.number() == asker.link)
    }

    /// All connected clients.
    pub fn clients(&self) -> impl Iterator<Item = ClientId> + '_ {
        self.0.keys().copied()
    }

    /// The number of links of all clients.
    pub fn len(&self) -> usize {
        self.0.values().map(Vec::len).sum()
    }
}
