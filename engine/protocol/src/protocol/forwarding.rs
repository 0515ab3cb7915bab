//! Brings the bundles of a client to a leader that it has no link to (protocol.md section 5.2).
//!
//! ```text
//! client ──signed bundle──► another proposer ──► the leader ──► its session table ──► its queue
//! ```
//!
//! A relayed retry that the leader has no room to track takes the same way.

use std::collections::{BTreeMap, VecDeque};

use crate::machine::{Refusal, Replies};
use crate::message::batch::Bundle;
use crate::message::{Message, NAMES_MAX, RequestNames};
use crate::protocol::SubProtocols;
use crate::protocol::member::Member;
use crate::protocol::regency_change::retries::is_signed;
use crate::protocol::regency_change::settling::look_up;
use crate::protocol::turn::Turn;
use crate::types::{ClientId, Decree, NodeId, Party, Seq, SessionId, Time};

/// The most bundles of one sender that are under way. A largest body counts as [`BODY_WEIGHT`] of them.
const WEIGHT_MAX: usize = 256;
const BODY_WEIGHT: usize = 64;

/// Only listed clients get an entry.
#[derive(Debug, Default)]
pub(super) struct Forwarding {
    /// The weight that this node has forwarded since the order was at this decree, at this time.
    sent: BTreeMap<ClientId, usize>,
    sent_since: (Decree, Time),
    /// As leader: the bundles that wait for the session table, ascending by number.
    asked: VecDeque<Forwarded>,
    numbers: u64,
    muted_until: BTreeMap<(NodeId, ClientId), Time>,
}

#[derive(Debug)]
struct Forwarded {
    number: Seq,
    from: NodeId,
    at: Time,
    /// How many of its requests are looked up.
    requests: usize,
    bundle: Bundle,
}

impl Forwarding {
    /// Whether another bundle of this sender may wait for the session table.
    fn check_room(&mut self, from: NodeId, turn: &Turn<'_>) -> Result<(), Refusal> {
        let member = turn.member;
        self.asked
            .retain(|one| turn.now.since(one.at) < member.interval() * 4);
        let asked = self.asked.iter().filter(|one| one.from == from);
        if asked.map(|one| weight(&one.bundle, member)).sum::<usize>() >= WEIGHT_MAX {
            return Err(Refusal::Share);
        }
        Ok(())
    }

    /// The bundles of these clients have arrived, so they may send more.
    pub fn on_executed(&mut self, replies: &Replies) {
        if !self.sent.is_empty() {
            for (client, _) in replies.groups() {
                self.sent.remove(&client);
            }
        }
    }
}

impl SubProtocols {
    /// A client has sent a new bundle to this node, which does not lead. The leader checks it.
    pub(super) fn forward(&mut self, bundle: &Bundle, turn: &mut Turn<'_>) -> Result<(), Refusal> {
        let (member, own) = (turn.member, &mut self.forwarding);
        let leader = member.configuration.leader(self.ordering.regency);
        if !member.roles.proposer || leader == member.me || !is_signed(bundle, member) {
            return Err(Refusal::NotLeader);
        }
        let (progress, (decree, since)) = (self.ordering.progress(member), own.sent_since);
        let has_moved = progress > decree && !self.ordering.answers_questions();
        if has_moved || turn.now.since(since) >= member.interval() {
            own.sent.clear();
            own.sent_since = (progress, turn.now);
        }
        let sent = own.sent.entry(bundle.view().client).or_default();
        if *sent >= WEIGHT_MAX {
            return Err(Refusal::Full);
        }
        *sent += weight(bundle, member);
        let (retry, bundle) = (false, bundle.bytes());
        turn.send_to(leader, &Message::Submit { retry, bundle });
        Ok(())
    }

    /// Another proposer forwards a bundle. It may replay an old one, so the leader looks that up first.
    pub(super) fn on_forwarded(
        &mut self,
        from: NodeId,
        bytes: &[u8],
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let member = turn.member;
        if !member.proposers().contains(from) {
            return Err(Refusal::Role);
        }
        if !self.regency_change.takes_bundles() {
            return Err(Refusal::NotLeader);
        }
        self.forwarding.check_room(from, turn)?;
        let bundle = member.parse_bundle(bytes)?;
        member.verifier.admit(bundle.view().client)?;
        let first = bundle.view().requests().next();
        let first = first.filter(|_| is_signed(&bundle, member));
        let names = first.map(|one| vec![(one.session, one.seq)]);
        self.look_up_forwarded(from, bundle, &names.ok_or(Refusal::Unauthentic)?, turn)
    }

