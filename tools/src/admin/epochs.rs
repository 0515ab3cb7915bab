//! Plans the next epoch of a cluster: which nodes it has, what they do, and how many faults it bears.

use std::io::{self, BufRead, IsTerminal};
use std::process::ExitCode;
use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use twostep_crypto::{ClientId, PublicIdentity};
use twostep_engine::__private::{assign_roles, awaited_learners};
use twostep_engine::client::Cluster;
use twostep_engine::clients::Admins;
use twostep_engine::configuration::{Configuration, Origin, Successor};
use twostep_engine::execution::safe_change;
use twostep_engine::message::admin::Change;
use twostep_engine::node::{ClusterFile, roles_in_words};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, Digest, NodeId, NodeSet};
use twostep_net::Address;

use super::control;
use super::ownership::Ownership;
use super::settings::{self, Setting};
use super::survey::Survey;
use crate::connection::Connection;

/// How long nodes may take to say whether they have the state.
const ANSWER_WITHIN: Duration = Duration::from_millis(500);

/// Where the next epoch begins does not matter for what it is.
const ORIGIN: Origin = Origin {
    decree: Decree::NONE,
    chain: Digest::ZERO,
};

/// What an admin wants to change.
pub enum Edit {
    Add(Vec<NewNode>),
    Remove(NodeSet),
    Replace(NodeId, NewNode),
    Rekey(NodeId, PublicIdentity),
    Move(NodeId, Address),
    Admins {
        add: Vec<PublicIdentity>,
        remove: Vec<ClientId>,
        needed: Option<usize>,
    },
    Set(Vec<Setting>, Vec<NewNode>),
    /// What a member brings or takes along.
    Member {
        add: Vec<NewNode>,
        remove: NodeSet,
        admins: Admins,
    },
}

/// A node to come: `ADDRESS,KEYS`.
#[derive(Clone)]
pub struct NewNode {
    pub address: Address,
    pub keys: PublicIdentity,
}

impl FromStr for NewNode {
    type Err = String;
    fn from_str(text: &str) -> Result<NewNode, String> {
        let (address, keys) = text.split_once(',').ok_or(
            "expected ADDRESS,KEYS: where the node listens, and the keys that `twostep keygen --node` printed",
        )?;
        Ok(NewNode {
            address: address
                .parse()
                .map_err(|error| format!("{address}: {error}"))?,
            keys: keys.parse().map_err(|error| format!("{keys}: {error}"))?,
        })
    }
}

/// Prints the nodes of a cluster.
pub fn show(cluster: &Cluster, leader: Option<NodeId>) -> ExitCode {
    show_with_owners(cluster, leader, &Ownership::default())
}

pub fn show_with_owners(
    cluster: &Cluster,
    leader: Option<NodeId>,
    ownership: &Ownership,
) -> ExitCode {
    let now = &cluster.configuration;
    print_line!("epoch {}: {}", now.epoch(), in_words(now));
    for node in now.nodes().iter() {
        let member = now.member(node).expect("it is a node of the cluster");
        let address = address_of(cluster, node);
        let leads = if Some(node) == leader { "  leads" } else { "" };
        let owner = ownership.member_of_node(node);
        let owner = owner.map_or_else(String::new, |member| format!("  ({member})"));
        print_line!(
            "  node {node}  {address}  {}{leads}{owner}",
            roles_in_words(member.roles)
        );
    }
    settings::show(now);
    ExitCode::SUCCESS
}

/// The mode, the nodes, and how many faults they bear.
pub fn in_words(configuration: &Configuration) -> String {
    let (f, nodes) = (configuration.f(), configuration.nodes().len());
    let bears = match configuration.model() {
        FaultModel::Crash => "may fail, none may lie",
        FaultModel::Fab | FaultModel::Lean => "may fail or lie",
    };
    let mode = configuration.model();
    format!("mode {mode}, {nodes} nodes: {f} {bears}")
}

fn address_of(cluster: &Cluster, node: NodeId) -> String {
    let mut nodes = cluster.nodes.iter();
    let found = nodes.find(|(other, _)| *other == node);
    found.map_or_else(String::new, |(_, address)| address.to_string())
}

