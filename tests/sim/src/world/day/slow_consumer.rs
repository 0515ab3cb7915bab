//! A named consumer that begins at the oldest operations and reads so slowly that they expire. Only its
//! commits keep them, and it must get each.

use std::time::Duration;

use twostep_engine::order::reader::Reader;
use twostep_engine::types::Decree;

use super::{SECOND, Today, Verdict};
use crate::world::follower_links::{InFlight, NEVER};

const CLIENT: usize = 1;
/// No other consumer of that client has this number.
const CONSUMER: usize = 100;
/// It begins this long before the end of the retention, so that its first commit is in time.
const MARGIN: Duration = Duration::from_millis(1500);
/// For how many seconds it reads at half the speed of the order, before it catches up.
const SLOW_SECONDS: u32 = 6;
const WINDOW_BYTES: usize = 256 << 10;
/// Its links lose answers, but hardly this many in a row.
const EMPTY_READS_MAX: u32 = 100;

impl Today<'_, '_> {
    pub(super) fn consume_slowly(&mut self) -> Verdict {
        let mut lag = Duration::from_secs(self.plan.retention_s) - MARGIN;
        let mut last = self.newest_before(lag);
        let mut in_flight = InFlight::default();
        for second in 0..=SLOW_SECONDS {
            self.world.commit(CLIENT, CONSUMER..CONSUMER + 1, last);
            self.pass(SECOND)?;
            lag += SECOND / 2;
            let goal = self.newest_before(if second < SLOW_SECONDS { lag } else { SECOND });
            self.read(last + 1, goal, &mut in_flight)?;
            last = last.max(goal);
        }
        // It goes on with the others, so that it holds nothing back.
        self.load.add_consumer(CLIENT, CONSUMER, self.world.now);
        Ok(())
    }

    fn read(&mut self, first: u64, last: u64, in_flight: &mut InFlight) -> Verdict {
        let mut reader = Reader::new(first, self.random.count(0, 3));
        let mut empty_reads = 0;
        while reader.next_decree() <= last {
            let next = reader.next_decree();
            let mut links = self.world.follower_links(in_flight, &mut self.random);
            let read = links.read(&mut reader, WINDOW_BYTES, NEVER);
            drop(links);
            let decrees = match read {
                Some(Ok(decrees)) if empty_reads < EMPTY_READS_MAX => decrees,
                other => {
                    let why = other.and_then(Result::err);
                    return self.unfair(format!(
                        "a slow named consumer does not get decree {next}: {why:?}"
                    ));
                }
            };
            empty_reads = if decrees.is_empty() {
                empty_reads + 1
            } else {
                0
            };
            for (decree, one) in (next..).zip(&decrees) {
                self.world
                    .record_read("the slow consumer", Decree(decree), one);
            }
        }
        Ok(())
    }
}
