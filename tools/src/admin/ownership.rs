//! Which member owns which nodes and clients, as an admin reads it from the cluster.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use twostep_crypto::ClientId;
use twostep_engine::__private::Rule;
use twostep_engine::__private::members::{ClientName, Member, Names};
use twostep_engine::__private::quotas::{ClusterAnswer, ClusterRequest, Edit, call_cluster};
use twostep_engine::client::{Client, Session};
use twostep_engine::types::NodeId;

use crate::connection::Connection;

/// Empty before protocol version 5, and if the cluster does not answer.
#[derive(Clone, Default)]
pub struct Ownership {
    pub members: BTreeMap<String, Member>,
    pub names: Names,
}

impl Ownership {
    pub fn read(connection: &Connection) -> Result<Ownership> {
        connection.with_session(Ownership::ask)
    }

    pub async fn ask(client: &Client, session: &Session) -> Result<Ownership> {
        if !Rule::Members.holds_in(client.configuration().version()) {
            return Ok(Ownership::default());
        }
        let members = ask_members(session).await?;
        let names = ask_names(session).await?;
        Ok(Ownership { members, names })
    }

    pub fn member_of_node(&self, node: NodeId) -> Option<&str> {
        let mut members = self.members.iter();
        Some(members.find(|(_, it)| it.nodes.contains(&node.0))?.0)
    }

    /// `keys` may also be the id of the client.
    pub fn member_of(&self, keys: ClientId) -> Option<&str> {
        Some(&self.names.owner(self.names.client_of(keys))?.member)
    }

    /// The same client with its name.
    pub fn in_words(&self, keys: ClientId) -> String {
        self.names.in_words(self.names.client_of(keys))
    }

    pub fn clients_of(&self, member: &str) -> Vec<ClientId> {
        let all = self.names.named().map(|(client, _)| client);
        all.filter(|it| self.member_of(*it) == Some(member))
            .collect()
    }

    /// Names each client by its own id. The cluster may forget later keys before the change is submitted.
    pub fn use_lasting_ids(&self, edits: &mut [Edit]) {
        for edit in edits {
            match edit {
                Edit::SetClient(rights) => {
                    let keys = rights.entry().map(|it| it.public.client_id());
                    let client = keys.map(|it| self.names.client_of(it));
                    rights.client = client.filter(|_| client != keys);
                }
                Edit::SetQuota { client, .. }
                | Edit::AssignClient { client, .. }
                | Edit::Rekey { client, .. }
                | Edit::Release { client, .. } => *client = self.names.client_of(*client),
                _ => {}
            }
        }
    }

    /// With the nodes and clients that these edits assign.
    pub fn after(&self, edits: &[Edit]) -> Ownership {
        let mut after = self.clone();
        for edit in edits {
            match edit {
                Edit::AssignNode { node, member } => {
                    for other in after.members.values_mut() {
                        other.nodes.remove(node);
                    }
                    after
                        .members
                        .entry(member.clone())
                        .or_default()
                        .nodes
                        .insert(*node);
                }
                Edit::AssignClient { client, owner } => {
                    let client = after.names.client_of(*client);
                    let keys = after.names.keys_of(client);
                    let owner = Some(owner.clone());
                    after.names.extend([ClientName {
                        client,
                        keys,
                        owner,
                        former_owner: None,
                    }]);
                }
                _ => {}
            }
        }
        after
    }
}

async fn ask_members(session: &Session) -> Result<BTreeMap<String, Member>> {
    let mut all = BTreeMap::new();
    loop {
        let after = all.keys().next_back().cloned().unwrap_or_default();
        match call_cluster(session, &ClusterRequest::ListMembers { after }).await? {
            ClusterAnswer::Members(page) if page.is_empty() => return Ok(all),
            ClusterAnswer::Members(page) => all.extend(page),
            other => bail!("the cluster answered {other:?} in place of its members"),
        }
    }
}

/// The cluster must have protocol version 5 or later. A client that may not read the order gets none.
pub async fn ask_names(session: &Session) -> Result<Names> {
    let mut names = Names::default();
    let mut after = ClientId([0; 16]);
    while let ClusterAnswer::Names(page) =
        call_cluster(session, &ClusterRequest::ListNames { after }).await?
        && let Some(last) = page.last()
    {
        after = last.client;
        names.extend(page);
    }
    Ok(names)
}
