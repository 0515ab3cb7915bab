//! A change of the nodes between its order and its epoch: whom it waits for, and what becomes of it.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use tokio::time::timeout;
use twostep_crypto::ClientId;
use twostep_engine::client::{Client, Cluster, Session};
use twostep_engine::configuration::{Member, Successor};
use twostep_engine::discovery::Reachability;
use twostep_engine::message::admin::{AdminReply, AdminRequest};
use twostep_engine::types::Epoch;
use twostep_net::Transport;

use super::epochs;
use crate::connection::Connection;

/// How often a command looks whether its change still waits.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The change that waits.
pub struct Waiting {
    /// The encoded successor.
    pub bytes: Vec<u8>,
    next: Successor,
    absent: Vec<ClientId>,
}

impl Waiting {
    /// None if no change waits, or if it does not fit a reply.
    pub async fn ask(session: &Session) -> Result<Option<Waiting>> {
        let (bytes, absent) = match session.administer(&AdminRequest::ShowNext).await? {
            AdminReply::Next { successor, .. } if successor.is_empty() => return Ok(None),
            AdminReply::Next { successor, absent } => (successor, absent),
            other => bail!("the cluster answered {other:?} in place of its next epoch"),
        };
        let next = Successor::parse(&bytes).map_err(|why| {
            anyhow!("cannot read the change that waits: {why}; use a newer program")
        })?;
        Ok(Some(Waiting {
            bytes,
            next,
            absent,
        }))
    }

    /// Fails unless this is the change that the admin wants. Who leads and which nodes offer new
    /// keys depends on the moment, so that may differ.
    pub fn check_is(&self, wanted: &[u8]) -> Result<()> {
        let sets_back = |bytes| Successor::time_set_back(bytes).is_some();
        let has_other_time = sets_back(wanted) != sets_back(&self.bytes);
        let wanted = Successor {
            first_leader: self.next.first_leader,
            renewals: self.next.renewals.clone(),
            ..Successor::parse(wanted).map_err(|why| anyhow!(why))?
        };
        if wanted != self.next || has_other_time {
            bail!(
                "nothing changed: another membership change is in progress, and `twostep cluster \
                 show` says whom it waits for. Make yours again when that one has begun, or cancel \
                 it with `twostep cluster withdraw`"
            );
        }
        Ok(())
    }

    /// One line for each new node that is not ready. This blocks while it asks the learners.
    pub fn obstacles(&self, cluster: &Cluster, transport: Transport) -> Vec<String> {
        if self.absent.is_empty() {
            return Vec::new();
        }
        let probes = Reachability::ask(&cluster.configuration, &cluster.nodes, transport);
        let nodes = self.next.members.iter().zip(&self.next.addresses);
        let absent = nodes.filter(|(member, _)| self.absent.contains(&member.public.client_id()));
        let line = |(member, address): (&Member, &String)| {
            let why = probes.explain(&member.public, address);
            format!(
                "  it waits for the new node at {}: {why}",
                address.escape_debug()
            )
        };
        absent.map(line).collect()
    }
}

/// Waits until the epoch `ordered_in` ends. Succeeds only if the next one is this `successor`.
pub async fn wait_for_epoch(
    connection: &Connection,
    client: &Client,
    session: &Session,
    ordered_in: Epoch,
    successor: &[u8],
) -> Result<ExitCode> {
    const GONE: &str = "the change did not begin: another admin has withdrawn or replaced it. Look \
                        at `twostep cluster show`, then make the change again";
    let transport = connection.folder()?.cluster.carrier.transport;
    let until = Instant::now() + connection.timeout;
    let has_ended = |cluster: &Cluster| cluster.configuration.epoch() > ordered_in;
    let (mut obstacles, mut is_gone) = (Vec::new(), false);
    loop {
        if let Ok(Some(cluster)) = timeout(LOOK_EVERY, client.wait_for_cluster(has_ended)).await {
            let mut since = cluster
                .births
                .iter()
                .filter(|birth| birth.epoch >= ordered_in);
            if !since.any(|birth| *birth.successor == *successor) {
                bail!(GONE);
            }
            return Ok(epochs::show(&cluster, Some(cluster.leader)));
        }
        if is_gone {
            bail!(GONE);
        }
        let Some(left) = until.checked_duration_since(Instant::now()) else {
            break;
        };
        // Without an answer, the next round asks again.
        match timeout(left, Waiting::ask(session)).await {
            Ok(Ok(Some(waiting))) if waiting.bytes == successor => {
                let now = waiting.obstacles(&client.cluster(), transport);
                for line in now.iter().filter(|line| !obstacles.contains(*line)) {
                    print_notice!("{line}");
                }
                obstacles = now;
            }
            Ok(Ok(other)) => is_gone = other.is_some() || fits_reply(&client.cluster(), successor),
            _ => {}
        }
    }
    bail!(
        "the change waits for its new nodes, and has not begun. Repeat this command to wait for it \
         again. `twostep cluster withdraw` cancels it{}",
        obstacles
            .iter()
            .flat_map(|line| ["\n", line])
            .collect::<String>()
    )
}

/// Whether the cluster can show this change. The ids of its nodes are shorter than it is.
fn fits_reply(cluster: &Cluster, successor: &[u8]) -> bool {
    2 * successor.len() <= cluster.configuration.limits().reply_bytes_max as usize
}
