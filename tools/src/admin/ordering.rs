//! Lets the cluster make a change, and judges by the result. A command may be repeated: it orders
//! nothing that is done, and waits for its change if that is under way.

use std::process::ExitCode;

use anyhow::{Result, anyhow, bail};
use twostep_crypto::ClientId;
use twostep_engine::__private::Rule;
use twostep_engine::client::{Client, Cluster, Session};
use twostep_engine::clients::ClientEntry;
use twostep_engine::configuration::Successor;
use twostep_engine::message::Birth;
use twostep_engine::message::admin::{
    AdminReply, AdminRequest, Change, NumberedChange, SignedChange,
};
use twostep_engine::node::ClientFolder;
use twostep_engine::types::Epoch;

use super::change_file::write;
use super::copies::wait_for_copies;
use super::epochs::{self, Edit};
use super::how::How;
use super::ownership::Ownership;
use super::repeats;
use super::survey::Survey;
use super::waiting::{Waiting, wait_for_epoch};
use crate::connection::Connection;
use twostep_engine::configuration::Configuration;

/// The list of clients begins after this id.
const FIRST: ClientId = ClientId([0; 16]);
/// More than one node takes in an encoded successor. The cluster shows none above a reply's limit.
const NODE_BYTES: usize = 1024;

/// What an admin sees of the cluster before a change.
struct View<'a> {
    connection: &'a Connection,
    client: &'a Client,
    session: &'a Session,
    /// The newest epoch that the admin's folder knew.
    known: Epoch,
    /// Read first: the cluster refuses the next number if another change comes in between.
    changes: u64,
    waiting: Option<Waiting>,
}

/// Changes the nodes, the admins or the settings.
pub fn edit(connection: &Connection, edit: &Edit, how: &How, is_forced: bool) -> Result<ExitCode> {
    connection.follow()?;
    let folder = connection.folder()?;
    let rest;
    let edit = match edit {
        Edit::Set(settings, nodes) => {
            let now = &folder.cluster.configuration;
            let mut settings = settings.clone();
            settings.retain(|setting| {
                let outgrown = setting.is_outgrown(now);
                if let Some((name, present)) = outgrown {
                    print_notice!(
                        "{name} stays {present}: it is higher already, and can only grow"
                    );
                }
                outgrown.is_none()
            });
            if settings.is_empty() && nodes.is_empty() {
                print_notice!("nothing changes");
                return Ok(epochs::show(
                    &Cluster::new(now, &folder.cluster.nodes()),
                    None,
                ));
            }
            rest = Edit::Set(settings, nodes.clone());
            &rest
        }
        other => other,
    };
    if repeats::is_done(&folder, edit)? {
        return Ok(show_done(&folder));
    }
    epochs::wait_for_state(connection, |cluster| epochs::successor(cluster, edit))?;
    wait_for_copies(connection, is_forced, |cluster| {
        epochs::successor(cluster, edit)
    })?;
    with_view(connection, &folder, async |view| {
        let survey = survey(connection, view.client)?;
        if let Some(waiting) = &view.waiting {
            let wanted = epochs::successor(&survey.cluster, edit)?;
            waiting.check_is(&epochs::encode(&wanted, edit))?;
            return view.wait_again(waiting).await;
        }
        view.check_epoch()?;
        let ownership = Ownership::ask(view.client, view.session).await?;
        view.propose(epochs::plan(&survey, edit, &ownership, how.yes)?, how)
            .await
    })
}

/// Changes the clients, or withdraws the change that waits.
pub fn propose(connection: &Connection, change: Change, how: &How) -> Result<ExitCode> {
    with_view(connection, &connection.folder()?, async |view| {
        // Only the learners can tell a revoked client from a mistyped one.
        if !matches!(change, Change::RevokeClient(_)) && view.holds(&change).await? {
            return Ok(ExitCode::SUCCESS);
        }
        view.propose(change, how).await
    })
}

