//! The simulator's mirror reads the order from the learners, and executes it. Lying learners lie to it,
//! too. It saves its state on a disk of its own, loses power, and fetches snapshots. Only its questions
//! reach the world.

use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use twostep_engine::__private::order::{Tail, TailStep};
use twostep_engine::__private::{Saving, mark_if};
use twostep_engine::execution::notes::ExecutedDecree;
use twostep_engine::execution::recent::SharedDecrees;
use twostep_engine::execution::state_machine::StateMachine;
use twostep_engine::order::messages::{Answer, Question};
use twostep_engine::order::reader::{Missing, Reader};
use twostep_engine::order::replay::Replay;
use twostep_engine::types::{ClientId, Decree, NodeId};

use super::World;
use super::external::Application;
use super::follower_links::{Decrees, InFlight, NEVER, WINDOWS};
use super::held::{HeldQuestion, Holder};
use super::long_order::DECREES_MIN;
use crate::checkers::{Finding, Property, found};
use crate::computer::Computer;
use crate::disk::DiskFate;
use crate::file_system::SimFileSystem;
use crate::random::Random;

/// What each learner keeps for the mirror. Bytes.
pub(super) const STREAM_BYTES: usize = 16 << 20;
/// How many of 1000 mirrors start with the cluster. The others start late.
const PER_MILLE: u64 = 200;
/// The same where answers take time.
const SLOW_PER_MILLE: u64 = 600;
/// The events between two of its turns.
const EVENTS: u32 = 200;
/// In how many of 1000 turns its process ends.
const CRASHES_PER_MILLE: u64 = 20;
/// How long one of its turns lasts beside the time of the world, and after how many it has stalled.
const TURN: Duration = Duration::from_millis(100);
const STALLED_MAX: u32 = 80;
const FILE: &str = "/snapshot";

pub(super) struct SimMirror {
    reader: Reader,
    window: usize,
    in_flight: InFlight,
    /// While a read lasts for several turns: the epoch of its last one.
    reading: Option<u32>,
    /// Whether enough learners had the next decree in each turn of the present read.
    was_available: bool,
    tail: Option<Tail>,
    held: HeldQuestion,
    /// The turns in a row without a decree, although enough learners had it.
    stalled: u32,
    replay: Replay<Box<dyn StateMachine>>,
    computer: Rc<Computer>,
    /// None only while its process is down.
    saving: Option<Saving>,
    /// The newest state that its disk must have.
    durable: Decree,
    random: Random,
    events: u32,
    /// Not while it reads to the end.
    may_crash: bool,
    /// It starts when the run has come to rest, if the order is long or has lost its first decree.
    is_late: bool,
    /// Other checkers name the cause, so this is reported last.
    finding: Option<Finding>,
}

impl SimMirror {
    fn saving(&mut self) -> &mut Saving {
        self.saving.as_mut().expect("its process runs")
    }
}

impl Drop for SimMirror {
    fn drop(&mut self) {
        self.computer.kill(self.saving.take());
    }
}

fn ends(why: impl std::fmt::Display) -> Finding {
    (Property::Durability, format!("a mirror ends: {why}"))
}

/// Nothing here waits, so each future ends by polls alone.
pub(super) fn complete<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(done) = future
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()))
        {
            return done;
        }
    }
}

