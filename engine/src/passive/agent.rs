//! The state of one agent for one decree. Its rules are those of mode `crash`.
//!
//! ```text
//! stored   checksum u64 | next | last and v_last, if any          in postcard's format after the checksum
//! ```

use twostep_crypto::{Context, digest_unscoped};
use xxhash_rust::xxh3::xxh3_64;

use crate::protocol::ordering::rules::{AcceptorState, vote_rule};
use crate::quorum::{Choice, Quorums, Reported, select};
use crate::types::{Regency, Value};

/// Lampson's coded state `(v_last, last, next)`. Each change raises a round, so no state comes twice.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AgentState {
    /// The agent votes in no lower round.
    pub next: u64,
    /// The round and the value of its newest vote.
    pub last: Option<(u64, Vec<u8>)>,
}

impl AgentState {
    /// The state after a query, unless the agent refuses it.
    pub fn query(&self, round: u64) -> Option<AgentState> {
        (self.next < round).then(|| AgentState {
            next: round,
            last: self.last.clone(),
        })
    }

    /// The state after a command, unless the agent refuses it.
    pub fn command(&self, round: u64, value: &[u8]) -> Option<AgentState> {
        let acceptor = AcceptorState {
            promised: Regency(self.next.max(round)),
            plan: Some(Choice::Free),
            vote: self.report(),
        };
        vote_rule(&acceptor, Regency(round), digest(value)).ok()?;
        Some(AgentState {
            next: round,
            last: Some((round, value.to_vec())),
        })
    }

    /// The value that a leader must command after exactly one quorum of reports, if there is one.
    pub fn bound<'a>(quorums: &Quorums, reports: &'a [AgentState]) -> Option<&'a [u8]> {
        let choice = select(
            quorums,
            &Vec::from_iter(reports.iter().map(AgentState::report)),
            &[],
        );
        let mut values = reports
            .iter()
            .flat_map(|report| &report.last)
            .map(|(_, value)| &value[..]);
        values.find(|value| choice == Choice::Must(digest(value)))
    }

    /// What a memory holds.
    pub fn to_bytes(&self) -> Vec<u8> {
        let content = postcard::to_vec(&(self.next, &self.last)).expect("memory takes any state");
        [&xxh3_64(&content).to_le_bytes()[..], &content].concat()
    }

    /// None if the bytes are damaged.
    pub fn parse(bytes: &[u8]) -> Option<AgentState> {
        let (next, last) = postcard::from_bytes(checked_content(bytes)?).ok()?;
        Some(AgentState { next, last })
    }

    fn report(&self) -> Option<Reported> {
        self.last.as_ref().map(|(round, value)| Reported {
            psn: Regency(*round),
            value: digest(value),
        })
    }
}

/// The bytes behind the checksum, if it is right.
pub(super) fn checked_content(bytes: &[u8]) -> Option<&[u8]> {
    let (checksum, content) = bytes.split_first_chunk()?;
    (*checksum == xxh3_64(content).to_le_bytes()).then_some(content)
}

fn digest(value: &[u8]) -> Value {
    Value(digest_unscoped(Context::Value, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_are_pinned_and_damage_shows() {
        let state = AgentState::default().command(2, b"v").unwrap().query(3);
        let mut bytes = state.as_ref().unwrap().to_bytes();
        assert_eq!(
            (&bytes[8..], AgentState::parse(&bytes)),
            (&b"\x03\x01\x02\x01v"[..], state)
        );
        bytes[8] = 1;
        assert_eq!(AgentState::parse(&bytes), None);
    }
}
