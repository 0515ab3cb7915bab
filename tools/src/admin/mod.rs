//! `twostep cluster`: shows a running cluster and changes it, as one of its admins.
//!
//! One admin proposes a change. If others must sign it, the change goes from hand to hand as a file:
//!
//! ```text
//! add MEMBER --out change.toml ──► sign change.toml (each admin) ──► submit change.toml
//! ```

mod change_file;
mod clients;
mod members;
mod new;
mod settings;
mod survey;

use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use clap::{Args, Subcommand};
use twostep_crypto::{ClientId, PublicIdentity};
use twostep_engine::client::{Client, Cluster, Session};
use twostep_engine::clients::ClientEntry;
use twostep_engine::configuration::Successor;
use twostep_engine::message::admin::{
    AdminReply, AdminRequest, Change, NumberedChange, SignedChange,
};
use twostep_engine::node::ClientFolder;
use twostep_engine::types::NodeId;
use twostep_net::Address;

use self::change_file::{read, write};
use self::clients::ClientsCommand;
use self::members::{Edit, NewNode};
pub use self::members::{confirm, in_words};
use self::new::NewArgs;
use self::settings::Setting;
use self::survey::Survey;
use crate::connection::Connection;

#[derive(Args)]
pub struct ClusterArgs {
    #[command(subcommand)]
    what: ClusterCommand,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Subcommand)]
enum ClusterCommand {
    /// Make the file of a new cluster from the public keys of its nodes and admins
    New(Box<NewArgs>),
    /// Show the nodes, their roles, and how many faults the cluster bears
    Show,
    /// Let the learners certify a snapshot now, for `twostep backup`. Prints its decree
    Snapshot,
    /// Add nodes. They take roles over from nodes that have several
    Add {
        /// Where it listens, and the public keys that `twostep keygen --node` printed
        #[arg(required = true, value_name = "ADDRESS,KEYS")]
        nodes: Vec<NewNode>,
        #[command(flatten)]
        how: How,
    },
    /// Remove nodes. Others take their roles over
    Remove {
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<u16>,
        #[command(flatten)]
        how: How,
    },
    /// Let a new node take the place of another one, which may be dead
    Replace {
        node: u16,
        #[arg(value_name = "ADDRESS,KEYS")]
        new: NewNode,
        #[command(flatten)]
        how: How,
    },
    /// Give a node new keys
    Rekey {
        node: u16,
        /// The public keys that `twostep keygen --node` printed
        keys: PublicIdentity,
        #[command(flatten)]
        how: How,
    },
    /// Write down another address of a node for good. `node --advertise` needs no admin
    Move {
        node: u16,
        /// Where the node listens from now on
        #[arg(value_parser = |text: &str| text.parse::<Address>())]
        address: Address,
        #[command(flatten)]
        how: How,
    },
    /// Change the number of faults that the cluster bears, the fault model, limits or versions
    Set {
        /// f=2, mode=fab|lean|crash, version=N, release=N, or any limit of the cluster file, such as window=512
        #[arg(required = true, value_name = "KEY=VALUE")]
        settings: Vec<Setting>,
        /// A node that joins at the same time
        #[arg(long, value_name = "ADDRESS,KEYS")]
        add: Vec<NewNode>,
        #[command(flatten)]
        how: How,
    },
    /// Take the last change of the nodes back, while it waits for new ones
    Withdraw {
        #[command(flatten)]
        how: How,
    },
    /// Change who may change the cluster
    Admins {
        /// The keys of a new admin, that `twostep keygen` printed. You can repeat this flag
        #[arg(long, value_name = "KEYS")]
        add: Vec<PublicIdentity>,
        /// The id of an admin, as `clients list` shows it. You can repeat this flag
        #[arg(long, value_name = "CLIENT")]
        remove: Vec<ClientId>,
        /// How many admins must sign a change from then on
        #[arg(long, value_name = "N")]
        needed: Option<usize>,
        #[command(flatten)]
        how: How,
    },
    /// The clients that may send requests
    #[command(subcommand)]
    Clients(ClientsCommand),
    /// Sign a change that another admin has written
    Sign { change: PathBuf },
    /// Let the cluster make a change that enough admins have signed
    Submit { change: PathBuf },
}

#[derive(Args)]
pub struct How {
    /// Write the signed change into this file, for other admins to sign
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Do not ask before the change
    #[arg(long)]
    yes: bool,
}

impl How {
    /// Asks a person before a change that is easy to take back. Scripts need no `--yes` for it.
    fn ask_at_terminal(&self) -> Result<()> {
        if self.yes || !io::stdin().is_terminal() {
            return Ok(());
        }
        confirm()
    }
}

