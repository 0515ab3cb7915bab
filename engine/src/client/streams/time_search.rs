//! Finds the place of a time in the order.

use std::cmp::Ordering;

use twostep_protocol::__private::Rule;

use crate::client::consumers::requests::read_state;
use crate::client::follow_error::FollowError;
use crate::client::pool::SessionPool;
use crate::client::search::{Probe, Search, Side};
use crate::execution::notes::Note;
use crate::execution::retention::wire::RetentionRequest;
use crate::order::Learners;
use crate::order::messages::{Answer, Question, Topic};
use crate::types::{Decree, NodeId, Timestamp};

/// An answer about a decree begins with the length of its body.
const LENGTH_BYTES: usize = 4;

/// The last decree before `time`, or the newest one if the order has not reached that time.
///
/// # Errors
/// `Gone` if a decree from `time` on may have been removed; `Unsupported` in protocol version 1.
pub async fn decree_before(pool: &SessionPool, time: Timestamp) -> Result<Decree, FollowError> {
    let client = pool.client();
    let reached = client.reached_decree(Decree::NONE).await?;
    if !Rule::OrderOnDisk.holds_in(client.version()) {
        return Err(FollowError::Unsupported);
    }
    let mut search = Search::default();
    search
        .advance(&Times(client), reached.0, side_of(time))
        .await?;
    if search.before == reached.0 {
        // Only a quorum can tell that the order ends here.
        let newest = client.newest_decree().await?;
        search
            .advance(&Times(client), newest.0, side_of(time))
            .await?;
    }
    if search.may_have_gap {
        let state = read_state(pool, &RetentionRequest::Show).await;
        if !state.is_ok_and(|it| it.expired >= search.before && it.expired_time < time.0) {
            return Err(FollowError::Gone(Decree(search.before)));
        }
    }
    Ok(Decree(search.before))
}

/// Asks for the first bytes of a note.
struct Times<'a, L>(&'a L);

impl<L: Learners> Probe for Times<'_, L> {
    type Found = Timestamp;
    type Learners = L;

    fn learners(&self) -> &L {
        self.0
    }

    fn ask(&self, node: NodeId, decree: u64) -> impl Future<Output = Option<Answer>> {
        let question = Question {
            count: 1,
            bytes_max: LENGTH_BYTES + Note::TIME_WITHIN_BYTES,
            ..Question::about(Topic::Decrees, decree)
        };
        self.0.ask(node, question)
    }

    fn parse(bytes: &[u8]) -> Option<Timestamp> {
        Note::time_in(bytes.get(LENGTH_BYTES..)?)
    }
}

fn side_of(wanted: Timestamp) -> impl Fn(&Timestamp) -> Side {
    move |time| match time.cmp(&wanted) {
        Ordering::Less => Side::Earlier,
        // No two decrees have the same time.
        Ordering::Equal => Side::First,
        Ordering::Greater => Side::Later,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

    use futures_util::FutureExt;

    use super::*;
    use crate::client::search::PARTS;
    use crate::configuration::testing::cluster;
    use crate::configuration::{Admission, Configuration, Limits};
    use crate::order::messages::Content;
    use crate::quorum::FaultModel;

    const NEWEST: u64 = 1_000_000;

    /// Decree d has the time 10·d. Node 0 lies, node 1 keeps nothing, and these two answer first.
    struct Nodes {
        cluster: Arc<Configuration>,
        lie: Content,
        oldest: u64,
        surveys: AtomicU64,
    }

    fn beginning(time: u64) -> Content {
        let note = Note {
            decree: u64::MAX,
            epoch: u32::MAX,
            release: u32::MAX,
            time,
            ..Note::default()
        };
        let note = &note.to_bytes()[..Note::TIME_WITHIN_BYTES];
        Content::Bytes([&[0; LENGTH_BYTES], note].concat())
    }

    impl Learners for Nodes {
        fn view(&self) -> (Arc<Configuration>, NodeId) {
            (Arc::clone(&self.cluster), NodeId(0))
        }

        async fn ask(&self, node: NodeId, question: Question) -> Option<Answer> {
            self.surveys.fetch_add((node.0 == 0).into(), Relaxed);
            let content = match node.0 {
                0 => self.lie.clone(),
                2.. if question.decree >= self.oldest => beginning(10 * question.decree),
                _ => Content::Lacks(NEWEST),
            };
            Some(Answer {
                executed: NEWEST,
                content,
            })
        }

        async fn pause(&self) {}
    }

    #[test]
    fn no_liar_moves_the_place_of_a_time_or_hides_a_gap() {
        let cluster = Arc::new(cluster(
            FaultModel::Fab,
            1,
            Admission::Mac,
            Limits::default(),
        ));
        for lie in [
            beginning(0),
            beginning(u64::MAX),
            Content::Lacks(9),
            Content::Withheld,
        ] {
            for (oldest, time, expected) in [
                (1, 0, (0, false)),
                (1, 777_771, (77_777, false)),
                (1, u64::MAX, (NEWEST, false)),
                (500, 4999, (499, true)),
                (500, 5000, (499, false)),
                (500, 5001, (500, false)),
            ] {
                let nodes = Nodes {
                    cluster: Arc::clone(&cluster),
                    lie: lie.clone(),
                    oldest,
                    surveys: AtomicU64::new(0),
                };
                let mut search = Search::default();
                let times = Times(&nodes);
                let searched = search.advance(&times, NEWEST, side_of(Timestamp(time)));
                assert_eq!(searched.now_or_never(), Some(Ok(())));
                assert_eq!((search.before, search.may_have_gap), expected, "{time}");
                assert!(nodes.surveys.into_inner() <= 5 * (PARTS - 1));
            }
        }
    }
}
