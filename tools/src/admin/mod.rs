//! `twostep cluster`: shows a running cluster and changes it, as one of its admins.
//!
//! One admin proposes a change. If others must sign it, the change goes from hand to hand as a file:
//!
//! ```text
//! add MEMBER --out change.toml ──► sign change.toml (each admin) ──► submit change.toml
//! ```

mod agreed;
mod change_file;
mod clients;
mod control;
mod copies;
mod edits;
mod edits_file;
mod epochs;
mod explaining;
mod founders;
mod history;
mod how;
mod members;
mod new;
mod ordering;
mod ownership;
mod quota;
mod refusals;
mod rekey;
mod repair_rate;
mod repeats;
mod retention;
mod retention_file;
mod settings;
mod shared_size;
mod show;
mod skip;
mod snapshot;
mod survey;
mod usage;
mod waiting;

use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use twostep_crypto::{ClientId, PublicIdentity};
use twostep_engine::client::AdminError;
use twostep_engine::message::admin::{Change, ChangeRefused};
use twostep_engine::types::NodeId;
use twostep_net::Address;

use self::agreed::Agreed;
use self::change_file::{read, write};
use self::clients::ClientsCommand;
pub use self::control::who_controls;
use self::edits_file::SignedEdits;
use self::epochs::{Edit, NewNode};
pub use self::epochs::{confirm, in_words};
pub use self::explaining::grace_in_words;
use self::how::{Force, How};
use self::members::MembersCommand;
use self::new::NewArgs;
pub use self::ownership::Ownership;
pub use self::rekey::OfferedKeys;
use self::retention_file::SignedRetention;
use self::settings::Setting;
pub use self::survey::Survey;
use crate::connection::Connection;
use crate::exit::{Failure, Status};

#[derive(Args)]
pub struct ClusterArgs {
    #[command(subcommand)]
    what: ClusterCommand,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Subcommand)]
