//! What a node does of its own accord, and in which order: it judges, proposes, repeats and sends its status.

use crate::machine::{Record, Retransmission, To};
use crate::message::Message;
use crate::protocol::SubProtocols;
use crate::protocol::turn::Turn;
use crate::types::{Party, earlier};

impl SubProtocols {
    pub(super) fn on_tick(&mut self, turn: &mut Turn<'_>) {
        self.check_submitted(turn);
        let ordering = &mut self.ordering;
        let port = self.gate_port.get_mut();
        self.gate
            .on_tick(port, ordering, &mut self.regency_change, turn);
        while let Some((relayer, bundle)) = self.gate.take_released() {
            if let Err(why) = self.take_relayed(relayer, bundle, turn) {
                turn.refuse(relayer, why);
            }
        }
        let ordering = &mut self.ordering;
        let steps_back = turn.outbox.trouble_begins(turn.now, turn.member.interval());
        let leads = turn.member.leads(ordering.regency) && !turn.member.crash_only();
        turn.agenda.suspect |= steps_back && leads;
        // It may have granted a lease before it lost its disk.
        let bound = self.regency_change.lease.is_bound(turn.now);
        if self.restart.recovers(ordering, turn) && !bound {
            self.rejoin(turn);
        }
        self.end_inquiry(turn);
        let (ordering, change) = (&mut self.ordering, &mut self.regency_change);
        let leader = turn.member.configuration.leader(ordering.regency);
        change.watch_leader(
            ordering,
            &mut self.auth,
            self.round_trips.recent(leader),
            self.restart.lacks_filler(ordering, turn),
            self.gate.fill_time(turn.now),
            turn,
        );
        change.renew_lease(ordering.regency, turn);
        turn.agenda.adopt_plan |= change.endorsements.deadline().is_some();
        // What follows is for the regency that the node is in after a suspicion.
        self.work_off_agenda(turn);
        let (ordering, change) = (&mut self.ordering, &mut self.regency_change);
        change.review_waiting(ordering, turn);
        change.ask_learners(ordering, turn);
        change.retransmit_waiting(ordering.regency, turn);
        change.ask_for_retries(turn);
        change.retransmit_vote(ordering.regency, turn);
        change.retransmit_gather(ordering, turn);
        change.hand_over(ordering, turn);
        self.propose(turn);
        let ordering = &mut self.ordering;
        ordering.acknowledge(turn);
        for (proposal, receivers) in ordering.overdue_proposals(turn) {
            if !turn.repeat_proposal(receivers, &proposal).is_empty() {
                turn.retransmitted(Retransmission::Propose);
            }
        }
        ordering.retransmit_votes(turn);
        ordering.checkpoints.retransmit(turn);
        self.transfer.snapshots.retransmit(turn);
        self.transfer.pull_if_due(ordering, turn);
        self.transfer.snapshots.continue_transfer(ordering, turn);
        self.transfer.hold_log(ordering, turn);
        self.transfer.refetch(ordering, turn);
        self.transfer.fetch_bodies(ordering, turn);
        if self.status_at <= turn.now {
            self.send_status(turn);
            // A node that begins to lead must not begin with the shortest pause.
            self.restart.time_fills(&self.ordering, turn);
        }
        self.regency_change.observe_timeout(turn);
        self.succession.on_tick(&self.ordering, turn);
        let change = &self.regency_change;
        self.reads.end_turn(&self.ordering, change, turn);
    }

    /// As leader: proposes what waits, or fills an idle order for nodes that want to rejoin.
    pub(super) fn propose(&mut self, turn: &mut Turn<'_>) {
        self.ordering.free_shares(turn);
        self.ordering.execution.observe_pace(turn);
        if !self.regency_change.is_leading() || turn.is_in_trouble() {
            if let Some(proposer) = &mut self.ordering.proposer {
                proposer.rest();
            }
            self.wake_at = None;
            return;
        }
        self.regency_change.order_waiting(&mut self.ordering, turn);
        self.ordering.propose_next(turn);
        let change = &self.regency_change;
        let handing = change.fill_before_hand_over(self.ordering.regency, turn.member);
        let rejoining = self.restart.fill_up_to(&self.ordering, turn);
        // Calls and lookups would wait behind all NOOPs that are not executed yet.
        let rejoining = rejoining.filter(|_| !self.ordering.execution.pace.has_backlog(turn.now));
        let lagging = self.ordering.fill_for_laggards(turn);
        let goal = self.ordering.goal(turn.member);
        let dated = self.ordering.fill_for_time(turn);
        let open = self.regency_change.fill_for_open_votes();
        let asked = rejoining.max(lagging).max(open);
        let asked = self.gate.pace_fill(asked, &self.ordering, turn.now);
        let wanted = [asked, handing, goal, dated, self.gate.snapshot_goal];
        if let Some(up_to) = wanted.into_iter().flatten().max() {
            self.ordering.fill(up_to, turn);
        }
        self.wake_at = earlier(
            self.ordering.agreed_time.deadline(),
            self.gate.fill_deadline(),
        );
    }

    /// Sends the status to all others, and measures how far away they are: at each interval, and four
    /// times as often until all of them have sent theirs.
    fn send_status(&mut self, turn: &mut Turn<'_>) {
        let (ordering, now) = (&mut self.ordering, turn.now);
        if ordering.learner.is_some() {
            let progress = ordering.progress(turn.member);
            let executed = ordering.execution.executed;
            let receives = self.transfer.snapshots.transfer().is_some();
            let has_state = ordering.execution.diverged.is_none() && !receives;
            self.lag.sample(executed, progress, has_state, now);
        }
        let status = ordering.status(turn.member, now, turn.is_in_trouble());
        ordering.on_status(turn.member.me, &status, now, turn.member);
        self.regency_change.forget_early_retries(ordering, turn);
        // With 2f+1 learners, a leader that lacks a decree helps itself as well.
        let progress = ordering.progress(turn.member);
        turn.peers.on_status(turn.member.me, status, progress, now);
        self.transfer.snapshots.drop_old(ordering, turn);
        turn.send(turn.member.others(), &Message::Status(status));
        ordering.repeat_for_laggards(turn);
        self.regency_change.watch_open_votes(ordering, turn);
        turn.agenda.propose = true;
        let number = self.round_trips.ping(turn.now);
        turn.send(turn.member.others(), &Message::Ping { number });
        if turn.outbox.is_writable()
            && let Some(seen) = self.ordering.witness.take_changes()
        {
            turn.store(&Record::SeenVotes(seen));
        }
        let starting = !turn.peers.is_complete();
        let every = turn.member.interval() / if starting { 4 } else { 1 };
        self.status_at = turn.now + every;
    }

    /// Tells a client who leads and how far the order is, and a node also what this one asks.
    pub(super) fn tell_status(&self, party: Party, turn: &mut Turn<'_>) {
        let (now, stuck) = (turn.now, turn.is_in_trouble());
        let status = Message::Status(self.ordering.status(turn.member, now, stuck));
        match party {
            Party::Client(client) => turn.fx.send(To::Client(client), &status),
            Party::Node(node) => turn.send_to(node, &status),
        }
    }
}