/// Makes a change that admins have signed.
pub fn submit(connection: &Connection, signed: SignedChange, is_forced: bool) -> Result<ExitCode> {
    let NumberedChange { number, change } = signed.numbered.clone();
    if let Change::NextEpoch(bytes) = &change {
        connection.follow()?;
        let folder = connection.folder()?;
        let is_ours = |birth: &Birth| *birth.successor == **bytes;
        if folder.births().iter().any(is_ours) && is_used(connection, number)? {
            return Ok(show_done(&folder));
        }
        let next = |_: &Cluster| Successor::parse(bytes).map_err(|why| anyhow!(why));
        epochs::wait_for_state(connection, next)?;
        wait_for_copies(connection, is_forced, next)?;
    }
    with_view(connection, &connection.folder()?, async |view| {
        match (&change, &view.waiting) {
            (Change::NextEpoch(bytes), Some(waiting)) => {
                waiting.check_is(bytes)?;
                return view.wait_again(waiting).await;
            }
            // Days may have passed since the first admin asked the nodes.
            (Change::NextEpoch(bytes), None) => {
                epochs::check(&survey(connection, view.client)?, bytes)?;
            }
            _ if number <= view.changes && view.holds(&change).await? => {
                return Ok(ExitCode::SUCCESS);
            }
            _ => {}
        }
        view.order(signed).await
    })
}

/// The id after which a list begins with this client.
pub fn before(client: ClientId) -> ClientId {
    ClientId(
        u128::from_be_bytes(client.0)
            .saturating_sub(1)
            .to_be_bytes(),
    )
}

fn is_used(connection: &Connection, number: u64) -> Result<bool> {
    let (changes, _) = connection.with_session(async |_, session| page(session, FIRST).await)?;
    Ok(number <= changes)
}

fn show_done(folder: &ClientFolder) -> ExitCode {
    print_notice!("this change is done already");
    let file = &folder.cluster;
    epochs::show(&Cluster::new(&file.configuration, &file.nodes()), None)
}

fn with_view(
    connection: &Connection,
    folder: &ClientFolder,
    work: impl AsyncFnOnce(&View<'_>) -> Result<ExitCode>,
) -> Result<ExitCode> {
    connection.with_session(async |client, session| {
        let view = View {
            connection,
            client,
            session,
            known: folder.cluster.configuration.epoch(),
            changes: page(session, FIRST).await?.0,
            waiting: Waiting::ask(session).await?,
        };
        work(&view).await
    })
}

impl View<'_> {
    fn epoch(&self) -> Epoch {
        self.client.cluster().configuration.epoch()
    }

    fn check_epoch(&self) -> Result<()> {
        if self.epoch() != self.known {
            bail!(
                "nothing changed: a membership change has begun epoch {} meanwhile; look at \
                 `twostep cluster show`",
                self.epoch()
            );
        }
        Ok(())
    }

    /// Whether the cluster is as this change wants it. Says so if it is.
    async fn holds(&self, change: &Change) -> Result<bool> {
        let (holds, words) = match change {
            Change::SetClient(entry) | Change::SetClientWithoutOrder(entry) => {
                let reads_order = matches!(change, Change::SetClient(_));
                (
                    has_rights(self.client, self.session, entry, reads_order).await?,
                    "the client has these rights already",
                )
            }
            Change::RevokeClient(client) => {
                let names = Ownership::ask(self.client, self.session).await?.names;
                let keys = names.keys_of(names.client_of(*client));
                (
                    find(self.session, keys).await?.is_none(),
                    "the cluster does not have this client",
                )
            }
            Change::Withdraw if self.waiting.is_none() => {
                // The change that the admin means may have begun.
                self.check_epoch()?;
                let limits = *self.client.cluster().configuration.limits();
                let nodes = self.client.cluster().nodes.len();
                let would_show = limits.reply_bytes_max as usize >= 2 * nodes * NODE_BYTES;
                (
                    would_show,
                    "no membership change is pending, so there is nothing to withdraw",
                )
            }
            Change::Withdraw | Change::NextEpoch(_) => (false, ""),
        };
        if holds {
            print_notice!("{words}");
        }
        Ok(holds)
    }

    async fn wait_again(&self, waiting: &Waiting) -> Result<ExitCode> {
        print_notice!(
            "this change is ordered already. It begins once its new nodes, if any, have joined"
        );
        wait_for_epoch(
            self.connection,
            self.client,
            self.session,
            self.known,
            &waiting.bytes,
        )
        .await
    }

    /// Signs a change. Writes it for other admins, or lets the cluster make it.
    async fn propose(&self, change: Change, how: &How) -> Result<ExitCode> {
        let (folder, number) = (self.connection.folder()?, self.changes + 1);
        let mut signed = SignedChange {
            numbered: NumberedChange { number, change },
            signatures: Vec::new(),
        };
        sign(&mut signed, &folder);
        match &how.out {
            Some(path) => write(path, &signed, &folder),
            None => self.order(signed).await,
        }
    }

    async fn order(&self, signed: SignedChange) -> Result<ExitCode> {
        let (NumberedChange { number, change }, before) = (signed.numbered.clone(), self.epoch());
        let changes = match self
            .session
            .administer(&AdminRequest::Change(signed))
            .await?
        {
            AdminReply::Done { changes } => changes,
            other => bail!("the cluster answered {other:?} to the change"),
        };
        if let Change::NextEpoch(bytes) = change {
            print_notice!(
                "change {number} is ordered. It begins once its new nodes, if any, have joined"
            );
            return wait_for_epoch(self.connection, self.client, self.session, before, &bytes)
                .await;
        }
        if changes < number {
            print_notice!("this change is done already");
        } else {
            print_notice!("change {number} is done: it holds for the next request");
        }
        Ok(ExitCode::SUCCESS)
    }
}

