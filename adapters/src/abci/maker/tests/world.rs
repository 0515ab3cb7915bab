//! Four learners follow the maker's rules in simulated time. One of them may be faulty.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use twostep_engine::NodeId;

use crate::abci::block::{Header, Outcome};
use crate::abci::direct::Tip;
use crate::abci::maker::census::Census;
use crate::abci::maker::schedule::{Schedule, Step, View};
use crate::abci::proposal::{Making, Signers};
use crate::abci::responder::NODE_QUESTIONS_MAX;
use crate::abci::turns::Turns;

pub const TICK: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Dead,
    /// It says that it is up, always wants the turn, and makes no block.
    Idle,
    /// Its PrepareProposal takes 20 s longer.
    Slow,
    /// It proposes again and again, and has nothing ordered.
    Teasing,
    /// It tells a wish only to the nodes with these bits, and makes an empty block in its turn.
    Whispering(u8),
    /// It makes empty blocks in and out of turn, each after the pause, and always names the same next maker.
    Censoring {
        pause: Duration,
        next: usize,
    },
}

#[derive(Clone, Copy, Debug)]
pub struct Speeds {
    pub prepare: Duration,
    pub process: Duration,
    pub order: Duration,
}

struct Attempt {
    header: Header,
    txs: Vec<usize>,
    begun: Instant,
    answers: Vec<bool>,
    approved_at: Option<Instant>,
}

/// What an application does, one at a time, for an attempt.
#[derive(Clone, Copy)]
enum Job {
    Prepare(usize),
    Process(usize),
}

struct Learner {
    turns: Turns,
    schedule: Schedule,
    fault: Option<Fault>,
    mempool: BTreeMap<usize, Instant>,
    attempt: Option<usize>,
    jobs: VecDeque<Job>,
    running: Option<(Job, Instant)>,
    /// It gets a block only between two jobs.
    newest: Header,
    newest_at: Instant,
}

impl Learner {
    fn waits_since(&self) -> Option<Instant> {
        self.mempool.values().next().copied()
    }
}

pub struct World<'a> {
    signers: &'a Signers,
    pub speeds: Speeds,
    pub now: Instant,
    learners: Vec<Learner>,
    attempts: Vec<Attempt>,
    /// The attempts that became blocks.
    chain: Vec<usize>,
    submitted: usize,
}

fn id(node: usize) -> NodeId {
    NodeId(node.try_into().unwrap())
}

