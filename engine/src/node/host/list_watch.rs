//! Finds out when to end the links of revoked clients. Learners refuse the requests of such a client,
//! but they answer its reads until the node ends its link.

use std::sync::Arc;

use crate::clients::ClientDirectory;

#[derive(Debug, Default)]
pub(super) struct ListWatch {
    seen: Option<Arc<ClientDirectory>>,
    has_changed: bool,
}

impl ListWatch {
    /// Whether the look before this one has found another list. The delay lets the last replies
    /// leave first, such as that to an admin who has revoked its own client.
    pub fn is_due(&mut self, list: &Arc<ClientDirectory>) -> bool {
        let before = self.seen.replace(Arc::clone(list));
        let has_changed = before.is_none_or(|before| !Arc::ptr_eq(&before, list));
        std::mem::replace(&mut self.has_changed, has_changed)
    }
}
