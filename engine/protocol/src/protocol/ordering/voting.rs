//! From a proposal to a vote: what the acceptor of a node does with what a leader proposes.

use std::sync::Arc;

use crate::machine::{Event, Record, Refusal, Retransmission};
use crate::message::batch::Batch;
use crate::message::{Certificate, EndorsedPlan, Message};
use crate::protocol::client_auth::ClientAuth;
use crate::protocol::member::Member;
use crate::protocol::ordering::rules::VoteDecision;
use crate::protocol::ordering::{DiskHistory, Ordering};
use crate::protocol::outbox::PendingSend;
use crate::protocol::turn::Turn;
use crate::protocol::vote::{CheckedBatch, Proposal, ReceivedProposal, Vote};
use crate::types::{Decree, Digest, NodeId, NodeSet};

/// What a node wants to do with a proposal.
#[derive(Clone, Copy)]
struct Uses {
    votes: bool,
    /// Whether it checks the authenticators.
    verifies: bool,
    /// Whether its learner wants the body.
    wanted: bool,
}

/// What a proposal has made this node check.
#[derive(Default)]
struct Cost {
    bytes: usize,
    bundles: u32,
    /// Whether it has brought a vote or a body, as at most one proposal for each decree does.
    is_useful: bool,
}

impl Ordering {
    /// A body or a shard has arrived. If it is the leader's, it shows how long such bytes take.
    pub fn note_proposed(&mut self, from: NodeId, vote: Vote, bytes: usize, member: &Member) {
        let is_present = vote.regency == self.regency && vote.decree > self.learned();
        if is_present && member.configuration.leader(vote.regency) == from {
            self.proposed_bytes = self.proposed_bytes.max(bytes);
        }
    }

    /// A leader proposes. The acceptor judges the vote before it looks at the body.
    pub fn on_propose(
        &mut self,
        from: NodeId,
        proposal: ReceivedProposal,
        auth: &mut ClientAuth,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let vote = proposal.vote;
        let (regency, decree) = (vote.regency, vote.decree);
        if turn.member.configuration.leader(regency) != from {
            return Err(Refusal::NotLeader);
        }
        let low = self.checkpoints.low;
        if decree <= low || decree > low.plus(turn.member.window()) {
            self.answer_outside(from, decree, turn);
        }
        let acceptor = self.acceptor.as_ref();
        let decision = acceptor.map(|acceptor| acceptor.judge(&*self.rules, vote));
        match decision {
            Some(Ok(VoteDecision::Retransmit)) => self.repeat_vote(vote, turn),
            Some(Err(Refusal::NoPlan)) => {
                turn.agenda.adopt_plan |= turn.member.is_lean();
                self.keep_early(from, proposal, turn);
                return Ok(());
            }
            // The leader repeats a proposal that is certified already.
            Some(Err(Refusal::OutsideWindow)) if decree <= low => return Ok(()),
            None if self.learner.is_none() && self.disk_history == DiskHistory::LostDisk => {
                return Err(Refusal::Abstaining);
            }
            None if self.learner.is_none() => return Err(Refusal::Role),
            _ => {}
        }
        let votes = decision == Some(Ok(VoteDecision::Vote))
            && turn.outbox.is_writable()
            && !auth.is_still_unverified(&proposal, turn);
        // If the plan binds this decree, f+1 correct acceptors voted for the value, and the first of them
        // verified its bundles. Others skip that check: one bad tag could block a recovery for ever
        // (protocol.md section 3). Mode `lean` always checks: fewer acceptors voted.
        let lean = turn.member.is_lean();
        let acceptor = self.acceptor.as_ref();
        let bound = acceptor.is_some_and(|acceptor| acceptor.is_bound(decree));
        // In mode `crash` the earlier vote of this node may have bound the leader. Perhaps no other
        // acceptor can attest the value, so this one votes again without a check.
        let voted = acceptor.and_then(|acceptor| acceptor.body(decree, vote.value));
        let bound = bound || turn.member.crash_only() && voted.is_some();
        let verifies = lean || (votes && !bound);
        let learner = self.learner.as_ref().filter(|_| regency == self.regency);
        let wanted = learner.is_some_and(|learner| learner.wants(vote));
        if votes || wanted {
            if !turn.peers.may_read_proposal(from, turn.now) {
                return Err(Refusal::Share);
            }
            let uses = Uses {
                votes,
                verifies,
                wanted,
            };
            let mut cost = Cost {
                bytes: proposal.body.len(),
                ..Cost::default()
            };
            let taken = self.take_proposal(proposal, (uses, &mut cost), auth, turn);
            if !cost.is_useful {
                turn.peers
                    .on_useless_proposal(from, cost.bytes, cost.bundles, turn.now);
            }
            taken?;
        }
        decision.map_or(Ok(()), |decision| decision.map(drop))
    }

