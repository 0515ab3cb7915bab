//! The members of one group, under Kafka's classic protocol. These rules have no clock and no socket.
//!
//! ```text
//!           a member joins, leaves or dies
//!        ┌────────────────────────────────────────────────────────────┐
//!        ▼         all have joined,          the leader syncs,        │
//! Empty ─► Joining ───────────────► Syncing ─────────────────► Stable ┘
//!                  or time is up             and the fence holds
//! ```
//!
//! A request that waits leaves a *waiter*. The caller takes the answers to all waiters after each call.
//! A time counts from any fixed start.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;

/// Kafka's default bounds.
const SESSIONS: RangeInclusive<Duration> = Duration::from_secs(6)..=Duration::from_mins(30);
/// Kafka's `group.initial.rebalance.delay.ms`, which each new member begins again. kafka-python joins before it
/// knows the partitions. Without this delay it assigns none, and can hang for ever when it joins again.
const INITIAL_DELAY: Duration = Duration::from_secs(1);
const MEMBERS_MAX: usize = 1024;
/// What a member or a protocol takes beside its texts.
pub(in crate::kafka) const ENTRY_BYTES: usize = 256;

pub(in crate::kafka) struct Group<W> {
    pub state: State,
    generation: i32,
    pub protocol_type: String,
    pub protocol: String,
    leader: String,
    pub members: BTreeMap<String, Member<W>>,
    /// The ids that clients were told to join with, and until when they may.
    promised: BTreeMap<String, Duration>,
    pub answers: Vec<(W, Reply)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::kafka) enum State {
    Empty,
    /// It ends at `until`, or once all have joined. A group that was empty also waits until `earliest`.
    Joining {
        earliest: Option<Duration>,
        until: Duration,
    },
    Syncing {
        until: Duration,
        is_fencing: bool,
    },
    Stable,
}

pub(in crate::kafka) struct Member<W> {
    pub profile: Profile,
    pub assignment: Bytes,
    /// It dies at this time, unless it waits for an answer.
    alive_until: Duration,
    waiter: Option<W>,
}

/// What a member says about itself.
#[derive(Clone, Debug)]
pub(in crate::kafka) struct Profile {
    pub client_id: String,
    pub host: String,
    pub session: Duration,
    pub rebalance: Duration,
    /// The preferred one first, each with the member's metadata.
    pub protocols: Vec<(String, Bytes)>,
}

pub(in crate::kafka) struct Join {
    pub id: MemberId,
    pub protocol_type: String,
    pub profile: Profile,
}

pub(in crate::kafka) enum MemberId {
    Known(String),
    /// The coordinator has chosen it for a client without one.
    New(String),
    /// The same for a client that must join again with it. So a lost answer leaves no ghost behind.
    Promised(String),
}

pub(in crate::kafka) type Reply = Result<Success, ResponseError>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::kafka) enum Success {
    Joined(Joined),
    Assigned(Bytes),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::kafka) struct Joined {
    pub generation: i32,
    pub protocol: String,
    pub leader: String,
    /// With their metadata. Only the leader gets them.
    pub members: Vec<(String, Bytes)>,
}

impl Profile {
    pub fn bytes(&self) -> usize {
        let protocols = self.protocols.iter();
        let protocols = protocols.map(|(name, metadata)| ENTRY_BYTES + name.len() + metadata.len());
        ENTRY_BYTES + 2 * self.client_id.len() + protocols.sum::<usize>()
    }

    pub fn metadata(&self, protocol: &str) -> Option<&Bytes> {
        let (_, metadata) = self.protocols.iter().find(|(name, _)| name == protocol)?;
        Some(metadata)
    }
}

impl<W> Default for Group<W> {
    fn default() -> Group<W> {
        Group {
            state: State::Empty,
            generation: 0,
            protocol_type: String::new(),
            protocol: String::new(),
            leader: String::new(),
            members: BTreeMap::new(),
            promised: BTreeMap::new(),
            answers: Vec::new(),
        }
    }
}

impl<W> Group<W> {
    /// Whether the coordinator may forget it.
    pub fn is_unused(&self) -> bool {
        self.members.is_empty() && self.promised.is_empty()
    }

    pub fn bytes(&self) -> usize {
        let members = self.members.values();
        let members = members.map(|it| it.profile.bytes() + it.assignment.len());
        (4 + self.promised.len()) * ENTRY_BYTES + members.sum::<usize>()
    }

