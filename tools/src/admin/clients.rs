//! `twostep cluster clients`: lists, adds, rekeys and revokes the clients of a running cluster.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::process::ExitCode;

use anyhow::{Result, ensure};
use clap::Subcommand;
use twostep_crypto::{ClientId, PublicIdentity};
use twostep_engine::__private::Rule;
use twostep_engine::__private::quotas::{ClientUsage, Edit, usage_in_words};
use twostep_engine::client::{Client, Session};
use twostep_engine::clients::ClientEntry;
use twostep_engine::message::admin::Change;

use super::edits;
use super::explaining::show_change;
use super::how::How;
use super::ordering::{page, propose, withheld};
use super::ownership::Ownership;
use super::quota::{self, Quota};
use super::rekey::{self, OfferedKeys};
use crate::connection::Connection;

/// How many of the largest users follow the list.
const LARGEST_USERS: usize = 20;

#[derive(Subcommand)]
pub enum ClientsCommand {
    /// List all clients, with their usage and quotas
    List {
        /// Print one line of JSON per client
        #[arg(long)]
        json: bool,
    },
    /// Add a client, or change its permissions or its quota
    ///
    /// Each call sets all permissions again. So repeat --read-only and --no-order for a client that
    /// must keep them
    Add {
        /// The client's public keys, as printed by `twostep keygen`
        keys: PublicIdentity,
        /// In mode lean: skip this client's signature checks to save CPU. A malicious trusted
        /// client can halt the cluster
        #[arg(long)]
        trusted: bool,
        /// Allow reads, but no writes
        #[arg(long)]
        read_only: bool,
        /// Forbid following the order and fetching snapshots. Use it to hide the operations of
        /// other clients. The client can still query the state machine
        #[arg(long)]
        no_order: bool,
        /// Maximum number of open sessions for this client. It can only lower the cluster's limit
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
        sessions: Option<u32>,
        /// Maximum bytes that this client may have appended within the retention, such as 10GiB.
        /// `none` removes the quota. Without this flag, a listed client keeps its quota, and a new
        /// one has none
        #[arg(long, value_name = "SIZE")]
        quota: Option<Quota>,
        #[command(flatten)]
        how: How,
    },
    /// Revoke a client. The cluster rejects its requests, including those in flight
    Revoke {
        /// The client's id, as shown by `twostep cluster clients list`
        client: ClientId,
        #[command(flatten)]
        how: How,
    },
    /// Give a client new keys. It keeps its id, producers, consumers and quota. An admin of the
    /// client's member needs no other signature
    Rekey {
        /// The client's id, as shown by `twostep cluster clients list`
        client: ClientId,
        /// The new public keys, as printed by `twostep keygen --for CLIENT`
        keys: OfferedKeys,
        #[command(flatten)]
        how: How,
    },
    /// Delete a client's consumers together with their backlog, also within the grace period
    Release {
        /// The client's id. It may be revoked
        client: ClientId,
        /// Delete only this consumer
        #[arg(long, value_name = "NAME")]
        consumer: Option<String>,
        #[command(flatten)]
        how: How,
    },
}

pub fn run(what: &ClientsCommand, connection: &Connection) -> Result<ExitCode> {
    let (change, how) = match what {
        ClientsCommand::List { json } => {
            return connection
                .with_session(async |client, session| list(client, session, *json).await);
        }
        ClientsCommand::Add {
            keys,
            trusted,
            read_only,
            no_order,
            sessions,
            quota,
            how,
        } => {
            let entry = ClientEntry {
                public: *keys,
                trusted: *trusted,
                read_only: *read_only,
                sessions_max: *sessions,
            };
            if let Some(quota) = *quota {
                edits::check_cluster(connection, "--quota")?;
                warn_of_new_rights(connection, &entry, !no_order)?;
                let all = quota::edits(&entry, !no_order, quota);
                return edits::propose(connection, edits::changes(connection)?, all, how);
            }
            let id = keys.client_id();
            if Ownership::read(connection)?.names.client_of(id) != id {
                let all = vec![Edit::set_client(&entry, !no_order)];
                return edits::propose(connection, edits::changes(connection)?, all, how);
            }
            if *no_order {
                connection.follow()?;
                let version = connection.configuration()?.version();
                ensure!(
                    Rule::WithheldOrder.holds_in(version),
                    "--no-order needs protocol version 2; switch with `twostep cluster set version=2`"
                );
            }
            // Only a change that is submitted now needs the cluster.
            if how.out.is_none() {
                quota::warn_of_new_writer(connection, entry)?;
            }
            let change = if *no_order {
                Change::SetClientWithoutOrder
            } else {
                Change::SetClient
            };
            (change(Box::new(entry)), how)
        }
        ClientsCommand::Revoke { client, how } => {
            let client = Ownership::read(connection)?.names.client_of(*client);
            (Change::RevokeClient(client), how)
        }
        ClientsCommand::Rekey { client, keys, how } => {
            return rekey::run(connection, *client, keys.0.clone(), how);
        }
        ClientsCommand::Release {
            client,
            consumer,
            how,
        } => {
            edits::check_cluster(connection, "a release")?;
            let (client, consumer) = (*client, consumer.clone());
            let all = vec![Edit::Release { client, consumer }];
            return edits::propose(connection, edits::changes(connection)?, all, how);
        }
    };
    let ownership = Ownership::read(connection)?;
    show_change(&connection.folder()?.cluster, &change, &ownership)?;
    if let ClientsCommand::Add { keys, .. } = what
        && !ownership.members.is_empty()
        && ownership.member_of(keys.client_id()).is_none()
    {
        print_notice!(
            "  it belongs to no member; `twostep cluster members add NAME --client KEYS` adds it to one"
        );
    }
    how.ask_at_terminal()?;
    propose(connection, change, how)
}

