//! The end of an epoch. The cluster goes on with other members, keys, f or fault model (protocol.md section 9).
//!
//! | event | rule |
//! |---|---|
//! | a change is ordered and all its new nodes are ready, since decree d | this epoch ends at the least multiple of K ≥ d + W, and all checkpoints from d on say so |
//! | a checkpoint is certified | nobody votes or proposes above the end that it names |
//! | no request waits | the leader fills the order up to the end; for other proposers that is work that waits |
//! | the end is certified | the node shows the certificate and the next epoch to all others |
//! | this node has executed the end and stored all records, and the learners that stay have learned it, or had T0 for it | its host begins the next epoch |
//!
//! *Why there is one order.* An acceptor whose window begins at d or later knows the end. One whose window begins
//! below d votes up to low + W < d + W ≤ end. So no correct acceptor votes above the end, and those of the next
//! epoch vote only above it.
//!
//! *Late learners.* The first snapshot of the next epoch needs f′+1 correct learners with the state. The certificate of the end shows
//! that f+1 correct learners have it, but some of them may leave. So until the state is *safe* in the next epoch, a learner that leaves
//! goes on serving this one, and a late learner goes on catching up. Learners with the state need not wait for that. The state is
//! safe once 2f+1 learners that stay have the end, or a correct learner of the next epoch holds a certified snapshot. Only then a late learner goes on without
//! a state, and installs that snapshot. The next epoch may decide nothing without its votes, so the others then make one at the end
//! of this epoch, too.
//!
//! With 2f+1 learners the certificate shows only one correct holder, and nobody can tell which. There, and before protocol version 5, all nodes wait until the late
//! ones have shown no sign of life for 16 T0, and 128 T0 at most. The admins' tool begins no change while such a learner is down.
//!
//! *No time-out* ends an epoch while the next one could not work: fewer than f′+1 of the learners that
//! stay have the end (into mode `crash`: none), and no node has begun it.
//!
//! *A node that leaves* may have the only certificate of the end. It goes on until nodes that stay
//! have shown the birth, too.

use std::sync::Arc;
use std::time::Duration;

use crate::configuration::Successor;
use crate::configuration::version::Rule;
use crate::machine::{EpochEnd, Question, Refusal};
use crate::message::{Birth, Message};
use crate::protocol::member::Member;
use crate::protocol::ordering::Ordering;
use crate::protocol::turn::Turn;
use crate::snapshot::opening::OpeningSnapshots;
use crate::types::{Decree, Epoch, NodeId, NodeSet, Time};

/// How long nodes wait if too few of those that stay have the state. In T0.
const PATIENCE: u32 = 16;
/// Nodes restart that wait at each sign of life of a late learner. A liar can fake these, so this limits the total.
const PATIENCE_MAX: u32 = 128;

/// The end is certified.
#[derive(Debug)]
struct Ended {
    since: Time,
    end: Decree,
    /// The learners that go on as learners.
    stay: NodeSet,
    /// Of this many, enough are correct to certify the state in the next epoch.
    holders: usize,
    /// Whether f+1 correct learners have executed the end, and serve late ones while the state is not safe.
    has_sources: bool,
    /// The learners that have signed the end.
    signers: NodeSet,
    /// With fewer, nobody can certify it.
    holders_min: usize,
    /// The members that go on, in any role.
    members: NodeSet,
    /// The f of the next epoch.
    next_f: usize,
    /// The sum of what the learners that stay have learned and this node has executed, and when it last grew.
    progress: (u64, Time),
    /// The last `Status` of a node that this one waits for. None if one holder of the state is enough.
    heard_at: Option<Time>,
}

impl Ended {
    fn new(now: Time, birth: &Birth, member: &Member) -> Ended {
        let next = Successor::parse(&birth.successor).ok();
        let roles = |node: &NodeId| {
            let next = next.as_ref()?;
            let found = next.find(&member.configuration.member(*node)?.public)?;
            Some(next.members[usize::from(found.0)].roles)
        };
        let learns = |node: &NodeId| roles(node).is_some_and(|roles| roles.learner);
        let liars = member.configuration.model().liars(member.configuration.f());
        let next_f = next.as_ref().map_or(0, |next| next.f);
        let holders_min = next.as_ref().map_or(0, |next| next.model.liars(next.f) + 1);
        let nodes = member.configuration.nodes().iter();
        let has_liars = liars > 0 && holders_min > 1;
        let stay: NodeSet = member.learners().iter().filter(learns).collect();
        let members: NodeSet = nodes.filter(|node| roles(node).is_some()).collect();
        // A learner that goes on in other roles cannot wait, because the next epoch may need its votes.
        let is_demoted = |node| members.contains(node) && !stay.contains(node);
        let has_sources = has_liars
            && member.quorums().pulls_suffice()
            && Rule::SafeState.holds_in(member.configuration.version())
            && !member.learners().iter().any(is_demoted);
        let signatures = birth.certificate.signatures.iter();
        Ended {
            since: now,
            end: birth.certificate.decree,
            stay,
            // If f grows, learners without a state sign what f+1 of those that stay have signed.
            holders: if has_sources {
                2 * liars.min(next_f) + 1
            } else {
                liars + next_f + 1
            },
            has_sources,
            signers: signatures.map(|it| it.learner).collect(),
            holders_min,
            members,
            next_f,
            progress: (0, now),
            heard_at: (has_liars && !has_sources).then_some(now),
        }
    }

