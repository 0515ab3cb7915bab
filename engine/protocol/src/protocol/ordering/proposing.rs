//! From waiting bundles to proposals: what a leader does in the steady state.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::__private::Rule;
use crate::machine::{Event, Record, Retransmission};
use crate::message::batch::Batch;
use crate::protocol::in_flight::{LARGE_BYTES, Payload};
use crate::protocol::member::Member;
use crate::protocol::ordering::Ordering;
use crate::protocol::ordering::proposer::{HEADER_BYTES, Proposer, message_bytes};
use crate::protocol::turn::Turn;
use crate::protocol::vote::Proposal;
use crate::types::{Decree, NodeId, NodeSet, Regency};

impl Ordering {
    /// What learners acknowledged makes room: in the shares of clients, and on the links.
    pub fn free_shares(&mut self, turn: &Turn<'_>) {
        let progress = self.landed(turn.member);
        if let Some(proposer) = &mut self.proposer {
            proposer.on_progress(progress, turn.now);
        }
    }

    pub fn propose_next(&mut self, turn: &mut Turn<'_>) {
        let (member, now) = (turn.member, turn.now);
        let Some(time) = self.agreed_time.choose_for_requests(now) else {
            self.proposer.iter_mut().for_each(Proposer::rest);
            return;
        };
        let progress = self.landed(member);
        while let Some(proposer) = &mut self.proposer {
            let pace = &self.execution.pace;
            let waits = pace.holds(proposer.proposed(), member.t0(), now)
                || pace.is_outrun(proposer.proposed(), member.window(), now);
            if waits && !proposer.spacing.is_due() {
                return proposer.rest();
            }
            proposer.alone_for = pace.between_decrees(member.t0(), now);
            let Some((decree, batch, since)) = proposer.next(now, time, progress, member) else {
                return;
            };
            self.propose(decree, batch, now.since(since), turn);
        }
    }

    /// Proposes NOOPs up to `up_to`, while no bundle is ready.
    pub fn fill(&mut self, up_to: Decree, turn: &mut Turn<'_>) {
        let progress = self.landed(turn.member);
        let time = self.agreed_time.choose(turn.now);
        while let Some(proposer) = self.proposer.as_mut().filter(|one| !one.has_work())
            && proposer.proposed() < up_to
            && let Some(decree) = proposer.fill(progress, turn.member.tuning.in_flight_max)
        {
            let noop = Batch::noop_at(time, &turn.member.scope);
            proposer.recover(decree, noop.clone());
            self.propose(decree, noop, Duration::ZERO, turn);
        }
    }

    /// As leader: the next decree, if the order needs one so that time passes.
    pub fn fill_for_time(&mut self, turn: &Turn<'_>) -> Option<Decree> {
        let proposed = self.proposer.as_ref()?.proposed();
        let wanted = self.agreed_time.wants_decree(turn.now);
        wanted.then(|| proposed.next())
    }

    /// Sends a proposal without waiting for this node's own vote (protocol.md section 5.5). `waited`:
    /// how long its oldest bundle was queued.
    pub fn propose(&mut self, decree: Decree, batch: Batch, waited: Duration, turn: &mut Turn<'_>) {
        let regency = self.regency;
        self.agreed_time.on_proposed(batch.time(), turn.now);
        self.record_proposing(turn);
        turn.observe(Event::Proposed {
            decree,
            value: batch.value(),
            bundles: batch.len(),
            waited,
        });
        let proposal = turn.member.propose(regency, decree, batch);
        turn.outbox.push_proposal(proposal.clone(), turn.now);
        self.on_own_proposal(proposal, turn);
    }

    /// Records that this node leads. After a restart it then knows that it may have proposed.
    pub fn record_lead(&mut self, turn: &mut Turn<'_>) {
        self.store_lead(self.regency, turn);
    }

    /// The same before a proposal. Release 0.1.0 continues in the newest regency that its journal says
    /// it led, and would propose second values there. A record for a later one makes it step back.
    fn record_proposing(&mut self, turn: &mut Turn<'_>) {
        self.record_lead(turn);
        if !Rule::RestartEndsLead.holds_in(turn.member.configuration.version()) {
            let turns = turn.member.proposers().len() as u64;
            self.store_lead(Regency(self.regency.0 + turns), turn);
        }
    }

    fn store_lead(&mut self, regency: Regency, turn: &mut Turn<'_>) {
        if self.led < Some(regency) {
            self.led = Some(regency);
            turn.store(&Record::Lead(regency));
            turn.outbox.hold_proposals();
        }
    }

