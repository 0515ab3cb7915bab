//! Fits the session table to the limits of a new epoch.
//!
//! The table drops its oldest sessions and replies until the rest fits. Otherwise a
//! snapshot could exceed the limits of its epoch, and no learner would install it.

use super::SessionTable;
use crate::configuration::Limits;

impl SessionTable {
    /// Goes on with these limits. All learners call it after the same decree.
    pub fn set_limits(&mut self, limits: &Limits) {
        self.sessions_max = limits.sessions_max as usize;
        self.share_max = limits.sessions_per_client_max;
        self.idle_decrees_max = limits.session_decrees;
        self.session_reply_bytes_max = limits.session_reply_bytes_max as usize;
        self.reply_bytes_total_max = limits.reply_bytes_total_max;
        while let Some(slot) = self.surplus_session() {
            self.drop_session(slot);
        }
        self.forget_surplus_replies();
    }

    fn surplus_session(&self) -> Option<u32> {
        match *self.largest.last()? {
            (most, _) if most <= self.share_max && self.len() <= self.sessions_max => None,
            (1, _) => self.idle.oldest(),
            (_, client) => self.longest_idle(client),
        }
    }

    fn forget_surplus_replies(&mut self) {
        let bytes_max = self.session_reply_bytes_max;
        let exceeds = |slot: &u32| self.session(*slot).history.reply_bytes() > bytes_max;
        let slots: Vec<u32> = self.keeping.iter().filter(exceeds).collect();
        for slot in slots {
            self.change_history(slot, |history| history.forget_down_to(bytes_max));
        }
        while self.reply_bytes > self.reply_bytes_total_max
            && let Some(slot) = self.keeping.oldest()
        {
            self.change_history(slot, |history| history.forget_down_to(0));
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::execution::session::{Fingerprint, SessionReader, SessionVerdict};
    use crate::types::{ClientId, Decree, Seq, SessionId};

    fn bytes(table: &SessionTable) -> Vec<u8> {
        let mut bytes = Vec::new();
        table.write_canonical(|more| bytes.extend_from_slice(more));
        bytes
    }

    fn install(table: &SessionTable, limits: &Limits) -> SessionTable {
        let mut reader = SessionReader::new(limits);
        reader.feed(&bytes(table)).unwrap();
        reader.finish().unwrap()
    }

    /// Each call names one of the nine sessions of four clients, and the length of its reply.
    fn table_after(calls: &[(u8, usize)]) -> SessionTable {
        let mut table = SessionTable::new(&Limits::default());
        for (decree, (session, len)) in (1..).zip(calls) {
            let (client, nonce) = (ClientId([session % 4; 16]), Seq(u64::from(*session)));
            let id = table.open(client, nonce, Decree::NONE, SessionId::new(decree, 0), None);
            let operation = Fingerprint::of(b"");
            let verdict = table.judge(client, id.unwrap(), Seq(decree), operation);
            let SessionVerdict::Execute(ticket) = verdict else {
                panic!("each call is new");
            };
            table.record(ticket, Decree(decree), operation, Some(&vec![7; *len]));
        }
        table
    }

    proptest! {
        #[test]
        fn lower_limits_leave_equal_tables_that_a_snapshot_can_carry(
            calls in prop::collection::vec((0..9_u8, 0..50_usize), 0..60),
            (sessions_max, sessions_per_client_max) in (1..10_u32, 1..4_u32),
            (session_reply_bytes_max, reply_bytes_total_max) in (0..200_u32, 0..600_u64),
        ) {
            let mut table = table_after(&calls);
            let mut installed = install(&table, &Limits::default());
            table.set_limits(&Limits::default());
            prop_assert_eq!(bytes(&table), bytes(&installed));
            let lower = Limits {
                sessions_max,
                sessions_per_client_max,
                session_reply_bytes_max,
                reply_bytes_total_max,
                ..Limits::default()
            };
            table.set_limits(&lower);
            installed.set_limits(&lower);
            prop_assert_eq!(bytes(&table), bytes(&installed));
            prop_assert_eq!(bytes(&table), bytes(&install(&table, &lower)));
        }
    }
}