/// Waits until enough nodes have the state that go on with it. Each connection tells it anew.
pub fn wait_for_state(
    connection: &Connection,
    next: impl Fn(&Cluster) -> Result<Successor>,
) -> Result<()> {
    connection.follow()?;
    let until = Instant::now() + connection.timeout;
    let mut told = false;
    loop {
        let lacking = connection.with_client(async |client| {
            let now = client.cluster();
            let next = next(&now)?;
            let lacking =
                |cluster: &Cluster| awaited_learners(&now.configuration, &next, cluster.with_state);
            let enough = |cluster: &Cluster| lacking(cluster).is_empty();
            let known = tokio::time::timeout(ANSWER_WITHIN, client.wait_for_cluster(enough)).await;
            Ok(known.is_err().then(|| lacking(&client.cluster())))
        })?;
        let Some(lacking) = lacking else {
            return Ok(());
        };
        let nodes: Vec<String> = lacking.iter().map(|node| node.to_string()).collect();
        let nodes = nodes.join(", ");
        if Instant::now() > until {
            bail!(
                "too few nodes would have the state: nodes {nodes} are down, or still fetch it. Wait until they are ready, or replace them first"
            );
        }
        if !std::mem::replace(&mut told, true) {
            print_notice!("waiting for nodes {nodes}: they are down, or still fetch the state");
        }
    }
}

/// Plans the change, shows what it means, and asks unless `yes`.
pub fn plan(survey: &Survey, edit: &Edit, ownership: &Ownership, yes: bool) -> Result<Change> {
    let cluster = &survey.cluster;
    let mut next = successor(cluster, edit)?;
    survey.renew(&mut next);
    let bytes = encode(&next, edit);
    let after = check(survey, &bytes)?;
    explain(cluster, &after, &next, ownership);
    control::warn(&after, ownership);
    if !yes {
        confirm()?;
    }
    Ok(Change::NextEpoch(bytes))
}

pub fn encode(next: &Successor, edit: &Edit) -> Vec<u8> {
    match edit {
        Edit::Set(all, _) if all.iter().any(|one| matches!(one, Setting::Time)) => {
            next.to_bytes_setting_back(settings::wall_clock())
        }
        _ => next.to_bytes(),
    }
}

/// The epoch that an encoded successor defines, if the nodes can run it.
pub fn check(survey: &Survey, successor: &[u8]) -> Result<Configuration> {
    let now = &survey.cluster.configuration;
    let after = now.succeed(successor, ORIGIN, Arc::clone(now.clients()));
    let after = after.context("the cluster cannot change like this")?;
    safe_change::check(now, &after)?;
    survey.check(&after)?;
    Ok(after)
}

/// Says what an encoded successor changes. Returns its epoch.
pub fn show_next(
    file: &ClusterFile,
    successor: &[u8],
    ownership: &Ownership,
) -> Result<Configuration> {
    let next = Successor::parse(successor).map_err(|why| anyhow!(why))?;
    let now = &file.configuration;
    let after = now.succeed(successor, ORIGIN, Arc::clone(now.clients()))?;
    safe_change::check(now, &after)?;
    check_addresses(&after, &next)?;
    explain(&Cluster::new(now, &file.nodes()), &after, &next, ownership);
    Ok(after)
}

/// Another admin wrote them. Control characters in one could hide what this admin signs.
fn check_addresses(after: &Configuration, next: &Successor) -> Result<()> {
    for node in after.nodes().iter() {
        let address = &next.addresses[usize::from(node.0)];
        if address.parse::<Address>().is_err() {
            bail!("expected HOST:PORT for node {node}, found {address:?}; do not sign this change");
        }
    }
    Ok(())
}