enum ClusterCommand {
    /// Create the cluster file for a new cluster from the public keys of its nodes and admins
    New(Box<NewArgs>),
    /// Show the nodes and members, how many faults the cluster tolerates, and who can change it
    Show {
        /// Print one line of JSON
        #[arg(long)]
        json: bool,
    },
    /// Take a certified snapshot now, and print its decree for `twostep backup --decree`
    Snapshot {
        /// Fail unless the learners write the snapshot within this time. 0 requests the snapshot
        /// without waiting. By default, the command waits for --timeout and then only warns. It also
        /// only warns if too many nodes predate release 0.4.0
        #[arg(long, value_name = "TIME", value_parser = crate::arguments::duration)]
        wait: Option<Duration>,
    },
    /// Add nodes. They take over roles from nodes that have more than one
    Add {
        /// Each new node's address and public keys, as printed by `twostep keygen --node`
        #[arg(required = true, value_name = "ADDRESS,KEYS")]
        nodes: Vec<NewNode>,
        #[command(flatten)]
        how: How,
        #[command(flatten)]
        force: Force,
    },
    /// Remove nodes. The remaining nodes take over their roles
    Remove {
        /// The numbers of the nodes to remove
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<u16>,
        #[command(flatten)]
        how: How,
        #[command(flatten)]
        force: Force,
    },
    /// Replace a node with a new one. The old node may be down
    Replace {
        /// The number of the node to replace
        node: u16,
        /// The new node's address and public keys, as printed by `twostep keygen --node`
        #[arg(value_name = "ADDRESS,KEYS")]
        new: NewNode,
        #[command(flatten)]
        how: How,
        #[command(flatten)]
        force: Force,
    },
    /// Rotate a node's keys
    Rekey {
        /// The node's number
        node: u16,
        /// The new public keys, as printed by `twostep keygen --node`
        keys: PublicIdentity,
        #[command(flatten)]
        how: How,
        #[command(flatten)]
        force: Force,
    },
    /// Record a node's new address permanently. To move a node without an admin, use
    /// `twostep node --advertise`
    Move {
        /// The node's number
        node: u16,
        /// The node's new address
        #[arg(value_parser = |text: &str| text.parse::<Address>())]
        address: Address,
        #[command(flatten)]
        how: How,
    },
    /// Change the retention, fault tolerance, mode, limits or versions
    Set {
        /// The settings to change. `retention=7d|500GiB|7d,500GiB|forever` sets how long operations
        /// stay readable. `consumer_hold=SIZE` sets how much more the cluster keeps for a lagging named
        /// consumer. `repair_rate=SIZE|none` bounds the bytes per second that each node fetches for
        /// its repair. `compression=on|off` lets producers compress their batches.
        /// `operation_bytes_max=SIZE|none` limits each operation, with its key and headers.
        /// `f=N` and `mode=fab|lean|crash` set the fault tolerance. `version=N` and
        /// `release=N` complete an upgrade. `time=now` resets the agreed time to this machine's
        /// clock if it has run ahead. `skip_block=HEIGHT` drops the transactions of a block that
        /// the ABCI application cannot execute. You can also set any limit in the cluster file,
        /// such as `window=512`
        #[arg(required = true, value_name = "KEY=VALUE")]
        settings: Vec<Setting>,
        /// Add this node in the same change. Use it if the new f or mode needs more nodes
        #[arg(long, value_name = "ADDRESS,KEYS")]
        add: Vec<NewNode>,
        #[command(flatten)]
        how: How,
        #[command(flatten)]
        force: Force,
    },
    /// Cancel a membership change that is still waiting for its new nodes
    Withdraw {
        #[command(flatten)]
        how: How,
    },
    /// Add or remove admins, or change how many must sign
    Admins {
        /// Add the admin with these public keys, as printed by `twostep keygen`. You can repeat
        /// this flag
        #[arg(long, value_name = "KEYS")]
        add: Vec<PublicIdentity>,
        /// Remove the admin with this id, as shown by `twostep cluster clients list`. You can
        /// repeat this flag
        #[arg(long, value_name = "CLIENT")]
        remove: Vec<ClientId>,
        /// How many admins must sign each later change
        #[arg(long, value_name = "N")]
        needed: Option<usize>,
        #[command(flatten)]
        how: How,
    },
    /// Admit or expel an organisation, or name the owners of nodes, admins and clients
    #[command(subcommand)]
    Members(MembersCommand),
    /// List the changes of the cluster, with their times and signers
    History {
        /// Print one line of JSON per change
        #[arg(long)]
        json: bool,
    },
    /// List, add, rekey or revoke clients
    #[command(subcommand)]
    Clients(ClientsCommand),
    /// Sign a change that another admin wrote with --out
    Sign {
        /// The change file that --out wrote
        change: PathBuf,
    },
    /// Submit a change that enough admins have signed
    Submit {
        /// The signed change file
        change: PathBuf,
        #[command(flatten)]
        force: Force,
    },
}