    /// Another proposer sends a retry that this one lacked.
    pub(super) fn on_relayed(
        &mut self,
        from: NodeId,
        bytes: &[u8],
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let (member, change) = (turn.member, &self.regency_change);
        let passes = |bundle: &Bundle| self.gate.passes(bundle, member);
        match change.verify_relayed(from, bytes, passes, &mut self.ordering, turn)? {
            Some(bundle) if self.gate.holds(bundle.view().client) => {
                self.gate.hold(Some(from), bundle, turn)
            }
            Some(bundle) => self.take_relayed(from, bundle, turn),
            None => Ok(()),
        }
    }

    /// A leader treats what it does not track of a verified retry as a forwarded bundle.
    pub(super) fn take_relayed(
        &mut self,
        from: NodeId,
        bundle: Bundle,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let change = &mut self.regency_change;
        let Some(untracked) = change.on_relayed_retry(from, bundle, &mut self.ordering, turn)
        else {
            return Ok(());
        };
        self.forwarding.check_room(from, turn)?;
        let view = untracked.bundle.view();
        let named = view.requests().filter(|one| one.session != SessionId::NONE);
        let mut names = Vec::from_iter(named.map(|one| (one.session, one.seq)));
        // The other proposer tracks the first requests, and an earlier leader may have dropped the last ones.
        if names.len() >= NAMES_MAX {
            names.drain(NAMES_MAX / 2 - 1..names.len() - NAMES_MAX / 2);
        }
        self.look_up_forwarded(from, untracked.bundle, &names, turn)
    }

    /// Takes the bundle unless all of these requests are proposed or settled.
    fn look_up_forwarded(
        &mut self,
        from: NodeId,
        bundle: Bundle,
        requests: &[(SessionId, Seq)],
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let proposer = self.ordering.proposer.as_ref().ok_or(Refusal::NotLeader)?;
        let client = bundle.view().client;
        let executed = self.ordering.executed_or_progress(turn.member);
        let proposed = proposer.proposed_in(client, requests.iter().copied().collect(), executed);
        if proposed.is_some() {
            return Ok(());
        }
        if !self.ordering.answers_questions() {
            return self.take_forwarded(from, bundle, turn);
        }
        let own = &mut self.forwarding;
        own.numbers += 1;
        let (number, mut names) = (Seq(own.numbers), Vec::new());
        // A request without a session is always settled, so the answer begins with this number.
        RequestNames::write(SessionId::NONE, number, &mut names);
        for (session, seq) in requests {
            RequestNames::write(*session, *seq, &mut names);
        }
        look_up(client, names, turn);
        own.asked.push_back(Forwarded {
            number,
            from,
            at: turn.now,
            requests: requests.len(),
            bundle,
        });
        Ok(())
    }

    /// The session table says what is settled. Returns whether that concerns a forwarded bundle.
    pub(super) fn on_forwarded_looked_up(
        &mut self,
        settled: RequestNames<'_>,
        turn: &mut Turn<'_>,
    ) -> bool {
        let mut settled = settled.iter();
        let Some((SessionId::NONE, number)) = settled.next() else {
            return false;
        };
        // A busy table may have left earlier questions out.
        while let Some(one) = self
            .forwarding
            .asked
            .pop_front_if(|one| one.number <= number)
        {
            if one.number == number
                && settled.by_ref().count() < one.requests
                && let Err(why) = self.take_forwarded(one.from, one.bundle, turn)
            {
                self.refuse(Party::Node(one.from), why, turn);
            }
        }
        true
    }

    fn take_forwarded(
        &mut self,
        from: NodeId,
        bundle: Bundle,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let (client, digest) = (bundle.view().client, bundle.digest());
        let leads = self.regency_change.takes_bundles();
        let proposer = self.ordering.proposer.as_ref().filter(|_| leads);
        if proposer.ok_or(Refusal::NotLeader)?.has_taken(&digest) {
            return Ok(());
        }
        if self.forwarding.muted_until.get(&(from, client)) > Some(&turn.now) {
            return Err(Refusal::Share);
        }
        let taken = (turn.member.verifier.check_for_all(&bundle.view(), &digest))
            .and_then(|()| self.on_submit(client, false, bundle, Some(Ok(())), turn));
        if taken.is_err() {
            let until = turn.now + turn.member.interval() / 4;
            self.forwarding.muted_until.insert((from, client), until);
        } else if let Some(proposer) = &mut self.ordering.proposer {
            proposer.note_taken(digest);
        }
        taken
    }
}

fn weight(bundle: &Bundle, member: &Member) -> usize {
    let most = member.configuration.limits().body_bytes_max as usize;
    (bundle.len() * BODY_WEIGHT).div_ceil(most)
}
