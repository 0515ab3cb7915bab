//! No censorship: what a proposer does with a client's retry (protocol.md section 4).
//!
//! ```text
//! client ──signed retry──► every proposer ── if it is new ──► all other proposers
//!                              │ keeps it among the waiting requests
//!                              ├─ leads: orders it
//!                              ├─ a regency is entered, and each T0: the leader gets it
//!                              ├─ learns: asks its own session table whether it is settled, and again each T0/4
//!                              └─ does not learn, or lags: asks the learners every T0/4
//! ```
//!
//! A client that retries much is relayed at once only up to a bound ([`super::relay_counts`]).
//! [`super::settling`] has the questions about what is settled.
//!
//! So one message delay after its proof, a new leader has all requests that wait at a correct
//! proposer, and no client has to retry for that. Kept bundles are verified, so a copy costs no
//! second check.

use crate::configuration::Admission;
use crate::machine::{Question, Refusal};
use crate::message::Message;
use crate::message::batch::{Authenticator, Bundle};
use crate::protocol::in_flight::Payload;
use crate::protocol::member::Member;
use crate::protocol::ordering::Ordering;
use crate::protocol::ordering::proposer::Proposer;
use crate::protocol::regency_change::RegencyChange;
use crate::protocol::regency_change::settling::{ask_for_receipt, look_up, look_up_all};
use crate::protocol::regency_change::unordered_retries::Lookup;
use crate::protocol::regency_change::waiting_requests::Added;
use crate::protocol::turn::Turn;
use crate::types::{ClientId, Decree, Digest, NodeId, NodeSet, Regency};

/// A proposer that lacks a retry asks for it after this part of T0.
const PATIENCE: u32 = 16;
/// A proposer reminds the leader of this many bundles each T0/4.
const REMINDERS_MAX: usize = 16;

/// A retry with requests that the leader does not track, so nothing else would order them.
pub(crate) struct Untracked {
    pub bundle: Bundle,
    /// Whether it has tracked requests, too.
    is_urgent: bool,
}

impl RegencyChange {
    /// A client retries a bundle. All proposers get it, so that no leader can censor it.
    pub fn on_retry(
        &mut self,
        bundle: Bundle,
        ordering: &mut Ordering,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let bundle = match self.kept(&bundle) {
            Some(kept) => kept,
            None => verified(bundle, turn.member)?,
        };
        if ordering.answers_questions() {
            turn.ask(Question::Retried(bundle.clone()));
        }
        let added = self.add(&bundle, turn.member.me, ordering, turn);
        if added.relayer {
            self.relay_new(&bundle, turn.member.proposers(), ordering.regency, turn);
        }
        if let Some(suspicion) = &mut self.suspicion {
            suspicion.unordered.on_own_copy(&bundle.digest());
        }
        let untracked = self.order(bundle, turn.member.me, added, ordering, turn);
        match untracked.zip(ordering.proposer.as_mut()) {
            Some((Untracked { bundle, is_urgent }, proposer)) => {
                let taken = proposer.submit_once(bundle, is_urgent, turn.now, &turn.member.tuning);
                if is_urgent { Ok(()) } else { taken }
            }
            None => Ok(()),
        }
    }

    /// Another proposer holds a retry. If this one lacks it, it asks for it a little later.
    pub fn on_relay(
        &mut self,
        from: NodeId,
        client: ClientId,
        bundle: Digest,
        turn: &Turn<'_>,
    ) -> Result<(), Refusal> {
        let relays = turn.member.proposers().contains(from);
        let suspicion = self.suspicion.as_mut().filter(|_| relays);
        let suspicion = suspicion.ok_or(Refusal::Role)?;
        let (now, progress) = (turn.now, suspicion.progress);
        match suspicion.waiting.kept(client, &bundle).cloned() {
            Some(kept) => {
                suspicion.waiting.track(&kept, from, now, progress);
            }
            None => {
                let ask_at = now + turn.member.t0() / PATIENCE;
                suspicion.lacking.add(client, bundle, from, ask_at);
            }
        }
        Ok(())
    }

    /// Asks other proposers for the retries that this one still lacks.
    pub fn ask_for_retries(&mut self, turn: &mut Turn<'_>) {
        if let Some(suspicion) = &mut self.suspicion {
            let patience = turn.member.t0() / 4;
            suspicion
                .lacking
                .ask(turn.now, patience, |holder, client, bundle| {
                    turn.send_to(holder, &Message::AskRelay { client, bundle });
                });
        }
    }

