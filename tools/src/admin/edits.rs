//! Proposes, signs and submits a change of protocol version 5. A command may be repeated: it orders
//! nothing that is done, and waits for its epoch if that is under way.

use std::io::{self, IsTerminal};
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Result, anyhow, bail, ensure};
use twostep_crypto::ClientId;
use twostep_engine::__private::Rule;
use twostep_engine::__private::quotas::{ClusterAnswer, Edit, call_cluster};
use twostep_engine::client::{Client, Cluster, Session};
use twostep_engine::configuration::Successor;
use twostep_engine::node::program::explained;
use twostep_engine::types::NodeId;

use super::agreed::Agreed;
use super::change_file::{NUMBER_TAKEN, check_is_admin, lacks_signatures};
use super::copies::wait_for_copies;
use super::edits_file::SignedEdits;
use super::epochs::{self, confirm};
use super::explaining::show_edits;
use super::how::How;
use super::ordering::{has_rights, page};
use super::ownership::Ownership;
use super::quota;
use super::refusals::{refusal_as_error, refused};
use super::survey::Survey;
use super::usage::usage_of;
use super::waiting::{Waiting, wait_for_epoch};
use crate::connection::Connection;
use crate::exit::Status;

/// Refuses `what` before protocol version 5. Also brings the admin's directory to the present epoch.
pub fn check_cluster(connection: &Connection, what: &str) -> Result<()> {
    check_version(connection, what)?;
    check_is_admin(&connection.folder()?).map_err(|why| refused(&why.to_string()).into())
}

pub fn check_version(connection: &Connection, what: &str) -> Result<()> {
    connection.follow()?;
    let version = connection.configuration()?.version();
    let needed = Rule::ClusterRequests.since();
    ensure!(
        Rule::ClusterRequests.holds_in(version),
        refused(&format!(
            "{what} needs protocol version {needed}, and the cluster has version {version}; switch with `twostep cluster set version={needed}`"
        ))
    );
    Ok(())
}

/// How many signed changes there are. Read it before what a change builds on: the cluster refuses the
/// next number if another change comes in between.
pub fn changes(connection: &Connection) -> Result<u64> {
    connection.with_session(async |_, session| Ok(page(session, ClientId([u8::MAX; 16])).await?.0))
}

/// Signs the change after this many. Writes it for other admins, or lets the cluster make it.
pub fn propose(
    connection: &Connection,
    changes: u64,
    mut edits: Vec<Edit>,
    how: &How,
) -> Result<ExitCode> {
    let (folder, ownership) = (connection.folder()?, Ownership::read(connection)?);
    ownership.use_lasting_ids(&mut edits);
    show_edits(&folder, &edits, &ownership)?;
    quota::warn_of_retention(connection, &edits)?;
    if connection
        .with_session(async |client, session| holds(connection, client, session, &edits).await)?
    {
        return Ok(show_done(&edits));
    }
    let is_final = |edit: &Edit| {
        matches!(
            edit,
            Edit::NextEpoch { .. } | Edit::Expel { .. } | Edit::Release { .. }
        )
    };
    match edits.iter().any(is_final) {
        true if !how.yes => confirm()?,
        _ => how.ask_at_terminal()?,
    }
    let mut signed = SignedEdits::unsigned(edits);
    signed.follow(changes);
    signed.sign(&folder);
    match &how.out {
        Some(path) => signed.write(path, &folder),
        None => connection.with_session(async |client, session| {
            order(connection, client, session, &signed).await
        }),
    }
}

pub fn sign(connection: &Connection, path: &Path, mut signed: SignedEdits) -> Result<ExitCode> {
    let ownership = match check_cluster(connection, "this change") {
        // The key of an admin may be on a machine without a network.
        Err(error) if Status::of(&error) == Some(Status::Busy) && signed.is_numbered() => {
            print_notice!(
                "the cluster does not answer, so the directory may not know its last changes, nor \
                 its members: {}",
                explained(&error)
            );
            None
        }
        checked => Some(checked.and_then(|()| Ownership::read(connection))?),
    };
    if !signed.is_numbered() {
        signed.follow(changes(connection)?);
    } else if ownership.is_some() && signed.change.number <= changes(connection)? {
        bail!(refused(NUMBER_TAKEN));
    }
    let folder = connection.folder()?;
    let edits = &signed.change.edits;
    print_notice!(
        "you sign change {}, which expires at {}:",
        signed.change.number,
        signed.expires()
    );
    show_edits(
        &folder,
        edits,
        ownership.as_ref().unwrap_or(&Ownership::default()),
    )?;
    if ownership.is_some() {
        quota::warn_of_retention(connection, edits)?;
    }
    if io::stdin().is_terminal() {
        confirm()?;
    }
    signed.sign(&folder);
    signed.write(path, &folder)
}

