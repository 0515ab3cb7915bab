//! Follows a cluster of protocol version 1, whose nodes may know only the pages of `execution/stream.rs`.

use std::time::Duration;

use futures_timer::Delay;

use super::facade::Client;
use super::follow_error::FollowError;
use super::long_wait::LongWait;
use super::reads::Freshness;
use super::service::{ReadError, SentRead};
use super::timer;
use crate::execution::stream::{OrderedOperation, Page, PageQuestion, Position, take_operations};
use crate::order::tail::PAUSE;
use crate::types::Decree;

/// How often a persistent read looks whether its wait must be reported.
const REPORT_CHECK_EVERY: Duration = Duration::from_secs(1);

/// Its fields alone determine its next question. So after a dropped call, the next one awaits the
/// answer to the same question.
#[derive(Debug)]
pub(super) struct PageFollower<'a> {
    reads: PageReads<'a>,
    position: Position,
    /// The newest decree that it knows to be executed.
    newest: u64,
    /// Whether it may skip decrees that are gone: it wants the oldest, and has got none.
    seeks_oldest: bool,
    /// The beginning of an operation that goes on in the next page.
    unfinished: Vec<u8>,
    /// During the search for the oldest decree: one that is gone, and one that is kept.
    search: Option<(u64, u64)>,
}

/// Asks one question at a time. Its read and its pause outlive a dropped future.
#[derive(Debug)]
struct PageReads<'a> {
    client: &'a Client,
    pause: Option<Delay>,
    sent: Option<SentRead>,
    /// The last read got no answer. Only then is the next one persistent, so that callers who soon
    /// give up leave nothing behind.
    has_failed: bool,
    wait: LongWait,
}

impl<'a> PageFollower<'a> {
    /// Without a `decree`, it begins with the oldest one.
    pub fn new(client: &'a Client, decree: Option<u64>, newest: u64) -> PageFollower<'a> {
        PageFollower {
            reads: PageReads::new(client),
            position: Position::at(decree.unwrap_or(1)),
            newest,
            seeks_oldest: decree.is_none(),
            unfinished: Vec::new(),
            search: None,
        }
    }

    /// The follower has delivered all operations below this decree.
    pub fn next_decree(&self) -> u64 {
        self.position.decree
    }

    /// Waits for the next page, which may have no whole operation.
    pub async fn next(&mut self) -> Result<Vec<OrderedOperation>, FollowError> {
        loop {
            self.finish_search().await?;
            while self.position.decree > self.newest {
                self.newest = self.reads.newest(Freshness::Stale).await?;
                if self.position.decree > self.newest {
                    self.reads.delay_next_question();
                }
            }
            let Some(page) = self.reads.page(self.position, self.newest).await? else {
                if !self.seeks_oldest {
                    return Err(FollowError::Gone(Decree(self.position.decree)));
                }
                self.search = Some((self.position.decree, self.newest + 1));
                continue;
            };
            (self.position, self.seeks_oldest) = (page.next, false);
            self.unfinished.extend(page.bytes);
            return Ok(take_operations(&mut self.unfinished));
        }
    }

    /// Learners keep different ranges, so this bisects for the oldest decree that f+1 of them have.
    async fn finish_search(&mut self) -> Result<(), FollowError> {
        let Some((gone, kept)) = &mut self.search else {
            return Ok(());
        };
        while *gone + 1 < *kept {
            let middle = gone.midpoint(*kept);
            match self.reads.page(Position::at(middle), 0).await? {
                Some(_) => *kept = middle,
                None => *gone = middle,
            }
        }
        self.position = Position::at(*kept);
        self.search = None;
        Ok(())
    }
}

/// The newest decree. Later reads see no older state.
pub(super) async fn newest(client: &Client, freshness: Freshness) -> Result<u64, FollowError> {
    PageReads::new(client).newest(freshness).await
}

impl<'a> PageReads<'a> {
    fn new(client: &'a Client) -> PageReads<'a> {
        PageReads {
            client,
            pause: None,
            sent: None,
            has_failed: false,
            wait: LongWait::default(),
        }
    }

    fn delay_next_question(&mut self) {
        self.pause = Some(Delay::new(PAUSE));
    }

    async fn page(&mut self, from: Position, until: u64) -> Result<Option<Page>, FollowError> {
        let (_, page) = self
            .ask(&PageQuestion { from, until }, Freshness::Stale)
            .await?;
        Ok(page)
    }

    /// No learner has decree 0, so all answer alike.
    async fn newest(&mut self, freshness: Freshness) -> Result<u64, FollowError> {
        let nothing = PageQuestion {
            from: Position::at(0),
            until: 0,
        };
        let (decree, _) = self.ask(&nothing, freshness).await?;
        Ok(decree.0)
    }

    async fn ask(
        &mut self,
        question: &PageQuestion,
        freshness: Freshness,
    ) -> Result<(Decree, Option<Page>), FollowError> {
        loop {
            if self.client.revocation().is_some() {
                return Err(FollowError::Withheld);
            }
            if let Some(pause) = &mut self.pause {
                pause.await;
                self.pause = None;
            }
            let sent = match &mut self.sent {
                Some(sent) => sent,
                none => none.insert(
                    self.client
                        .send_read(question.to_bytes(), freshness, self.has_failed)
                        .await?,
                ),
            };
            let ended = if self.has_failed {
                timer::within(REPORT_CHECK_EVERY, sent).await
            } else {
                Some(sent.await)
            };
            if let Some(ended) = ended {
                self.sent = None;
                let answer = ended.map_err(|_| ReadError::Stopped)??;
                self.has_failed = answer.is_none();
                if let Some(answer) = answer {
                    self.wait.on_success();
                    let page = postcard::from_bytes(&answer.reply);
                    return Ok((answer.decree, page.map_err(|_| FollowError::Unsupported)?));
                }
                self.delay_next_question();
            }
            self.wait
                .on_failure(format_args!("the newest state of the order"));
        }
    }
}