    /// A proposal was sent. The roles of this node take it, too.
    pub fn on_proposal_sent(&mut self, proposal: Proposal, turn: &mut Turn<'_>) {
        // The node does not retransmit proposals of a regency that is over.
        let current = proposal.regency == self.regency;
        if let Some(proposer) = self.proposer.as_mut().filter(|_| current) {
            proposer.mark_sent(proposal.decree, turn.now);
        }
        // Already done, unless this node lacked the plan of its regency.
        self.on_own_proposal(proposal, turn);
    }

    /// The roles of this node take its own proposal. Its bundles were verified when they came.
    fn on_own_proposal(&mut self, proposal: Proposal, turn: &mut Turn<'_>) {
        let current = proposal.regency == self.regency;
        let learner = self.learner.as_ref().filter(|_| current);
        if learner.is_some_and(|learner| learner.wants(proposal.vote())) {
            self.keep_body(proposal.decree, proposal.batch.clone(), turn);
        }
        self.vote_if_allowed(proposal, turn);
    }

    /// The proposals to send again, each to the acceptors whose votes this node has not seen, and to
    /// the learners that lack it.
    pub fn overdue_proposals(&mut self, turn: &Turn<'_>) -> Vec<(Proposal, NodeSet)> {
        let acknowledged = self.acks.reached_by(turn.member.quorums().ack);
        let learned = self.learned_ahead_of_acks(turn.member);
        let pullable = self.progress(turn.member);
        let mut overdue = Vec::new();
        let Some(proposer) = &mut self.proposer else {
            return overdue;
        };
        proposer.on_learned(learned, turn.member.t0_min(), turn.now);
        proposer.on_acknowledged(acknowledged, turn.now);
        if proposer.deadline().is_none_or(|at| at > turn.now) {
            return overdue;
        }
        let open = proposer.proposals().map(|(decree, _)| decree);
        let bound = Vec::from_iter(open.take_while(|decree| *decree <= proposer.began_above()));
        let holders: BTreeMap<Decree, NodeSet> = bound
            .into_iter()
            .map(|decree| (decree, self.holders(decree, turn.member)))
            .collect();
        let proposer = self.proposer.as_mut().expect("it has proposals");
        let (acks, acceptors, regency) = (&self.acks, turn.member.acceptors(), self.regency);
        let held = acks.held_by(turn.member.quorums().ack);
        let done = held.max(self.checkpoints.low);
        let (learner, member) = (self.learner.as_ref(), turn.member);
        proposer.retransmit(turn.now, done, |decree, batch| {
            // After this node has learned the decree, it knows no votes. Others may lack some: those
            // of liars, and those of an earlier regency.
            let voters = learner.map_or(NodeSet::EMPTY, |one| one.voters(decree, regency));
            let lacking = acks.lacking(decree);
            let mut receivers = acceptors.minus(voters).union(lacking);
            let proposal = turn.member.propose(regency, decree, batch.clone());
            let mut awaiting = NodeSet::EMPTY;
            if batch.body().len() >= LARGE_BYTES {
                // A learner that catches up fetches what it lacks, and copies would take its link.
                let is_stuck = |node| turn.peers.behind_for(node, turn.now) >= member.interval();
                let can_pull = member.quorums().pulls_suffice() && decree <= pullable;
                // One that lacks nothing else may not even know of the decree, if liars have acknowledged it.
                let catches_up = acks.lacking(Decree(decree.0 - 1)) == lacking;
                if can_pull && catches_up && !lacking.iter().any(is_stuck) {
                    return 0;
                }
                // A voter holds the body, and repeats its vote by itself.
                receivers = receivers.minus(voters);
                // A holder asks for a bound proposal that it lacks.
                receivers = receivers.minus(holders.get(&decree).copied().unwrap_or_default());
                let payload = Payload::proposal(proposal.vote());
                awaiting = turn.peers.in_flight.awaiting(receivers, payload);
            }
            overdue.push((proposal, receivers));
            receivers.minus(awaiting).len()
        });
        overdue
    }