pub fn run(args: &ClusterArgs) -> Result<ExitCode> {
    let connection = &args.connection;
    let (edit, how, is_forced) = match &args.what {
        ClusterCommand::New(args) => return new::run(args),
        ClusterCommand::Show { json } => {
            return connection.with_pool(async |pool| show::run(connection, pool, *json).await);
        }
        ClusterCommand::Snapshot { wait } => return snapshot::run(connection, *wait),
        ClusterCommand::Clients(what) => return clients::run(what, connection),
        ClusterCommand::Members(what) => return members::run(what, connection),
        ClusterCommand::History { json } => return history::run(connection, *json),
        ClusterCommand::Sign { change } => {
            // Below, the folder of a node would pass for that of an admin without a network.
            connection.options(&connection.folder()?)?;
            if let Some(signed) = SignedRetention::read(change, &connection.folder()?)? {
                return retention::sign(connection, change, signed);
            }
            if let Some(signed) = SignedEdits::read(change, &connection.folder()?)? {
                return edits::sign(connection, change, signed);
            }
            if let Some(decision) = skip::read(change, &connection.folder()?)? {
                return skip::sign(change, decision, &connection.folder()?);
            }
            let ownership = match Ownership::read(connection) {
                Ok(ownership) => {
                    let folder = connection.folder()?;
                    change_file::check_is_admin(&folder)?;
                    // Earlier releases sign such a file, so it is no error.
                    let number = read(change, &folder)?.numbered.number;
                    if edits::changes(connection).is_ok_and(|made| number <= made) {
                        print_notice!("WARNING: {}", change_file::NUMBER_TAKEN);
                    }
                    ownership
                }
                Err(error) => {
                    print_notice!(
                        "the cluster does not answer, so the directory may not know its last \
                         changes, nor its members: {}",
                        twostep_engine::node::program::explained(&error)
                    );
                    Ownership::default()
                }
            };
            let folder = connection.folder()?;
            let mut signed = read(change, &folder)?;
            print_notice!("you sign change {}:", signed.numbered.number);
            explaining::show_change(&folder.cluster, &signed.numbered.change, &ownership)?;
            if io::stdin().is_terminal() {
                confirm()?;
            }
            ordering::sign(&mut signed, &folder);
            return write(change, &signed, &folder);
        }
        ClusterCommand::Submit { change, force } => {
            if let Some(signed) = SignedRetention::read(change, &connection.folder()?)? {
                return retention::submit(connection, change, &signed);
            }
            if let Some(signed) = SignedEdits::read(change, &connection.folder()?)? {
                return edits::submit(connection, change, &signed, force.force);
            }
            if let Some(decision) = skip::read(change, &connection.folder()?)? {
                return skip::submit(connection, change, &decision);
            }
            let signed = read(change, &connection.folder()?)?;
            let found = signed.signatures.len();
            let submitted = ordering::submit(connection, signed, force.force);
            return submitted.map_err(|error| match error.downcast_ref() {
                Some(AdminError::Refused(ChangeRefused::Signatures { needed })) => {
                    let why = change_file::lacks_signatures(change, found, needed);
                    Failure(Status::Refused, format!("nothing changed: {why}")).into()
                }
                _ => error,
            });
        }
        ClusterCommand::Withdraw { how } => {
            print_notice!("this withdraws the change that waits for its new nodes");
            how.ask_at_terminal()?;
            return ordering::propose(connection, Change::Withdraw, how);
        }
        ClusterCommand::Add { nodes, how, force } => (Edit::Add(nodes.clone()), how, force.force),
        ClusterCommand::Remove { nodes, how, force } => (
            Edit::Remove(nodes.iter().copied().map(NodeId).collect()),
            how,
            force.force,
        ),
        ClusterCommand::Replace {
            node,
            new,
            how,
            force,
        } => (Edit::Replace(NodeId(*node), new.clone()), how, force.force),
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
                false,
            )
        }
        ClusterCommand::Move { node, address, how } => {
            (Edit::Move(NodeId(*node), address.clone()), how, false)
        }
        ClusterCommand::Rekey {
            node,
            keys,
            how,
            force,
        } => (Edit::Rekey(NodeId(*node), *keys), how, force.force),
        ClusterCommand::Set {
            settings,
            add,
            how,
            force,
        } => {
            if let Some(wanted) = retention::Wanted::of(settings, add.len())? {
                return retention::propose(connection, &wanted, how);
            }
            let agreed: Option<Vec<_>> = settings.iter().map(Setting::agreed).collect();
            if let (Some(agreed), []) = (agreed, &add[..]) {
                edits::check_cluster(connection, agreed[0].key())?;
                let all = agreed.into_iter().map(Agreed::edit).collect();
                return edits::propose(connection, edits::changes(connection)?, all, how);
            }
            if let ([Setting::SkipBlock(height)], []) = (&settings[..], &add[..]) {
                return skip::propose(connection, *height, how);
            }
            (Edit::Set(settings.clone(), add.clone()), how, force.force)
        }
    };
    ordering::edit(connection, &edit, how, is_forced)
}
