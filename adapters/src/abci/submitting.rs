//! Takes the transactions of gateways into the mempool.

use std::thread;
use std::time::{Duration, Instant};

use prost::bytes::Bytes;
use tendermint_proto::v0_38::abci::ResponseCheckTx;

use super::checker::Checker;
use super::direct::{DURING_CHECK, Verdict};
use super::driver::{Learner, halted, no_answer};
use super::error::AbciError;

/// An application that has just started gets this time for its first block, before it gets CheckTx.
const WARM_WITHIN: Duration = Duration::from_secs(1);
const GATHERS_FOR: Duration = Duration::from_millis(500);
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// `floor`: the gateway knew the blocks up to this height.
pub fn submit(
    shared: &Learner,
    txs: Vec<(u64, Bytes)>,
    (floor, at): (i64, Instant),
) -> Result<Vec<Verdict>, String> {
    with_checker(shared, at, |checker| {
        // A maker that gathers transactions looks by itself.
        let is_gathering = shared
            .waits_since()
            .is_some_and(|since| since.elapsed() < GATHERS_FOR);
        let verdicts = checker.submit(&shared.mempool, txs, (floor, at))?;
        if !is_gathering {
            shared.wake_maker.notify_one();
        }
        Ok(verdicts)
    })
}

pub fn check_alone(shared: &Learner, tx: Bytes) -> Result<ResponseCheckTx, String> {
    with_checker(shared, Instant::now(), |checker| {
        checker.check_alone(&shared.mempool, tx)
    })
}

pub fn recheck(shared: &Learner) {
    if shared.checker.lock().recheck(&shared.mempool).is_err() {
        shared.health.has_lost_checks.set(true);
    }
}

fn with_checker<T>(
    shared: &Learner,
    asked_at: Instant,
    work: impl FnOnce(&mut Checker) -> Result<T, AbciError>,
) -> Result<T, String> {
    let health = &shared.health;
    if health.is_halted.get() {
        return Err(halted(shared.latest().height + 1));
    }
    let mut checker = shared.checker.lock();
    if !checker.is_connected() || health.is_cold.get() {
        let is_lost = checker.has_lost_connection();
        drop(checker);
        if is_lost {
            health.has_lost_checks.set(true);
        }
        shared.drive(|_, _| Ok(()))?;
        while health.is_cold.get() && shared.has_makers() && asked_at.elapsed() < WARM_WITHIN {
            thread::sleep(LOOK_EVERY);
        }
        checker = shared.checker.lock();
    }
    work(&mut checker).map_err(|error| {
        health.has_lost_checks.set(true);
        no_answer(&error) + DURING_CHECK
    })
}
