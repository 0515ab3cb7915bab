//! `twostep cluster members`: admits or expels an organisation with all that it owns, in one change.

use std::process::ExitCode;
use std::str::FromStr;

use anyhow::{Result, bail, ensure};
use clap::{Args, Subcommand};
use twostep_crypto::{ClientId, PublicIdentity};
use twostep_engine::__private::members::{NAME_RULE, Owner, is_valid_name};
use twostep_engine::__private::quotas::Edit;
use twostep_engine::clients::{Admins, ClientEntry};
use twostep_engine::configuration::{Configuration, Successor};
use twostep_engine::node::testnet::nodes_of;
use twostep_engine::types::{NodeId, NodeSet};

use super::copies::wait_for_copies;
use super::epochs::{self, NewNode};
use super::how::{Force, How};
use super::ordering::find;
use super::ownership::Ownership;
use super::refusals::refused;
use super::survey::Survey;
use super::waiting::{Waiting, wait_for_epoch};
use super::{edits, repeats};
use crate::connection::Connection;

#[derive(Subcommand)]
pub enum MembersCommand {
    /// Admit a member with its nodes, admins and clients, or give a member more of them. Use it also
    /// to name the owners of existing ones
    Add(AddArgs),
    /// Expel a member: remove its nodes and admins, and revoke its clients
    Expel {
        /// The member's name
        #[arg(value_parser = name)]
        name: String,
        /// How many admins must sign each later change [default: as many as now, or all that stay]
        #[arg(long, value_name = "N")]
        needed: Option<usize>,
        #[command(flatten)]
        how: How,
        #[command(flatten)]
        force: Force,
    },
}

#[derive(Args)]
pub struct AddArgs {
    /// The member's name
    #[arg(value_parser = name)]
    name: String,
    /// The number of an existing node, or the address and public keys of a new one. You can repeat
    /// this flag
    #[arg(long = "node", value_name = "NODE|ADDRESS,KEYS")]
    nodes: Vec<NodeArg>,
    /// The public keys of a new or existing admin. You can repeat this flag
    #[arg(long = "admin", value_name = "KEYS")]
    admins: Vec<PublicIdentity>,
    /// The id of an existing client or admin, or the public keys of a new client. A label may follow,
    /// as in `KEYS=gateway`. You can repeat this flag
    #[arg(long = "client", value_name = "CLIENT|KEYS[=LABEL]")]
    clients: Vec<ClientArg>,
    /// How many admins must sign each later change [default: as many as now, but a majority stays one]
    #[arg(long, value_name = "N")]
    needed: Option<usize>,
    #[command(flatten)]
    how: How,
    #[command(flatten)]
    force: Force,
}

#[derive(Clone)]
enum NodeArg {
    Present(u16),
    New(Box<NewNode>),
}

#[derive(Clone)]
struct ClientArg {
    id: ClientId,
    keys: Option<PublicIdentity>,
    label: Option<String>,
}

pub fn name(text: &str) -> Result<String, String> {
    match is_valid_name(text) {
        true => Ok(text.to_owned()),
        false => Err(format!("{NAME_RULE}, found \"{}\"", text.escape_default())),
    }
}

impl FromStr for NodeArg {
    type Err = String;

    fn from_str(text: &str) -> Result<NodeArg, String> {
        match text.parse() {
            Ok(node) => Ok(NodeArg::Present(node)),
            Err(_) => Ok(NodeArg::New(Box::new(text.parse()?))),
        }
    }
}

impl FromStr for ClientArg {
    type Err = String;

    fn from_str(text: &str) -> Result<ClientArg, String> {
        let (client, label) = text
            .split_once('=')
            .map_or((text, None), |(one, it)| (one, Some(it)));
        let keys = client.parse::<PublicIdentity>().ok();
        let id = keys
            .map(|it| it.client_id())
            .or_else(|| client.parse().ok());
        Ok(ClientArg {
            id: id.ok_or("expected an id from `twostep cluster clients list`, or the keys that `twostep keygen` printed")?,
            keys,
            label: label.map(name).transpose()?,
        })
    }
}