    pub fn join(&mut self, join: Join, waiter: W, now: Duration) {
        let (MemberId::Known(id) | MemberId::New(id) | MemberId::Promised(id)) = &join.id;
        if let Err(error) = self.check_join(id, &join) {
            return self.answers.push((waiter, Err(error)));
        }
        let id = id.clone();
        let profile = join.profile;
        if matches!(join.id, MemberId::Promised(_)) {
            self.promised.insert(id, now + profile.session);
            return (self.answers).push((waiter, Err(ResponseError::MemberIdRequired)));
        }
        self.promised.remove(&id);
        self.protocol_type = join.protocol_type;
        let known = self.members.get_mut(&id);
        let known = known.filter(|it| it.profile.protocols == profile.protocols);
        // The member has missed its answer. A leader joins again to change the assignments.
        if let Some(member) = known
            && (matches!(self.state, State::Syncing { .. })
                || self.state == State::Stable && id != self.leader)
        {
            member.alive_until = now + member.profile.session;
            return self.answers.push((waiter, Ok(self.joined(&id))));
        }
        let rebalance = profile.rebalance;
        self.begin_rebalance(now, rebalance);
        if let State::Joining {
            earliest: Some(earliest),
            ..
        } = &mut self.state
            && !self.members.contains_key(&id)
        {
            *earliest = now + INITIAL_DELAY;
        }
        let member = Member {
            assignment: Bytes::new(),
            alive_until: now + profile.session,
            waiter: Some(waiter),
            profile,
        };
        if let Some(earlier) = self.members.insert(id, member).and_then(|it| it.waiter) {
            (self.answers).push((earlier, Err(ResponseError::RebalanceInProgress)));
        }
        self.end_joining_if_due(now);
    }

    /// Returns true if the caller must fence the group, and then call [`on_fenced`](Self::on_fenced).
    pub fn sync(
        &mut self,
        (id, generation): (&str, i32),
        assignments: Vec<(String, Bytes)>,
        waiter: W,
        now: Duration,
    ) -> bool {
        let reply = match (self.heartbeat(id, generation, now), self.state) {
            (Err(error), _) => Err(error),
            (Ok(()), State::Syncing { until, is_fencing }) => {
                let member = self.members.get_mut(id).expect("it has just been checked");
                if let Some(earlier) = member.waiter.replace(waiter) {
                    (self.answers).push((earlier, Err(ResponseError::RebalanceInProgress)));
                }
                if id != self.leader || is_fencing {
                    return false;
                }
                for (id, assignment) in assignments {
                    self.members
                        .entry(id)
                        .and_modify(|it| it.assignment = assignment);
                }
                self.state = State::Syncing {
                    until,
                    is_fencing: true,
                };
                return true;
            }
            (Ok(()), _) => Ok(Success::Assigned(self.members[id].assignment.clone())),
        };
        self.answers.push((waiter, reply));
        false
    }

    /// The fence for the sync of this leader has ended.
    pub fn on_fenced(
        &mut self,
        (leader, generation): (&str, i32),
        fenced: Result<(), ResponseError>,
        now: Duration,
    ) {
        let is_awaited = matches!(
            self.state,
            State::Syncing {
                is_fencing: true,
                ..
            }
        );
        if !is_awaited || (leader, generation) != (&self.leader, self.generation) {
            return;
        }
        let assign =
            |member: &Member<W>| fenced.map(|()| Success::Assigned(member.assignment.clone()));
        self.answer_all(now, |_, _, member| assign(member));
        self.state = State::Stable;
        match fenced {
            Ok(()) => {}
            Err(error) if is_final(error) => self.remove(now, |_, _| true),
            Err(_) => self.begin_rebalance(now, Duration::ZERO),
        }
    }

    pub fn heartbeat(
        &mut self,
        id: &str,
        generation: i32,
        now: Duration,
    ) -> Result<(), ResponseError> {
        self.on_life(id, generation, now)?;
        match self.state {
            State::Joining { .. } => Err(ResponseError::RebalanceInProgress),
            _ => Ok(()),
        }
    }

    pub fn leave(&mut self, id: &str, now: Duration) -> Result<(), ResponseError> {
        if self.promised.remove(id).is_none() {
            self.members.get(id).ok_or(ResponseError::UnknownMemberId)?;
            self.remove(now, |other, _| other == id);
        }
        self.end_joining_if_due(now);
        Ok(())
    }

    /// A member may commit until it joins the next generation. Anybody may while the group has no members.
    pub fn check_commit(
        &mut self,
        id: &str,
        generation: i32,
        now: Duration,
    ) -> Result<(), ResponseError> {
        if generation < 0 && self.members.is_empty() {
            return Ok(());
        }
        self.on_life(id, generation, now)?;
        match self.state {
            State::Syncing { .. } => Err(ResponseError::RebalanceInProgress),
            _ => Ok(()),
        }
    }

    pub fn on_tick(&mut self, now: Duration) {
        self.promised.retain(|_, until| now < *until);
        let is_late =
            matches!(self.state, State::Syncing { until, is_fencing: false } if until <= now);
        self.remove(now, |_, it| {
            it.waiter.is_none() && (is_late || it.alive_until <= now)
        });
        self.end_joining_if_due(now);
    }