/// The next epoch as the admin wants it.
pub fn successor(cluster: &Cluster, edit: &Edit) -> Result<Successor> {
    let now = &cluster.configuration;
    let places = (0..now.members().len()).filter_map(|place| Some(NodeId(place.try_into().ok()?)));
    let addresses = places.map(|node| address_of(cluster, node)).collect();
    let mut next = Successor::of(now, addresses, cluster.leader);
    let mut nodes = now.nodes();
    let known = |node: NodeId| {
        let found = nodes.contains(node);
        let why = || anyhow!("the cluster has no node {node}; `twostep cluster show` lists all");
        found.then_some(()).ok_or_else(why)
    };
    let mut add: &[NewNode] = &[];
    match edit {
        Edit::Add(new) => add = new,
        Edit::Remove(gone) => {
            gone.iter().try_for_each(known)?;
            nodes = nodes.minus(*gone);
        }
        Edit::Replace(node, new) => {
            known(*node)?;
            next.replace(*node, new.keys, new.address.to_string());
        }
        Edit::Rekey(node, keys) => {
            known(*node)?;
            next.replace(*node, *keys, address_of(cluster, *node));
        }
        Edit::Move(node, address) => {
            known(*node)?;
            next.addresses[usize::from(node.0)] = address.to_string();
        }
        Edit::Admins {
            add,
            remove,
            needed,
        } => {
            let before = now.admins();
            if let Some(unknown) = remove.iter().find(|admin| before.get(**admin).is_none()) {
                bail!(
                    "client {unknown} is not an admin; `twostep cluster clients list` marks them"
                );
            }
            let stay = before.identities.iter();
            let stay = stay.filter(|admin| !remove.contains(&admin.client_id()));
            let identities: Vec<PublicIdentity> = stay.chain(add).copied().collect();
            next.admins = Some(Admins {
                needed: needed.unwrap_or(before.needed.min(identities.len())),
                identities,
            });
        }
        Edit::Member {
            add: new,
            remove,
            admins,
        } => {
            add = new;
            nodes = nodes.minus(*remove);
            next.admins = Some(admins.clone()).filter(|it| *it != **now.admins());
        }
        Edit::Set(settings, new) => {
            add = new;
            for setting in settings {
                setting.apply(now, &mut next)?;
            }
        }
    }
    for new in add {
        next.add(&mut nodes, new.keys, new.address.to_string());
    }
    assign_roles(&mut next, now, nodes);
    let busy = next.members.iter().filter(|member| member.is_present());
    let idle = nodes.len() - busy.count();
    if idle > 0 {
        let (mode, f, all) = (next.model, next.f, nodes.len());
        bail!("{all} nodes are too many: mode {mode} with f = {f} has no work for {idle} of them");
    }
    Ok(next)
}

fn explain(cluster: &Cluster, after: &Configuration, next: &Successor, ownership: &Ownership) {
    let now = &cluster.configuration;
    print_notice!("now:   {}\nafter: {}", in_words(now), in_words(after));
    settings::explain(now, after);
    for node in now.nodes().union(after.nodes()).iter() {
        explain_node(node, cluster, after, next, ownership);
    }
    let new = after.nodes().minus(after.stayed()).len();
    if now.admins() != after.admins() {
        let Admins { identities, needed } = &**after.admins();
        let all = identities.len();
        print_notice!("  {needed} of {all} admins must sign changes from then on");
        for admin in identities {
            let is_new = now.admins().get(admin.client_id()).is_none();
            let mark = if is_new { "  joins" } else { "" };
            print_notice!("  admin {}{mark}", ownership.in_words(admin.client_id()));
        }
        for admin in now
            .admins()
            .identities
            .iter()
            .filter(|it| !identities.contains(it))
        {
            print_notice!(
                "  {} is no longer an admin",
                ownership.in_words(admin.client_id())
            );
        }
    }
    if new > 0 {
        let left = after.f().saturating_sub(new);
        print_notice!(
            "Until the new nodes have the state, the cluster tolerates {left} other faults"
        );
    }
}

fn explain_node(
    node: NodeId,
    cluster: &Cluster,
    after: &Configuration,
    next: &Successor,
    ownership: &Ownership,
) {
    let owner = ownership.member_of_node(node);
    let owner = owner.map_or_else(String::new, |member| format!(" ({member})"));
    let (before, old_address) = (
        cluster.configuration.member(node),
        address_of(cluster, node),
    );
    let stays = after.stayed().contains(node);
    if before.is_some() && !stays {
        print_notice!("  node {node}{owner}  {old_address}  leaves");
    }
    let Some(then) = after.member(node) else {
        return;
    };
    let (address, roles) = (
        &next.addresses[usize::from(node.0)],
        roles_in_words(then.roles),
    );
    let Some(before) = before.filter(|_| stays) else {
        return print_notice!(
            "  node {node}{owner}  {address}  joins as {roles}, with the keys {}",
            then.public
        );
    };
    if *address != old_address {
        print_notice!("  node {node}{owner}  moves to {address}; restart the node there");
    }
    if before.roles != then.roles {
        print_notice!("  node {node}{owner}  {address}  becomes {roles}");
    }
    if before.public == then.public {
        print_notice!("  node {node}{owner}  {address}  did not answer, so it keeps its old keys");
    }
}

pub fn confirm() -> Result<()> {
    if !io::stdin().is_terminal() {
        bail!("cannot ask for confirmation; confirm with --yes");
    }
    print_notice!("Go on? [y/N]");
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    match answer.trim() {
        "y" | "Y" | "yes" => Ok(()),
        _ => bail!("nothing changed"),
    }
}
