//! Reads the order as a stream. `execution/stream.rs` has the half of the learners.

use std::time::Duration;

use thiserror::Error;

use super::facade::Client;
use super::reads::Freshness;
use super::service::ReadError;
use crate::execution::stream::{OrderedOperation, Page, PageQuestion, Position, take_operations};
use crate::types::Decree;

/// The pause before a follower asks again.
const POLL_EVERY: Duration = Duration::from_millis(20);

/// Where a follower begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamStart {
    /// With the oldest decree that f+1 learners keep (their option `stream_bytes`).
    Oldest,
    /// After all calls that have ended so far.
    Newest,
    /// With the first operation of this decree.
    At(Decree),
}

/// Why a follower cannot go on.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum FollowError {
    /// f+1 learners lack the decree. Mostly the follower is too far behind. A liar and a learner that
    /// has just installed a snapshot are enough, too, so another attempt may succeed.
    #[error(
        "the learners do not keep decree {0} any more; follow from a newer one, or raise their stream_bytes"
    )]
    Gone(Decree),
    /// The nodes do not know the stream.
    #[error("the nodes answer with no page of the stream; use the same version as they do")]
    Unsupported,
    /// The client has ended, or `reply_bytes_max` has no room for a page.
    #[error(transparent)]
    Read(#[from] ReadError),
}

/// Gets each executed operation once, in the agreed order. Nothing in the cluster waits for it.
#[derive(Debug)]
pub struct Follower<'a> {
    client: &'a Client,
    position: Position,
    /// The newest decree that it knows to be executed.
    newest: u64,
    /// Whether it may skip decrees that are gone: it wants the oldest, and has got none.
    seeks_oldest: bool,
    /// The beginning of an operation that goes on in the next page.
    unfinished: Vec<u8>,
}

impl Client {
    /// Follows the order. This needs a tokio runtime with timers, and waits while too few learners answer.
    ///
    /// # Errors
    /// [`FollowError`].
    pub async fn follow(&self, start: StreamStart) -> Result<Follower<'_>, FollowError> {
        let newest = newest(self, Freshness::Fresh).await?;
        Ok(Follower {
            client: self,
            position: Position::at(match start {
                StreamStart::Oldest => 1,
                StreamStart::Newest => newest + 1,
                StreamStart::At(decree) => decree.0.max(1),
            }),
            newest,
            seeks_oldest: start == StreamStart::Oldest,
            unfinished: Vec::new(),
        })
    }
}

impl Follower<'_> {
    /// Waits for the next operations, at least one. f+1 learners sent them alike. If you drop the
    /// future, no operation is lost.
    ///
    /// # Errors
    /// [`FollowError`].
    pub async fn next(&mut self) -> Result<Vec<OrderedOperation>, FollowError> {
        loop {
            while self.position.decree > self.newest {
                self.newest = newest(self.client, Freshness::Stale).await?;
                if self.position.decree > self.newest {
                    tokio::time::sleep(POLL_EVERY).await;
                }
            }
            let Some(page) = self.page(self.position, self.newest).await? else {
                if !self.seeks_oldest {
                    return Err(FollowError::Gone(Decree(self.position.decree)));
                }
                self.position = Position::at(self.oldest().await?);
                continue;
            };
            (self.position, self.seeks_oldest) = (page.next, false);
            self.unfinished.extend(page.bytes);
            let operations = take_operations(&mut self.unfinished);
            if !operations.is_empty() {
                return Ok(operations);
            }
        }
    }

    /// Learners keep different ranges, so this bisects for the oldest decree that f+1 of them have.
    async fn oldest(&self) -> Result<u64, FollowError> {
        let (mut gone, mut kept) = (self.position.decree, self.newest + 1);
        while gone + 1 < kept {
            let middle = gone.midpoint(kept);
            match self.page(Position::at(middle), 0).await? {
                Some(_) => kept = middle,
                None => gone = middle,
            }
        }
        Ok(kept)
    }

    async fn page(&self, from: Position, until: u64) -> Result<Option<Page>, FollowError> {
        let (_, page) = ask(self.client, &PageQuestion { from, until }, Freshness::Stale).await?;
        Ok(page)
    }
}

/// No learner has decree 0, so all answer alike. Later reads see no older state.
async fn newest(client: &Client, freshness: Freshness) -> Result<u64, FollowError> {
    let nothing = PageQuestion {
        from: Position::at(0),
        until: 0,
    };
    let (decree, _) = ask(client, &nothing, freshness).await?;
    Ok(decree.0)
}

async fn ask(
    client: &Client,
    question: &PageQuestion,
    freshness: Freshness,
) -> Result<(Decree, Option<Page>), FollowError> {
    loop {
        if let Some(answer) = client.try_read(question.to_bytes(), freshness).await? {
            let page = postcard::from_bytes(&answer.reply).map_err(|_| FollowError::Unsupported)?;
            return Ok((answer.decree, page));
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}
