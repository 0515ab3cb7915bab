//! The clients' retries that other proposers hold and this one lacks.
//!
//! Mostly the client has sent its retry to all proposers, and the copy for this one is on its way. So
//! this node waits a little before it asks another proposer for the retry.

use std::time::Duration;

use crate::types::{ClientId, Digest, NodeId, Time};

/// The most retries that one proposer can name. It names them again after T0.
const OF_EACH_MAX: usize = 128;

#[derive(Debug, Default)]
pub(super) struct LackingRetries {
    named: Vec<NamedRetry>,
}

#[derive(Clone, Copy, Debug)]
struct NamedRetry {
    client: ClientId,
    bundle: Digest,
    holder: NodeId,
    ask_at: Time,
}

impl LackingRetries {
    /// `holder` has a retry that this node lacks, and will be asked for it at `ask_at`.
    pub fn add(&mut self, client: ClientId, bundle: Digest, holder: NodeId, ask_at: Time) {
        let of_holder = || self.named.iter().filter(|one| one.holder == holder);
        let known = of_holder().any(|one| one.bundle == bundle);
        if !known && of_holder().count() < OF_EACH_MAX {
            // A liar that names it again and again must not pass the other holders.
            let same = self.named.iter().filter(|one| one.bundle == bundle);
            let ask_at = same.map(|one| one.ask_at).fold(ask_at, Time::max);
            self.named.push(NamedRetry {
                client,
                bundle,
                holder,
                ask_at,
            });
        }
    }

    pub fn on_retry(&mut self, bundle: &Digest) {
        self.named.retain(|one| one.bundle != *bundle);
    }

    pub fn deadline(&self) -> Option<Time> {
        self.named.iter().map(|one| one.ask_at).min()
    }

    /// Calls `ask` for each retry that is due, with one of its holders. The next one follows after
    /// `patience`.
    pub fn ask(
        &mut self,
        now: Time,
        patience: Duration,
        mut ask: impl FnMut(NodeId, ClientId, Digest),
    ) {
        while let Some(place) = self.named.iter().position(|one| one.ask_at <= now) {
            let due = self.named.remove(place);
            ask(due.holder, due.client, due.bundle);
            for other in &mut self.named {
                if other.bundle == due.bundle {
                    other.ask_at = now + patience;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: ClientId = ClientId([1; 16]);
    const PATIENCE: Duration = Duration::from_nanos(100);

    fn asked(lacking: &mut LackingRetries, now: u64) -> Vec<(u16, u8)> {
        let mut asked = Vec::new();
        lacking.ask(Time(now), PATIENCE, |holder, _, bundle| {
            asked.push((holder.0, bundle.0[0]));
        });
        asked
    }

    #[test]
    fn a_holder_that_never_answers_keeps_no_other_one_from_its_turn() {
        let mut lacking = LackingRetries::default();
        let holders = (0..=100).flat_map(|now| {
            for holder in [3, 1].map(NodeId) {
                lacking.add(CLIENT, Digest([7; 32]), holder, Time(now));
            }
            asked(&mut lacking, now)
        });
        assert_eq!(Vec::from_iter(holders), [(3, 7), (1, 7)]);
    }

    #[test]
    fn holders_are_asked_one_after_the_other_until_the_retry_is_there() {
        let mut lacking = LackingRetries::default();
        for holder in [1, 2, 3, 3] {
            for bundle in [7, 8] {
                lacking.add(CLIENT, Digest([bundle; 32]), NodeId(holder), Time(10));
            }
        }
        assert_eq!(asked(&mut lacking, 9), []);
        lacking.on_retry(&Digest([8; 32]));
        assert_eq!(asked(&mut lacking, 10), [(1, 7)]);
        assert_eq!(lacking.deadline(), Some(Time(110)));
        assert_eq!(asked(&mut lacking, 110).len(), 1);
        assert_eq!(asked(&mut lacking, 210).len(), 1);
        assert_eq!(lacking.deadline(), None);
    }

    #[test]
    fn a_liar_uses_up_its_own_room_only() {
        let mut lacking = LackingRetries::default();
        for number in 0..1000_u16 {
            let mut digest = Digest([0; 32]);
            digest.0[..2].copy_from_slice(&number.to_le_bytes());
            lacking.add(CLIENT, digest, NodeId(1), Time(10));
        }
        assert_eq!(lacking.named.len(), OF_EACH_MAX);
        lacking.add(CLIENT, Digest([9; 32]), NodeId(2), Time(5));
        assert_eq!(asked(&mut lacking, 5), [(2, 9)]);
    }
}