    fn note_progress(&mut self, end: Decree, ordering: &Ordering, turn: &Turn<'_>) {
        let learned = |node| match ordering.acks.of(node) {
            _ if node == turn.member.me => ordering.learned(),
            acknowledged => acknowledged,
        };
        let sum = self
            .stay
            .iter()
            .map(|node| learned(node).min(end).0)
            .fold(ordering.execution.executed.0, u64::saturating_add);
        if sum > self.progress.0 {
            self.progress = (sum, turn.now);
        }
    }

    /// A late learner waits for those that can serve it, and all other nodes for the late ones that stay.
    fn note_heard(&mut self, end: Decree, ordering: &Ordering, turn: &Turn<'_>) {
        let Some(heard_at) = &mut self.heard_at else {
            return;
        };
        let (me, lacking) = (turn.member.me, ordering.acks.lacking(end));
        let needs_help = self.stay.contains(me)
            && (ordering.learned() < end || ordering.execution.diverged.is_some());
        for node in turn.member.learners().minus(NodeSet::one(me)).iter() {
            let Some((status, at)) = turn.peers.status(node) else {
                continue;
            };
            let is_late = self.stay.contains(node) && (lacking.contains(node) || status.diverged);
            if (needs_help || is_late) && (status.restarted || !status.journal_stuck) {
                *heard_at = at.max(*heard_at);
            }
        }
    }

    /// Whether the state is safe if these learners have it.
    fn is_safe(&self, holders: NodeSet) -> bool {
        self.stay.len() - self.stay.minus(holders).len() >= self.holders
    }

