//! Who leads in which regency.

use std::sync::Arc;

use crate::types::{NodeId, Regency};

/// The proposers in the order in which they lead, from regency 0 on. After the last of them, the first leads again.
#[derive(Clone, Debug)]
pub struct Leaders(Arc<[NodeId]>);

impl Leaders {
    /// `proposers` ascend. None if `first` is not among them.
    pub fn new(proposers: &[NodeId], first: NodeId) -> Option<Leaders> {
        let place = proposers.iter().position(|node| *node == first)?;
        let mut leaders = proposers.to_vec();
        leaders.rotate_left(place);
        Some(Leaders(leaders.into()))
    }

    /// The leader of `regency`.
    pub fn of(&self, regency: Regency) -> NodeId {
        let place = regency.0 % self.0.len() as u64;
        self.0[usize::try_from(place).expect("below the number of proposers")]
    }
}
