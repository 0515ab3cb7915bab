//! A leader that fills the links of its judges while they measure them (protocol.md section 4, "Probes").

use std::time::Duration;

use twostep_engine::machine::To;
use twostep_engine::message::Message;
use twostep_engine::types::{Decree, Party, Time, Value};

use super::replica::{Context, Delayed};
use super::{ACCOMPLICE, Strategy};

/// Half of what a node serves to a peer in a quarter interval.
const JAM_BYTES: usize = 8 << 20;
const BODY_BYTES_MIN: usize = 8 << 10;
/// Proposers probe once a retry has waited for T0/4. The jam begins before that, and a ping wakes them after it.
const JAM_AFTER: Duration = Duration::from_millis(45);
const WAKE_AFTER: Duration = Duration::from_millis(68);
/// It may hold a retry this long without an excuse.
const SAFE: Duration = Duration::from_millis(200);
/// It orders the retries this long before the next probe.
const MARGIN: Duration = Duration::from_millis(100);
/// As in `link_probe.rs`.
const MARK: u64 = 1 << 63;
const PAUSE_FACTOR: u32 = 32;

/// Once its accomplice calls, it drops the first copies of other clients and holds their retries. Just before
/// the proposers probe, it fetches one body many times from each. It orders the retries before they probe again.
#[derive(Default)]
pub(super) struct ProbeJammer {
    is_helped: bool,
    /// Its newest large proposal, and the length of that body.
    body: Option<(Decree, Value, usize)>,
    held: Vec<(Party, Vec<u8>)>,
    next: Option<(Time, Step)>,
    /// When the first and the last proposer may probe again.
    probes: Option<(Time, Time)>,
}

#[derive(Clone, Copy)]
enum Step {
    Jam,
    Wake,
    Release,
}

impl ProbeJammer {
    /// Returns whether the replica gets the bundle now.
    fn on_submit(&mut self, from: Party, retry: bool, bytes: &[u8], ctx: &Context<'_>) -> bool {
        let is_help = ctx.node.bundle(bytes).is_some_and(|bundle| {
            bundle
                .view()
                .requests()
                .any(|one| one.operation.starts_with(ACCOMPLICE))
        });
        self.is_helped |= is_help;
        if is_help || !self.is_helped {
            return true;
        }
        if !retry {
            return false;
        }
        if self.next.is_none() {
            if self.probes.is_some_and(|(_, last)| ctx.now < last) {
                return true;
            }
            self.probes = None;
            self.next = Some((ctx.now + JAM_AFTER, Step::Jam));
        }
        self.held.push((from, bytes.to_vec()));
        false
    }
}

impl Strategy for ProbeJammer {
    fn on_receive(&mut self, from: Party, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        if !ctx.node.leads() {
            return true;
        }
        match *message {
            Message::Submit { retry, bundle } => self.on_submit(from, retry, bundle, ctx),
            Message::Relay { .. } | Message::Fetched { .. } => !self.is_helped,
            Message::Ping { number } if number & MARK != 0 => {
                let again = ctx.now + ctx.now.since(Time(number & !MARK)) * PAUSE_FACTOR;
                let (first, last) = self.probes.unwrap_or((again, again));
                self.probes = Some((first.min(again), last.max(again)));
                true
            }
            _ => true,
        }
    }

    fn on_send(&mut self, _: To, message: &Message<'_>, _: &mut Context<'_>) -> bool {
        if let Message::Propose {
            decree,
            value,
            body,
            ..
        } = message
            && body.len() >= BODY_BYTES_MIN
        {
            self.body = Some((*decree, *value, body.len()));
        }
        false
    }

    fn tick(&mut self, ctx: &mut Context<'_>) {
        let (now, judges) = (ctx.now, ctx.node.proposers());
        let Some((_, step)) = self.next.take_if(|(at, _)| *at <= now) else {
            return;
        };
        match step {
            Step::Jam => {
                if let Some((decree, value, len)) = self.body {
                    for _ in 0..JAM_BYTES / len {
                        ctx.lie(judges, &Message::Fetch { decree, value });
                    }
                }
                self.next = Some((now + WAKE_AFTER.saturating_sub(JAM_AFTER), Step::Wake));
            }
            Step::Wake => {
                ctx.send(judges, &Message::Ping { number: 0 });
                self.next = Some((now + SAFE.saturating_sub(WAKE_AFTER), Step::Release));
            }
            Step::Release => {
                if let Some((first, _)) = self.probes.filter(|(first, _)| *first > now + MARGIN) {
                    let left = first.since(now).saturating_sub(MARGIN);
                    self.next = Some((now + left, Step::Release));
                    return;
                }
                let retry = true;
                for (from, bundle) in self.held.drain(..) {
                    ctx.deliver_at(now, from, Delayed::Submit { retry, bundle });
                }
            }
        }
    }

    fn deadline(&self) -> Option<Time> {
        self.next.map(|(at, _)| at)
    }
}
