//! Checks that snapshots can be certified: all correct learners take their images at the same decrees.

use std::collections::BTreeMap;

use twostep_engine::types::{Decree, NodeId};

use super::{Finding, Property, found};

#[derive(Debug, Default)]
pub struct ImageChecker {
    /// Whether the first correct learner that executed a decree took an image after it.
    imaged: BTreeMap<Decree, (NodeId, bool)>,
    /// The decree of the newest image. Its snapshot must be certified in the end.
    pub newest: Decree,
}

impl ImageChecker {
    /// A correct learner has executed a decree.
    pub fn executed(&mut self, node: NodeId, decree: Decree, imaged: bool) -> Result<(), Finding> {
        if imaged {
            self.newest = self.newest.max(decree);
        }
        let (other, expected) = *self.imaged.entry(decree).or_insert((node, imaged));
        if imaged == expected {
            return Ok(());
        }
        let (with, without) = if imaged { (node, other) } else { (other, node) };
        let what = format!(
            "n{} makes a snapshot at {decree}, and n{} does not",
            with.0, without.0
        );
        found(Property::Divergence, what)
    }
}
