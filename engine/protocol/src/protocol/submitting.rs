//! What a node does with a bundle that a client submits.

use std::cell::RefMut;

use crate::machine::{Question, Refusal, To};
use crate::message::batch::Bundle;
use crate::message::{Message, TOO_EARLY};
use crate::protocol::gate::GatePort;
use crate::protocol::ordering::proposer::Proposer;
use crate::protocol::turn::Turn;
use crate::protocol::{Replica, SubProtocols};
use crate::types::{ClientId, Party, Regency};

/// The leader checks at most this many bundles together. More would hardly be cheaper.
const UNCHECKED_MAX: usize = 64;

/// What the host and the gate of this replica pass to each other.
pub fn gate_port(replica: &Replica) -> RefMut<'_, GatePort> {
    replica.protocols.gate_port.borrow_mut()
}

impl SubProtocols {
    /// A client sends a bundle that nobody has checked. Signatures cost less if they are checked
    /// together, so a leader collects them until the end of the turn. Bundles keep their order.
    pub(super) fn on_unchecked(
        &mut self,
        client: ClientId,
        retry: bool,
        bundle: Bundle,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let view = bundle.view();
        let waits = !self.unchecked.is_empty() || turn.member.verifier.needs_signature(&view);
        if waits && !retry && view.client == client && self.regency_change.takes_bundles() {
            self.unchecked.push(bundle);
            if self.unchecked.len() == UNCHECKED_MAX {
                self.check_submitted(turn);
            }
            return Ok(());
        }
        self.check_submitted(turn);
        self.on_submit(client, retry, bundle, None, turn)
    }

    /// Checks the collected bundles, and takes or refuses each.
    pub(super) fn check_submitted(&mut self, turn: &mut Turn<'_>) {
        if self.unchecked.is_empty() {
            return;
        }
        let mut bundles = std::mem::take(&mut self.unchecked);
        let results = turn.member.verifier.check_each_submitted(&bundles);
        for (bundle, authentic) in bundles.drain(..).zip(results) {
            let client = bundle.view().client;
            if let Err(why) = self.on_submit(client, false, bundle, Some(authentic), turn) {
                self.refuse(Party::Client(client), why, turn);
            }
        }
        self.unchecked = bundles;
    }

    /// A client sends a bundle. It waits at the leader, and learners look a retried one up.
    /// `authentic`: whether the client made it, if another loop has checked that.
    pub(super) fn on_submit(
        &mut self,
        client: ClientId,
        retry: bool,
        bundle: Bundle,
        authentic: Option<Result<(), Refusal>>,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        if bundle.view().client != client {
            return Err(Refusal::ForeignBundle);
        }
        turn.member.verifier.admit(client)?;
        let regency = self.ordering.regency;
        if retry {
            // The client may follow a leader that was replaced.
            self.tell_status(Party::Client(client), turn);
        }
        let (time, view) = (&self.ordering.agreed_time, bundle.view());
        if time.is_ahead(&view, turn.now) {
            let retry_after_ms = TOO_EARLY;
            let message = Message::Busy {
                regency,
                retry_after_ms,
            };
            turn.fx.send(To::Client(client), &message);
        }
        if !time.is_due(&view, turn.member.leads(regency), turn.now) {
            return Err(Refusal::EarlyTime);
        }
        if !self.gate.passes(&bundle, turn.member) {
            return Err(self.turn_away(retry.then_some(bundle), client, turn));
        }
        let is_held = self.gate.holds(client);
        if retry && !is_held && self.regency_change.suspicion.is_some() {
            self.auth.refuse_tags(&bundle, regency, turn)?;
            return self
                .regency_change
                .on_retry(bundle, &mut self.ordering, turn);
        }
        if retry && self.ordering.answers_questions() {
            turn.ask(Question::Retried(bundle.clone()));
        }
        let leading = self.regency_change.takes_bundles();
        let doubts_tags = leading && turn.member.is_lean() && !self.is_established(turn);
        let taken = if let Some(proposer) = self.ordering.proposer.as_mut().filter(|_| leading) {
            self.auth.refuse_tags(&bundle, regency, turn)?;
            let verifier = &turn.member.verifier;
            let digest = bundle.digest();
            if doubts_tags {
                verifier.check_for_all(&bundle.view(), &digest)?;
            } else {
                authentic.unwrap_or_else(|| verifier.check_submitted(&bundle.view(), &digest))?;
            }
            if turn.is_in_trouble() {
                Err(Refusal::Full)
            } else if is_held {
                self.gate.hold(None, bundle, turn)
            } else {
                let taken = proposer.submit(bundle, turn.now, &turn.member.tuning);
                let listed = || turn.member.verifier.directory().len();
                if let Some(bytes) = proposer.grant_among(client, listed, turn.now) {
                    turn.fx
                        .send(To::Client(client), &Message::Grant { regency, bytes });
                }
                taken
            }
        } else if retry {
            // Clients send retries to every node, so this is no mistake.
            Ok(())
        } else {
            self.forward(&bundle, turn)
        };
        // The answer also tells the client who leads.
        if taken.is_err() || !leading && !retry {
            turn.send_busy(client, regency);
        }
        taken
    }