pub fn run(what: &MembersCommand, connection: &Connection) -> Result<ExitCode> {
    edits::check_cluster(connection, "a member")?;
    let changes = edits::changes(connection)?;
    let ownership = Ownership::read(connection)?;
    match what {
        MembersCommand::Add(args) => match admission(connection, &ownership, args)? {
            Some(all) => edits::propose(connection, changes, all, &args.how),
            None => run(what, connection),
        },
        MembersCommand::Expel { name, .. } if !ownership.members.contains_key(name) => {
            say_absent(connection, name)
        }
        MembersCommand::Expel {
            name,
            needed,
            how,
            force,
        } => {
            let mut all = Vec::new();
            if let Some(edit) = without(&connection.configuration()?, &ownership, name, *needed)? {
                let Some(successor) = plan(connection, &edit, force.force)? else {
                    return run(what, connection);
                };
                all.push(next_epoch(&successor));
            }
            all.push(Edit::Expel {
                member: name.clone(),
            });
            edits::propose(connection, changes, all, how)
        }
    }
}

/// A repeated expulsion succeeds, and a mistyped one must not.
fn say_absent(connection: &Connection, name: &str) -> Result<ExitCode> {
    ensure!(
        super::history::has_expelled(connection, name)?,
        refused(&format!(
            "the cluster has no member {name}; `twostep cluster show` lists all"
        ))
    );
    print_notice!("this change is done already");
    Ok(ExitCode::SUCCESS)
}

/// None as for [`plan`].
fn admission(
    connection: &Connection,
    ownership: &Ownership,
    args: &AddArgs,
) -> Result<Option<Vec<Edit>>> {
    let folder = connection.folder()?;
    let now = folder.cluster.configuration.admins();
    let member = &args.name;
    let mut others = ownership.members.keys().filter(|other| *other != member);
    if let Some(other) = others.find(|other| other.eq_ignore_ascii_case(member)) {
        bail!(refused(&format!(
            "the names {other} and {member} differ only in case"
        )));
    }
    let is_known = |node| {
        folder
            .cluster
            .configuration
            .nodes()
            .iter()
            .any(|it| it.0 == node)
    };
    let mut numbers = Vec::new();
    let mut new_nodes = Vec::new();
    for node in &args.nodes {
        match node {
            NodeArg::Present(node) if is_known(*node) => numbers.push(*node),
            NodeArg::Present(node) => bail!(refused(&format!(
                "the cluster has no node {node}; `twostep cluster show` lists all"
            ))),
            NodeArg::New(new) => match repeats::node_with(&folder, &new.keys)? {
                Some(joined) => numbers.push(joined.0),
                None => new_nodes.push((**new).clone()),
            },
        }
    }
    let admins = with_admins(now, &args.admins, args.needed);
    let mut all = vec![Edit::AddMember {
        name: member.clone(),
    }];
    if !new_nodes.is_empty() || admins != **now {
        let edit = epochs::Edit::Member {
            add: new_nodes.clone(),
            remove: NodeSet::EMPTY,
            admins,
        };
        let Some(next) = plan(connection, &edit, args.force.force)? else {
            return Ok(None);
        };
        let places = (0..).zip(&next.members);
        let joining = places.filter(|(_, it)| new_nodes.iter().any(|new| new.keys == it.public));
        numbers.extend(joining.map(|(node, _)| node));
        all.push(next_epoch(&next));
    }
    let assign_node = |node| Edit::AssignNode {
        node,
        member: member.clone(),
    };
    all.extend(numbers.into_iter().map(assign_node));
    let admins = args.admins.iter().map(|keys| ClientArg {
        id: keys.client_id(),
        keys: Some(*keys),
        label: None,
    });
    let clients = Vec::from_iter(admins.chain(args.clients.iter().cloned()));
    all.extend(client_edits(connection, ownership, member, clients)?);
    Ok(Some(all))
}

