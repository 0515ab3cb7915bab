//! `twostep cluster show`: the nodes, the settings, who owns what, and who can change it.

use std::process::ExitCode;

use anyhow::Result;
use serde_json::{Value, json};
use twostep_crypto::PublicIdentity;
use twostep_engine::__private::Rule;
use twostep_engine::__private::consumers::{read_state, setting_in_words};
use twostep_engine::__private::retention::RetentionRequest;
use twostep_engine::client::SessionPool;
use twostep_engine::node::{ClusterFile, roles_in_words};

use super::agreed::Agreed;
use super::ownership::Ownership;
use super::survey::Survey;
use super::waiting::Waiting;
use super::{control, epochs};
use crate::connection::Connection;
use crate::fingerprint::fingerprint;

pub async fn run(connection: &Connection, pool: &SessionPool, as_json: bool) -> Result<ExitCode> {
    let client = pool.client();
    let session = client.session().await?;
    let folder = connection.folder()?;
    let transport = folder.cluster.carrier.transport;
    let fingerprint = fingerprint(&ClusterFile::load(&folder.cluster.path)?);
    let survey = Survey::take(client.cluster(), transport);
    let waiting = Waiting::ask(&session).await;
    let agreed = match Rule::ClusterRequests.holds_in(client.configuration().version()) {
        true => Agreed::ask(&session).await?,
        false => Agreed::defaults(),
    };
    let ownership = Ownership::ask(client, &session).await?;
    // The pool may open a session of its own, and the client may be limited to one.
    drop(session);
    let retention = match Rule::AgreedRetention.holds_in(client.configuration().version()) {
        true => read_state(pool, &RetentionRequest::Show).await?.setting,
        false => None,
    };
    let (cluster, now) = (&survey.cluster, &survey.cluster.configuration);
    if as_json {
        let mut shown = to_json(&survey, &ownership, waiting?.is_some());
        shown["retention"] = retention.map(|it| it.retention.to_string()).into();
        shown["consumer_hold"] = retention.map(|it| it.consumer_hold).into();
        for setting in agreed {
            shown[setting.key()] = setting.json_value();
        }
        shown["fingerprint"] = fingerprint.to_string().into();
        print_line!("{shown}");
        return Ok(ExitCode::SUCCESS);
    }
    let shown = epochs::show_with_owners(cluster, Some(cluster.leader), &ownership);
    if let Some(setting) = retention {
        print_line!("  retention = {}", setting_in_words(setting));
    }
    for setting in agreed.iter().filter(|it| !Agreed::defaults().contains(it)) {
        print_line!("  {setting}");
    }
    print_line!("cluster {}", now.shared_scope().cluster());
    print_line!("anchor {}", now.cluster());
    for node in now
        .nodes()
        .iter()
        .filter(|node| !survey.has_answered(*node))
    {
        print_line!("node {node} does not answer");
    }
    if let Some(waiting) = waiting? {
        // Scripts wait until this line vanishes.
        print_line!("a change of the nodes is under way");
        for line in waiting.obstacles(cluster, transport) {
            print_line!("{line}");
        }
    }
    for (name, member) in &ownership.members {
        let leaves = if member.is_leaving {
            ", and is being expelled"
        } else {
            ""
        };
        let (nodes, clients) = (member.nodes.len(), ownership.clients_of(name).len());
        print_line!(
            "member {name} has {nodes} of the nodes and {clients} of the clients and admins{leaves}"
        );
    }
    // Scripts of earlier releases read all of the standard output.
    print_notice!("fingerprint {fingerprint}");
    let own = Some(folder.identity.public().client_id());
    for line in [
        control::who_controls(now, &ownership, own),
        control::warnings(now, &ownership),
    ]
    .concat()
    {
        print_notice!("{line}");
    }
    if let Some(setting) = retention {
        print_notice!(
            "Operations stay readable: {}.",
            setting.retention.in_words()
        );
    }
    Ok(shown)
}

fn to_json(survey: &Survey, ownership: &Ownership, change_waits: bool) -> Value {
    let (cluster, now) = (&survey.cluster, &survey.cluster.configuration);
    let nodes = cluster.nodes.iter().filter_map(|(node, address)| {
        let roles = roles_in_words(now.member(*node).filter(|_| now.nodes().contains(*node))?.roles);
        Some(json!({
            "node": node.0, "address": address.to_string(), "roles": roles, "answers": survey.has_answered(*node),
            "member": ownership.member_of_node(*node),
        }))
    });
    let admins = now
        .admins()
        .identities
        .iter()
        .map(PublicIdentity::client_id);
    let admins = admins.map(|admin| json!({"client": admin, "member": ownership.member_of(admin)}));
    json!({
        "cluster": now.shared_scope().cluster(), "anchor": now.cluster(), "epoch": now.epoch().0, "mode": now.model().to_string(), "f": now.f(),
        "version": now.version(), "release": now.release(), "limits": now.limits(),
        "leader": cluster.leader.0, "nodes": Vec::from_iter(nodes), "change_waits": change_waits,
        "admins": Vec::from_iter(admins), "admins_needed": now.admins().needed, "members": Vec::from_iter(ownership.members.keys()),
    })
}