    /// The gate does not take a bundle. A `retried` one may have run before, so it is looked up.
    fn turn_away(&self, retried: Option<Bundle>, client: ClientId, turn: &mut Turn<'_>) -> Refusal {
        if let Some(bundle) = retried.filter(|_| self.ordering.answers_questions()) {
            turn.ask(Question::Retried(bundle));
        }
        turn.send_busy(client, self.ordering.regency);
        Refusal::Share
    }

    /// As leader: whether n − f acceptors are known to have left the votes of earlier regencies behind. Until
    /// then, in mode `lean`, a bundle with a bad signature could spoil one report too many
    /// (lean.md).
    fn is_established(&self, turn: &Turn<'_>) -> bool {
        let ordering = &self.ordering;
        let decided = |proposer: &Proposer| ordering.progress(turn.member) > proposer.began_above();
        let leads = self.regency_change.is_leading();
        ordering.regency == Regency(0) || leads && ordering.proposer.as_ref().is_some_and(decided)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::Admission;
    use crate::machine::Input;
    use crate::message::batch::Batch;
    use crate::message::{ProofOfLeadership, RegencyVote};
    use crate::protocol::testing::{
        Effect, TestNode, bundle, client, request, sign, six, tag_keys,
    };

    /// The retry has more requests than a proposer tracks for one client.
    #[test]
    fn a_leader_that_still_gathers_queues_bundles_and_large_retries() {
        let (scope, id) = (six(Admission::Mac).scope(), client().public().client_id());
        let bundle = bundle(&scope, id, (1..=300).map(request), |writer| {
            writer.finish_signed(&scope, client().signing());
        });
        for retry in [false, true] {
            let mut node = TestNode::<()>::one_of_six(1, Admission::Mac, |(), _| {});
            let vote = |from| {
                sign(
                    &scope,
                    from,
                    RegencyVote {
                        regency: Regency(1),
                    },
                )
                .into_signed()
            };
            let votes = [0, 2, 3].map(vote).to_vec();
            node.receive(0, Message::Proof(ProofOfLeadership { votes }));
            node.step(Input::Message {
                from: Party::Client(id),
                message: Message::Submit {
                    retry,
                    bundle: bundle.bytes(),
                },
            });
            node.step(Input::Tick);
            let protocols = &node.replica.protocols;
            assert!(!protocols.regency_change.is_leading());
            let (taken, done) = protocols
                .ordering
                .proposer
                .as_ref()
                .unwrap()
                .progress_of(id);
            assert_eq!((taken, done), (1, 0), "retry: {retry}");
        }
    }

    #[test]
    fn a_bad_signature_among_those_of_a_turn_costs_only_its_bundle() {
        let mut leader = TestNode::one_of_six(0, Admission::Mac, |(): &mut (), _: Effect<'_>| {});
        let (scope, id) = (six(Admission::Mac).scope(), client().public().client_id());
        for seq in 1..=5 {
            let bundle = bundle(&scope, id, [request(seq)], |writer| {
                match seq {
                    4 => writer.finish_mac(&scope, &tag_keys(&scope)),
                    _ => writer.finish_signed(&scope, client().signing()),
                };
            });
            let mut bytes = bundle.bytes().to_vec();
            let in_signature = bytes.len() - 40;
            bytes[in_signature] ^= u8::from(seq == 2);
            let (from, retry, bundle) = (Party::Client(id), false, &bytes[..]);
            let message = Message::Submit { retry, bundle };
            leader.step(Input::Message { from, message });
        }
        assert_eq!(leader.replica.report().checked.bundles, 0);
        leader.step(Input::Tick);
        assert_eq!(leader.take_notes().1, [Refusal::Unauthentic]);
        let proposer = leader.replica.protocols.ordering.proposer.as_ref().unwrap();
        let bundles = proposer
            .proposals()
            .map(|(_, batch)| batch)
            .flat_map(Batch::bundles);
        let requests = bundles.flat_map(|bundle| bundle.requests());
        assert_eq!(Vec::from_iter(requests.map(|one| one.seq.0)), [1, 3, 4, 5]);
    }
}
