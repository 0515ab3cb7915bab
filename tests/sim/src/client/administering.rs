//! The requests of an admin or a new node. After any failure, the newest one is sent again.

use twostep_engine::client::{SessionHandle, call_history};
use twostep_engine::types::Time;

use super::SimClient;

impl SimClient {
    /// Sends a request of an admin at its next turn.
    pub fn administer(&mut self, request: Vec<u8>) {
        self.change = Some(request);
    }

    /// The nodes apply a repeated change once, because it has a number.
    pub(super) fn repeat_change(&mut self) {
        self.change = self.change.take().or_else(|| self.last_change.clone());
    }

    /// Takes the first of these sessions that has room.
    pub(super) fn send_change(&mut self, handles: &[SessionHandle], now: Time) {
        let ready = |handle: &&SessionHandle| self.can_call(**handle, &self.sessions[*handle]);
        if let Some(handle) = handles.iter().find(ready).copied()
            && let Some(request) = self.change.take()
        {
            self.token += 1;
            let called = self.core.administer(handle, &request, self.token, now);
            called.expect("there is room");
            self.changes.insert(self.token);
            self.last_change = Some(request);
            self.sessions.get_mut(&handle).expect("it is open").newest = Some(self.token);
        }
    }

    pub(super) fn end_change(&mut self, token: u64, end: &call_history::End) {
        self.changes.remove(&token);
        if !matches!(end, call_history::End::Committed { .. }) {
            self.repeat_change();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use twostep_engine::configuration::Limits;
    use twostep_engine::quorum::FaultModel;
    use twostep_net::pool::Pool;

    use super::*;
    use crate::scenario::Scenario;
    use crate::testing::six_nodes;
    use crate::topology::Topology;

    #[test]
    fn the_admin_repeats_the_newer_of_two_unanswered_changes() {
        let load = Scenario::unit(FaultModel::Fab, 1, Topology::Shared, 1000).clients;
        let cluster = Arc::new(six_nodes(Limits::default()));
        let mut admin = SimClient::new(&cluster, load, 0, None, &Pool::default(), 1);
        admin.changes.extend([1, 2]);
        admin.last_change = Some(b"newer".to_vec());
        for token in [1, 2] {
            admin.end_change(token, &call_history::End::Unknown);
            assert_eq!(admin.change.as_deref(), Some(&b"newer"[..]));
        }
    }
}
