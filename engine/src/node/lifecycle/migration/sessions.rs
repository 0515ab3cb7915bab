//! The session table of format 2, as far as it decided which requests were executed.
//!
//! ```text
//! image     count u64 | session …                                        the longest idle one first
//! session   decree u64 | index u32 | client [16] | nonce u64 | active u64 | highest seq u64 | executed u64 | call …
//! call      fingerprint [16] | decree u64 | 0 u8, or 1 u8 | length u64 | reply      one for each bit of `executed`
//! ```

use std::collections::BTreeMap;

use crate::configuration::Limits;
use crate::node::lifecycle::format2_requests::{Bytes, Request};
use crate::types::{ClientId, Decree, Seq, SessionId};

/// A session remembers so many seqs, and takes none further ahead.
const SEQS: u64 = 64;

pub struct Sessions {
    limits: Limits,
    by_id: BTreeMap<SessionId, Session>,
    by_nonce: BTreeMap<(ClientId, Seq), SessionId>,
    /// All sessions, and those of each client, by their last use.
    by_use: BTreeMap<u64, SessionId>,
    of_client: BTreeMap<ClientId, BTreeMap<u64, SessionId>>,
    uses: u64,
}

struct Session {
    client: ClientId,
    nonce: Seq,
    active: Decree,
    used: u64,
    highest: u64,
    /// Bit i stands for the seq `highest − i`.
    executed: u64,
}

impl Sessions {
    pub fn new(limits: &Limits) -> Sessions {
        Sessions {
            limits: *limits,
            by_id: BTreeMap::new(),
            by_nonce: BTreeMap::new(),
            by_use: BTreeMap::new(),
            of_client: BTreeMap::new(),
            uses: 0,
        }
    }

    /// Takes the sessions of a frame of an image, which has only whole ones. None if it is malformed.
    pub fn restore(&mut self, frame: &[u8], is_first: bool) -> Option<()> {
        let mut frame = Bytes(frame);
        if is_first {
            frame.u64()?;
        }
        while !frame.0.is_empty() {
            let id = frame.session()?;
            let session = Session {
                client: ClientId(frame.array()?),
                nonce: Seq(frame.u64()?),
                active: Decree(frame.u64()?),
                used: 0,
                highest: frame.u64()?,
                executed: frame.u64()?,
            };
            for _ in 0..session.executed.count_ones() {
                frame.take(16 + 8)?;
                if frame.u8()? == 1 {
                    let len = usize::try_from(frame.u64()?).ok()?;
                    frame.take(len)?;
                }
            }
            self.insert(id, session);
        }
        Some(())
    }

    /// Returns the requests of a decree that reached the state machine.
    pub fn execute<'a>(
        &mut self,
        decree: Decree,
        mut requests: Vec<Request<'a>>,
        duplicates_too: bool,
    ) -> Vec<Request<'a>> {
        while let Some(oldest) = self.by_use.values().next().copied()
            && decree.0.saturating_sub(self.by_id[&oldest].active.0) > self.limits.session_decrees
        {
            self.remove(oldest);
        }
        let mut index = 0;
        requests.retain(|request| {
            if request.is_open {
                self.open(request, SessionId { decree, index });
            }
            index += 1;
            !request.is_open && (duplicates_too || self.is_new(request, decree))
        });
        requests
    }

    fn open(&mut self, request: &Request<'_>, id: SessionId) {
        let (client, nonce) = (request.client, request.seq);
        if self.by_nonce.contains_key(&(client, nonce)) {
            return;
        }
        let own = self
            .of_client
            .get(&client)
            .filter(|own| own.len() >= self.limits.sessions_per_client_max as usize);
        let all = Some(&self.by_use).filter(|all| all.len() >= self.limits.sessions_max as usize);
        if let Some(oldest) = own.or(all).and_then(|full| full.values().next().copied()) {
            self.remove(oldest);
        }
        let session = Session {
            client,
            nonce,
            active: id.decree,
            used: 0,
            highest: 0,
            executed: 0,
        };
        self.insert(id, session);
    }

    /// Notes the request as executed, if it is new.
    fn is_new(&mut self, request: &Request<'_>, decree: Decree) -> bool {
        let seq = request.seq.0;
        let takes_it = |session: &Session| match session.highest.checked_sub(seq) {
            _ if session.client != request.client || seq == 0 => false,
            Some(below) => below < SEQS && session.executed & (1 << below) == 0,
            None => seq - session.highest <= SEQS,
        };
        if !self.by_id.get(&request.session).is_some_and(takes_it) {
            return false;
        }
        let mut session = self.remove(request.session);
        let ahead = u32::try_from(seq.saturating_sub(session.highest)).expect("at most 64");
        session.highest = session.highest.max(seq);
        session.executed = session.executed.unbounded_shl(ahead) | 1 << (session.highest - seq);
        session.active = decree;
        self.insert(request.session, session);
        true
    }

    /// It is the last one used.
    fn insert(&mut self, id: SessionId, mut session: Session) {
        self.uses += 1;
        session.used = self.uses;
        self.by_nonce.insert((session.client, session.nonce), id);
        self.by_use.insert(session.used, id);
        self.of_client
            .entry(session.client)
            .or_default()
            .insert(session.used, id);
        self.by_id.insert(id, session);
    }

    fn remove(&mut self, id: SessionId) -> Session {
        let session = self
            .by_id
            .remove(&id)
            .expect("all maps have the same sessions");
        self.by_nonce.remove(&(session.client, session.nonce));
        self.by_use.remove(&session.used);
        self.of_client
            .entry(session.client)
            .or_default()
            .remove(&session.used);
        session
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(client: u8, nonce: u64) -> Request<'static> {
        Request {
            is_open: true,
            ..call(client, 0, nonce)
        }
    }

    /// In the session of this place in decree 1.
    fn call(client: u8, index: u32, seq: u64) -> Request<'static> {
        let (client, decree) = (ClientId([client; 16]), Decree(1));
        Request {
            client,
            is_open: false,
            session: SessionId { decree, index },
            seq: Seq(seq),
            operation: b"",
        }
    }

    #[test]
    fn only_what_the_old_table_executed_is_kept() {
        let limits = Limits {
            sessions_per_client_max: 2,
            session_decrees: 10,
            ..Limits::default()
        };
        let mut sessions = Sessions::new(&limits);
        let mut executed = |decree, requests: &[Request<'static>]| -> Vec<u64> {
            let kept = sessions.execute(Decree(decree), requests.to_vec(), false);
            kept.iter().map(|request| request.seq.0).collect()
        };
        assert_eq!(executed(1, &[open(1, 7), open(1, 8), open(1, 7)]), [0; 0]);
        let seqs = [2, 2, 1, 67, 66, 1, 3, 0].map(|seq| call(1, 0, seq));
        assert_eq!(executed(2, &seqs), [2, 1, 66, 3]);
        assert_eq!(
            executed(3, &[call(2, 0, 4), call(1, 2, 4)]),
            [0; 0],
            "foreign, never opened"
        );
        assert_eq!(
            executed(4, &[open(1, 9), call(1, 1, 1), call(1, 0, 5)]),
            [5],
            "the longest idle one made room"
        );
        assert_eq!(executed(15, &[call(1, 0, 6)]), [0; 0], "idle for too long");
    }
}