fn survey(connection: &Connection, client: &Client) -> Result<Survey> {
    let transport = connection.folder()?.cluster.carrier.transport;
    Ok(Survey::take(client.cluster(), transport))
}

/// Whether the cluster lists a client with exactly these rights.
pub async fn has_rights(
    admin: &Client,
    session: &Session,
    entry: &ClientEntry,
    reads_order: bool,
) -> Result<bool> {
    let client = entry.public.client_id();
    let found = find(session, client).await?;
    let withheld = withheld(session, &admin.configuration(), before(client)).await?;
    Ok(found == Some(*entry) && withheld.contains(&client) != reads_order)
}

/// The listed client whose present keys have this id.
pub async fn find(session: &Session, client: ClientId) -> Result<Option<ClientEntry>> {
    let (_, clients) = page(session, before(client)).await?;
    Ok(clients
        .first()
        .copied()
        .filter(|entry| entry.public.client_id() == client))
}

/// The number of changes so far, and the next clients.
pub async fn page(session: &Session, after: ClientId) -> Result<(u64, Vec<ClientEntry>)> {
    let request = AdminRequest::ListClients { after };
    match session.administer(&request).await? {
        AdminReply::Page {
            changes, clients, ..
        } => Ok((changes, clients)),
        other => Err(anyhow!("the cluster answered {other:?} in place of a list")),
    }
}

/// The first clients above this id that may not read the order.
pub async fn withheld(
    session: &Session,
    now: &Configuration,
    after: ClientId,
) -> Result<Vec<ClientId>> {
    if !Rule::WithheldOrder.holds_in(now.version()) {
        return Ok(Vec::new());
    }
    match session
        .administer(&AdminRequest::ListWithheld { after })
        .await?
    {
        AdminReply::Page { clients, .. } => Ok(clients
            .iter()
            .map(|entry| entry.public.client_id())
            .collect()),
        other => Err(anyhow!("the cluster answered {other:?} in place of a list")),
    }
}

pub fn sign(signed: &mut SignedChange, admin: &ClientFolder) {
    let scope = admin.cluster.configuration.shared_scope();
    let signature = signed.numbered.sign(&scope, &admin.identity);
    signed.signatures.retain(|(admin, _)| *admin != signature.0);
    signed.signatures.push(signature);
}
