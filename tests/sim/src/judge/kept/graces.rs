//! The places of deleted consumers, which hold the order for seven more days.

use super::ConsumerName;
use crate::judge::Place;

const GRACE_NS: u64 = 7 * 86_400 * 1_000_000_000;

#[derive(Debug, Default)]
pub(super) struct Graces(Vec<Grace>);

#[derive(Debug)]
struct Grace {
    consumer: ConsumerName,
    place: Place,
    /// None once it has ended.
    until_ns: Option<u64>,
}

impl Graces {
    pub fn begin(&mut self, consumer: ConsumerName, place: Place, now_ns: u64) {
        self.0.push(Grace {
            consumer,
            place,
            until_ns: Some(now_ns + GRACE_NS),
        });
    }

    pub fn end(&mut self, is_meant: impl Fn(&ConsumerName, Place) -> bool) {
        for grace in &mut self.0 {
            grace
                .until_ns
                .take_if(|_| is_meant(&grace.consumer, grace.place));
        }
    }

    /// After admins have set the agreed time back, at most a whole period remains.
    pub fn set_time(&mut self, now_ns: u64) {
        for grace in &mut self.0 {
            let remains = grace.until_ns.filter(|until| *until > now_ns);
            grace.until_ns = remains.map(|until| until.min(now_ns + GRACE_NS));
        }
    }

    pub fn held(&self) -> impl Iterator<Item = (&ConsumerName, Place)> {
        let running = self.0.iter().filter(|it| it.until_ns.is_some());
        running.map(|it| (&it.consumer, it.place))
    }

    /// A cluster may always keep more, so it may still know such a consumer.
    pub fn has_ever_held(&self, consumer: &ConsumerName) -> bool {
        self.0.iter().any(|it| it.consumer == *consumer)
    }
}
