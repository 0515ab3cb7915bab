//! Users of `twostep client` and `twostep lock`.

use std::iter;
use std::thread;
use std::time::Duration;

use anyhow::Result;
use rustix::process::Signal;
use twostep_sim::__private::judge::Answer;
use twostep_sim::random::Random;

use super::history::{Op, Outcome, Request};
use super::shared::{ANSWER_WITHIN, CALL_TIMEOUT, Shared};

const OPS: [Op; 4] = [Op::Get, Op::GetFresh, Op::Set, Op::Increment];
/// Processes that start together. They are at the same step, so their messages look most alike.
const AT_ONCE: usize = 3;
/// Prints its fencing number, and then shows that it runs by repeating its input.
const JOB: &str = "echo $FENCING_NUMBER; exec cat";
const LOCK_TTL: &str = "4s";
/// A lock has a new name after this time, which keeps its history short.
const LOCK_NAME_LASTS_NS: i64 = 20_000_000_000;
const LOCK_WITHIN: Duration = Duration::from_secs(10);
/// How many of 1000 holders are killed.
const KILLED_PER_MILLE: u64 = 30;

/// Runs some `twostep client` at once.
pub fn call_together(shared: &Shared, random: &mut Random) -> Result<()> {
    let ops: &[Op] = if random.chance(500) {
        &[Op::GetFresh]
    } else {
        &OPS
    };
    thread::scope(|scope| {
        let calls = [(); AT_ONCE].map(|()| {
            let request = shared.keys().draw(ops, random);
            scope.spawn(move || call(shared, request))
        });
        let mut ends = calls.into_iter().map(thread::ScopedJoinHandle::join);
        ends.try_for_each(|end| end.expect("a call does not panic"))
    })
}

/// Runs `twostep client` and records the call.
pub fn call(shared: &Shared, request: Request) -> Result<()> {
    let (key, value) = (&request.key, request.value);
    let words = match (request.op, request.ttl_ms) {
        (Op::Get, _) => format!("get {key}"),
        (Op::GetFresh, _) => format!("get {key} --fresh"),
        (Op::Set, 0) => format!("put {key} {value}"),
        (Op::Set, ms) => format!("put {key} {value} --ttl {ms}ms"),
        (Op::Increment, _) => format!("incr {key}"),
        _ => unreachable!("the command has no such operation"),
    };
    let words = format!("--timeout {CALL_TIMEOUT} {words}");
    let invoked_ns = shared.now_ns();
    let mut program = shared.run("client", &Vec::from_iter(words.split(' ')))?;
    let mut lines = iter::from_fn(|| program.line(ANSWER_WITHIN, || false));
    let outcome = lines.find_map(|line| outcome(request.op, line));
    let outcome = outcome.unwrap_or_else(|| {
        match program
            .exit_status_or_kill()
            .and_then(Answer::of_exit_status)
        {
            Some(Answer::Never(_)) => Outcome::Never,
            _ => Outcome::Unknown,
        }
    });
    shared.record("command", request, invoked_ns, &outcome);
    Ok(())
}

/// None if this line of the output does not tell.
fn outcome(op: Op, line: String) -> Option<Outcome> {
    let says = |words| line.contains(words);
    match (op, line.parse()) {
        (Op::Set, _) if says("done in decree") => Some(Outcome::Answered(None)),
        (Op::Get | Op::GetFresh, _) if says("has no value") => Some(Outcome::Answered(None)),
        (_, Ok(number)) => Some(Outcome::Answered(Some(number))),
        _ if says("does not fit") || says(" decree ") && !says("twostep:") => {
            Some(Outcome::Nonsense(line))
        }
        _ => None,
    }
}

/// Waits for the lock, lets a job run for a moment, and records when that job surely ran.
pub fn hold_lock(shared: &Shared, user: &str, random: &mut Random) -> Result<()> {
    let invoked_ns = shared.now_ns();
    let name = format!("lock-{}", invoked_ns / LOCK_NAME_LASTS_NS);
    let words = format!("--timeout {CALL_TIMEOUT} --ttl {LOCK_TTL} {name} -- sh -c");
    let mut program = shared.run("lock", &Vec::from_iter(words.split(' ').chain([JOB])))?;
    let mut lines = iter::from_fn(|| program.line(LOCK_WITHIN, || shared.rests()));
    let Some(fence) = lines.find_map(|line| line.parse().ok()) else {
        program.signal(Signal::TERM);
        return Ok(());
    };
    let (acquire, acquired) = (
        Request::new(Op::Acquire, &name),
        Outcome::Answered(Some(fence)),
    );
    shared.record(user, acquire, invoked_ns, &acquired);
    let mut ran_at_ns = invoked_ns;
    // Some holders stay long enough to renew their lease, or to lose it.
    let turns = if random.chance(100) { 150 } else { 5 };
    for _ in 0..random.between(1, turns) {
        thread::sleep(Duration::from_millis(20));
        let asked_ns = shared.now_ns();
        let echo = program.send("runs").ok();
        let echo = echo.and_then(|()| program.line(ANSWER_WITHIN, || shared.rests()));
        if echo.as_deref() != Some("runs") {
            break;
        }
        ran_at_ns = asked_ns;
    }
    if random.chance(KILLED_PER_MILLE) {
        program.signal(Signal::KILL);
    }
    drop(program);
    let release = Request {
        value: fence,
        ..Request::new(Op::Release, &name)
    };
    shared.record(user, release, ran_at_ns, &Outcome::Answered(None));
    Ok(())
}