    /// Another proposer lacks a retry.
    pub fn on_ask_relay(
        &self,
        from: NodeId,
        client: ClientId,
        bundle: &Digest,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let asks = turn.member.proposers().contains(from);
        let suspicion = self.suspicion.as_ref().filter(|_| asks);
        let waiting = &suspicion.ok_or(Refusal::Role)?.waiting;
        // It may be settled by now.
        if let Some(bundle) = waiting.kept(client, bundle) {
            if !turn.may_serve(from, bundle.len()) {
                return Err(Refusal::Share);
            }
            let message = Message::Submit {
                retry: true,
                bundle: bundle.bytes(),
            };
            let payload = Payload::retry(&bundle.digest());
            turn.send_copy(NodeSet::one(from), payload, bundle.len(), &message);
        }
        Ok(())
    }

    /// Another proposer sends a retry that this one lacked. It must be signed, so that every node can
    /// verify it. Returns None if the gate does not take it.
    pub fn verify_relayed(
        &self,
        from: NodeId,
        bytes: &[u8],
        passes_gate: impl Fn(&Bundle) -> bool,
        ordering: &mut Ordering,
        turn: &mut Turn<'_>,
    ) -> Result<Option<Bundle>, Refusal> {
        let (member, now) = (turn.member, turn.now);
        if self.suspicion.is_none() || !member.proposers().contains(from) {
            return Err(Refusal::Role);
        }
        if turn.peers.has_spent_checks(from, now) {
            return Err(Refusal::Share);
        }
        let bundle = member.parse_bundle(bytes)?;
        if !is_signed(&bundle, member) {
            return Err(Refusal::Unauthentic);
        }
        if !passes_gate(&bundle) {
            return Ok(None);
        }
        let leads = member.leads(ordering.regency);
        if !ordering.agreed_time.is_due(&bundle.view(), leads, now) {
            return Err(Refusal::EarlyTime);
        }
        let bundle = match self.kept(&bundle) {
            Some(kept) => kept,
            None if !turn.peers.may_check_relay(from, now) => return Err(Refusal::Share),
            None => verified(bundle, member).inspect_err(|why| {
                if *why == Refusal::Unauthentic {
                    turn.peers.on_bad_signature(from, now);
                }
            })?,
        };
        Ok(Some(bundle))
    }

    /// Tracks a verified retry that another proposer has sent. A new one is relayed to the leader,
    /// because that proposer may have left the leader out.
    pub(crate) fn on_relayed_retry(
        &mut self,
        from: NodeId,
        bundle: Bundle,
        ordering: &mut Ordering,
        turn: &mut Turn<'_>,
    ) -> Option<Untracked> {
        let member = turn.member;
        let added = self.add(&bundle, from, ordering, turn);
        if added.requests {
            let regency = ordering.regency;
            self.relay_new(&bundle, leader(regency, member), regency, turn);
        }
        self.order(bundle, from, added, ordering, turn)
    }

    /// Tells these proposers of the requests of a bundle, as far as its client has relays left.
    fn relay_new(&mut self, bundle: &Bundle, to: NodeSet, regency: Regency, turn: &mut Turn<'_>) {
        let Some(suspicion) = &mut self.suspicion else {
            return;
        };
        let (client, interval) = (bundle.view().client, turn.member.interval());
        let (counts, leader) = (&mut suspicion.relay_counts, leader(regency, turn.member));
        let to = counts.receivers(client, [to, leader], turn.now, interval);
        if !to.is_empty() {
            for held in suspicion.waiting.holding(bundle) {
                relay(held, to, turn);
            }
            suspicion.waiting.on_told(Some(bundle), turn.now);
        }
    }

    /// The kept bundle with the same digest, which was verified.
    fn kept(&self, bundle: &Bundle) -> Option<Bundle> {
        let waiting = &self.suspicion.as_ref()?.waiting;
        let kept = waiting.kept(bundle.view().client, &bundle.digest());
        kept.cloned()
    }

    /// Adds the requests of a verified bundle to those that wait, if it is signed. Asks the session
    /// table about new ones, because the bundle may be a late copy.
    fn add(
        &mut self,
        bundle: &Bundle,
        relayer: NodeId,
        ordering: &Ordering,
        turn: &mut Turn<'_>,
    ) -> Added {
        let signed = is_signed(bundle, turn.member);
        let Some(suspicion) = self.suspicion.as_mut().filter(|_| signed) else {
            return Added::default();
        };
        let progress = suspicion.progress;
        suspicion.lacking.on_retry(&bundle.digest());
        let (member, waiting) = (turn.member, &mut suspicion.waiting);
        // Each proposer may judge the leader by other retries of the client.
        let is_judged = member.leads(ordering.regency) && relayer != member.me;
        let rooms = if is_judged {
            member.proposers().len()
        } else {
            1
        };
        let added = waiting.track_within(rooms, bundle, relayer, turn.now, progress);
        if added.requests && ordering.answers_questions() {
            let client = bundle.view().client;
            for names in waiting.name_lists(client) {
                look_up(client, names, turn);
            }
        }
        added
    }