/// A listed client keeps its rights, and its label unless it gets another one.
fn client_edits(
    connection: &Connection,
    ownership: &Ownership,
    member: &str,
    clients: Vec<ClientArg>,
) -> Result<Vec<Edit>> {
    connection.with_session(async |_, session| {
        let mut all = Vec::new();
        for ClientArg { id, keys, label } in clients {
            let client = ownership.names.client_of(id);
            if find(session, ownership.names.keys_of(client))
                .await?
                .is_none()
            {
                let Some(keys) = keys else {
                    bail!(refused(&format!(
                        "the cluster has no client {id}; to add a new one, pass its keys"
                    )));
                };
                all.push(Edit::set_client(&ClientEntry::new(keys), true));
            }
            let known = ownership
                .names
                .owner(client)
                .filter(|it| it.member == member);
            let owner = Owner {
                member: member.to_owned(),
                label: label.or_else(|| known?.label.clone()),
            };
            all.push(Edit::AssignClient { client, owner });
        }
        Ok(all)
    })
}

fn with_admins(now: &Admins, added: &[PublicIdentity], needed: Option<usize>) -> Admins {
    let mut identities = now.identities.clone();
    for keys in added {
        if !identities.contains(keys) {
            identities.push(*keys);
        }
    }
    let is_majority = now.needed > now.identities.len() / 2;
    let least = if is_majority {
        identities.len() / 2 + 1
    } else {
        0
    };
    Admins {
        needed: needed.unwrap_or(now.needed.max(least)),
        identities,
    }
}

/// None if the epoch can go on without this member.
fn without(
    now: &Configuration,
    ownership: &Ownership,
    name: &str,
    needed: Option<usize>,
) -> Result<Option<epochs::Edit>> {
    let member = &ownership.members[name];
    let remove = NodeSet::from_iter(
        now.nodes()
            .iter()
            .filter(|NodeId(node)| member.nodes.contains(node)),
    );
    let mut identities = now.admins().identities.clone();
    identities.retain(|admin| ownership.member_of(admin.client_id()) != Some(name));
    ensure!(
        !identities.is_empty(),
        refused(&format!(
            "{name} has all admins, so nobody could change the cluster any more"
        ))
    );
    let admins = Admins {
        needed: needed.unwrap_or(now.admins().needed.min(identities.len())),
        identities,
    };
    let ends_epoch = !remove.is_empty() || admins != **now.admins();
    let least = nodes_of(now.model(), now.f());
    ensure!(
        remove.is_empty() || now.nodes().len() - remove.len() >= least,
        refused(&format!(
            "without {name}, the cluster would have fewer than {least} nodes. Add a node first, or replace those of {name} and give them to another member"
        ))
    );
    let add = Vec::new();
    Ok(ends_epoch.then_some(epochs::Edit::Member {
        add,
        remove,
        admins,
    }))
}

/// None if that epoch was planned already, and has begun now. The rest of the change may still be missing.
fn plan(
    connection: &Connection,
    edit: &epochs::Edit,
    is_forced: bool,
) -> Result<Option<Successor>> {
    epochs::wait_for_state(connection, |cluster| epochs::successor(cluster, edit))?;
    wait_for_copies(connection, is_forced, |cluster| {
        epochs::successor(cluster, edit)
    })?;
    let transport = connection.folder()?.cluster.carrier.transport;
    connection.with_session(async |client, session| {
        let survey = Survey::take(client.cluster(), transport);
        let mut next = epochs::successor(&survey.cluster, edit)?;
        if let Some(waiting) = Waiting::ask(session).await? {
            waiting.check_is(&next.to_bytes())?;
            print_notice!(
                "this change is ordered already. It begins once its new nodes, if any, have joined"
            );
            let epoch = survey.cluster.configuration.epoch();
            let _success =
                wait_for_epoch(connection, client, session, epoch, &waiting.bytes).await?;
            return Ok(None);
        }
        survey.renew(&mut next);
        epochs::check(&survey, &next.to_bytes())?;
        Ok(Some(next))
    })
}

fn next_epoch(next: &Successor) -> Edit {
    let successor = String::from_utf8(next.to_bytes()).expect("a successor is JSON");
    Edit::NextEpoch { successor }
}
