//! A retention by size is shared by all writers. Only quotas keep one from expiring the others' data.

use anyhow::Result;
use twostep_crypto::ClientId;
use twostep_engine::__private::Rule;
use twostep_engine::__private::retention::Retention;
use twostep_engine::client::{Client, Session};
use twostep_engine::clients::ClientEntry;

use super::ordering::page;
use super::ownership::Ownership;
use super::usage::all_usage;
use crate::numbers::grouped;

/// A client as a change wants it.
pub struct Writer {
    pub entry: ClientEntry,
    pub quota_bytes: Option<u64>,
}

/// Warns unless the quotas of all writers fit into `size`, once the client `changed` is as wanted.
pub async fn warn_of_shared_size(
    admin: &Client,
    session: &Session,
    size: u64,
    changed: Option<&Writer>,
) -> Result<()> {
    let now = admin.configuration();
    let usage = match Rule::Quotas.holds_in(now.version()) {
        true => all_usage(session).await?,
        false => Default::default(),
    };
    let names = Ownership::ask(admin, session).await?.names;
    let mut quotas = Vec::new();
    for entry in all_clients(session).await? {
        let id = entry.public.client_id();
        let used = usage.get(&names.client_of(id)).copied().unwrap_or_default();
        // Admins and nodes count only once they have appended something.
        let is_staff = now.admins().get(id).is_some() || now.find(&entry.public).is_some();
        let writes = !entry.read_only && (!is_staff || used.appended_bytes > 0);
        if writes && changed.is_none_or(|it| it.entry.public != entry.public) {
            quotas.push(used.quota_bytes);
        }
    }
    quotas.extend(
        changed
            .filter(|it| !it.entry.read_only)
            .map(|it| it.quota_bytes),
    );
    if let Some(why) = misfit(&quotas, size) {
        print_notice!(
            "  WARNING: one client can expire the others' data, because {why}. The quotas of all writers must add up to less than {}. Set one with `twostep cluster clients add KEYS --quota SIZE`; `clients list --json` has the keys",
            Retention::Bytes(size)
        );
    } else if quotas.len() > 1 {
        print_notice!(
            "  the quotas fit into the size. That also counts 450 bytes for each decree, so leave more room if the clients append small operations one at a time"
        );
    }
    Ok(())
}

async fn all_clients(session: &Session) -> Result<Vec<ClientEntry>> {
    let mut all: Vec<ClientEntry> = Vec::new();
    loop {
        let after = all
            .last()
            .map_or(ClientId([0; 16]), |it| it.public.client_id());
        let (_, clients) = page(session, after).await?;
        if clients.is_empty() {
            return Ok(all);
        }
        all.extend(clients);
    }
}

/// Why the writers with these quotas can push each other out of the retention.
fn misfit(quotas: &[Option<u64>], size: u64) -> Option<String> {
    let writers = quotas.len();
    let unbounded = quotas.iter().filter(|it| it.is_none()).count();
    let sum = quotas
        .iter()
        .flatten()
        .copied()
        .fold(0, u64::saturating_add);
    if writers < 2 {
        None
    } else if unbounded > 0 {
        Some(format!("{unbounded} of {writers} writers have no quota"))
    } else {
        (sum > size).then(|| format!("the quotas add up to {} bytes", grouped(sum)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_several_writers_without_fitting_quotas_are_a_misfit() {
        assert_eq!(misfit(&[None], 100), None);
        assert_eq!(misfit(&[Some(60), Some(40)], 100), None);
        assert!(misfit(&[Some(60), Some(41)], 100).unwrap().contains("101"));
        assert!(misfit(&[Some(1), None], 100).unwrap().starts_with("1 of 2"));
    }
}
