//! Which sub-protocol takes which message.

use twostep_net::pool::Body;

use super::vote::{Proposal, ReceivedProposal, Vote};
use crate::machine::{Event, Question, Refusal};
use crate::message::batch::Batch;
use crate::message::{Message, ProofOfLeadership, RequestNames};
use crate::protocol::SubProtocols;
use crate::protocol::client_auth::prechecked::{Content, Prechecked};
use crate::protocol::client_auth::{ClientLists, Nack};
use crate::protocol::dispersal::Outline;
use crate::protocol::in_flight::InFlight;
use crate::protocol::laggards::may_show;
use crate::protocol::member::Member;
use crate::protocol::turn::Turn;
use crate::types::{Decree, NodeId, Party, Regency, Value};

impl SubProtocols {
    pub(super) fn on_message(
        &mut self,
        from: Party,
        message: Message<'_>,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        match (from, message) {
            (Party::Client(client), Message::Submit { retry, bundle }) => {
                let bundle = turn.member.parse_bundle(bundle)?;
                self.on_unchecked(client, retry, bundle, turn)
            }
            (
                _,
                Message::BundleSignature {
                    client,
                    bundle,
                    signature,
                },
            ) => {
                let verified = self
                    .auth
                    .on_signature(from, (client, bundle), signature, turn)?;
                self.vote_for_verified(verified, turn);
                Ok(())
            }
            (Party::Client(_), Message::Pong { number }) => {
                self.round_trips.on_client_pong(number, turn.now);
                Ok(())
            }
            (Party::Client(client), Message::Query { question, .. })
                if self.ordering.on_claim(client, question, turn) =>
            {
                Ok(())
            }
            (
                Party::Client(client),
                message @ (Message::Query { .. } | Message::AskFrontier { .. }),
            ) => {
                let (ordering, change) = (&self.ordering, &mut self.regency_change);
                self.reads
                    .on_message(client, &message, ordering, change, turn)
            }
            (Party::Client(_), _) => Err(Refusal::Role),
            (Party::Node(node), message) => self.on_node_message(node, message, turn),
        }
    }

    pub(super) fn on_prechecked(&mut self, message: Prechecked, turn: &mut Turn<'_>) {
        let (from, taken) = match message.open() {
            Content::Submit {
                client,
                retry,
                bundle,
                authentic,
            } => {
                let taken = if authentic.is_some() {
                    self.check_submitted(turn);
                    self.on_submit(client, retry, bundle, authentic, turn)
                } else {
                    self.on_unchecked(client, retry, bundle, turn)
                };
                (Party::Client(client), taken)
            }
            Content::Propose { from, proposal } => {
                (Party::Node(from), self.on_propose(from, proposal, turn))
            }
        };
        if let Err(why) = taken {
            self.refuse(from, why, turn);
        }
    }

    /// Reports a refusal, and tells a node that is in an old regency.
    pub(super) fn refuse(&self, from: Party, why: Refusal, turn: &mut Turn<'_>) {
        if let (Party::Node(node), Refusal::OldRegency) = (from, why) {
            self.deny(node, turn);
        }
        turn.observe(Event::Refused { from, why });
    }

    fn on_node_message(
        &mut self,
        from: NodeId,
        message: Message<'_>,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        // Signatures cost most, so this node checks a bounded number of each peer. In mode `crash`
        // it checks none. Nor does it check a copy of its newest snapshot certificate.
        let (signatures, now) = (message.signatures(), turn.now);
        let is_known = matches!(&message, Message::SnapshotCertificate(certificate)
            if self.transfer.snapshots.knows(certificate));
        let is_costly = signatures > 0 && !is_known && !turn.member.crash_only();
        if is_costly && !turn.peers.may_check(from, signatures, now) {
            return Err(Refusal::Share);
        }
        let taken = self.route(from, message, turn);
        if is_costly && taken == Err(Refusal::BadSignature) {
            turn.peers.on_bad_signature(from, now);
        }
        taken
    }

    fn route(
        &mut self,
        from: NodeId,
        message: Message<'_>,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let (ordering, change) = (&mut self.ordering, &mut self.regency_change);
        let transfer = &mut self.transfer;
        if !may_send(from, &message, turn.member) {
            return Err(Refusal::Role);
        }
        match message {
            Message::Propose {
                regency,
                decree,
                value,
                seal,
                body,
            } => {
                let proposal = ReceivedProposal {
                    vote: Vote::new(regency, decree, value),
                    seal: seal.map(Box::new),
                    body,
                    checked: None,
                };
                self.on_propose(from, proposal, turn)
            }
            Message::ProposeShard {
                regency,
                decree,
                value,
                seal,
                body_bytes,
                digests,
                shard,
            } => {
                let outline = Outline {
                    vote: Vote::new(regency, decree, value),
                    seal,
                    body_bytes: body_bytes as usize,
                    digests,
                };
                self.on_propose_shard(from, outline, shard, turn)
            }
            Message::Shard {
                regency,
                decree,
                shard,
            } => self.on_shard(from, (regency, decree), shard, turn),
            Message::Accepted {
                regency,
                decree,
                value,
            } => self.on_accepted(from, Vote::new(regency, decree, value), turn),
            Message::Ack { learned, time } => {
                ordering.on_ack(from, learned, time, turn.now);
                Ok(())
            }
            Message::Checkpoint(signed) if signed.learner == from => {
                ordering.on_checkpoint(signed, turn)
            }
            Message::Checkpoint(_) => Err(Refusal::BadCheckpoint),
            Message::Certificate(certificate) => ordering.on_certificate(certificate, turn),
            Message::Status(status) => {
                self.on_status(from, status, turn);
                if self.ordering.learner.is_some() {
                    self.lag.on_progress(self.ordering.progress(turn.member));
                }
                Ok(())
            }
            Message::Ping { number } => {
                turn.send_to(from, &Message::Pong { number });
                Ok(())
            }
            Message::Pong { number } => {
                if let Some(pinged_at) = turn.peers.in_flight.on_pong(from, number, turn.now) {
                    transfer.on_pong(from, pinged_at);
                }
                if InFlight::is_own(number) {
                    return Ok(());
                }
                let trips = &mut self.round_trips;
                trips.on_pong(from, number, turn.now);
                if let Some(round_trip) = trips.to_quorum() {
                    transfer.on_round_trip(round_trip);
                }
                // The first pong shows no distance. A leader that took it for a LAN would time a round too short.
                ordering.is_near = trips.to_quorum().is_some() && !trips.is_distant();
                ordering.adjacent = trips.adjacent(turn.member.others());
                if let Some(proposer) = &mut ordering.proposer {
                    proposer.on_round_trip(trips);
                }
                Ok(())
            }
            Message::Pull { first, count } => transfer.on_pull(from, first, count, ordering, turn),
            Message::Pulled { first, values } => {
                transfer.on_pulled(from, first, values, ordering, turn)
            }
            Message::Fetch { decree, value } => {
                let held = self.body(decree, value);
                let transfer = &self.transfer;
                transfer.on_fetch(from, (decree, value), held, &self.ordering, turn)
            }
            Message::Fetched {
                decree,
                value,
                body,
            } => {
                let bytes = body.len();
                let taken = self.on_fetched(from, (decree, value), body, turn);
                self.transfer
                    .on_answer(from, decree, bytes, taken.is_ok(), turn.now);
                taken
            }
            Message::RegencyVote(vote) => change.on_vote(vote, turn),
            Message::HandOver(signed) => change.on_hand_over(from, signed, ordering, turn),
            Message::Proof(proof) | Message::Denied(proof) => {
                change.on_proof(proof, ordering, turn)
            }
            Message::Gather { regency, proof } => {
                change.on_gather(from, regency, proof, ordering, turn)
            }
            Message::Report(report) => change.on_report(from, *report, ordering, turn),
            Message::NewRegency(shown) => change.on_new_regency(*shown, ordering, turn),
            Message::Endorse(signed) => change.on_endorse(from, signed, ordering, turn),
            Message::Endorsed(plan) => change.on_endorsed(*plan, ordering, turn),
            Message::AskProposal { decree, holds_body } => {
                change.on_wanted(decree, ordering, turn.member);
                ordering.on_ask_proposal(from, decree, holds_body, turn);
                Ok(())
            }
            Message::Dispute(voucher) => change.on_dispute(from, &voucher, ordering, turn),
            Message::Verdict(verdict) => change.on_verdict(from, verdict, turn),
            Message::Submit {
                retry: false,
                bundle,
            } => self.on_forwarded(from, bundle, turn),
            Message::Submit { bundle, .. } => self.on_relayed(from, bundle, turn),
            Message::Relay { client, bundle } => change.on_relay(from, client, bundle, turn),
            Message::AskRelay { client, bundle } => {
                change.on_ask_relay(from, client, &bundle, turn)
            }
            Message::AskSettled { executed, names } => {
                self.on_ask_settled(from, executed, names, turn)
            }
            Message::Settled { names } => {
                change.on_settled(from, names, turn.member.quorums().pull)
            }
            Message::NackAuth {
                regency,
                decree,
                client,
                bundle,
            } => {
                let nack = Nack {
                    regency,
                    decree,
                    client,
                    bundle,
                };
                self.on_nack_auth(from, nack, turn)
            }
            Message::AckAuth {
                regency,
                decree,
                bundle,
            } => {
                let verified = self.auth.on_ack_auth(from, regency, decree, &bundle, turn);
                self.vote_for_verified(verified, turn);
                Ok(())
            }
            Message::Snapshot(signed) if signed.learner == from => {
                transfer.snapshots.on_signed(signed, ordering, turn)
            }
            Message::Snapshot(_) => Err(Refusal::BadSnapshot),
            Message::SnapshotCertificate(certificate) => {
                transfer
                    .snapshots
                    .on_offer(from, certificate, ordering, turn)
            }
            Message::AskSnapshot { above } => {
                if ordering.learner.is_none() {
                    return Err(Refusal::Role);
                }
                transfer.snapshots.offer(from, above.next(), turn);
                Ok(())
            }
            Message::FetchChunk { decree, place } => {
                transfer.snapshots.on_fetch_chunk(from, decree, place, turn)
            }
            Message::Chunk {
                decree,
                place,
                bytes,
            } => transfer
                .snapshots
                .on_chunk(from, decree, place, bytes, turn),
            Message::Birth(birth) => self.succession.on_birth(from, *birth, ordering, turn),
            Message::AskClients if ordering.answers_questions() => ClientLists::answer(from, turn),
            // A learner that executes goes by the order.
            Message::Clients { .. } if ordering.answers_questions() => Err(Refusal::Unasked),
            Message::Clients { list } => self.auth.lists.take(from, list, turn),
            message @ (Message::AskLease { .. } | Message::Lease { .. }) => {
                change.on_lease_message(from, &message, ordering, turn)
            }
            Message::SeenVotes(seen) => {
                self.on_seen_votes(from, seen, turn);
                Ok(())
            }
            Message::AskPromises => self.restart.on_ask_promises(from, ordering, change, turn),
            Message::Promises(promises) => self
                .restart
                .on_promises(from, *promises, ordering, change, turn),
            Message::BundleSignature { .. }
            | Message::AskClients
            | Message::AskBirths
            | Message::Replies { .. }
            | Message::RepliesDigest { .. }
            | Message::Found { .. }
            | Message::Tentative { .. }
            | Message::Busy { .. }
            | Message::WantSignature { .. }
            | Message::Grant { .. }
            | Message::Query { .. }
            | Message::Answer { .. }
            | Message::AskFrontier { .. }
            | Message::Frontier { .. } => Err(Refusal::Role),
        }
    }

    pub(super) fn on_propose(
        &mut self,
        from: NodeId,
        proposal: ReceivedProposal,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let regency = proposal.vote.regency;
        self.enter_if_trusted(from, regency, turn);
        self.ordering
            .note_proposed(from, proposal.vote, proposal.body.len(), turn.member);
        self.transfer
            .on_propose(from, &proposal, &self.ordering, turn);
        let taken = self
            .ordering
            .on_propose(from, proposal, &mut self.auth, turn);
        taken.or_else(|why| self.on_refused(regency, why, turn))
    }

    /// Mode `crash`: a leader needs no proof (protocol.md section 2).
    pub(super) fn enter_if_trusted(&mut self, from: NodeId, regency: Regency, turn: &mut Turn<'_>) {
        let member = turn.member;
        let trusted = member.crash_only() && member.configuration.leader(regency) == from;
        if regency > self.ordering.regency && trusted {
            self.enter(regency, turn);
        }
    }

    /// This node refuses a proposal, perhaps because its leader lies.
    pub(super) fn on_refused(
        &mut self,
        regency: Regency,
        why: Refusal,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let current = self.ordering.regency;
        self.regency_change
            .judge_refused(regency, why, current, turn);
        Err(why)
    }

    fn on_accepted(
        &mut self,
        from: NodeId,
        vote: Vote,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let (attested, verified) = self.auth.on_accepted(from, vote, turn);
        self.vote_for_verified(verified, turn);
        if self.ordering.learner.is_some() {
            return self.ordering.on_accepted(from, vote, turn);
        }
        // Other acceptors get votes only in answer to their `NackAuth`, some of them too late.
        let acceptor = self.ordering.acceptor.as_ref().ok_or(Refusal::Role)?;
        let low = self.ordering.checkpoints.low;
        let asked = attested || acceptor.vote_for(vote.decree).is_some() || vote.decree <= low;
        asked.then_some(()).ok_or(Refusal::Unasked)
    }

    fn vote_for_verified(
        &mut self,
        verified: impl IntoIterator<Item = Proposal>,
        turn: &mut Turn<'_>,
    ) {
        for proposal in verified {
            self.ordering.vote_if_allowed(proposal, turn);
        }
    }

    fn on_nack_auth(
        &mut self,
        from: NodeId,
        nack: Nack,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        if nack.regency < self.ordering.regency {
            return Err(Refusal::OldRegency);
        }
        if nack.regency > self.ordering.regency {
            return Ok(());
        }
        let asks = self.auth.note_failure(from, nack, turn) && self.regency_change.is_leading();
        if let Some(proposer) = self.ordering.proposer.as_mut().filter(|_| asks) {
            let scope = &turn.member.scope;
            let verifier = &turn.member.verifier;
            let proposed = || {
                proposer.proposal(nack.decree).is_some_and(|batch| {
                    let mut bundles = batch.bundles().map(|view| verifier.by_keys(view));
                    bundles
                        .any(|view| view.client == nack.client && view.digest(scope) == nack.bundle)
                })
            };
            if self.auth.ask_to_sign(nack, proposed, turn) {
                proposer.drop_tagged(nack.client);
            }
        }
        let sent = self.ordering.acceptor.as_ref().and_then(|acceptor| {
            let vote = acceptor.vote_for(nack.decree)?;
            let sent = vote.regency == nack.regency && acceptor.has_sent(nack.decree);
            sent.then_some(vote)
        });
        self.auth.attest(from, nack, sent, turn)
    }

    /// Enters a higher regency in mode `crash`, which needs no proof.
    pub(super) fn enter(&mut self, regency: Regency, turn: &mut Turn<'_>) {
        let (change, ordering) = (&mut self.regency_change, &mut self.ordering);
        if !change.lease.may_enter(turn.now) {
            return;
        }
        change.enter(regency, ProofOfLeadership::default(), ordering, turn);
        // The same message may bring an unverified proposal of the new regency, which stays.
        if std::mem::take(&mut turn.agenda.entered) {
            self.auth.on_regency(turn);
        }
    }

    /// A body that some part of this node holds.
    fn body(&self, decree: Decree, value: Value) -> Option<&Batch> {
        let held = self.ordering.body(decree, value);
        held.or_else(|| self.regency_change.body(decree, value))
    }

    /// A body came, for which this node asked as a learner, as a new leader, or for a plan.
    fn on_fetched(
        &mut self,
        from: NodeId,
        (decree, value): (Decree, Value),
        body: Body,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let (ordering, change) = (&mut self.ordering, &mut self.regency_change);
        if self.transfer.refetches(decree, value, ordering) {
            return self
                .transfer
                .on_refetched(from, (decree, value), body, ordering, turn);
        }
        let learner = ordering.learner.as_ref();
        let lacked = learner.is_some_and(|learner| learner.lacks_body(decree, value));
        let gathered = change.lacks(decree, value);
        let doubted = ordering.doubts(decree, value);
        if !lacked && !gathered && !doubted {
            // A repeated question may get two answers.
            let learned = ordering.learned();
            let held = self.body(decree, value).is_some() || decree <= learned;
            let kept = self.transfer.keep_ahead(from, (decree, value), body, turn);
            return if held { Ok(()) } else { kept };
        }
        let bytes = body.len();
        let batch = ordering.take_body(from, (decree, value), body, turn)?;
        if gathered || doubted {
            ordering.keep_verified(decree, &batch, turn.member);
        }
        if gathered {
            change.keep_body(decree, batch.clone(), turn);
        }
        if lacked {
            ordering.keep_body(decree, batch, turn);
        }
        self.transfer.on_body(bytes, turn);
        Ok(())
    }

    /// A proposer asks which requests are settled. The session table answers.
    fn on_ask_settled(
        &mut self,
        from: NodeId,
        executed: Decree,
        names: RequestNames<'_>,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        if !turn.member.proposers().contains(from) || !self.ordering.answers_questions() {
            return Err(Refusal::Role);
        }
        if self.ordering.execution.executed < executed {
            // It could take a request for one that is too far ahead, and call it settled.
            return Ok(());
        }
        if !turn.may_serve(from, names.bytes().len()) {
            return Err(Refusal::Share);
        }
        // The asker judges the leader by the decrees up to `executed`, and knows of no later one.
        turn.ask(Question::Settled {
            asker: from,
            client: names.client,
            names: [names.bytes(), &executed.0.to_le_bytes()].concat(),
        });
        Ok(())
    }
}

/// Whether a node holds the role that sends such messages. Some handlers demand more.
fn may_send(node: NodeId, message: &Message<'_>, member: &Member) -> bool {
    match message {
        Message::Accepted { .. }
        | Message::AckAuth { .. }
        | Message::NackAuth { .. }
        | Message::Lease { .. }
        | Message::Endorse(_)
        | Message::Endorsed(_)
        | Message::Verdict(_) => member.acceptors().contains(node),
        Message::Ack { .. }
        | Message::AskSnapshot { .. }
        | Message::Clients { .. }
        | Message::FetchChunk { .. }
        | Message::Pulled { .. }
        | Message::SeenVotes(_)
        | Message::Settled { .. }
        | Message::SnapshotCertificate(_) => member.learners().contains(node),
        Message::AskProposal { .. } => member.acceptors().union(member.proposers()).contains(node),
        Message::NewRegency(shown) => may_show(node, shown.regency, member),
        _ => true,
    }
}
