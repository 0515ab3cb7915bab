//! Reads the members of a cluster, the names of its clients, and its history.

use std::collections::BTreeMap;

use twostep_protocol::__private::Rule;

use super::error::ConsumerError;
use super::requests::ask;
use crate::client::pool::SessionPool;
use crate::execution::cluster_request::{ClusterAnswer, ClusterRequest};
use crate::execution::history::Entry;
use crate::execution::members::{ClientName, Member, Owner};
use crate::types::ClientId;

/// The clients that have a name or new keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Names {
    clients: BTreeMap<ClientId, ClientName>,
    by_keys: BTreeMap<ClientId, ClientId>,
}

impl Names {
    /// Each page is a fresh read. They are empty before protocol version 5.
    pub async fn read(pool: &SessionPool) -> Result<Names, ConsumerError> {
        let mut names = Names::default();
        loop {
            let after = names
                .clients
                .last_key_value()
                .map_or(ClientId([0; 16]), |it| *it.0);
            match read(pool, &ClusterRequest::ListNames { after }).await? {
                Some(ClusterAnswer::Names(page)) if !page.is_empty() => names.extend(page),
                _ => return Ok(names),
            }
        }
    }

    pub fn owner(&self, client: ClientId) -> Option<&Owner> {
        self.clients.get(&client)?.owner.as_ref()
    }

    /// The present owner, or the last one of a revoked client. Only for people to read.
    pub fn name(&self, client: ClientId) -> Option<&Owner> {
        let known = self.clients.get(&client)?;
        known.owner.as_ref().or(known.former_owner.as_ref())
    }

    /// Ascending by id.
    pub fn named(&self) -> impl Iterator<Item = (ClientId, &Owner)> {
        let all = self.clients.keys();
        all.filter_map(|client| Some((*client, self.name(*client)?)))
    }

    /// The client that has these keys at present.
    pub fn client_of(&self, keys: ClientId) -> ClientId {
        self.by_keys.get(&keys).copied().unwrap_or(keys)
    }

    /// The id of a client's present keys.
    pub fn keys_of(&self, client: ClientId) -> ClientId {
        self.clients.get(&client).map_or(client, |it| it.keys)
    }

    /// The id of a client, and its name if it has one: `3f… (acme/gateway)`.
    pub fn in_words(&self, client: ClientId) -> String {
        match self.name(client) {
            Some(owner) => format!("{client} ({owner})"),
            None => client.to_string(),
        }
    }
}

impl Extend<ClientName> for Names {
    fn extend<I: IntoIterator<Item = ClientName>>(&mut self, names: I) {
        for name in names {
            self.by_keys.insert(name.keys, name.client);
            self.clients.insert(name.client, name);
        }
    }
}

/// Each page is a fresh read. There are none before protocol version 5.
pub async fn read_members(pool: &SessionPool) -> Result<BTreeMap<String, Member>, ConsumerError> {
    let mut all = BTreeMap::new();
    loop {
        let after = all.keys().next_back().cloned().unwrap_or_default();
        match read(pool, &ClusterRequest::ListMembers { after }).await? {
            Some(ClusterAnswer::Members(page)) if !page.is_empty() => all.extend(page),
            _ => return Ok(all),
        }
    }
}

/// Some entries above this position, by a fresh read. Empty only if there are none.
pub async fn read_history(pool: &SessionPool, after: u64) -> Result<Vec<Entry>, ConsumerError> {
    match read(pool, &ClusterRequest::ListHistory { after }).await? {
        Some(ClusterAnswer::History(page)) => Ok(page),
        _ => Ok(Vec::new()),
    }
}

/// None before protocol version 5.
async fn read(
    pool: &SessionPool,
    request: &ClusterRequest,
) -> Result<Option<ClusterAnswer>, ConsumerError> {
    if !pool
        .has_rule(Rule::Members)
        .await
        .map_err(ConsumerError::of_call)?
    {
        return Ok(None);
    }
    let reply = ask(pool, request.to_question(), &request.to_bytes()).await?;
    match ClusterAnswer::parse(&reply) {
        Some(ClusterAnswer::Refused(_)) => Err(ConsumerError::Forbidden),
        None => Err(ConsumerError::Unsupported),
        answer => Ok(answer),
    }
}