    /// Checks a proposal, the cheap things first.
    fn take_proposal(
        &mut self,
        proposal: ReceivedProposal,
        (uses, cost): (Uses, &mut Cost),
        auth: &mut ClientAuth,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let Uses {
            votes,
            verifies,
            wanted,
        } = uses;
        let member = turn.member;
        let vote = proposal.vote;
        let seal = proposal.seal.map(|seal| *seal);
        if votes && !member.is_genuine(vote, seal) {
            return Err(Refusal::BadSeal);
        }
        let digests = &mut self.bundle_digests;
        digests.clear();
        let (batch, authentic) = match proposal.checked {
            Some(CheckedBatch { batch, authentic }) if authentic.is_some() || !verifies => {
                (batch, authentic)
            }
            _ => (
                member.parse_with(proposal.body, |it| digests.push(*it))?,
                None,
            ),
        };
        if batch.value() != vote.value {
            return Err(Refusal::WrongBody);
        }
        let is_early = votes && self.is_early(vote.decree, &batch, turn);
        if is_early && !wanted {
            return Err(Refusal::EarlyTime);
        }
        let authentic = match authentic {
            _ if !verifies => Ok(()),
            Some(authentic) => authentic,
            None => verify(&batch, &self.bundle_digests, member),
        };
        cost.bundles = if verifies { batch.len() } else { 0 };
        // A learner executes what is decided, even if this node cannot verify it. In mode
        // `lean` a node vouches for each body that it holds, so it fetches the others
        // (`vouching`).
        let keeps = wanted && (!member.is_lean() || authentic.is_ok());
        if keeps {
            cost.is_useful = true;
            self.keep_body(vote.decree, batch.clone(), turn);
        }
        if !votes {
            return Ok(());
        }
        let mut proposal = Proposal::new(vote.regency, vote.decree, batch);
        proposal.seal = seal;
        if let Err(why) = authentic {
            // A client may have spoilt its tags, and the leader cannot know that.
            cost.is_useful |= auth.keep_unverified(proposal, turn);
            return Err(why);
        }
        if is_early {
            return Err(Refusal::EarlyTime);
        }
        auth.drop_unverified(vote.decree);
        self.vote(proposal, turn);
        cost.is_useful = true;
        Ok(())
    }

    /// Why no body could make this node vote, if the leader is to blame.
    pub fn refuses(&self, vote: Vote) -> Option<Refusal> {
        let decision = self.acceptor.as_ref()?.judge(&*self.rules, vote);
        let blamed = |why: &Refusal| {
            matches!(
                why,
                Refusal::OldRegency | Refusal::SecondValue | Refusal::AgainstPlan
            )
        };
        decision.err().filter(blamed)
    }

    /// Votes for a proposal whose bundles are known to be authentic, if the vote rule allows it.
    pub fn vote_if_allowed(&mut self, proposal: Proposal, turn: &mut Turn<'_>) {
        let acceptor = self.acceptor.as_ref().filter(|_| turn.outbox.is_writable());
        let decision = acceptor.map(|acceptor| acceptor.judge(&*self.rules, proposal.vote()));
        if decision == Some(Ok(VoteDecision::Vote))
            && !self.is_early(proposal.decree, &proposal.batch, turn)
        {
            self.vote(proposal, turn);
        }
    }

