//! Reads the usage of all clients.

use std::collections::BTreeMap;

use anyhow::{Result, anyhow};
use twostep_crypto::ClientId;
use twostep_engine::__private::quotas::{ClientUsage, ClusterAnswer, ClusterRequest, call_cluster};
use twostep_engine::client::Session;

use super::ordering::before;

/// The figures of all clients that use space or have a quota.
pub async fn all_usage(session: &Session) -> Result<BTreeMap<ClientId, ClientUsage>> {
    let mut all = BTreeMap::new();
    loop {
        let after = all.last_key_value().map_or(ClientId([0; 16]), |it| *it.0);
        let page = usage_page(session, after).await?;
        if page.is_empty() {
            return Ok(all);
        }
        all.extend(page.into_iter().map(|one| (ClientId(one.client), one)));
    }
}

async fn usage_page(session: &Session, after: ClientId) -> Result<Vec<ClientUsage>> {
    match call_cluster(session, &ClusterRequest::ListUsage { after: after.0 }).await? {
        ClusterAnswer::Usage(page) => Ok(page),
        other => Err(anyhow!("the cluster answered {other:?} in place of a list")),
    }
}

pub async fn usage_of(session: &Session, client: ClientId) -> Result<ClientUsage> {
    let page = usage_page(session, before(client)).await?;
    let own = page.into_iter().find(|one| one.client == client.0);
    Ok(own.unwrap_or_default())
}
