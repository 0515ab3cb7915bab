//! Follows a cluster of protocol version 1, whose nodes may know only the pages of `execution/stream.rs`.

use super::facade::Client;
use super::follow_error::FollowError;
use super::long_wait::LongWait;
use super::reads::Freshness;
use super::timer;
use crate::execution::stream::{OrderedOperation, Page, PageQuestion, Position, take_operations};
use crate::order::tail::PAUSE;
use crate::types::Decree;

#[derive(Debug)]
pub(super) struct PageFollower<'a> {
    client: &'a Client,
    position: Position,
    /// The newest decree that it knows to be executed.
    newest: u64,
    /// Whether it may skip decrees that are gone: it wants the oldest, and has got none.
    seeks_oldest: bool,
    /// The beginning of an operation that goes on in the next page.
    unfinished: Vec<u8>,
}

impl<'a> PageFollower<'a> {
    /// Without a `decree`, it begins with the oldest one.
    pub fn new(client: &'a Client, decree: Option<u64>, newest: u64) -> PageFollower<'a> {
        PageFollower {
            client,
            position: Position::at(decree.unwrap_or(1)),
            newest,
            seeks_oldest: decree.is_none(),
            unfinished: Vec::new(),
        }
    }

    /// The follower has delivered all operations below this decree.
    pub fn next_decree(&self) -> u64 {
        self.position.decree
    }

    /// Waits for the next page, which may have no whole operation.
    pub async fn next(&mut self) -> Result<Vec<OrderedOperation>, FollowError> {
        loop {
            while self.position.decree > self.newest {
                self.newest = newest(self.client, Freshness::Stale).await?;
                if self.position.decree > self.newest {
                    timer::sleep(PAUSE).await;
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
            return Ok(take_operations(&mut self.unfinished));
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
pub(super) async fn newest(client: &Client, freshness: Freshness) -> Result<u64, FollowError> {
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
    let mut wait = LongWait::default();
    loop {
        if let Some(answer) = client.try_read(question.to_bytes(), freshness).await? {
            wait.on_success();
            let page = postcard::from_bytes(&answer.reply).map_err(|_| FollowError::Unsupported)?;
            return Ok((answer.decree, page));
        }
        wait.on_failure(format_args!("the newest state of the order"));
        timer::sleep(PAUSE).await;
    }
}