    /// How long a node waits until it goes on. `lacking`: the learners that have not learned the end.
    fn patience(&self, lacking: NodeSet, lacks_state: bool, t0: Duration) -> Duration {
        let late = lacking.minus(lacking.minus(self.stay)).len();
        if late == 0 && !lacks_state {
            Duration::ZERO
        } else if !self.has_sources && self.stay.len() - late < self.holders {
            let last_sign = self.heard_at.unwrap_or(self.since).max(self.progress.1);
            (last_sign.since(self.since) + t0 * PATIENCE).min(t0 * PATIENCE_MAX)
        } else if lacks_state {
            t0 * 2
        } else {
            t0
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Succession {
    /// How the epoch ended, as another node proved it. A node whose journal takes no records needs it.
    shown: Option<Box<Birth>>,
    ended: Option<Ended>,
    /// The nodes that have begun a later epoch. Once the state is safe there, the host names all nodes.
    ahead: NodeSet,
    /// The nodes that have shown the birth.
    informed: NodeSet,
    /// When this learner learned the end.
    learned_at: Option<Time>,
    /// Whether it has told the others that its journal has the end.
    has_told: bool,
    /// When this node waits no longer for others or for its own execution.
    due: Option<Time>,
    /// Whether the host was asked to begin the next epoch.
    over: bool,
}

impl Ordering {
    /// The decree that an idle order must reach: the end of this epoch, or its first checkpoint.
    pub fn goal(&self, member: &Member) -> Option<Decree> {
        let low = self.checkpoints.low;
        let first = OpeningSnapshots::of(&member.configuration).checkpoint;
        let end = self.execution.next.as_ref().map(|next| next.ending.end);
        let goal = first.filter(|first| low < *first).or(end);
        goal.filter(|goal| low < *goal)
    }
}

impl Succession {
    /// A node shows that the epoch has ended.
    pub fn on_birth(
        &mut self,
        from: NodeId,
        birth: Birth,
        ordering: &mut Ordering,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        if birth.epoch != turn.member.configuration.epoch() {
            // It was sent before this node began the present epoch.
            return Ok(());
        }
        if !birth.is_consistent() {
            return Err(Refusal::BadBirth);
        }
        ordering.checkpoints.certified.prove(&birth.certificate)?;
        let certificate = birth.certificate.clone();
        self.informed.insert(from);
        self.shown = Some(Box::new(birth));
        ordering.on_certificate(certificate, turn)
    }

    pub fn on_ahead(&mut self, node: NodeId) {
        self.ahead.insert(node);
    }

    /// How this epoch ended, if it is over.
    fn birth(&self, epoch: Epoch, ordering: &Ordering) -> Option<Box<Birth>> {
        let low = ordering.checkpoints.low_certificate.as_ref();
        let end = low.filter(|low| low.ending.is_at(low.decree));
        let next = ordering.execution.next.as_ref();
        let own = end.zip(next.filter(|next| end.is_some_and(|end| end.ending == next.ending)));
        let own = own.map(|(certificate, next)| Birth {
            epoch,
            certificate: certificate.clone(),
            successor: Arc::clone(&next.successor),
        });
        own.map(Box::new).or_else(|| self.shown.clone())
    }

    pub fn on_tick(&mut self, ordering: &Ordering, turn: &mut Turn<'_>) {
        if self.over || self.shown.is_none() && ordering.execution.next.is_none() {
            return;
        }
        let Some(birth) = self.birth(turn.member.configuration.epoch(), ordering) else {
            return;
        };
        let (now, end) = (turn.now, birth.certificate.decree);
        if self.ended.is_none() {
            turn.send(turn.member.others(), &Message::Birth(birth.clone()));
        }
        let first = || Ended::new(now, &birth, turn.member);
        let ended = self.ended.get_or_insert_with(first);
        ended.note_progress(end, ordering, turn);
        ended.note_heard(end, ordering, turn);
        let ended_at = ended.since;
        let (execution, learned) = (&ordering.execution, ordering.learned());
        let learns = ordering.learner.is_some();
        if learned >= end && self.learned_at.is_none() {
            self.learned_at = Some(now);
        }
        if execution.durable >= end && !std::mem::replace(&mut self.has_told, true) {
            // The others wait for it, and this node may soon be gone.
            let time = ordering.time();
            turn.send(turn.member.others(), &Message::Ack { learned, time });
        }
        let lacks_state = learns && execution.executed < end;
        // Its snapshots do not reach up to the end, so the journal has to.
        let stored = !learns || turn.outbox.is_settled() && execution.recorded >= end;
        let Some(patience) = self.patience(end, lacks_state, ordering, turn) else {
            self.due = None;
            return;
        };
        // It may have been late, and execute the last decrees now.
        let since = self.learned_at.filter(|_| lacks_state);
        let due = since.unwrap_or(ended_at).max(ended_at) + patience;
        if due <= now && (lacks_state || stored) {
            (self.over, self.due) = (true, None);
            turn.ask(Question::Succeed(Box::new(EpochEnd {
                birth: *birth,
                has_state: learns && !lacks_state && execution.diverged.is_none(),
            })));
        } else {
            self.due = Some(due).filter(|due| now < *due);
        }
    }

    /// Whether another learner that stays has not shown that it has the end, and would wait for it.
    pub fn has_late_learner(&self, ordering: &Ordering, member: &Member) -> bool {
        let Some(ended) = self.ended.as_ref().filter(|it| it.has_sources) else {
            return false;
        };
        let lacking = ordering.acks.lacking(ended.end);
        let late = lacking.minus(ended.signers).minus(self.ahead);
        late.iter()
            .any(|node| node != member.me && ended.stay.contains(node))
    }

    /// Whether the state is not safe yet, and this learner would take its own away or give it up.
    fn is_needed(
        &self,
        end: Decree,
        lacks_state: bool,
        ordering: &Ordering,
        member: &Member,
    ) -> bool {
        let Some(ended) = self.ended.as_ref().filter(|it| it.has_sources) else {
            return false;
        };
        if ordering.learner.is_none() || ordering.execution.diverged.is_some() {
            return false;
        }
        let executed = ended.signers.union(self.ahead);
        if ended.stay.contains(member.me) {
            // Slow learners must not count each other's acknowledgements, or all of them would give up.
            lacks_state && !ended.is_safe(executed)
        } else {
            let learned = member.learners().minus(ordering.acks.lacking(end));
            !ended.is_safe(executed.union(learned))
        }
    }

    /// How long this node waits until it goes on. None while the next epoch needs it to stay.
    fn patience(
        &self,
        end: Decree,
        lacks_state: bool,
        ordering: &Ordering,
        turn: &Turn<'_>,
    ) -> Option<Duration> {
        let (ended, member) = (self.ended.as_ref()?, turn.member);
        let liars = member.configuration.model().liars(member.configuration.f());
        if self.is_needed(end, lacks_state, ordering, member) {
            return None;
        }
        if self.ahead.len() > liars && (ordering.learned() < end || !lacks_state) {
            // One of them tells the truth, and what this node lacks, nobody serves any more.
            return Some(Duration::ZERO);
        }
        let mut lacking = ordering.acks.lacking(end);
        if lacks_state {
            lacking.insert(member.me);
        }
        let leaves = !ended.members.contains(member.me);
        let informed = ended.members.len() - ended.members.minus(self.informed).len();
        let unheard = leaves && informed <= liars.min(ended.next_f);
        let too_few = ended.stay.minus(lacking).len() < ended.holders_min;
        if (unheard || too_few) && self.ahead.is_empty() {
            None
        } else if leaves && informed <= ended.next_f {
            Some(member.t0() * PATIENCE)
        } else {
            // A learner without a state acknowledges the end, too.
            let is_stateless = |node: &NodeId| {
                turn.peers
                    .status(*node)
                    .is_some_and(|(status, _)| status.diverged)
            };
            let stateless: NodeSet = ended.stay.iter().filter(is_stateless).collect();
            let is_short = ended.stay.minus(lacking).minus(stateless).len() < ended.holders;
            let lacking = if is_short {
                lacking.union(stateless)
            } else {
                lacking
            };
            Some(ended.patience(lacking, lacks_state, member.t0()))
        }
    }

    pub fn deadline(&self) -> Option<Time> {
        self.due
    }
}
