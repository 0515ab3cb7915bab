//! The clusters whose order a restored cluster continues (protocol.md section 14).

use std::fmt;
use std::str::FromStr;

use twostep_crypto::Scope;

use super::{Configuration, Origin};
use crate::types::{Decree, Digest};

/// An earlier cluster. Its text is `CLUSTER-DECREE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ancestor {
    /// The first four bytes of its id, as its cursors have them.
    pub cluster: u32,
    /// The last decree of its backup.
    pub last: Decree,
}

/// Where a restored cluster comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ancestry {
    /// The oldest first.
    pub ancestors: Vec<Ancestor>,
    /// The digest of the order up to the last decree of the last one.
    pub chain: Digest,
}

impl Ancestry {
    /// None unless the cluster continues the order of a backup.
    pub fn of(configuration: &Configuration) -> Option<&Ancestry> {
        configuration.ancestry.as_deref()
    }

    /// That of a cluster that continues `cluster` after the decree of `origin`.
    pub fn after(cluster: &Configuration, origin: Origin) -> Ancestry {
        let earlier = Ancestry::of(cluster)
            .into_iter()
            .flat_map(|own| &own.ancestors);
        let parent = Ancestor {
            cluster: Ancestry::short_id(cluster),
            last: origin.decree,
        };
        Ancestry {
            ancestors: earlier.copied().chain([parent]).collect(),
            chain: origin.chain,
        }
    }

    /// How cursors name this cluster.
    pub fn short_id(cluster: &Configuration) -> u32 {
        // Each cursor needs this, and a new scope would derive all its keys.
        let [a, b, c, d, ..] = cluster
            .shared_scope
            .as_ref()
            .map_or(cluster.cluster(), Scope::cluster)
            .0;
        u32::from_be_bytes([a, b, c, d])
    }

    /// The same first epoch, which begins after these clusters. It has another cluster id.
    pub fn continued_by(self, mut first: Configuration) -> Configuration {
        first.origin = self.ancestors.last().map(|parent| Origin {
            decree: parent.last,
            chain: self.chain,
        });
        first.ancestry = Some(self.into());
        first.cluster = first.digest();
        first
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.chain.0);
        for Ancestor { cluster, last } in &self.ancestors {
            out.extend_from_slice(&cluster.to_le_bytes());
            out.extend_from_slice(&last.0.to_le_bytes());
        }
    }
}

impl fmt::Display for Ancestor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}-{}", self.cluster, self.last.0)
    }
}

impl FromStr for Ancestor {
    type Err = String;

    fn from_str(text: &str) -> Result<Ancestor, String> {
        let parse = |(cluster, last): (&str, &str)| {
            Some(Ancestor {
                cluster: u32::from_str_radix(cluster, 16).ok()?,
                last: Decree(last.parse().ok()?),
            })
        };
        let wrong = || format!("expected CLUSTER-DECREE, such as 5f3a09c1-1280, found {text:?}");
        text.split_once('-').and_then(parse).ok_or_else(wrong)
    }
}
