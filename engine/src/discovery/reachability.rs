//! Whether the members reach the new nodes of a change at their addresses (protocol.md section 9).
//!
//! ```text
//! new node ◄── reads its page ── each learner ◄── reads its probes ── the new node, and admins
//! ```
//!
//! A new node that can dial but cannot be dialled would get no links in its epoch. So it says that
//! it is ready only when all but f learners have reached it. Nothing here is signed: who can forge
//! these pages can also cut the links.

use std::{io, thread};

use serde::{Deserialize, Serialize};
use twostep_crypto::PublicIdentity;
use twostep_net::{Address, Transport};

use super::pages::read_page;
use crate::configuration::Configuration;
use crate::types::NodeId;

/// A [`NewcomerPage`] as JSON. Only a node that waits for its epoch has it.
pub(crate) const NEWCOMER_PAGE: u32 = u32::MAX;
/// The [`Probe`]s of a member as JSON.
pub(crate) const PROBES_PAGE: u32 = u32::MAX - 1;
/// The most characters that a reader takes of another node's words.
const WORDS_MAX: usize = 400;

#[derive(Serialize, Deserialize)]
pub(crate) struct NewcomerPage {
    pub keys: PublicIdentity,
    /// Why it is not ready.
    pub obstacle: Option<String>,
}

/// What a member last found at the address of a new node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Probe {
    pub keys: PublicIdentity,
    pub address: String,
    /// The obstacle that the new node names, or why it was not reached.
    pub found: Result<Option<String>, String>,
}

impl Probe {
    /// Looks for the node with these keys. This blocks, for some seconds if nothing answers.
    pub fn take(keys: PublicIdentity, address: &str, transport: Transport) -> Probe {
        let find = || {
            let address: Address = address.parse().map_err(|why| format!("{why}"))?;
            let page = read_page(&address, transport, NEWCOMER_PAGE, &[]);
            match serde_json::from_slice(&page.map_err(|why| why.to_string())?) {
                Ok(NewcomerPage {
                    keys: found,
                    obstacle,
                }) if found == keys => Ok(obstacle.as_deref().map(printable)),
                _ => Err("another node listens there".to_owned()),
            }
        };
        Probe {
            keys,
            address: address.to_owned(),
            found: find(),
        }
    }
}

/// What the learners say about the new nodes of the change that waits.
#[derive(Debug)]
pub struct Reachability {
    /// None for a learner whose program makes no probes.
    answers: Vec<(NodeId, io::Result<Option<Vec<Probe>>>)>,
    f: usize,
}

impl Reachability {
    /// Asks all learners among `nodes` at once. This blocks, for some seconds if one does not answer.
    pub fn ask(
        now: &Configuration,
        nodes: &[(NodeId, Address)],
        transport: Transport,
    ) -> Reachability {
        let ask = |address: &Address| {
            let page = read_page(address, transport, PROBES_PAGE, &[])?;
            let probes = (!page.is_empty()).then(|| serde_json::from_slice(&page));
            Ok(probes.transpose()?)
        };
        let answers = thread::scope(|scope| {
            let learners = nodes
                .iter()
                .filter(|(node, _)| now.learners().contains(*node));
            let threads: Vec<_> = learners
                .map(|(node, address)| {
                    (
                        *node,
                        thread::Builder::new().spawn_scoped(scope, move || ask(address)),
                    )
                })
                .collect();
            let answers = threads.into_iter().map(|(node, thread)| {
                (
                    node,
                    thread.and_then(|thread| thread.join().expect("reading does not panic")),
                )
            });
            answers.collect()
        });
        Reachability {
            answers,
            f: now.f(),
        }
    }

    /// Checks that all but f learners reach this new node.
    ///
    /// # Errors
    /// Which learners do not, and why, in words.
    pub fn check(&self, keys: &PublicIdentity, address: &str) -> Result<(), String> {
        let mut failures: Vec<(String, Vec<String>)> = Vec::new();
        for (node, answer) in &self.answers {
            let why = match answer {
                // It cannot tell. To wait for it would stop each change until all nodes are upgraded.
                Ok(None) => continue,
                Ok(Some(probes)) => match found(probes, keys, address) {
                    Some(Ok(_)) => continue,
                    Some(Err(why)) => format!("cannot reach it: {}", printable(why)),
                    None => "has not tried yet".to_owned(),
                },
                Err(_) => "does not answer".to_owned(),
            };
            match failures.iter_mut().find(|(known, _)| *known == why) {
                Some((_, nodes)) => nodes.push(node.to_string()),
                None => failures.push((why, vec![node.to_string()])),
            }
        }
        if failures.iter().map(|(_, nodes)| nodes.len()).sum::<usize>() <= self.f {
            return Ok(());
        }
        let words = failures
            .iter()
            .map(|(why, nodes)| format!("node {} {why}", nodes.join(", ")));
        Err(words.collect::<Vec<_>>().join("; "))
    }

    /// Where a learner looks for this new node.
    pub(crate) fn address_of(&self, keys: &PublicIdentity) -> Option<&str> {
        let probe = self.probes().flatten().find(|one| one.keys == *keys)?;
        Some(&probe.address)
    }

    fn probes(&self) -> impl Iterator<Item = &Vec<Probe>> {
        self.answers
            .iter()
            .filter_map(|(_, answer)| answer.as_ref().ok()?.as_ref())
    }

    /// Why this new node is not ready, in words.
    pub fn explain(&self, keys: &PublicIdentity, address: &str) -> String {
        if let Err(why) = self.check(keys, address) {
            return format!("{why}. Start it, and check its address and its firewall");
        }
        let mut obstacles = self
            .probes()
            .filter_map(|probes| found(probes, keys, address)?.as_ref().ok()?.as_ref());
        obstacles.next().map_or_else(
            || "it has not said that it is ready; its log says why".to_owned(),
            |obstacle| format!("it says: {}", printable(obstacle)),
        )
    }
}

fn found<'a>(
    probes: &'a [Probe],
    keys: &PublicIdentity,
    address: &str,
) -> Option<&'a Result<Option<String>, String>> {
    let probe = probes
        .iter()
        .find(|one| one.keys == *keys && one.address == address)?;
    Some(&probe.found)
}

/// Another node wrote it, and it goes to logs and terminals.
fn printable(words: &str) -> String {
    let plain = words.chars().filter(|one| !one.is_control());
    plain.take(WORDS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::testing::identity;

    #[test]
    fn all_but_f_learners_must_reach_a_new_node_at_its_address() {
        let keys = identity(9).public();
        let probe = |address: &str, found: Result<Option<String>, String>| {
            let address = address.to_owned();
            Ok(Some(vec![Probe {
                keys,
                address,
                found,
            }]))
        };
        let reached = || probe("a:1", Ok(None));
        let refused = || probe("a:1", Err("refused\x1b".to_owned()));
        let silent = || Err(io::ErrorKind::TimedOut.into());
        let check = |answers: [_; 4]| {
            let answers = (0..).map(NodeId).zip(answers).collect();
            Reachability { answers, f: 1 }.check(&keys, "a:1")
        };
        assert_eq!(check([reached(), reached(), reached(), refused()]), Ok(()));
        assert_eq!(check([Ok(None), Ok(None), reached(), silent()]), Ok(()));
        assert_eq!(
            check([reached(), refused(), refused(), silent()]).unwrap_err(),
            "node 1, 2 cannot reach it: refused; node 3 does not answer"
        );
        let elsewhere = || probe("b:1", Ok(None));
        assert!(check([reached(), reached(), elsewhere(), elsewhere()]).is_err());
    }
}