/// An admin who only sets a quota may not expect the client to gain a permission.
fn warn_of_new_rights(
    connection: &Connection,
    wanted: &ClientEntry,
    reads_order: bool,
) -> Result<()> {
    let id = wanted.public.client_id();
    let before = ClientId(u128::from_be_bytes(id.0).saturating_sub(1).to_be_bytes());
    connection.with_session(async |admin, session| {
        let (_, listed) = page(session, before).await?;
        let present = listed.iter().find(|it| it.public == wanted.public);
        if !wanted.read_only && present.is_some_and(|it| it.read_only) {
            print_notice!("  WARNING: this client is read-only now. To keep that, add --read-only");
        }
        let now = admin.configuration();
        if reads_order && withheld(session, &now, before).await?.contains(&id) {
            print_notice!(
                "  WARNING: this client may not read the order now. To keep that, add --no-order"
            );
        }
        Ok(())
    })
}

/// Scripts read the lines of the list, so the figures of clients without a quota are a notice.
fn show_largest(mut all: Vec<ClientUsage>, ownership: &Ownership) {
    let bytes = |one: &ClientUsage| one.appended_bytes.saturating_add(one.other_bytes);
    all.sort_by_key(|one| Reverse(bytes(one)));
    print_notice!("the largest users within the retention; --json has all:");
    for one in all.iter().take(LARGEST_USERS) {
        print_notice!(
            "  {}: {}",
            ownership.in_words(ClientId(one.client)),
            usage_in_words(one)
        );
    }
}

async fn list(admin: &Client, session: &Session, as_json: bool) -> Result<ExitCode> {
    let now = &admin.configuration();
    let ownership = Ownership::ask(admin, session).await?;
    let mut after = ClientId([0; 16]);
    let mut usages: Option<BTreeMap<_, _>> = None;
    loop {
        let (_, clients) = page(session, after).await?;
        let withheld = withheld(session, now, after).await?;
        if usages.is_none() && Rule::Quotas.holds_in(now.version()) {
            usages = Some(super::usage::all_usage(session).await?);
        }
        let Some(last) = clients.last() else {
            if let Some(usages) = usages.filter(|_| !as_json) {
                show_largest(usages.into_values().collect(), &ownership);
            }
            return Ok(ExitCode::SUCCESS);
        };
        after = last.public.client_id();
        for entry in &clients {
            let id = entry.public.client_id();
            let client = ownership.names.client_of(id);
            let owner = ownership.names.owner(client);
            let usage = usages.as_ref();
            let usage = usage.map(|all| all.get(&client).copied().unwrap_or_default());
            if as_json {
                let line = serde_json::json!({
                    "client": client.to_string(), "keys": entry.public, "admin": now.admins().get(id).is_some(),
                    "node": now.find(&entry.public).map(|node| node.0), "trusted": entry.trusted, "read_only": entry.read_only,
                    "no_order": withheld.contains(&id), "sessions": entry.sessions_max,
                    "appended_bytes": usage.map(|it| it.appended_bytes), "other_bytes": usage.map(|it| it.other_bytes),
                    "quota_bytes": usage.and_then(|it| it.quota_bytes),
                    "member": owner.map(|it| &it.member), "label": owner.and_then(|it| it.label.as_ref()),
                });
                print_line!("{line}");
                continue;
            }
            let admin = now.admins().get(id).map_or("", |_| "  admin");
            // New nodes reach the cluster as clients at first.
            let node = now.find(&entry.public);
            let node = node.map_or_else(String::new, |node| format!("  node {node}"));
            let trusted = if entry.trusted { "  trusted" } else { "" };
            let read_only = if entry.read_only { "  read-only" } else { "" };
            let sessions = entry.sessions_max;
            let sessions = sessions.map_or_else(String::new, |max| format!("  {max} sessions"));
            let no_order = if withheld.contains(&id) {
                "  no-order"
            } else {
                ""
            };
            let usage = usage.filter(|it| it.quota_bytes.is_some());
            let usage = usage.map_or_else(String::new, |it| format!("  {}", usage_in_words(&it)));
            let owner = owner.map_or_else(String::new, |it| format!("  ({it})"));
            print_line!(
                "{client}{admin}{node}{trusted}{read_only}{no_order}{sessions}{usage}{owner}"
            );
        }
    }
}