    /// Mode `lean`: takes a proposal that waits for the plan, if this node may vote for it.
    pub fn take_verified(&mut self, vote: Vote, turn: &mut Turn<'_>) -> Option<Proposal> {
        let member = turn.member;
        if member.leads(vote.regency) {
            let batch = self.proposer.as_ref()?.body(vote.decree, vote.value)?;
            return Some(member.propose(vote.regency, vote.decree, batch.clone()));
        }
        let held = self.body(vote.decree, vote.value).cloned();
        let slot = self.early.get_mut(vote.decree)?;
        let kept = slot.take_if(|kept| kept.vote == vote)?;
        if held.is_none() && kept.body.is_empty() {
            // The leader left out a body that most acceptors hold. This node will ask for it.
            return None;
        }
        let seal = kept.seal.map(|seal| *seal);
        let leader = member.configuration.leader(vote.regency);
        let batch = match held {
            _ if !member.is_genuine(vote, seal) => Err(Refusal::BadSeal),
            // A node keeps only bodies that count.
            Some(batch) => Ok(batch),
            None => self.take_body(leader, (vote.decree, vote.value), kept.body, turn),
        };
        if self.doubts(vote.decree, vote.value) && batch.is_err() {
            // Other acceptors may vouch for it.
            let (decree, value) = (vote.decree, vote.value);
            let others = member.acceptors().minus(NodeSet::one(leader));
            turn.send(others, &Message::Fetch { decree, value });
        }
        let batch = batch.map_err(|why| turn.refuse(leader, why)).ok()?;
        let mut proposal = Proposal::new(vote.regency, vote.decree, batch);
        proposal.seal = seal;
        self.keep_verified(vote.decree, &proposal.batch, member);
        // If it is early, this node will ask for it again.
        (!self.is_early(vote.decree, &proposal.batch, turn)).then_some(proposal)
    }

    /// Mode `lean`: adopts the plan of this regency, together with the votes for all that it binds.
    /// What the acceptor voted for before is no longer needed: the plan binds what may have been
    /// chosen.
    pub fn adopt_endorsed(
        &mut self,
        endorsed: &Arc<EndorsedPlan>,
        bound: Vec<Proposal>,
        turn: &mut Turn<'_>,
    ) {
        let acceptor = self.acceptor.as_mut().expect("it lacks the plan");
        acceptor.adopt_endorsed(Arc::clone(endorsed));
        let votes: Vec<Vote> = bound.iter().map(Proposal::vote).collect();
        for proposal in bound {
            let learner = self.learner.as_ref();
            if learner.is_some_and(|learner| learner.wants(proposal.vote())) {
                self.keep_body(proposal.decree, proposal.batch.clone(), turn);
            }
            self.store_vote(proposal, turn);
        }
        turn.store(&Record::Plan(Box::new((**endorsed).clone())));
        for vote in votes {
            turn.send_after_sync(PendingSend::Accepted(vote));
        }
    }

    /// Votes. The node sends the vote to the learners once it is durable.
    fn vote(&mut self, proposal: Proposal, turn: &mut Turn<'_>) {
        let vote = proposal.vote();
        self.store_vote(proposal, turn);
        turn.send_after_sync(PendingSend::Accepted(vote));
    }

    fn store_vote(&mut self, proposal: Proposal, turn: &mut Turn<'_>) {
        let vote = proposal.vote();
        let Vote {
            regency,
            decree,
            value,
        } = vote;
        turn.store(&Record::Vote {
            regency,
            decree,
            seal: proposal.seal,
            batch: proposal.batch.clone(),
        });
        turn.observe(Event::Voted {
            regency,
            decree,
            value,
        });
        let acceptor = self.acceptor.as_mut();
        let acceptor = acceptor.expect("an acceptor judged the proposal");
        acceptor.vote(proposal);
    }

    /// A vote is durable: sends it to all learners, that of this node too.
    pub fn send_vote(&mut self, vote: Vote, turn: &mut Turn<'_>) {
        turn.send(turn.member.learners(), &vote.message());
        self.ack_progress.has_voted = true;
        if let Some(acceptor) = &mut self.acceptor {
            acceptor.mark_sent(vote, turn.now, turn.member.t0());
        }
        self.count_own_vote(vote, turn);
        turn.agenda.learn |= turn.member.executes_tentatively();
        self.show_vote(vote, turn);
    }

    /// The learner of this node counts the node's own vote like those of others.
    pub fn count_own_vote(&mut self, vote: Vote, turn: &mut Turn<'_>) {
        if let Some(learner) = &mut self.learner {
            turn.agenda.learn |= learner.count_vote(&*self.rules, turn.member.me, vote);
        }
    }