    /// As leader: keeps a tracked retry until its client's other bundles are done.
    fn order(
        &mut self,
        bundle: Bundle,
        relayer: NodeId,
        added: Added,
        ordering: &mut Ordering,
        turn: &mut Turn<'_>,
    ) -> Option<Untracked> {
        let (leads, takes_bundles) = (self.is_leading(), self.takes_bundles());
        let lookup = match relayer == turn.member.me {
            _ if !ordering.answers_questions() => Lookup::Done,
            true => Lookup::Wanted,
            false => Lookup::Required,
        };
        let proposer = ordering.proposer.as_mut().filter(|_| takes_bundles);
        let (Some(suspicion), Some(proposer)) = (&mut self.suspicion, proposer) else {
            return None;
        };
        let waiting = &suspicion.waiting;
        let is_queued = |proposer: &Proposer| {
            waiting.covers(&bundle, |kept| proposer.has_taken(&kept.digest()))
        };
        if added.requests {
            // If it was ordered before in this regency, it is ordered again.
            proposer.forget(&bundle.digest());
            let (taken, done) = proposer.progress_of(bundle.view().client);
            // The old leader may have ordered the tracked requests and dropped the others. The bundle
            // would then count as settled, and its client would wait for a time-out.
            let is_urgent = !added.tracked
                && done == 0
                && ordering.regency > Regency(0)
                && !is_queued(proposer);
            if leads {
                suspicion.unordered.add(bundle.clone(), taken, lookup);
                ask_for_receipt(bundle.view().client, &mut suspicion.unordered, turn);
            }
            is_urgent.then_some(Untracked { bundle, is_urgent })
        } else if added.tracked || turn.is_in_trouble() || is_queued(proposer) {
            None
        } else if relayer == turn.member.me && waiting.covers(&bundle, |_| true) {
            // A kept bundle may never be ordered, so this holds only for the client's own copy.
            None
        } else {
            Some(Untracked {
                bundle,
                is_urgent: false,
            })
        }
    }

    /// As leader: orders the waiting requests that were not ordered yet, if there is room.
    pub fn order_waiting(&mut self, ordering: &mut Ordering, turn: &Turn<'_>) {
        let (progress, executed) = (
            ordering.progress(turn.member),
            ordering.executed_or_progress(turn.member),
        );
        if let (Some(suspicion), Some(proposer)) = (&mut self.suspicion, &mut ordering.proposer) {
            let (now, tuning, waiting) = (turn.now, &turn.member.tuning, &suspicion.waiting);
            let ready = suspicion
                .unordered
                .take_ready(progress, |client| proposer.progress_of(client).1);
            proposer.put_retries_first(suspicion.unordered.is_urgent());
            for bundle in ready {
                let client = bundle.view().client;
                if waiting.kept(client, &bundle.digest()).is_none() {
                    continue;
                }
                let proposed = proposer.proposed_in(client, waiting.tracked_in(&bundle), executed);
                if proposed.is_some() || proposer.replace_by(bundle.clone(), now, tuning).is_err() {
                    suspicion
                        .unordered
                        .put_back(bundle, proposed.unwrap_or_default());
                }
            }
        }
    }

    /// Each T0/4, makes sure that the leader is judged only by what it knows and can execute. Another request
    /// may have made a tracked one stale, and the leader may have dropped one that was too far ahead.
    pub fn review_waiting(&mut self, ordering: &Ordering, turn: &mut Turn<'_>) {
        let Some(suspicion) = &mut self.suspicion else {
            return;
        };
        if suspicion.waiting.is_empty() {
            suspicion.review_at = None;
            return;
        }
        let (next, executed) = (turn.now + turn.member.t0() / 4, ordering.execution.executed);
        let (due, reviewed) = *suspicion.review_at.get_or_insert((next, Decree::NONE));
        if due > turn.now {
            return;
        }
        suspicion.review_at = Some((next, executed));
        if executed == reviewed
            && ordering.answers_questions()
            && !suspicion.unordered.awaits_lookup()
        {
            return;
        }
        if ordering.answers_questions() {
            look_up_all(&suspicion.waiting, &mut suspicion.unordered, turn);
        }
        for bundle in suspicion.waiting.bundles_by_age().take(REMINDERS_MAX) {
            relay(bundle, leader(ordering.regency, turn.member), turn);
        }
    }

    /// Sends all waiting requests to the leader.
    pub(super) fn relay_waiting(&mut self, regency: Regency, turn: &mut Turn<'_>) {
        let (leads, t0) = (turn.member.leads(regency), turn.member.t0());
        if let Some(suspicion) = self.suspicion.as_mut().filter(|_| !leads) {
            (suspicion.relayed_at, suspicion.relay_at) = (turn.now, Some(turn.now + t0));
            suspicion.waiting.on_told(None, turn.now);
            for bundle in suspicion.waiting.bundles() {
                relay(bundle, leader(regency, turn.member), turn);
            }
        }
    }

