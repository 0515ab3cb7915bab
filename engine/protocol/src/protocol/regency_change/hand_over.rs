//! A leader hands its place over, because the operator asked for that (protocol.md section 4,
//! "Hand-over").
//!
//! | event | rule |
//! |---|---|
//! | the operator names another proposer, or the leader has restarted | the leader of r signs `HandOver(r, x)`, where the other one leads x, and repeats it until r ends |
//! | a proposer in r gets it | it passes it on to the other proposers, and votes for r + 1; in each regency below x it votes for the next one |
//! | the operator tells another proposer than the leader | it votes for the next regency, in each one below x, for a minute. f+1 such proposers need no consent of the leader |
//! | a regency in (r, x] begins | it gets no new time: time-outs and waiting requests go on, and k does not rise |
//!
//! The proposers vote for one regency after the other, although x is known. So a vote for a regency
//! still needs a proof of the one before, on which promise recovery relies (section 5.5).
//!
//! Liars must not pass the lead around. So a proposer does not follow
//!
//! - while work of any kind waits for the leader. Otherwise two liars could leave it undone for ever:
//!   when the second one has the lead, it would hand it back, over the heads of all correct proposers.
//! - during a *probation*, which begins when a leader that got the lead by a hand-over is replaced. It
//!   ends when one leader has kept the lead for as long as a request may wait. So the lead goes on in
//!   turn, also if the work takes a while to show under a new leader.
//! - if r itself began by a hand-over, unless r has decided W decrees since then. A leader that lacks
//!   them fills the order with NOOPs first.
//!
//! Each vote follows the `HandOver` on the same link, so those who amplify it know why the regency
//! begins.
//!
//! In mode `crash` there are no votes. The node that shall lead enters its regency at once.

use std::time::Duration;

use twostep_crypto::{Signature, Signed};

use crate::machine::Refusal;
use crate::message::{HandOver, Message, ProofOfLeadership};
use crate::protocol::member::Member;
use crate::protocol::ordering::Ordering;
use crate::protocol::regency_change::{RegencyChange, Suspicion};
use crate::protocol::turn::Turn;
use crate::timing::retransmission::Resend;
use crate::types::{Decree, NodeId, Party, Regency, Time};

/// An operator has this long to tell f+1 proposers. A forgotten demand must not depose later leaders.
const DEMAND_LASTS: Duration = Duration::from_mins(1);

#[derive(Debug, Default)]
pub(crate) struct HandOvers {
    /// As leader: the node that shall lead next.
    successor: Option<NodeId>,
    /// Otherwise: the regency that the operator demands, and until when.
    demanded: (Regency, Time),
    resend: Resend,
    /// The newest one that this node knows, and whether it votes for it.
    newest: Option<(Signed<HandOver>, bool)>,
    /// What n_l − f learners had acknowledged when the regency began. At its leader, the last decree
    /// that an earlier regency may have decided.
    began_at: Decree,
    /// Since when the present leader is on probation.
    probation: Option<Time>,
}

impl HandOvers {
    /// Whether this regency began by a hand-over.
    pub fn began(&self, regency: Regency) -> bool {
        let newest = self.newest.as_ref();
        newest.is_some_and(|(signed, _)| {
            let HandOver { from, to } = signed.content;
            from < regency && regency <= to
        })
    }

    /// A regency begins after `before`. Returns the hand-over that led to it.
    pub fn on_regency(
        &mut self,
        (before, regency): (Regency, Regency),
        common: Decree,
        now: Time,
    ) -> Option<Signed<HandOver>> {
        let newest = self.newest.as_ref();
        let replaced =
            newest.is_some_and(|(signed, _)| (before..regency).contains(&signed.content.to));
        if replaced || self.probation.is_some() {
            self.probation = Some(now);
        }
        (self.successor, self.resend, self.began_at) = (None, Resend::default(), common);
        let newest = self.newest.as_ref().filter(|_| self.began(regency));
        newest.map(|(signed, _)| signed.clone())
    }

    /// This node begins to lead, and no earlier regency has decided a decree above `top`. Other proposers
    /// may have seen more acknowledgements than it has. They count their W decrees from there.
    pub fn on_lead(&mut self, top: Decree) {
        self.began_at = self.began_at.max(top);
    }

    /// No work waits. Ends the probation of a leader that has kept the lead for `patience`.
    pub fn on_served(&mut self, now: Time, patience: Duration) {
        self.probation
            .take_if(|since| now.since(*since) >= patience);
    }

    /// Whether this node votes for the regency after `current` because of a hand-over.
    fn goes_on(&self, current: Regency) -> bool {
        let newest = self.newest.as_ref();
        newest.is_some_and(|(signed, follows)| *follows && current < signed.content.to)
    }

    pub fn deadline(&self) -> Option<Time> {
        self.resend.at()
    }
}

