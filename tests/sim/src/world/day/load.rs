//! What the clients of a day send: light appends, the import, and the commits of named consumers.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use twostep_engine::__private::producers::Place;
use twostep_engine::__private::retention::RetentionRequest;
use twostep_engine::store::key_value::Operation;
use twostep_engine::types::Time;

use super::SECOND;
use crate::client::scheduled::{Request, ScheduledCall};
use crate::random::Random;
use crate::scenario::day::{Day, IMPORTER, ORGANISATIONS, READER};
use crate::workload::encoded;
use crate::world::World;

/// This many consumers of a client commit at the same moment. Each moment costs the simulator a decree.
const GROUP_MAX: usize = 48;
/// How many of its appends the importer can repeat.
const REPEATED_MAX: usize = 12;
/// The job waits while this many repeats have no answer, so it leaves sessions for the other appends.
const OPEN_REPEATS_MAX: usize = 2;

pub(super) struct Load {
    random: Random,
    sources: Vec<Source>,
    /// The newest appends of the import.
    imported: VecDeque<Request>,
    /// These take the place of the import's next appends.
    pub repeats: VecDeque<Request>,
    pub is_import_paused: bool,
}

struct Source {
    client: usize,
    kind: Kind,
    due: Time,
}

#[derive(Clone)]
enum Kind {
    Light,
    Import,
    Consumers(Range<usize>),
}

impl Load {
    pub fn new(random: Random) -> Load {
        Load {
            random,
            sources: Vec::new(),
            imported: VecDeque::new(),
            repeats: VecDeque::new(),
            is_import_paused: false,
        }
    }

    pub fn begin(&mut self, plan: &Day, now: Time) {
        let mut kinds = vec![(IMPORTER, Kind::Import)];
        for client in 0..ORGANISATIONS {
            kinds.push((client, Kind::Light));
            kinds.push((client, Kind::Consumers(0..plan.consumers)));
        }
        for first in (0..plan.read_only_consumers).step_by(GROUP_MAX) {
            let group = first..plan.read_only_consumers.min(first + GROUP_MAX);
            kinds.push((READER, Kind::Consumers(group)));
        }
        for (client, kind) in kinds {
            let due = now + self.random.times(SECOND / 1000, 0, 999);
            self.sources.push(Source { client, kind, due });
        }
    }

    pub fn add_consumer(&mut self, client: usize, consumer: usize, due: Time) {
        let kind = Kind::Consumers(consumer..consumer + 1);
        self.sources.push(Source { client, kind, due });
    }

    pub fn end(&mut self) {
        self.sources.clear();
    }

    pub fn due(&self) -> impl Iterator<Item = Time> {
        self.sources.iter().map(|source| source.due)
    }

    /// The job goes through its newest appends until it has repeated this many bytes.
    pub fn repeat_import(&mut self, mut bytes: usize) {
        for repeat in self.imported.iter().cycle() {
            let (Request::Append { operation, .. }, 1..) = (repeat, bytes) else {
                return;
            };
            bytes = bytes.saturating_sub(operation.len());
            self.repeats.push_back(repeat.clone());
        }
    }

    pub fn send_due(&mut self, world: &mut World<'_>, plan: &Day) {
        for number in 0..self.sources.len() {
            let Source { client, due, .. } = self.sources[number];
            if due > world.now {
                continue;
            }
            let pause = match self.sources[number].kind.clone() {
                Kind::Light => self.send_light(world, client),
                Kind::Import => self.send_import(world, plan),
                Kind::Consumers(group) => {
                    world.commit(client, group, world.decrees().0);
                    SECOND
                }
            };
            self.sources[number].due = world.now + pause;
        }
    }

    /// Returns the pause after it.
    fn send_light(&mut self, world: &mut World<'_>, client: usize) -> Duration {
        let (bytes, has_key) = (self.random.count(100, 1000), self.random.chance(500));
        let append = self.new_append(bytes, has_key);
        world.give(client, append);
        self.random.times(SECOND / 1000, 50, 950)
    }

    /// Returns the pause after it.
    fn send_import(&mut self, world: &mut World<'_>, plan: &Day) -> Duration {
        let open = world.clients[IMPORTER].scheduled.unanswered();
        if self.is_import_paused || open.filter(|call| call.is_repeat()).count() >= OPEN_REPEATS_MAX
        {
            return SECOND / 10;
        }
        let append = self.repeats.pop_front().unwrap_or_else(|| {
            let most = plan.operation_bytes_max;
            let bytes = self.random.count(most / 8, most);
            self.new_append(bytes, true)
        });
        let Request::Append {
            key,
            operation,
            is_repeat,
        } = append.clone()
        else {
            unreachable!("the import has only appends");
        };
        let pause = Duration::from_secs_f64(operation.len() as f64 / plan.import_rate as f64);
        if !is_repeat {
            self.imported.push_front(Request::Append {
                key,
                operation,
                is_repeat: true,
            });
            self.imported.truncate(REPEATED_MAX);
        }
        world.give(IMPORTER, append);
        pause
    }

    /// The operation leaves the state small.
    fn new_append(&mut self, bytes: usize, has_key: bool) -> Request {
        let number = u128::from(self.random.word()).to_le_bytes();
        let mut padding = number.to_vec();
        padding.resize(bytes, b' ');
        Request::Append {
            key: has_key.then_some(number),
            operation: encoded(&Operation::Increment {
                key: b"events",
                by: 1,
                padding: &padding,
            }),
            is_repeat: false,
        }
    }
}

impl World<'_> {
    pub(super) fn give(&mut self, client: usize, request: Request) {
        let since = self.now;
        let call = ScheduledCall { request, since };
        self.clients[client].scheduled.push(call);
        self.schedule_turn(client, since);
    }

    /// These consumers have read up to the end of `decree`. One that still waits for an answer sends nothing.
    pub(super) fn commit(&mut self, client: usize, consumers: Range<usize>, decree: u64) {
        let unanswered = self.clients[client].scheduled.unanswered();
        let waiting = BTreeSet::from_iter(unanswered.filter_map(|call| match call.request {
            Request::Commit { consumer, .. } => Some(consumer),
            Request::Append { .. } => None,
        }));
        for consumer in consumers.filter(|one| !waiting.contains(one)) {
            // Long names make as many bytes with fewer commits.
            let request = RetentionRequest::Commit {
                name: format!("{consumer:.>120}"),
                place: Place {
                    decree,
                    index: u32::MAX,
                },
                digest: Some(format!("{decree:0120x}")),
            };
            let bytes = request.to_bytes();
            self.give(client, Request::Commit { consumer, bytes });
        }
    }
}