    /// The leader repeats a proposal that this node voted for, so some learner may lack the vote.
    fn repeat_vote(&mut self, vote: Vote, turn: &mut Turn<'_>) {
        let acceptor = self.acceptor.as_ref();
        if acceptor.is_some_and(|acceptor| acceptor.has_sent(vote.decree)) {
            turn.send(self.acks.lacking(vote.decree), &vote.message());
        }
    }

    /// Retransmits the votes that are due to the learners that lack their decrees.
    pub fn retransmit_votes(&mut self, turn: &mut Turn<'_>) {
        let Some(acceptor) = &mut self.acceptor else {
            return;
        };
        if acceptor.deadline().is_none_or(|at| at > turn.now) {
            return;
        }
        let (acks, me, t0) = (&self.acks, turn.member.me, turn.member.t0());
        let mut own = Vec::new();
        acceptor.retransmit(
            turn.now,
            t0,
            |decree| acks.lacking(decree).is_empty(),
            |vote| {
                let lacking = acks.lacking(vote.decree);
                turn.send(lacking, &vote.message());
                turn.retransmitted(Retransmission::Accepted);
                if lacking.contains(me) {
                    own.push(vote);
                }
            },
        );
        // The learner of this node may have been too far behind to count the vote at first.
        for vote in own {
            self.count_own_vote(vote, turn);
        }
    }

    /// A leader proposed outside the window. The answer helps whichever node is behind.
    pub fn answer_outside(&self, from: NodeId, decree: Decree, turn: &mut Turn<'_>) {
        let newest = self.checkpoints.certified.newest();
        let above = |certificate: &&Certificate| decree <= certificate.decree;
        match newest.filter(above) {
            Some(certificate) if turn.may_answer(from) => {
                turn.send_to(from, &Message::Certificate(certificate.clone()));
            }
            Some(_) => {}
            None => self.answer_with_status(from, turn),
        }
    }

    /// Keeps a proposal until its plan comes. The status asks for the plan. The lowest regency from the
    /// present one on wins, so that no liar can hold a place with a proposal for a regency far away.
    fn keep_early(&mut self, from: NodeId, proposal: ReceivedProposal, turn: &mut Turn<'_>) {
        let (current, regency) = (self.regency, proposal.vote.regency);
        let gives_way =
            |kept: &ReceivedProposal| kept.vote.regency < current || regency < kept.vote.regency;
        if let Some(slot) = self.early.get_mut(proposal.vote.decree)
            && slot.as_ref().is_none_or(gives_way)
        {
            *slot = Some(ReceivedProposal {
                checked: None,
                ..proposal
            });
        }
        self.answer_with_status(from, turn);
    }

    /// The plan of this regency came: takes the proposals that waited for it.
    pub fn replay_early(&mut self, auth: &mut ClientAuth, turn: &mut Turn<'_>) {
        let (current, leader) = (self.regency, turn.member.configuration.leader(self.regency));
        for decree in self.early.decrees() {
            let slot = self.early.get_mut(decree);
            let ripe = slot.and_then(|slot| slot.take_if(|kept| kept.vote.regency <= current));
            if let Some(proposal) = ripe.filter(|kept| kept.vote.regency == current)
                && let Err(why) = self.on_propose(leader, proposal, auth, turn)
            {
                turn.refuse(leader, why);
            }
        }
    }
}

/// Whether the bundles of a batch, which have these digests, are authentic.
fn verify(batch: &Batch, digests: &[Digest], member: &Member) -> Result<(), Refusal> {
    assert_eq!(
        digests.len(),
        batch.len() as usize,
        "each bundle has a digest"
    );
    let mut verifier = member.verifier.batch();
    for (bundle, digest) in batch.bundles().zip(digests) {
        verifier.check(&bundle, digest);
    }
    verifier.finish()
}

#[cfg(test)]
mod tests {
    use twostep_crypto::MacKey;
    use twostep_net::pool::Body;

    use super::*;
    use crate::configuration::{Admission, Limits};
    use crate::message::batch::Malformed;
    use crate::protocol::Replica;
    use crate::protocol::testing::{self, Effect, TestNode};
    use crate::quorum::FaultModel;
    use crate::types::{Regency, Time};