impl<'a> World<'a> {
    pub fn new(signers: &'a Signers, speeds: Speeds) -> World<'a> {
        let now = Instant::now();
        let learner = |node| Learner {
            turns: Turns::new(now),
            schedule: Schedule::new(id(node), signers.configuration.learners()),
            fault: None,
            mempool: BTreeMap::new(),
            attempt: None,
            jobs: VecDeque::new(),
            running: None,
            newest: Header::default(),
            newest_at: now,
        };
        let learners = (0..4).map(learner).collect();
        World {
            signers,
            speeds,
            now,
            learners,
            attempts: Vec::new(),
            chain: Vec::new(),
            submitted: 0,
        }
    }

    pub fn fail(&mut self, node: usize, fault: Fault) {
        self.learners[node].fault = Some(fault);
    }

    /// The node that the newest block names.
    pub fn named(&self) -> usize {
        self.making(*self.chain.last().unwrap()).next_maker as usize
    }

    /// How many proposals were prepared beside those of the blocks, up to the newest height.
    pub fn rivals(&self) -> usize {
        let is_decided = |one: &&Attempt| one.header.height <= self.chain.len().try_into().unwrap();
        self.attempts.iter().filter(is_decided).count() - self.chain.len()
    }

    /// Gives a transaction to these learners, and returns the time until a block has it. Gives up after an hour.
    pub fn commit(&mut self, holders: impl IntoIterator<Item = usize>) -> Duration {
        let (tx, begun) = (self.submitted, self.now);
        self.submitted += 1;
        for node in holders {
            self.learners[node].mempool.insert(tx, begun);
        }
        while !self
            .chain
            .last()
            .is_some_and(|block| self.attempts[*block].txs.contains(&tx))
            && self.now - begun < Duration::from_hours(1)
        {
            self.now += TICK;
            for node in 0..4 {
                self.run_application(node);
            }
            for node in 0..4 {
                self.run_maker(node);
            }
        }
        self.now - begun
    }

    fn making(&self, attempt: usize) -> Making {
        self.attempts[attempt].header.making.clone().unwrap()
    }

    fn run_application(&mut self, node: usize) {
        let now = self.now;
        match self.learners[node]
            .running
            .take_if(|(_, until)| *until <= now)
        {
            Some((Job::Prepare(attempt), _)) => self.propose(attempt),
            Some((Job::Process(attempt), _)) => {
                let (turns, attempt) =
                    (&mut self.learners[node].turns, &mut self.attempts[attempt]);
                turns.on_judged(now);
                turns.seen = attempt.header.hash.clone();
                attempt.answers.push(true);
            }
            None => {}
        }
        let learner = &mut self.learners[node];
        if learner.running.is_some() {
            return;
        }
        for block in &self.chain[learner.newest.height.try_into().unwrap()..] {
            let Attempt { header, txs, .. } = &self.attempts[*block];
            learner.mempool.retain(|tx, _| !txs.contains(tx));
            learner.turns.on_block(header, (Some(id(node)), 4), now);
            learner.schedule.on_block(&mut learner.turns, now);
            (learner.newest, learner.newest_at) = (header.clone(), now);
        }
        if let Some(job) = learner.jobs.pop_front() {
            self.learners[node].running = self.begin(node, job).map(|time| (job, now + time));
        }
    }

    fn propose(&mut self, attempt: usize) {
        let maker = self.making(attempt).maker;
        for node in 0..4 {
            let is_of_maker =
                |job: &&Job| matches!(job, Job::Process(one) if self.making(*one).maker == maker);
            if self.learners[node].jobs.iter().filter(is_of_maker).count() + 1 < NODE_QUESTIONS_MAX
            {
                self.learners[node].jobs.push_back(Job::Process(attempt));
            } else {
                self.attempts[attempt].answers.push(false);
            }
        }
    }

    /// How long a job takes. None if the learner answers at once.
    fn begin(&mut self, node: usize, job: Job) -> Option<Duration> {
        let (Job::Prepare(number) | Job::Process(number)) = job;
        let making = self.making(number);
        let (learner, attempt) = (&mut self.learners[node], &mut self.attempts[number]);
        let is_next = attempt.header.height == learner.newest.height + 1;
        match (job, learner.fault) {
            (Job::Prepare(_), _) if !is_next => learner.attempt = None,
            (Job::Prepare(_), None) => return Some(self.speeds.prepare),
            (Job::Prepare(_), Some(_)) => {
                return Some(self.speeds.prepare + Duration::from_secs(20));
            }
            (_, None | Some(Fault::Slow))
                if is_next && learner.turns.permits(&making, 4, self.now) =>
            {
                learner.turns.on_proposal(&making, self.now);
                return Some(self.speeds.process);
            }
            (_, fault) => attempt
                .answers
                .push(fault.is_some() && making.maker as usize == node),
        }
        None
    }

    fn run_maker(&mut self, node: usize) {
        let (now, learner) = (self.now, &mut self.learners[node]);
        match (learner.fault, learner.attempt) {
            (Some(Fault::Dead), _) => {}
            (Some(Fault::Idle), _) => self.wish(node, true),
            (_, Some(attempt)) => self.pursue(node, attempt),
            (Some(Fault::Censoring { pause, .. }), _) if now < learner.newest_at + pause => {}
            (Some(Fault::Censoring { next, .. }), _) => {
                self.wish(node, true);
                let attempt = self.attempt(node, id(next), Vec::new());
                self.propose(attempt);
            }
            (Some(Fault::Whispering(hearers)), _) => {
                for other in (0..4).filter(|other| hearers >> other & 1 == 1) {
                    self.learners[other].turns.on_wish(id(node), now);
                }
                if self.named() == node {
                    let attempt = self.attempt(node, id((node + 3) % 4), Vec::new());
                    self.propose(attempt);
                }
            }
            (Some(Fault::Teasing), _) => {
                let attempt = self.attempt(node, id(node), Vec::new());
                self.propose(attempt);
            }
            (None | Some(Fault::Slow), _) if self.has_turn(node) => {
                let learner = &self.learners[node];
                let next = learner.turns.next_maker((id(node), 4), None, now);
                let attempt = self.attempt(node, next, learner.mempool.keys().copied().collect());
                self.learners[node].jobs.push_back(Job::Prepare(attempt));
            }
            _ => {}
        }
    }

    fn has_turn(&mut self, node: usize) -> bool {
        let (now, learner) = (self.now, &mut self.learners[node]);
        let (waits_since, height) = (learner.waits_since(), learner.newest.height);
        let view = View {
            newest: &learner.newest,
            due_at: waits_since.or((learner.turns.wanted > height).then_some(now)),
            waits_since,
            is_cold: false,
        };
        match learner.schedule.step(&view, &learner.turns, now) {
            Step::Wait(_) => return false,
            Step::Make => return true,
            Step::Ask {
                wants_block: true,
                wants_turn,
            } => self.wish(node, wants_turn),
            Step::Ask { .. } => {}
        }
        let outcome = Outcome::default();
        let tip = |one: &Learner| Tip {
            height: one.newest.height,
            outcome,
            is_up: one.fault != Some(Fault::Dead),
            has_diverged: false,
        };
        let tips = Vec::from_iter((0..).map(NodeId).zip(self.learners.iter().map(tip)));
        let census = Census::of(
            &tips,
            (height, outcome),
            self.signers.configuration.quorums(),
        );
        let learner = &mut self.learners[node];
        learner
            .schedule
            .on_census(census.able(), &learner.turns, now)
    }

    fn wish(&mut self, node: usize, wants_turn: bool) {
        let height = self.learners[node].newest.height;
        for learner in &mut self.learners {
            learner.turns.wanted = learner.turns.wanted.max(height + 1);
            if wants_turn {
                learner.turns.on_wish(id(node), self.now);
            }
        }
    }

    fn attempt(&mut self, node: usize, next_maker: NodeId, txs: Vec<usize>) -> usize {
        let (number, learner) = (self.attempts.len(), &mut self.learners[node]);
        let header = Header {
            height: learner.newest.height + 1,
            hash: number.to_string().into(),
            making: Some(Making {
                maker: id(node).0.into(),
                next_maker: next_maker.0.into(),
                ..Making::default()
            }),
            ..Header::default()
        };
        self.attempts.push(Attempt {
            header,
            txs,
            begun: self.now,
            answers: Vec::new(),
            approved_at: None,
        });
        *learner.attempt.insert(number)
    }

    fn pursue(&mut self, node: usize, number: usize) {
        let (now, learner, attempt) = (
            self.now,
            &mut self.learners[node],
            &mut self.attempts[number],
        );
        let approvals = attempt.answers.iter().filter(|yes| **yes).count();
        if approvals >= 3 && learner.fault != Some(Fault::Teasing) {
            if now < *attempt.approved_at.get_or_insert(now) + self.speeds.order {
                return;
            }
            if attempt.header.height > self.chain.len().try_into().unwrap() {
                self.chain.push(number);
            }
        } else if approvals >= 3 || attempt.answers.len() - approvals >= 2 {
            learner.schedule.on_failure(&mut learner.turns, now);
        } else {
            return;
        }
        learner.turns.on_own_attempt(now - attempt.begun);
        learner.attempt = None;
    }
}
