//! The cursor that a stream tells between operations.
//!
//! From protocol version 4 on, it does not pass decrees without operations. A restore may lose those, and
//! cannot know that they were empty. Each commit of a consumer makes one, too, so a consumer that commits
//! each new cursor would never rest.

use std::time::Duration;

use tokio::time::{Instant, timeout};
use twostep_engine::__private::Rule;
use twostep_engine::__private::consumers::resting_decree;
use twostep_engine::{Client, Decree};

use super::piece::Place;

const CHECK_EVERY: Duration = Duration::from_secs(5);
/// The stream stands still during a check.
const CHECK_WITHIN: Duration = Duration::from_secs(1);
/// Learners that differ this often are executing later operations.
const TRIES_MAX: usize = 3;

pub(super) struct Bookmark {
    /// The stream has passed no operation after this decree.
    decree: Decree,
    check_at: Instant,
}

impl Bookmark {
    pub fn at(decree: Decree) -> Bookmark {
        let check_at = Instant::now();
        Bookmark { decree, check_at }
    }

    /// For a stream that begins after the newest decree.
    pub async fn before(newest: Decree, client: &Client) -> Bookmark {
        for _ in 0..TRIES_MAX {
            if let Some(resting) = resting_decree(client).await {
                return Bookmark::at(resting);
            }
        }
        Bookmark::at(newest)
    }

    pub fn on_operation(&mut self, decree: Decree) {
        self.decree = self.decree.max(decree);
        self.check_at = Instant::now() + CHECK_EVERY;
    }

    /// What to tell a reader that has everything up to `place`.
    pub async fn place(&mut self, place: Place, client: &Client) -> Place {
        if !Rule::AgreedRetention.holds_in(client.configuration().version()) {
            self.decree = place.0;
        }
        if self.decree < place.0 && self.check_at <= Instant::now() {
            // Nodes that follow their own options may delete the empty decrees.
            if let Ok(Some(resting)) = timeout(CHECK_WITHIN, resting_decree(client)).await {
                self.decree = self.decree.max(resting);
            }
            self.check_at = Instant::now() + CHECK_EVERY;
        }
        place.min(Place::behind(self.decree))
    }
}