    #[test]
    fn in_mode_crash_a_value_with_a_bad_tag_needs_no_second_attestation() {
        let configuration =
            testing::cluster(FaultModel::Crash, 1, Admission::Mac, Limits::default());
        let (scope, client) = (
            configuration.scope(),
            testing::client().public().client_id(),
        );
        let replica = Replica::new(testing::setup(&Arc::new(configuration), 1)).unwrap();
        let mut node = TestNode::new(replica, |voted: &mut Option<Regency>, effect| {
            if let Effect::Send(_, Message::Accepted { regency, .. }) = effect {
                *voted = Some(*regency);
            }
        });
        let spoilt = testing::bundle(&scope, client, [testing::request(1)], |writer| {
            writer.finish_mac(&scope, &[0, 1, 2].map(|key| MacKey::from_bytes([key; 32])));
        });
        let batch = testing::batch(&scope, &[spoilt]);
        let [first, again] =
            [0, 2].map(|regency| Proposal::new(Regency(regency), Decree(1), batch.clone()));

        node.receive(0, first.message());
        assert_eq!(node.take_notes(), (None, vec![Refusal::Unauthentic]));
        node.receive(0, first.vote().message());
        assert_eq!(node.take_notes().0, Some(Regency(0)));
        node.receive(2, again.message());
        assert_eq!(node.take_notes(), (Some(Regency(2)), vec![]));
    }

    /// Node 1 of six, which notes its votes, and a batch of signed bundles.
    fn acceptor_and_batch(bundles: u64) -> (TestNode<Vec<Decree>>, Batch) {
        let node = TestNode::one_of_six(1, Admission::Signed, |voted: &mut Vec<_>, effect| {
            if let Effect::Send(_, Message::Accepted { decree, .. }) = effect {
                voted.push(*decree);
            }
        });
        let scope = testing::six(Admission::Signed).scope();
        let client = testing::client();
        let signed = |seq| {
            let id = client.public().client_id();
            testing::bundle(&scope, id, [testing::request(seq)], |writer| {
                writer.finish_signed(&scope, client.signing());
            })
        };
        let bundles = Vec::from_iter((1..=bundles).map(signed));
        (node, testing::batch(&scope, &bundles))
    }

    fn with_bad_signature(batch: &Batch) -> Batch {
        let configuration = testing::six(Admission::Signed);
        let mut body = batch.body().to_vec();
        body[batch.body().len() - 20] ^= 1;
        let scope = configuration.scope();
        let limits = configuration.limits();
        Batch::parse(Body::from_vec(body), &scope, limits, |_, _| {
            Ok::<(), Malformed>(())
        })
        .unwrap()
    }

    #[test]
    fn a_body_of_another_value_costs_no_signature() {
        let (mut node, batch) = acceptor_and_batch(4);
        let (_, other) = acceptor_and_batch(5);
        let message = Message::Propose {
            regency: Regency(0),
            decree: Decree(1),
            value: other.value(),
            seal: None,
            body: batch.body().clone(),
        };
        node.receive(0, message);
        assert_eq!(node.take_notes(), (vec![], vec![Refusal::WrongBody]));
        assert_eq!(node.replica.member.verifier.checked().bundles, 0);
    }

    #[test]
    fn refused_proposals_have_a_budget_and_proposals_with_votes_have_none() {
        let (mut node, batch) = acceptor_and_batch(100);
        let propose = |node: &mut TestNode<_>, decree, batch: &Batch| {
            node.receive(
                0,
                Proposal::new(Regency(0), Decree(decree), batch.clone()).message(),
            );
            node.take_notes()
        };
        for decree in 1..=20 {
            assert_eq!(
                propose(&mut node, decree, &batch),
                (vec![Decree(decree)], vec![])
            );
        }
        let spoilt = |count| with_bad_signature(&acceptor_and_batch(count).1);
        let refusals = (100..120).flat_map(|count| propose(&mut node, 21, &spoilt(count)).1);
        let refusals = Vec::from_iter(refusals);
        assert_eq!(refusals[0], Refusal::Unauthentic);
        assert_eq!(refusals[6..], [Refusal::Share; 14]);
        node.now = Time(node.now.0 + 1_000_000_000);
        assert_eq!(propose(&mut node, 22, &batch).0.len(), 1);
    }
}