    fn check_join(&self, id: &str, join: &Join) -> Result<(), ResponseError> {
        let is_known = self.members.contains_key(id) || self.promised.contains_key(id);
        let others = || self.members.iter().filter(|(other, _)| *other != id);
        let is_common = |name: &str| others().all(|(_, it)| it.profile.metadata(name).is_some());
        if !SESSIONS.contains(&join.profile.session) {
            Err(ResponseError::InvalidSessionTimeout)
        } else if !is_known && matches!(join.id, MemberId::Known(_)) {
            Err(ResponseError::UnknownMemberId)
        } else if join.protocol_type.is_empty()
            || others().next().is_some() && join.protocol_type != self.protocol_type
            || !join
                .profile
                .protocols
                .iter()
                .any(|(name, _)| is_common(name))
        {
            Err(ResponseError::InconsistentGroupProtocol)
        } else if !is_known && self.members.len() + self.promised.len() >= MEMBERS_MAX {
            Err(ResponseError::GroupMaxSizeReached)
        } else {
            Ok(())
        }
    }

    fn on_life(&mut self, id: &str, generation: i32, now: Duration) -> Result<(), ResponseError> {
        let member = self
            .members
            .get_mut(id)
            .ok_or(ResponseError::UnknownMemberId)?;
        if generation != self.generation {
            return Err(ResponseError::IllegalGeneration);
        }
        member.alive_until = now + member.profile.session;
        Ok(())
    }

    fn remove(&mut self, now: Duration, goes: impl Fn(&str, &Member<W>) -> bool) {
        let gone = Vec::from_iter(self.members.extract_if(.., |id, it| goes(id, it)));
        if !gone.is_empty() {
            self.begin_rebalance(now, Duration::ZERO);
        }
        let waiters = gone.into_iter().filter_map(|(_, it)| it.waiter);
        (self.answers).extend(waiters.map(|it| (it, Err(ResponseError::UnknownMemberId))));
    }

    /// `least`: the rebalance timeout of a member that is about to join.
    fn begin_rebalance(&mut self, now: Duration, least: Duration) {
        if !matches!(self.state, State::Joining { .. }) {
            self.answer_all(now, |_, _, _| Err(ResponseError::RebalanceInProgress));
            let until = now + self.rebalance_timeout().max(least);
            let earliest = (self.state == State::Empty).then_some(now);
            self.state = State::Joining { earliest, until };
        }
    }

    fn end_joining_if_due(&mut self, now: Duration) {
        let State::Joining { earliest, until } = self.state else {
            return;
        };
        let have_all_joined = self.members.values().all(|it| it.waiter.is_some());
        let is_complete = have_all_joined && self.promised.is_empty() && earliest <= Some(now);
        if now < until && !is_complete {
            return;
        }
        self.members.retain(|_, it| it.waiter.is_some());
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        let Some(first) = self.members.keys().next() else {
            self.state = State::Empty;
            return;
        };
        if !self.members.contains_key(&self.leader) {
            self.leader = first.clone();
        }
        self.protocol = self.elect_protocol();
        self.state = State::Syncing {
            until: now + self.rebalance_timeout(),
            is_fencing: false,
        };
        self.answer_all(now, |group, id, _| Ok(group.joined(id)));
    }

    /// Each member votes for its first protocol that all have.
    fn elect_protocol(&self) -> String {
        let profiles = || self.members.values().map(|it| &it.profile);
        let offered = self.members[&self.leader].profile.protocols.iter();
        let is_common = |name: &&str| profiles().all(|it| it.metadata(name).is_some());
        let common = Vec::from_iter(offered.map(|(name, _)| name.as_str()).filter(is_common));
        let votes = Vec::from_iter(profiles().filter_map(|profile| {
            let mut names = profile.protocols.iter().map(|(name, _)| name.as_str());
            names.find(|name| common.contains(name))
        }));
        // The last of equal ones wins, so the leader's order decides a tie.
        let elected =
            (common.iter().rev()).max_by_key(|name| votes.iter().filter(|it| it == name).count());
        (*elected.expect("each join has checked for a common protocol")).to_owned()
    }

    fn joined(&self, id: &str) -> Success {
        let members = self.members.iter().filter(|_| id == self.leader);
        let metadata = |it: &Member<W>| it.profile.metadata(&self.protocol).cloned();
        let members = members.map(|(id, it)| (id.clone(), metadata(it).unwrap_or_default()));
        Success::Joined(Joined {
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            members: members.collect(),
        })
    }

    /// Their sessions begin again, because they could send no heartbeat while they waited.
    fn answer_all(&mut self, now: Duration, reply: impl Fn(&Self, &str, &Member<W>) -> Reply) {
        let waiting = self.members.iter().filter(|(_, it)| it.waiter.is_some());
        let replies = Vec::from_iter(waiting.map(|(id, member)| reply(self, id, member)));
        let waiters = self.members.values_mut().filter_map(|member| {
            let waiter = member.waiter.take()?;
            member.alive_until = now + member.profile.session;
            Some(waiter)
        });
        self.answers.extend(waiters.zip(replies));
    }

    fn rebalance_timeout(&self) -> Duration {
        let all = self.members.values().map(|it| it.profile.rebalance);
        all.max().unwrap_or_default()
    }
}

/// Whether the cluster will also refuse the next generation. Only a new member asks it before it joins.
pub(in crate::kafka) fn is_final(error: ResponseError) -> bool {
    matches!(
        error,
        ResponseError::InvalidGroupId | ResponseError::GroupAuthorizationFailed
    )
}
