//! Fifty contenders for one lock, while nodes die, their clocks jump, and holders are suspended or
//! die. `LOCK_CHAOS_S` sets the seconds.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use twostep_engine::store::recipes::Store;
use twostep_sim::random::Random;

use crate::members::change;
use crate::recipes::{block_on, connect};
use crate::support::{PATIENCE, Testnet};

const TTL: Duration = Duration::from_secs(2);

#[derive(Default)]
struct History {
    /// Fencing numbers, with two moments at which their holders believed that they had the lock.
    tenures: Mutex<Vec<(u64, Instant, Instant)>>,
    /// What reached the resource, in order: holder, fencing number, access. Each holder reads, and then writes.
    accesses: Mutex<Vec<(u64, u64, Access)>>,
    holders: AtomicU64,
}

#[derive(Clone, Copy, PartialEq)]
enum Access {
    Read,
    Write,
}

impl History {
    async fn contend(&self, store: &Store) -> Option<()> {
        let lock = store.lock("lock", TTL).await.ok()?;
        let (since, number) = (Instant::now(), self.holders.fetch_add(1, Ordering::SeqCst));
        self.accesses
            .lock()
            .unwrap()
            .push((number, lock.fence(), Access::Read));
        // A suspended holder renews nothing. This one still tells for how long it would believe in its lease.
        let wakes = since
            + if number % 100 == 5 {
                2 * TTL
            } else {
                TTL / 500
            };
        let mut believed = None;
        while let Some(now) = Some(Instant::now()).filter(|now| *now < wakes) {
            believed = lock
                .lease()
                .is_valid()
                .then_some((lock.fence(), since, now))
                .or(believed);
            thread::sleep(Duration::from_millis(1));
        }
        self.tenures.lock().unwrap().extend(believed);
        self.accesses
            .lock()
            .unwrap()
            .push((number, lock.fence(), Access::Write));
        if number % 100 == 55 {
            // It dies with its runtime, and releases nothing.
            std::mem::forget(lock);
            return None;
        }
        lock.release().await.ok()
    }

    /// How many writes the resource took although another holder had used it since their read.
    fn interleaved(&self, checks_fences: bool) -> usize {
        let (mut user, mut highest, mut interleaved) = (None, 0, 0);
        for &(holder, fence, access) in self.accesses.lock().unwrap().iter() {
            if !checks_fences || fence >= highest {
                interleaved += usize::from(access == Access::Write && user != Some(holder));
                (user, highest) = (Some(holder), fence);
            }
        }
        interleaved
    }
}

#[test]
#[ignore = "slow"]
fn a_lock_never_has_two_holders_and_needs_its_fencing_numbers() {
    let mut testnet = Testnet::running(4, "--clients 5 --faults true");
    change(&testnet, "set clock_error_max_us=200000");
    let stores = [0, 1, 2, 3, 4].map(|client| connect(&testnet, client));
    let seconds = std::env::var("LOCK_CHAOS_S").map_or(8, |seconds| seconds.parse().unwrap());
    let (history, until) = (
        &History::default(),
        Instant::now() + Duration::from_secs(seconds),
    );
    // A busy machine gets more time to show a suspended holder.
    let goes_on = || {
        Instant::now() < until
            || history.interleaved(false) == 0 && Instant::now() < until + 4 * PATIENCE
    };
    let (mut random, mut kills) = (Random::new(seconds), 0);
    thread::scope(|scope| {
        for store in stores.iter().cycle().take(50) {
            scope.spawn(move || {
                while goes_on() {
                    block_on(history.contend(store));
                }
            });
        }
        while goes_on() {
            for node in 0..4 {
                let ms = random.below(180).cast_signed() - 90;
                testnet.control(
                    [node],
                    &format!(r#"{{"request":"clock-offset","ms":{ms}}}"#),
                );
                thread::sleep(TTL / 3);
            }
            let node = random.count(0, 3);
            let victims = if random.chance(100) {
                0..4
            } else {
                node..node + 1
            };
            victims.clone().for_each(|node| testnet.kill(node));
            thread::sleep(TTL / 2);
            kills += victims.len();
            testnet.restart(victims);
        }
    });
    let mut tenures = history.tenures.lock().unwrap();
    tenures.sort();
    for [one, next] in tenures.array_windows() {
        assert!(
            one.0 < next.0 && one.2 < next.1,
            "two holders: {one:?} and {next:?}"
        );
    }
    let (fenced, unfenced) = (history.interleaved(true), history.interleaved(false));
    println!(
        "{} tenures, {kills} kills; interleaved writes: {fenced} with fencing, {unfenced} without",
        tenures.len()
    );
    assert!(fenced == 0 && unfenced > 0);
}
