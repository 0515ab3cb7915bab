//! A place for calls while no learner executes, and so none can open a session.

use super::ClientCore;
use crate::client::SessionHandle;
use crate::client::session::{Session, State};
use crate::types::SessionId;

impl ClientCore {
    /// A session that no Open has made. The cluster orders its calls. Learners execute none of
    /// them, and answer that the session has lapsed.
    pub(in crate::client) fn assume_session(&mut self) -> SessionHandle {
        // No decree has that many requests. Chance keeps the calls of two processes apart.
        let place = u32::try_from(self.nonce().0 >> 34).expect("30 bits");
        let id = SessionId::new(self.newest.get().0.max(1), 1 << 31 | place);
        let index = u32::try_from(self.sessions.len()).expect("below sessions_max");
        let mut session = Session::new(self.tuning.window);
        session.state = State::Open(id);
        let handle = session.handle(index);
        self.sessions.push(session);
        self.by_id.insert(id, index);
        handle
    }
}
