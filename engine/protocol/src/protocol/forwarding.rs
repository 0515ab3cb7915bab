//! Brings the bundles of a client to a leader that it has no link to (protocol.md section 5.2).
//!
//! ```text
//! client ──signed bundle──► another proposer ──► the leader ──► its session table ──► its queue
//! ```

use std::collections::{BTreeMap, VecDeque};

use crate::machine::{Refusal, Replies};
use crate::message::batch::Bundle;
use crate::message::{Message, RequestNames};
use crate::protocol::SubProtocols;
use crate::protocol::member::Member;
use crate::protocol::regency_change::retries::{is_signed, look_up};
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
    bundle: Bundle,
}

impl Forwarding {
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
        let (member, now) = (turn.member, turn.now);
        if !member.proposers().contains(from) {
            return Err(Refusal::Role);
        }
        let leads = self.regency_change.takes_bundles();
        let proposer = self.ordering.proposer.as_ref().filter(|_| leads);
        let proposer = proposer.ok_or(Refusal::NotLeader)?;
        let own = &mut self.forwarding;
        own.asked
            .retain(|one| now.since(one.at) < member.interval() * 4);
        let asked = own.asked.iter().filter(|one| one.from == from);
        if asked.map(|one| weight(&one.bundle, member)).sum::<usize>() >= WEIGHT_MAX {
            return Err(Refusal::Share);
        }
        let bundle = member.parse_bundle(bytes)?;
        let client = bundle.view().client;
        member.verifier.admit(client)?;
        let first = bundle
            .view()
            .requests()
            .next()
            .map(|one| (one.session, one.seq));
        let (session, seq) = first
            .filter(|_| is_signed(&bundle, member))
            .ok_or(Refusal::Unauthentic)?;
        let executed = self.ordering.executed_or_progress(member);
        if proposer
            .proposed_in(client, [(session, seq)].into(), executed)
            .is_some()
        {
            return Ok(());
        }
        if !self.ordering.answers_questions() {
            return self.take_forwarded(from, bundle, turn);
        }
        own.numbers += 1;
        let (number, mut names) = (Seq(own.numbers), Vec::new());
        // A request without a session is always settled, so the answer begins with this number.
        RequestNames::write(SessionId::NONE, number, &mut names);
        RequestNames::write(session, seq, &mut names);
        look_up(client, names, turn);
        own.asked.push_back(Forwarded {
            number,
            from,
            at: now,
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
                && settled.next().is_none()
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