impl World<'_> {
    pub(super) fn draw_mirror(&self, seed: u64) -> Option<SimMirror> {
        let mut random = Random::fork(seed, "mirror");
        let is_slow = self.answer_times.is_some();
        let is_late = !random.chance(if is_slow { SLOW_PER_MILLE } else { PER_MILLE });
        let is_late = is_late && self.day.is_none();
        // Only an operator sets a retention.
        (!is_late || self.has_operator()).then(|| {
            let fork = |what| Random::fork(seed, what);
            let computer = Computer::new(
                SimFileSystem::new(fork("mirror files")),
                fork("mirror platform"),
            );
            let _entered = computer.enter();
            SimMirror {
                reader: Reader::new(1, random.count(0, 9)),
                window: *fork("mirror window").pick(&WINDOWS),
                in_flight: InFlight::default(),
                reading: None,
                was_available: false,
                tail: None,
                held: HeldQuestion::new(Holder::Mirror, fork("mirror questions")),
                stalled: 0,
                replay: self.new_replay(),
                saving: Some(Saving::new(FILE.into())),
                computer,
                durable: Decree::NONE,
                random,
                events: 0,
                may_crash: true,
                is_late,
                finding: None,
            }
        })
    }

    fn new_replay(&self) -> Replay<Box<dyn StateMachine>> {
        let mut executor = self.new_executor(&Application::default());
        executor.keep_stream(STREAM_BYTES);
        Replay::new(&self.epochs.clusters[0], executor)
    }

    /// Ends the mirror's process, in order or at any point of a write, and starts it again.
    fn restart_mirror(&mut self, mirror: &mut SimMirror) -> Result<(), Finding> {
        let (mut saving, computer) = (
            mirror.saving.take().expect("it runs"),
            Rc::clone(&mirror.computer),
        );
        if computer.disk.has_failed() {
            // It has ended already.
        } else if mirror.random.chance(300) && !self.is_external {
            saving.save_at_end(&mut mirror.replay, &self.epochs.clusters);
            mirror.durable = mirror.replay.executor.executed();
        } else {
            computer
                .disk
                .fail_after(u32::try_from(mirror.random.below(12)).expect("few calls"));
            saving.finish();
        }
        computer.kill(saving);
        computer
            .disk
            .crash(*mirror.random.pick(&[DiskFate::TailLost, DiskFate::Torn]));
        let mut saving = Saving::new(FILE.into());
        mirror.replay = self.new_replay();
        if let Some(saved) = saving.open().map_err(ends)? {
            saving
                .install((saved, false), &mut mirror.replay, &self.epochs.clusters)
                .map_err(ends)?;
            self.reached.note("mirror began with its saved state");
        }
        mirror.saving = Some(saving);
        let (found, durable) = (mirror.replay.executor.executed(), mirror.durable);
        if found < durable {
            return Err(ends(format!(
                "it had saved decree {durable}, and finds {found}"
            )));
        }
        mirror.durable = found;
        self.move_mirror(mirror);
        Ok(())
    }

    /// The mirror goes on behind its durable state.
    fn move_mirror(&mut self, mirror: &mut SimMirror) {
        mirror.reading = None;
        mirror.reader.go_to(mirror.durable.0 + 1);
        (mirror.tail, mirror.stalled) = (None, 0);
        self.end_question(&mut mirror.held);
    }

    /// One step of what a real mirror does to get its next decrees.
    fn follow(&mut self, mirror: &mut SimMirror) -> Result<Vec<ExecutedDecree>, Missing> {
        if mirror.tail.take_if(|tail| tail.is_outrun()).is_some() {
            self.end_question(&mut mirror.held);
        }
        if let Some(tail) = &mut mirror.tail
            && mirror.reading.is_none()
        {
            let now = self.take_answers((&mut mirror.held, TURN), |node, it, now| {
                tail.on_answer(node, it, now);
            });
            let mut questions = Vec::new();
            let step = tail.step(&mut mirror.reader, (&self.view(), now), |node, it| {
                questions.push((node, it));
            });
            self.send_questions(&mut mirror.held, questions);
            match step {
                TailStep::Decrees(decrees) => {
                    self.reached
                        .note_times("decree for a held question", decrees.len() as u64);
                    return Ok(decrees);
                }
                TailStep::Wait(_) => return Ok(Vec::new()),
                TailStep::Read => {}
            }
        }
        let Some(decrees) = self.continue_read(mirror).transpose()? else {
            return Ok(Vec::new());
        };
        if mirror.tail.is_none() && !mirror.reader.is_behind() && self.holds_questions() {
            mirror.tail = Some(Tail::new(&mirror.reader));
        }
        Ok(decrees)
    }

    /// Lets the mirror's reader work for one turn. None while it waits for answers.
    fn continue_read(&mut self, mirror: &mut SimMirror) -> Option<Decrees> {
        let next = mirror.reader.next_decree();
        let is_available = self.holders_of(next) >= self.configuration.quorums().reply;
        mirror.was_available = is_available && (mirror.was_available || mirror.reading.is_none());
        let epoch = self.configuration.epoch().0;
        if mirror
            .reading
            .replace(epoch)
            .is_some_and(|before| before != epoch)
        {
            self.reached.note("epoch began during a read");
        }
        let lasting = if self.answer_times.is_some() {
            TURN
        } else {
            NEVER
        };
        let mut links = self.follower_links(&mut mirror.in_flight, &mut mirror.random);
        let decrees = links.read(&mut mirror.reader, mirror.window, lasting)?;
        mirror.reading = None;
        Some(decrees)
    }

    /// What each node keeps of the order in memory, unless the seed draws that.
    pub(super) fn stream_bytes(&self) -> usize {
        let is_followed = self.mirror.is_some() || self.current_follower.is_some();
        if is_followed { STREAM_BYTES } else { 0 }
    }

    pub(super) fn ask_about_order(&self, node: NodeId, question: Question) -> Option<Answer> {
        let (_entered, own) = (self.enter(node), &self.nodes[node]);
        let mut link = own.followers.as_ref()?.borrow_mut();
        assert!(
            link.ask(ClientId([0; 16]), &question.to_bytes(0)),
            "it is a question"
        );
        own.computer.serve_followers();
        let answer = link
            .take_answers()
            .pop()
            .expect("each question has an answer");
        Some(Answer::parse(&answer).expect("a correct host wrote it").1)
    }

    fn stream(&self, node: NodeId) -> &SharedDecrees {
        self.nodes[node].stream.as_ref().expect("the node has run")
    }

    /// An event was handled.
    pub(super) fn tend_mirror(&mut self) {
        if let Some(mirror) = self.mirror.as_mut().filter(|one| !one.is_late) {
            mirror.events += 1;
            if mirror.events % EVENTS == 0 {
                self.let_mirror_read();
            }
        }
    }

    fn let_mirror_read(&mut self) {
        if let Some(mut mirror) = self.mirror.take_if(|one| one.finding.is_none()) {
            mirror.finding = self.read_for(&mut mirror).err();
            self.mirror = Some(mirror);
        }
    }

    fn read_for(&mut self, mirror: &mut SimMirror) -> Result<(), Finding> {
        mirror.computer.now.set(self.now);
        let _entered = mirror.computer.enter();
        if mirror.may_crash && mirror.random.chance(CRASHES_PER_MILLE) {
            self.restart_mirror(mirror)?;
        } else if mirror.random.chance(300) {
            // Its thread for snapshots gets some time.
            mirror.saving().finish();
        }
        let decrees = match self.follow(mirror) {
            Ok(_) if mirror.reading.is_some() => return Ok(()),
            Ok(decrees) => decrees,
            Err(Missing::Withheld) => {
                return found(
                    Property::Conduct,
                    "a mirror believes that it may not read".to_owned(),
                );
            }
            Err(Missing::Gone { .. }) => return self.judge_gone(mirror),
        };
        let next = mirror.reader.next_decree();
        let is_due =
            decrees.is_empty() && self.holders_of(next) >= self.configuration.quorums().reply;
        mirror.stalled = if is_due { mirror.stalled + 1 } else { 0 };
        if mirror.stalled > STALLED_MAX {
            return found(
                Property::Conduct,
                format!("a mirror does not get decree {next}, which enough learners have"),
            );
        }
        self.reached
            .note_times("decree at a mirror", decrees.len() as u64);
        for one in decrees {
            let decree = mirror.replay.executor.executed().next();
            self.record_read("the mirror", decree, &one);
            if one.note.decree != decree.0 {
                return found(
                    Property::Order,
                    format!("a mirror got decree {} as {decree}", one.note.decree),
                );
            }
            let executed = mirror.replay.execute(&one, &self.epochs.clusters);
            let saving = mirror.saving.as_mut().expect("its process runs");
            saving.on_decree(&one, &mut mirror.replay, &self.epochs.clusters);
            let own = mirror.replay.executor.stream().lock();
            if executed.is_err()
                || own
                    .since(decree.0)
                    .and_then(|mut all| all.next())
                    .is_none_or(|own| own.note != one.note)
            {
                return found(
                    Property::Divergence,
                    format!("a mirror executes decree {decree} otherwise than its note says"),
                );
            }
        }
        Ok(())
    }

    /// How many correct learners have a decree in memory, and must serve it.
    fn holders_of(&self, decree: u64) -> usize {
        let has_it = |node: &NodeId| {
            let has_expired = decree < self.served_from(*node);
            let recent = self.stream(*node).lock();
            !has_expired
                && recent
                    .since(decree)
                    .is_some_and(|mut all| all.next().is_some())
        };
        self.live_learners().iter().filter(has_it).count()
    }

    /// Whether f+1 correct learners have saved a decree, and must serve it.
    fn is_served(&self, decree: u64) -> bool {
        let serves = |node: &NodeId| {
            let own = &self.nodes[*node];
            let is_saved = own
                .host
                .as_ref()
                .is_some_and(|host| host.order().saved() >= decree);
            is_saved && own.holdings().has(decree) && decree >= self.served_from(*node)
        };
        self.live_learners().iter().filter(serves).count() >= self.configuration.quorums().reply
    }

    /// Learners that lack a decree must not outvote those that have it. Else the mirror fetches a snapshot.
    fn judge_gone(&mut self, mirror: &mut SimMirror) -> Result<(), Finding> {
        let decree = mirror.reader.next_decree();
        let holders = self.holders_of(decree);
        if mirror.was_available {
            return found(
                Property::Conduct,
                format!("a mirror calls decree {decree} gone, but {holders} learners have it"),
            );
        }
        self.reached.note("decree gone for a mirror");
        let saving = mirror.saving.as_mut().expect("its process runs");
        if mirror.random.chance(300) {
            let calls = mirror.random.below(12);
            mirror
                .computer
                .disk
                .fail_after(u32::try_from(calls).expect("few calls"));
        }
        let after = mirror.replay.executor.executed();
        let mut links = self.follower_links(&mut mirror.in_flight, &mut mirror.random);
        let fetched = complete(saving.fetch(&mut links, after));
        drop(links);
        let kept = fetched.and_then(|fetched| {
            let Some(fetched) = fetched else {
                return Ok(false);
            };
            saving.install((fetched, true), &mut mirror.replay, &self.epochs.clusters)?;
            saving.keep_fetched().map(|()| true)
        });
        if mirror.computer.disk.has_failed() {
            return self.restart_mirror(mirror);
        }
        mirror.computer.disk.fail_after(u32::MAX);
        if kept.map_err(ends)? {
            mirror.durable = mirror.replay.executor.executed();
            self.move_mirror(mirror);
            self.reached.note("mirror fetched a snapshot");
            mark_if("late mirror fetched a snapshot", || mirror.is_late);
        }
        Ok(())
    }

    /// The mirror reads to the end. Returns its state, if it gets to this decree.
    pub(super) fn final_mirror(
        &mut self,
        top: Decree,
    ) -> Result<Option<twostep_engine::Digest>, Finding> {
        let is_plain = self.highest_floor() == 1 && top.0 < DECREES_MIN;
        if self.mirror.as_ref().is_some_and(|one| one.is_late) && is_plain {
            return Ok(None);
        }
        let next_of = |world: &World<'_>| world.mirror.as_ref().map(|one| one.reader.next_decree());
        let mut idle_reads = 0;
        while let Some(next) = next_of(self).filter(|next| *next <= top.0 && idle_reads < 100) {
            self.mirror.as_mut().expect("it reads").may_crash = false;
            self.let_mirror_read();
            let is_reading = |one: &SimMirror| one.reading.is_some() && one.finding.is_none();
            while self.mirror.as_ref().is_some_and(is_reading) {
                self.let_mirror_read();
            }
            idle_reads = if next_of(self) > Some(next) {
                0
            } else {
                idle_reads + 1
            };
        }
        let unread = next_of(self).filter(|next| *next <= top.0 && self.is_served(*next));
        let Some(mirror) = &mut self.mirror else {
            return Ok(None);
        };
        mirror.finding.take().map_or(Ok(()), Err)?;
        if let Some(next) = unread {
            return Err((
                Property::Conduct,
                format!("a mirror never gets decree {next}"),
            ));
        }
        // At the end of an epoch the learners may be in the next one already.
        let is_current =
            mirror.replay.executor.executed() == top && top > self.configuration.base();
        self.reached
            .note_times("mirror compared at the end", is_current.into());
        Ok(is_current.then(|| mirror.replay.executor.state_digest()))
    }
}
