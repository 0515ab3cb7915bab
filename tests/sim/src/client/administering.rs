//! The requests of an admin or a new node. After any failure, the newest one is sent again.

use twostep_engine::__private::mark_if;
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
            mark_if("older of two unanswered changes not repeated", || {
                self.change.is_none() && self.changes.last() > Some(&token)
            });
            self.repeat_change();
        }
    }
}
