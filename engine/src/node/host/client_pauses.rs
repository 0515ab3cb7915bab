//! Pauses clients that waste a node's time: the node reads nothing from them for a while.
//!
//! | message of a client | counts |
//! |---|---|
//! | a new bundle that is taken | nothing: clients take turns at the leader |
//! | a retry, a bundle that its client did not make, a bundle for which the queue is full | as a signature check |
//! | any other refused message | by its bytes |
//! | a retry that a learner answers | by the bytes of the replies, too |
//!
//! A correct client rarely wastes [`WASTE_MAX`]. A greedy one gets one part in [`PAUSE_FACTOR`] of
//! the time of each node, however much it sends.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::types::{ClientId, Time};

/// A client that wastes this much is paused.
const WASTE_MAX: Duration = Duration::from_millis(4);
/// A pause lasts this multiple of the wasted time.
const PAUSE_FACTOR: u32 = 25;

/// The estimated time for a signature check, for any message, and for each KiB of a message.
const CHECK: Duration = Duration::from_micros(100);
const MESSAGE: Duration = Duration::from_micros(2);
const KIB: Duration = Duration::from_micros(2);

/// The time that each client has wasted. The map is bounded, because only listed clients have
/// links.
#[derive(Debug, Default)]
pub(crate) struct ClientPauses(BTreeMap<ClientId, Wasted>);

#[derive(Debug)]
struct Wasted {
    time: Duration,
    /// When `time` was last reduced. This is in the future while the client is paused.
    since: Time,
}

impl ClientPauses {
    /// Charges a client for wasted time. Returns the length of its pause, if it is over the limit.
    pub fn charge(&mut self, client: ClientId, cost: Duration, now: Time) -> Option<Duration> {
        let wasted = self.0.entry(client).or_insert(Wasted {
            time: Duration::ZERO,
            since: now,
        });
        let forgiven = now.since(wasted.since) / PAUSE_FACTOR;
        wasted.time = wasted.time.saturating_sub(forgiven) + cost;
        wasted.since = wasted.since.max(now);
        if wasted.time < WASTE_MAX {
            return None;
        }
        wasted.since = wasted.since + std::mem::take(&mut wasted.time) * PAUSE_FACTOR;
        self.left(client, now)
    }

    /// The remaining pause of a client. It also applies to new links, so reconnecting does not
    /// help.
    pub fn left(&self, client: ClientId, now: Time) -> Option<Duration> {
        let since = self.0.get(&client)?.since;
        (since > now).then(|| since - now)
    }
}

/// Whether the node spent time on the authenticator of a client's message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AuthCheck {
    Done,
    Skipped,
}

/// Estimates how much of the node's time a message of this length took.
pub(crate) fn cost(bytes: usize, check: AuthCheck) -> Duration {
    let kib = u32::try_from(bytes >> 10).unwrap_or(u32::MAX);
    let checking = match check {
        AuthCheck::Done => CHECK,
        AuthCheck::Skipped => Duration::ZERO,
    };
    MESSAGE + KIB * kib + checking
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALICE: ClientId = ClientId([1; 16]);
    const BOB: ClientId = ClientId([2; 16]);
    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn a_client_wastes_one_part_in_25_of_the_time_whatever_it_sends() {
        for (bytes, checked) in [
            (200, AuthCheck::Done),
            (1 << 20, AuthCheck::Done),
            (200, AuthCheck::Skipped),
            (1 << 20, AuthCheck::Skipped),
        ] {
            let mut pauses = ClientPauses::default();
            let mut now = Time(0);
            let cost = cost(bytes, checked);
            let mut wasted = Duration::ZERO;
            while now.since(Time(0)) < MINUTE {
                wasted += cost;
                now = now + cost;
                now = now + pauses.charge(ALICE, cost, now).unwrap_or_default();
            }
            assert!(
                wasted <= MINUTE / PAUSE_FACTOR + WASTE_MAX,
                "{bytes} bytes: {wasted:?}"
            );
        }
    }

    #[test]
    fn pauses_last_and_add_up() {
        let mut pauses = ClientPauses::default();
        let pause = WASTE_MAX * PAUSE_FACTOR;
        assert_eq!(pauses.charge(ALICE, WASTE_MAX, Time(0)), Some(pause));
        assert_eq!(pauses.charge(ALICE, WASTE_MAX, Time(0)), Some(pause * 2));
        let left = pauses.left(ALICE, Time(1));
        assert_eq!(left, Some(pause * 2 - Duration::from_nanos(1)));
        assert_eq!(pauses.left(ALICE, Time(0) + pause * 2), None);
        assert_eq!(pauses.left(BOB, Time(0)), None);
    }

    #[test]
    fn a_few_retries_pause_nobody_and_no_client_pays_for_another() {
        let mut pauses = ClientPauses::default();
        let retry = cost(1000, AuthCheck::Done);
        let mut paused = |client, now| {
            let pause = (0..35).filter_map(|_| pauses.charge(client, retry, now));
            pause.count() > 0
        };
        assert!(!paused(ALICE, Time(0)));
        assert!(paused(ALICE, Time(0)));
        assert!(!paused(BOB, Time(0)));
        assert!(
            !paused(BOB, Time(0) + WASTE_MAX * PAUSE_FACTOR),
            "time forgives"
        );
    }
}
