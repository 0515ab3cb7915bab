//! What the status of a node says about the members of nodes and clients. The names travel in those of
//! its counters.

use std::collections::BTreeMap;
use std::fmt::Write;

use super::status::NodeStatus;
use crate::execution::members::Members;
use crate::execution::members::names::is_valid_name;
use crate::types::ClientId;

/// The number of a node or the id of a client, a dot and the percent-encoded name follow.
const PREFIX: &str = "keeping.owner.";

/// By the number of a node or the id of a client.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Owners(BTreeMap<String, String>);

impl Owners {
    pub fn of_nodes(members: &Members) -> Owners {
        let all = members.all().iter();
        let nodes =
            all.flat_map(|(name, it)| it.nodes.iter().map(|node| (node.to_string(), name.clone())));
        Owners(nodes.collect())
    }

    pub fn of_clients(members: &Members, clients: impl Iterator<Item = ClientId>) -> Owners {
        let named =
            |client: ClientId| Some((client.to_string(), members.name(client)?.to_string()));
        Owners(clients.filter_map(named).collect())
    }

    /// Leaves out what no cluster can have, because the node may lie.
    pub fn of(status: &NodeStatus) -> Owners {
        let named = status.counters.keys().filter_map(|key| {
            let (id, name) = key.strip_prefix(PREFIX)?.split_once('.')?;
            let name = percent_decoded(name)?;
            let is_valid = name.splitn(2, '/').all(is_valid_name);
            is_valid.then(|| (id.to_owned(), name))
        });
        Owners(named.collect())
    }

    pub fn counters(&self) -> impl Iterator<Item = (String, u64)> {
        let all = self.0.iter();
        all.map(|(id, name)| (format!("{PREFIX}{id}.{}", percent_encoded(name)), 1))
    }

    pub fn get(&self, id: &str) -> Option<&str> {
        self.0.get(id).map(String::as_str)
    }

    /// ` (acme/gateway)`, or nothing.
    pub fn remark(&self, id: &str) -> String {
        self.get(id)
            .map_or_else(String::new, |name| format!(" ({name})"))
    }
}

/// The result is safe in labels, pages and terminals.
pub(super) fn percent_encoded(name: &str) -> String {
    let mut text = String::new();
    for byte in name.bytes() {
        if byte.is_ascii_alphanumeric() || b"-_.".contains(&byte) {
            text.push(byte.into());
        } else {
            write!(text, "%{byte:02X}").expect("a string takes all text");
        }
    }
    text
}

fn percent_decoded(text: &str) -> Option<String> {
    let mut parts = text.split('%');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend_from_slice(rest.as_bytes());
    }
    String::from_utf8(bytes).ok()
}