    /// Mode `lean`: the other acceptors that say they hold the body of a bound decree. One that lacks
    /// it asks for it. In other modes an acceptor votes only for a proposal with its body.
    pub(crate) fn holders(&self, decree: Decree, member: &Member) -> NodeSet {
        let proposer = self.proposer.as_ref().filter(|_| member.is_lean());
        let reporters = proposer.map_or(NodeSet::EMPTY, |it| it.reporters(decree));
        if reporters.is_empty() {
            return reporters;
        }
        let holders = reporters.union(member.learners().minus(self.acks.lacking(decree)));
        let others = member.acceptors().minus(NodeSet::one(member.me));
        others.minus(others.minus(holders))
    }

    /// Mode `lean`: an acceptor lacks a proposal that the plan binds. It cannot vote in this
    /// regency without it, even if all learners have acknowledged the decree.
    pub fn on_ask_proposal(
        &self,
        from: NodeId,
        decree: Decree,
        holds_body: bool,
        turn: &mut Turn<'_>,
    ) {
        let Some(proposer) = &self.proposer else {
            return;
        };
        // The question may be for a regency that is over, or for a decree that is certified by now.
        let Some(batch) = proposer.sent(decree) else {
            return;
        };
        let acceptors = turn.member.acceptors();
        let silent = if acceptors.contains(from) || batch.body().len() >= LARGE_BYTES {
            NodeSet::EMPTY
        } else {
            // The asker cannot vote, and the acceptors that lack the proposal may be no proposers.
            let learner = self.learner.as_ref();
            acceptors.minus(learner.map_or(NodeSet::EMPTY, |one| one.voters(decree, self.regency)))
        };
        let for_asker = if holds_body {
            HEADER_BYTES
        } else {
            message_bytes(batch)
        };
        let bytes = for_asker + message_bytes(batch) * silent.len() as u64;
        // All other acceptors may ask. What is too much for the links follows with the next question.
        let others = acceptors.len().max(2) as u64 - 1;
        if !turn
            .peers
            .may_repeat(from, bytes, proposer.room_to_repeat() / others, turn.now)
        {
            return;
        }
        let proposal = turn.member.propose(self.regency, decree, batch.clone());
        if holds_body {
            turn.send_to(from, &proposal.without_body());
        } else if turn
            .repeat_proposal(NodeSet::one(from), &proposal)
            .is_empty()
        {
            return;
        }
        turn.retransmitted(Retransmission::Propose);
        if !silent.is_empty() {
            turn.repeat_proposal(silent, &proposal);
        }
    }

    /// The journal works again: votes for this leader's own proposals.
    pub fn vote_for_proposals(&mut self, turn: &mut Turn<'_>) {
        for proposal in self.proposals(turn.member) {
            self.on_own_proposal(proposal, turn);
        }
    }