    /// Sends them again each T0, because a message may be lost.
    pub fn retransmit_waiting(&mut self, regency: Regency, turn: &mut Turn<'_>) {
        let (now, t0) = (turn.now, turn.member.t0());
        let Some(suspicion) = &mut self.suspicion else {
            return;
        };
        if suspicion.waiting.is_empty() {
            suspicion.relay_at = None;
        } else if *suspicion.relay_at.get_or_insert(now + t0 / 2) <= now {
            suspicion.relay_at = Some(now + t0);
            if suspicion.may_repeat(suspicion.relayed_at, now) {
                self.relay_waiting(regency, turn);
            }
        }
    }

    /// After clocks went back, no leader can run a kept retry. It would keep the client's next one out.
    /// This also drops the retries of unknown clients, because no learner would settle their Opens.
    pub fn forget_early_retries(&mut self, ordering: &Ordering, turn: &Turn<'_>) {
        let Some(suspicion) = &mut self.suspicion else {
            return;
        };
        let (leads, verifier) = (turn.member.leads(ordering.regency), &turn.member.verifier);
        if let Some(latest) = ordering.agreed_time.latest_due(leads, turn.now) {
            suspicion.waiting.forget_later_than(latest);
        }
        suspicion
            .waiting
            .keep_clients(|client| verifier.knows(client));
    }
}

/// Proposers judge the leader by a retry, so it must be as good for the leader as for this node.
fn verified(bundle: Bundle, member: &Member) -> Result<Bundle, Refusal> {
    member
        .verifier
        .check_for_all(&bundle.view(), &bundle.digest())?;
    Ok(bundle)
}

/// Whether every node can verify the bundle.
pub(in crate::protocol) fn is_signed(bundle: &Bundle, member: &Member) -> bool {
    match bundle.view().authenticator {
        Authenticator::Signature(_) | Authenticator::Identified { .. } => true,
        Authenticator::Mac(_) => false,
        Authenticator::None => member.configuration.admission() == Admission::Link,
    }
}

fn leader(regency: Regency, member: &Member) -> NodeSet {
    NodeSet::one(member.configuration.leader(regency))
}

/// Tells other proposers that this one holds a retry.
fn relay(bundle: &Bundle, to: NodeSet, turn: &mut Turn<'_>) {
    let (client, bundle) = (bundle.view().client, bundle.digest());
    turn.send(to, &Message::Relay { client, bundle });
}

#[cfg(test)]
mod tests {
    use crate::configuration::Admission;
    use crate::machine::Input;
    use crate::message::batch::{Request, RequestKind};
    use crate::message::{Message, RequestNames};
    use crate::protocol::testing::{Effect, TestNode, bundle, client, six};
    use crate::types::{Decree, NodeId, Seq, SessionId};

    /// Three proposers pass the retry of a client on. If it was executed, the copies are late.
    #[test]
    fn copies_of_a_retry_are_ordered_once_and_late_ones_never() {
        for executed in [false, true] {
            let mut leader =
                TestNode::one_of_six(0, Admission::Mac, |proposals: &mut u32, effect| {
                    if let Effect::Send(_, Message::Propose { .. }) = effect {
                        *proposals += 1;
                    }
                });
            let (scope, client) = (six(Admission::Mac).scope(), client());
            let id = client.public().client_id();
            let open = Request {
                kind: RequestKind::Open,
                session: SessionId::opening(Decree(0)),
                seq: Seq(1),
                operation: b"",
            };
            let retry = bundle(&scope, id, [open], |writer| {
                writer.finish_signed(&scope, client.signing());
            });
            let mut name = Vec::new();
            RequestNames::write(open.session, open.seq, &mut name);
            for from in 1..=3 {
                let relayed = Message::Submit {
                    retry: true,
                    bundle: retry.bytes(),
                };
                leader.receive(from, relayed);
                let settled = if executed { &name[..] } else { &[] };
                let names = RequestNames::new(id, settled).expect("names");
                let asker = NodeId(0);
                leader.step(Input::Settled { asker, names });
                let mut receipt = Vec::new();
                for number in [0, from.into()] {
                    RequestNames::write(SessionId::NONE, Seq(number), &mut receipt);
                }
                let names = RequestNames::new(id, &receipt).expect("names");
                leader.step(Input::Settled { asker, names });
                leader.step(Input::Tick);
            }
            let (proposals, refused) = leader.take_notes();
            assert_eq!((proposals, refused), (u32::from(!executed), vec![]));
        }
    }
}
