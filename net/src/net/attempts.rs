//! Our attempts to connect to one peer, which may have several addresses.
//!
//! Each lookup begins a *round*, which tries the addresses one after the other. Attempts overlap,
//! and the first link that comes up ends the others (RFC 8305). An attempt may outlast its round.
//! Later rounds then skip its address, so a dead address never delays a retry at a living one.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use crate::link::LinkId;
use crate::race::ADDRESSES_MAX;

#[derive(Default)]
pub(super) struct Attempts {
    /// At most one for each address.
    in_flight: Vec<(LinkId, SocketAddr)>,
    /// The rest of this round.
    untried: VecDeque<SocketAddr>,
    rounds: usize,
    /// Why the last attempt at each present address has failed.
    failures: BTreeMap<SocketAddr, String>,
}

impl Attempts {
    /// The addresses take turns at the front, in case one of them makes links that do not last.
    pub fn begin_round(&mut self, addresses: &[SocketAddr]) {
        let (back, front) = addresses.split_at(self.rounds % addresses.len());
        let round = front.iter().chain(back).copied().take(ADDRESSES_MAX);
        self.failures
            .retain(|failed, _| round.clone().any(|addr| addr == *failed));
        self.untried = round.filter(|addr| !self.is_in_flight(*addr)).collect();
        self.rounds = self.rounds.wrapping_add(1);
    }

    pub fn next_address(&mut self) -> Option<SocketAddr> {
        self.untried.pop_front()
    }

    pub fn has_untried(&self) -> bool {
        !self.untried.is_empty()
    }

    /// Whether an address has failed, and has no new attempt yet.
    pub fn needs_retry(&self) -> bool {
        self.failures.keys().any(|addr| !self.is_in_flight(*addr))
    }

    fn is_in_flight(&self, addr: SocketAddr) -> bool {
        self.in_flight.iter().any(|(_, busy)| *busy == addr)
    }

    pub fn started(&mut self, link: LinkId, addr: SocketAddr) {
        self.in_flight.push((link, addr));
    }

    pub fn address_of(&self, link: LinkId) -> Option<SocketAddr> {
        let found = self.in_flight.iter().find(|(one, _)| *one == link);
        found.map(|(_, addr)| *addr)
    }

    /// Returns the address, if `link` was an attempt.
    pub fn ended(&mut self, link: LinkId) -> Option<SocketAddr> {
        let addr = self.address_of(link)?;
        self.in_flight.retain(|(one, _)| *one != link);
        Some(addr)
    }

    /// Returns the reasons of all addresses: that of a dead one must not hide another's refusal.
    pub fn note_failure(&mut self, addr: SocketAddr, words: String) -> String {
        self.failures.insert(addr, words);
        let mut reasons: Vec<&str> = self.failures.values().map(String::as_str).collect();
        reasons.dedup();
        reasons.join("; ")
    }

    /// Ends the round. Returns the attempts that the caller must close.
    pub fn cancel(&mut self) -> Vec<LinkId> {
        self.untried.clear();
        self.failures.clear();
        self.in_flight.drain(..).map(|(link, _)| link).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_skips_an_attempt_in_flight_and_each_current_address_keeps_its_reason() {
        let [dead, living] = [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let mut attempts = Attempts::default();
        attempts.started(LinkId::new(1, 0), dead);
        attempts.begin_round(&[dead, living]);
        assert_eq!(attempts.untried, [living]);
        attempts.note_failure(living, "refused".to_owned());
        let both = attempts.note_failure(dead, "silent".to_owned());
        assert_eq!(both, "silent; refused");
        attempts.begin_round(&[living]);
        assert_eq!(attempts.note_failure(living, "again".to_owned()), "again");
    }

    #[test]
    fn a_name_with_very_many_addresses_costs_a_bounded_round() {
        let all = Vec::from_iter((0..1000).map(|port| SocketAddr::from(([127, 0, 0, 1], port))));
        let mut attempts = Attempts::default();
        for round in 0..20 {
            attempts.begin_round(&all);
            assert_eq!(attempts.untried, &all[round..round + 8]);
            while let Some(addr) = attempts.next_address() {
                attempts.note_failure(addr, addr.to_string());
            }
            assert_eq!(attempts.failures.len(), 8);
        }
    }
}