pub fn run(args: &ClusterArgs) -> Result<ExitCode> {
    let connection = &args.connection;
    let (edit, how) = match &args.what {
        ClusterCommand::New(args) => return new::run(args),
        ClusterCommand::Show => {
            return connection.with_session(async |client, session| {
                members::show_all(&survey(connection, client)?, session).await
            });
        }
        ClusterCommand::Snapshot => return connection.with_session(crate::backup::order_snapshot),
        ClusterCommand::Clients(what) => return clients::run(what, connection),
        ClusterCommand::Sign { change } => {
            if let Err(error) = connection.follow() {
                print_notice!(
                    "the cluster does not answer, so the folder may not know its last changes: {error:#}"
                );
            }
            let folder = connection.folder()?;
            let mut signed = read(change, &folder)?;
            print_notice!("you sign change {}:", signed.numbered.number);
            members::show_change(&folder.cluster, &signed.numbered.change)?;
            if io::stdin().is_terminal() {
                confirm()?;
            }
            sign(&mut signed, &folder);
            return write(change, &signed, &folder);
        }
        ClusterCommand::Submit { change } => {
            let signed = read(change, &connection.folder()?)?;
            if let Change::NextEpoch(bytes) = &signed.numbered.change {
                let next = |_: &Cluster| Successor::parse(bytes).map_err(|why| anyhow!(why));
                members::wait_for_state(connection, next)?;
            }
            return connection.with_session(async |client, session| {
                if let Change::NextEpoch(bytes) = &signed.numbered.change {
                    // Days may have passed since the first admin asked the nodes.
                    members::check(&survey(connection, client)?, bytes)?;
                }
                submit(client, session, signed, connection.timeout).await
            });
        }
        ClusterCommand::Withdraw { how } => {
            print_notice!("this takes back the change that waits for its new nodes");
            how.ask_at_terminal()?;
            return propose(connection, how, async |_, _| Ok(Change::Withdraw));
        }
        ClusterCommand::Add { nodes, how } => (Edit::Add(nodes.clone()), how),
        ClusterCommand::Remove { nodes, how } => (
            Edit::Remove(nodes.iter().copied().map(NodeId).collect()),
            how,
        ),
        ClusterCommand::Replace { node, new, how } => {
            (Edit::Replace(NodeId(*node), new.clone()), how)
        }
        ClusterCommand::Admins {
            add,
            remove,
            needed,
            how,
        } => {
            let (add, remove) = (add.clone(), remove.clone());
            let needed = *needed;
            (
                Edit::Admins {
                    add,
                    remove,
                    needed,
                },
                how,
            )
        }
        ClusterCommand::Move { node, address, how } => {
            (Edit::Move(NodeId(*node), address.clone()), how)
        }
        ClusterCommand::Rekey { node, keys, how } => (Edit::Rekey(NodeId(*node), *keys), how),
        ClusterCommand::Set { settings, add, how } => {
            (Edit::Set(settings.clone(), add.clone()), how)
        }
    };
    members::wait_for_state(connection, |cluster| members::successor(cluster, &edit))?;
    propose(connection, how, async |client, _| {
        members::plan(&survey(connection, client)?, &edit, how.yes)
    })
}

fn survey(connection: &Connection, client: &Client) -> Result<Survey> {
    let transport = connection.folder()?.cluster.carrier.transport;
    Ok(Survey::take(client.cluster(), transport))
}

/// Signs the change that `make` returns. Writes it for other admins, or lets the cluster make it.
fn propose(
    connection: &Connection,
    how: &How,
    make: impl AsyncFnOnce(&Client, &Session) -> Result<Change>,
) -> Result<ExitCode> {
    let folder = connection.folder()?;
    connection.with_session(async |client, session| {
        let change = make(client, session).await?;
        let (changes, _) = page(session, ClientId([0; 16])).await?;
        let mut signed = SignedChange {
            numbered: NumberedChange {
                number: changes + 1,
                change,
            },
            signatures: Vec::new(),
        };
        sign(&mut signed, &folder);
        match &how.out {
            Some(path) => write(path, &signed, &folder),
            None => submit(client, session, signed, connection.timeout).await,
        }
    })
}

/// The number of changes so far, and the next clients.
async fn page(session: &Session, after: ClientId) -> Result<(u64, Vec<ClientEntry>)> {
    let request = AdminRequest::ListClients { after };
    match session.administer(&request).await? {
        AdminReply::Page {
            changes, clients, ..
        } => Ok((changes, clients)),
        other => Err(anyhow!("the cluster answered {other:?} in place of a list")),
    }
}

async fn submit(
    client: &Client,
    session: &Session,
    signed: SignedChange,
    patience: Duration,
) -> Result<ExitCode> {
    let number = signed.numbered.number;
    let ends = matches!(signed.numbered.change, Change::NextEpoch(_));
    let before = client.cluster().configuration.epoch();
    session.administer(&AdminRequest::Change(signed)).await?;
    if !ends {
        print_notice!("change {number} is done: it holds for the next request");
        return Ok(ExitCode::SUCCESS);
    }
    print_notice!("change {number} is ordered. It begins once all new nodes have joined");
    let entered = |cluster: &Cluster| cluster.configuration.epoch() > before;
    let cluster = tokio::time::timeout(patience, client.wait_for_cluster(entered)).await;
    let Ok(Some(cluster)) = cluster else {
        bail!(
            "the change waits for its new nodes: start them, and `twostep cluster show` tells when it begins. \
             `twostep cluster withdraw` takes it back"
        );
    };
    Ok(members::show(&cluster))
}

fn sign(signed: &mut SignedChange, admin: &ClientFolder) {
    let scope = admin.cluster.configuration.shared_scope();
    let signature = signed.numbered.sign(&scope, &admin.identity);
    signed.signatures.retain(|(admin, _)| *admin != signature.0);
    signed.signatures.push(signature);
}