pub fn submit(
    connection: &Connection,
    path: &Path,
    signed: &SignedEdits,
    is_forced: bool,
) -> Result<ExitCode> {
    check_cluster(connection, "this change")?;
    let found = signed.signatures.len();
    let needed = connection.configuration()?.admins().needed;
    let edits = &signed.change.edits;
    let successor = successor_in(edits);
    if signed.is_numbered() && signed.change.number <= changes(connection)? {
        return connection.with_session(async |client, session| {
            let epoch = client.configuration().epoch();
            if let Some(waiting) = Waiting::ask(session).await?.filter(|it| Some(&*it.bytes) == successor) {
                print_notice!("this change is ordered already. It begins once its new nodes, if any, have joined");
                return wait_for_epoch(connection, client, session, epoch, &waiting.bytes).await;
            }
            match holds(connection, client, session, edits).await? {
                true => Ok(show_done(edits)),
                // It may have been undone since, so repeating it would be bad advice.
                false => bail!(refused(NUMBER_TAKEN)),
            }
        });
    }
    ensure!(
        found >= needed,
        refused(&lacks_signatures(path, found, needed))
    );
    quota::warn_of_retention(connection, edits)?;
    if let Some(bytes) = successor {
        let next = |_: &Cluster| Successor::parse(bytes).map_err(|why| anyhow!(why));
        epochs::wait_for_state(connection, next)?;
        wait_for_copies(connection, is_forced, next)?;
    }
    let transport = connection.folder()?.cluster.carrier.transport;
    connection.with_session(async |client, session| {
        // Days may have passed since the first admin asked the nodes.
        if let Some(bytes) = successor {
            epochs::check(&Survey::take(client.cluster(), transport), bytes)?;
        }
        order(connection, client, session, signed).await
    })
}

fn successor_in(edits: &[Edit]) -> Option<&[u8]> {
    edits.iter().find_map(|edit| match edit {
        Edit::NextEpoch { successor } => Some(successor.as_bytes()),
        _ => None,
    })
}

/// Whether the cluster is as these edits want it.
async fn holds(
    connection: &Connection,
    admin: &Client,
    session: &Session,
    edits: &[Edit],
) -> Result<bool> {
    let ownership = Ownership::ask(admin, session).await?;
    let names = &ownership.names;
    for edit in edits {
        let holds = match edit {
            Edit::SetClient(rights) => match rights.entry() {
                Some(entry) => has_rights(admin, session, &entry, !rights.no_order).await?,
                None => false,
            },
            Edit::SetQuota { client, bytes } => {
                usage_of(session, names.client_of(*client))
                    .await?
                    .quota_bytes
                    == *bytes
            }
            Edit::SetRepairRate { .. }
            | Edit::SetCompression { .. }
            | Edit::SetOperationLimit { .. } => {
                Agreed::ask(session).await?.map(Agreed::edit).contains(edit)
            }
            Edit::AddMember { name } => ownership.members.contains_key(name),
            Edit::AssignClient { client, owner } => {
                names.owner(names.client_of(*client)) == Some(owner)
            }
            Edit::AssignNode { node, member } => {
                ownership.member_of_node(NodeId(*node)) == Some(member)
            }
            Edit::NextEpoch { successor } => {
                let (folder, seen) = (connection.folder()?, admin.cluster().births);
                let mut births = folder.births().iter().chain(seen.iter());
                births.any(|birth| *birth.successor == *successor.as_bytes())
            }
            Edit::Expel { member } => !ownership.members.contains_key(member),
            Edit::Rekey { client, new } => {
                let keys = new
                    .public()
                    .map(|it| it.client_id())
                    .filter(|keys| keys != client);
                keys == Some(names.keys_of(*client))
            }
            // Nothing lists what is in its grace period.
            Edit::Release { .. } => false,
        };
        if !holds {
            return Ok(false);
        }
    }
    Ok(true)
}

fn show_done(edits: &[Edit]) -> ExitCode {
    match edits {
        [.., Edit::SetQuota { .. }] => {
            print_notice!("the client has these rights and this quota already");
        }
        _ => print_notice!("this change is done already"),
    }
    show_settings(edits)
}

fn show_settings(edits: &[Edit]) -> ExitCode {
    for setting in edits.iter().filter_map(Agreed::set_by) {
        print_line!("{setting}");
    }
    ExitCode::SUCCESS
}

async fn order(
    connection: &Connection,
    client: &Client,
    session: &Session,
    signed: &SignedEdits,
) -> Result<ExitCode> {
    let (number, edits) = (signed.change.number, &signed.change.edits);
    let before = client.configuration().epoch();
    let remark = quota::remark_if_full(session, edits).await?;
    match call_cluster(session, &signed.request()).await? {
        ClusterAnswer::Done => {}
        ClusterAnswer::Refused(refusal) => {
            return Err(refusal_as_error(client, refusal, signed.signatures.len()));
        }
        other => bail!("the cluster answered {other:?} to the change"),
    }
    if let Some(successor) = successor_in(edits) {
        print_notice!(
            "change {number} is ordered. It begins once its new nodes, if any, have joined"
        );
        return wait_for_epoch(connection, client, session, before, successor).await;
    }
    print_notice!("change {number} is done: it holds for the next request");
    if let Some(remark) = remark {
        print_notice!("{remark}");
    }
    Ok(show_settings(edits))
}
