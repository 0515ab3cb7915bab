//! The change that names the members of a new cluster. Its file cannot hold their names, because
//! earlier releases refuse new keys in it.

use std::str::FromStr;

use anyhow::{Result, anyhow, ensure};
use twostep_crypto::PublicIdentity;
use twostep_engine::__private::members::Owner;
use twostep_engine::__private::quotas::Edit;

use super::members::name;

/// `KEYS`, `NAME=KEYS` or `NAME/LABEL=KEYS`.
#[derive(Clone)]
pub struct OwnedKeys {
    pub keys: PublicIdentity,
    owner: Option<Owner>,
}

impl FromStr for OwnedKeys {
    type Err = String;

    fn from_str(text: &str) -> Result<OwnedKeys, String> {
        let (owner, keys) = text
            .split_once('=')
            .map_or((None, text), |(it, keys)| (Some(it), keys));
        let owner = owner.map(|text| {
            let (member, label) = text
                .split_once('/')
                .map_or((text, None), |(one, it)| (one, Some(it)));
            Ok::<_, String>(Owner {
                member: name(member)?,
                label: label.map(name).transpose()?,
            })
        });
        Ok(OwnedKeys {
            keys: keys.parse().map_err(|why| format!("{why}"))?,
            owner: owner.transpose()?,
        })
    }
}

/// `nodes` has the owner of each node. None if no admin or client has one.
pub fn naming<'a>(
    nodes: &[&str],
    clients: impl Iterator<Item = &'a OwnedKeys>,
) -> Result<Option<Vec<Edit>>> {
    let owned =
        Vec::from_iter(clients.filter_map(|it| Some((it.keys.client_id(), it.owner.clone()?))));
    if owned.is_empty() {
        return Ok(None);
    }
    let mut members: Vec<String> = Vec::new();
    for member in nodes
        .iter()
        .copied()
        .chain(owned.iter().map(|(_, it)| &*it.member))
    {
        match members
            .iter()
            .find(|other| other.eq_ignore_ascii_case(member))
        {
            Some(other) => ensure!(
                other == member,
                "the names {other} and {member} differ only in case"
            ),
            None => members.push(name(member).map_err(|why| anyhow!("--member: {why}"))?),
        }
    }
    for (place, (_, owner)) in owned
        .iter()
        .enumerate()
        .filter(|(_, (_, it))| it.label.is_some())
    {
        let mut earlier = owned[..place].iter();
        let is_taken =
            earlier.any(|(_, other)| other.to_string().eq_ignore_ascii_case(&owner.to_string()));
        ensure!(!is_taken, "two clients have the name {owner}");
    }
    for member in members.iter().filter(|it| !nodes.contains(&it.as_str())) {
        print_notice!("WARNING: {member} is a member without a node. Is the name spelled right?");
    }
    let members = members.into_iter().map(|name| Edit::AddMember { name });
    let nodes = (0..).zip(nodes).map(|(node, it)| Edit::AssignNode {
        node,
        member: (*it).to_owned(),
    });
    let clients = owned
        .into_iter()
        .map(|(client, owner)| Edit::AssignClient { client, owner });
    Ok(Some(members.chain(nodes).chain(clients).collect()))
}