impl RegencyChange {
    /// The operator wants this proposer to lead.
    pub fn ask_hand_over(&mut self, successor: NodeId, ordering: &Ordering, turn: &Turn<'_>) {
        let member = turn.member;
        self.hand_overs.demanded = Default::default();
        let leader = member.configuration.leader(ordering.regency);
        if successor == leader || !member.proposers().contains(successor) {
            return;
        }
        if leader == member.me {
            self.hand_overs.successor = Some(successor);
        } else if !member.crash_only() || successor == member.me {
            let demanded = next_regency_of(successor, ordering.regency, member);
            self.hand_overs.demanded = (demanded, turn.now + DEMAND_LASTS);
        }
    }

    /// The decree up to which a leader must fill the order before it may hand its place over.
    pub fn fill_before_hand_over(&self, regency: Regency, member: &Member) -> Option<Decree> {
        let hand_overs = &self.hand_overs;
        let lacks = hand_overs.successor.is_some() && !self.has_served(regency, member);
        lacks.then(|| hand_overs.began_at.plus(member.window()))
    }

    /// Whether the leader of this regency has done enough since it got the lead.
    fn has_served(&self, regency: Regency, member: &Member) -> bool {
        let served = self.common().since(self.hand_overs.began_at) >= member.window();
        member.crash_only() || served || !self.hand_overs.began(regency)
    }

    fn may_hand_over(&self, regency: Regency, member: &Member) -> bool {
        let waits = self.suspicion.as_ref().is_some_and(Suspicion::is_owed_work);
        let trusted = !waits && self.hand_overs.probation.is_none();
        self.has_served(regency, member) && (member.crash_only() || trusted)
    }

    /// As leader: tells the others who shall lead, again and again until they follow.
    pub fn hand_over(&mut self, ordering: &mut Ordering, turn: &mut Turn<'_>) {
        let (regency, member) = (ordering.regency, turn.member);
        let (demanded, until) = self.hand_overs.demanded;
        if regency < demanded && turn.now < until && turn.outbox.is_writable() {
            if member.crash_only() {
                self.enter_own_regency(ordering, turn);
            } else {
                self.vote_for(Regency(regency.0 + 1), turn);
            }
            return;
        }
        let Some(successor) = self.hand_overs.successor else {
            return;
        };
        let resend = &mut self.hand_overs.resend;
        let due = resend.at().is_none() || resend.due(turn.now, member.t0());
        // A leader that gathers has not led yet. One that has stepped back hands over, too.
        let has_led = self.is_leading() || !self.takes_bundles() && self.suspicion.is_some();
        if !due || !has_led || !self.may_hand_over(regency, member) {
            return;
        }
        if self.hand_overs.resend.at().is_none() {
            self.hand_overs.resend = Resend::said(turn.now, member.t0());
        }
        let content = HandOver {
            from: regency,
            to: next_regency_of(successor, regency, member),
        };
        let signed = if member.crash_only() {
            Signed {
                signer: member.party(),
                content,
                signature: Signature([0; 64]),
            }
        } else {
            member.signed.count(|signed| signed.votes += 1);
            member.sign(content)
        };
        turn.send(member.proposers(), &Message::HandOver(signed.clone()));
        let taken = self.on_hand_over(member.me, signed, ordering, turn);
        assert!(taken.is_ok(), "the own hand-over is valid: {taken:?}");
    }

    pub fn on_hand_over(
        &mut self,
        sender: NodeId,
        signed: Signed<HandOver>,
        ordering: &mut Ordering,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let (member, current) = (turn.member, ordering.regency);
        let HandOver { from, to } = signed.content;
        if self.suspicion.is_none() {
            return Err(Refusal::Role);
        }
        if signed.signer != Party::Node(member.configuration.leader(from)) {
            return Err(Refusal::NotLeader);
        }
        // A leader cannot hand over to itself.
        if to <= from || to.0 - from.0 >= member.proposers().len() as u64 {
            return Err(Refusal::BadHandOver);
        }
        if member.crash_only() {
            if signed.signer != Party::Node(sender) {
                return Err(Refusal::Role);
            }
            if member.leads(to) && to > current && self.lease.may_enter(turn.now) {
                self.enter(to, ProofOfLeadership::default(), ordering, turn);
            }
            return Ok(());
        }
        let newest = self.hand_overs.newest.as_ref();
        let known = newest.is_some_and(|(newest, _)| newest.content.from >= from);
        // One for an earlier regency only tells how the present one began.
        let follows = from == current;
        let early = follows && !self.may_hand_over(current, member);
        if known || early || from > current || to < current {
            return Ok(());
        }
        let signed = self.verifier.hand_over(signed)?;
        self.hand_overs.newest = Some((signed.clone(), follows));
        if follows {
            turn.send(member.proposers(), &Message::HandOver(signed));
            self.follow_hand_over(current, turn);
        }
        Ok(())
    }

    /// Votes for the next regency, if it is on the way to the one that a leader named.
    pub(super) fn follow_hand_over(&mut self, current: Regency, turn: &mut Turn<'_>) {
        if self.hand_overs.goes_on(current) && turn.outbox.is_writable() {
            self.vote_for(Regency(current.0 + 1), turn);
        }
    }
}

fn next_regency_of(proposer: NodeId, current: Regency, member: &Member) -> Regency {
    let mut later = (current.0 + 1..).map(Regency);
    let next = later.find(|later| member.configuration.leader(*later) == proposer);
    next.expect("each proposer leads in its turn")
}
