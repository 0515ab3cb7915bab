//! Notices that no node answers any more, although calls wait.
//!
//! The client's address may have changed, or a firewall may have forgotten its connections. TCP
//! reports that after ten seconds or more. New connections work at once, so the client dials all
//! nodes again. Nodes answer each retry, so a cluster that only serves slowly is not silent.
//!
//! A slow read is silent, though, and its answer needs the link that asked. So a node's greeting on a
//! new link does not restore the short patience.

use std::time::Duration;

use crate::types::Time;

const PATIENCE_MIN: Duration = Duration::from_secs(2);
const PATIENCE_MAX: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct Silence {
    /// Since when calls wait and no message comes.
    since: Option<Time>,
    /// It doubles with each new attempt, until a message helps.
    patience: Duration,
}

impl Silence {
    pub fn new() -> Silence {
        Silence {
            since: None,
            patience: PATIENCE_MIN,
        }
    }

    /// A node sent a message.
    pub fn interrupt(&mut self) {
        self.since = None;
    }

    /// A message has ended a call or a read, or none waits.
    pub fn end(&mut self) {
        *self = Silence::new();
    }

    /// Whether to dial all nodes again. `waits`: whether calls wait.
    pub fn is_too_long(&mut self, waits: bool, now: Time) -> bool {
        if !waits {
            self.since = None;
            return false;
        }
        let since = *self.since.get_or_insert(now);
        let too_long = now.since(since) >= self.patience;
        if too_long {
            self.since = Some(now);
            self.patience = (self.patience * 2).min(PATIENCE_MAX);
        }
        too_long
    }

    pub fn deadline(&self) -> Option<Time> {
        self.since.map(|since| since + self.patience)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which a client dials again, if it hears nodes and has calls at these seconds.
    fn dials(hears: &[u64], waits: impl Fn(u64) -> bool) -> Vec<u64> {
        let mut silence = Silence::new();
        let mut dials = Vec::new();
        for second in 0..60 {
            if hears.contains(&second) {
                silence.end();
            }
            if silence.is_too_long(waits(second), Time(second * 1_000_000_000)) {
                dials.push(second);
            }
        }
        dials
    }

    #[test]
    fn a_client_dials_again_after_silence_while_calls_wait_and_less_often_in_vain() {
        assert_eq!(dials(&[], |_| true), [2, 6, 14, 30]);
        assert!(dials(&[], |_| false).is_empty());
        assert_eq!(dials(&[], |second| second >= 50), [52, 56]);
        assert_eq!(dials(&[7], |second| second < 10), [2, 6, 9]);
        let all: Vec<u64> = (0..60).collect();
        assert!(dials(&all, |_| true).is_empty());
    }

    #[test]
    fn a_greeting_keeps_the_longer_patience() {
        let (mut silence, second) = (Silence::new(), |count: u64| Time(count * 1_000_000_000));
        assert!(!silence.is_too_long(true, second(0)));
        assert!(silence.is_too_long(true, second(2)));
        silence.interrupt();
        assert!(!silence.is_too_long(true, second(3)));
        assert_eq!(silence.deadline(), Some(second(7)));
    }
}