    /// What this node proposed for open decrees in the current regency, ascending.
    pub fn proposals(&self, member: &Member) -> Vec<Proposal> {
        let open = self.proposer.iter().flat_map(Proposer::proposals);
        open.map(|(decree, batch)| member.propose(self.regency, decree, batch.clone()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use crate::clients::{Admins, ClientDirectory, ClientEntry};
    use crate::configuration::{Admission, Configuration, Limits, Member, PROTOCOL_VERSION, Roles};
    use crate::machine::{Input, To};
    use crate::message::Message;
    use crate::protocol::Replica;
    use crate::protocol::testing::{
        Effect, TestNode, bundle, client, identity, request, setup, six, tag_keys, tag_keys_for,
    };
    use crate::quorum::FaultModel;
    use crate::types::{Decree, NodeId, Party, Regency, Timestamp};

    #[test]
    fn losses_do_not_make_a_leader_wait_longer_than_its_followers() {
        let cluster = Arc::new(six(Admission::Mac).with_version(PROTOCOL_VERSION));
        let replica = Replica::new(setup(&cluster, 0)).unwrap();
        let mut node = TestNode::new(replica, |sent: &mut Vec<()>, effect| {
            if let Effect::Send(_, Message::Propose { .. }) = effect {
                sent.push(());
            }
        });
        let (scope, id) = (cluster.scope(), client().public().client_id());
        let bundle = bundle(&scope, id, [request(1)], |writer| {
            writer.finish_mac(&scope, &tag_keys(&scope));
        });
        let message = Message::Submit {
            retry: false,
            bundle: bundle.bytes(),
        };
        let from = Party::Client(id);
        node.step(Input::Message { from, message });
        let (t0, mut sent_at) = (node.replica.member.t0(), node.now);
        for _ in 0..400 {
            node.step(Input::Tick);
            if !node.take_notes().0.is_empty() {
                sent_at = node.now;
            }
            assert!(node.now.since(sent_at) <= t0);
            node.now = node.now + t0 / 20;
        }
    }

    #[test]
    fn the_question_of_a_mere_proposer_brings_silent_acceptors_a_repeat() {
        let mut members = six(Admission::Mac).members().to_vec();
        members[3].roles.proposer = false;
        members.push(Member {
            roles: Roles {
                proposer: true,
                acceptor: false,
                learner: false,
            },
            public: identity(6).public(),
        });
        let limits = Limits::default();
        let cluster =
            Configuration::new(FaultModel::Fab, 1, members, limits, Admission::Mac, [0; 16]);
        let clients = ClientDirectory::new([ClientEntry::new(client().public())]);
        let cluster = cluster.and_then(|it| it.with_clients(clients, Admins::default()));
        let cluster = Arc::new(cluster.unwrap().with_version(PROTOCOL_VERSION));
        let replica = Replica::new(setup(&cluster, 0)).unwrap();
        let mut node = TestNode::new(replica, |sent: &mut Vec<_>, effect| {
            if let Effect::Send(To::Nodes(to), Message::Propose { value, .. }) = effect {
                sent.push((*value, to));
            }
        });
        let (scope, id) = (cluster.scope(), client().public().client_id());
        let bundle = bundle(&scope, id, [request(1)], |writer| {
            writer.finish_mac(&scope, &tag_keys_for(7, &scope));
        });
        let message = Message::Submit {
            retry: false,
            bundle: bundle.bytes(),
        };
        let from = Party::Client(id);
        node.step(Input::Message { from, message });
        node.step(Input::Tick);
        let (value, _) = node.take_notes().0[0];
        let (regency, decree) = (Regency(0), Decree(1));
        for voter in [1, 2] {
            node.receive(
                voter,
                Message::Accepted {
                    regency,
                    decree,
                    value,
                },
            );
        }
        let mut receivers_after = |asker| {
            let holds_body = false;
            node.receive(asker, Message::AskProposal { decree, holds_body });
            let sent = node.take_notes().0;
            Vec::from_iter(sent.iter().flat_map(|(_, to)| to.iter().map(|it| it.0)))
        };
        assert_eq!(receivers_after(5), [5]);
        assert_eq!(receivers_after(6), [6, 3, 4, 5]);
    }

    /// Node 4 did not get the first proposal. Node 3 lies: it votes to the leader only, and
    /// acknowledges everything. So no other learner has enough votes until node 4 gets a repeat.
    #[test]
    fn a_leader_repeats_what_only_it_has_learned() {
        for (busy, is_near) in [(false, false), (true, false), (false, true), (true, true)] {
            let cluster = Arc::new(six(Admission::Mac).with_version(PROTOCOL_VERSION));
            let mut node = TestNode::new(
                Replica::new(setup(&cluster, 0)).unwrap(),
                |sent: &mut Vec<_>, effect| {
                    if let Effect::Send(To::Nodes(to), Message::Propose { decree, value, .. }) =
                        effect
                    {
                        sent.push((*decree, *value, to));
                    }
                },
            );
            let (scope, id) = (cluster.scope(), client().public().client_id());
            let keys = tag_keys(&scope);
            let (start, t0) = (node.now, node.replica.member.t0());
            node.replica.protocols.ordering.is_near = is_near;
            let mut repeated = false;
            for seq in 1.. {
                if busy || seq == 1 {
                    let bundle = bundle(&scope, id, [request(seq)], |writer| {
                        writer.finish_mac(&scope, &keys);
                    });
                    let message = Message::Submit {
                        retry: false,
                        bundle: bundle.bytes(),
                    };
                    let from = Party::Client(id);
                    node.step(Input::Message { from, message });
                }
                node.step(Input::Tick);
                for (decree, value, to) in node.take_notes().0 {
                    repeated |= seq > 1 && decree == Decree(1) && to.contains(NodeId(4));
                    let regency = Regency(0);
                    for from in [1, 2, 3, 5] {
                        node.receive(
                            from,
                            Message::Accepted {
                                regency,
                                decree,
                                value,
                            },
                        );
                    }
                    node.receive(
                        3,
                        Message::Ack {
                            learned: decree,
                            time: Timestamp::NONE,
                        },
                    );
                }
                node.now = node.now + Duration::from_millis(1);
                if repeated || node.now > start + t0 {
                    break;
                }
            }
            assert!(repeated, "busy: {busy}, near: {is_near}");
        }
    }
}
