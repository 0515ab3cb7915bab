//! How far the order reaches. Only its newest decree needs a quorum; f+1 learners tell all else.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use twostep_protocol::__private::Rule;

use super::cursor::Cursor;
use super::facade::Client;
use super::follow_error::FollowError;
use super::order_links::OrderLinks;
use super::page_follower::newest;
use super::reads::Freshness;
use super::timer;
use crate::equal_answers::EqualAnswers;
use crate::execution::retention::erasure::RestOfDecree;
use crate::order::inquiry::Inquiry;
use crate::order::links::{Asked, Timeout};
use crate::order::messages::Answer;
use crate::order::reader::{Missing, Reader};
use crate::order::survey::{Survey, bytes_of};
use crate::types::Decree;

const SURVEY_EVERY: Duration = Duration::from_millis(250);

impl Client {
    /// No call that has ended has a later decree. This waits for a quorum.
    pub(crate) async fn newest_decree(&self) -> Result<Decree, FollowError> {
        newest(self, Freshness::Fresh).await.map(Decree)
    }

    /// A decree that the order has reached. One below `wanted` is the newest, so `wanted` is known to be
    /// beyond the end. This waits while neither a quorum answers nor f+1 learners have `wanted`.
    pub(crate) async fn reached_decree(&self, wanted: Decree) -> Result<Decree, FollowError> {
        let served = async {
            loop {
                // The fresh read gets a head start, because it also leads to the present epoch.
                timer::sleep(SURVEY_EVERY).await;
                if let Some(served) = self.served_decree().await.filter(|it| *it >= wanted) {
                    return served;
                }
            }
        };
        match select(pin!(self.newest_decree()), Box::pin(served)).await {
            Either::Left((newest, _)) => newest,
            Either::Right((served, _)) => Ok(served),
        }
    }

    /// Fails if the order is known to end before this decree. Returns a decree that it has reached.
    pub(crate) async fn check_reached(&self, wanted: Decree) -> Result<Decree, FollowError> {
        match self.reached_decree(wanted).await? {
            newest if newest < wanted => Err(FollowError::Beyond { wanted, newest }),
            reached => Ok(reached),
        }
    }

    /// The newest decree that f+1 learners have executed. None if too few of them tell.
    async fn served_decree(&self) -> Option<Decree> {
        if !Rule::OrderOnDisk.holds_in(self.version()) {
            return None;
        }
        let mut reader = Reader::new(u64::MAX - 1, 0);
        // Learners that withhold the order tell their decree, too.
        let _ = reader.locate(&mut OrderLinks::new(self)).await;
        reader.reached.map(Decree)
    }

    /// The newest decree whose operations the learners no longer serve, but at least `known`.
    pub(super) async fn removed_decree(&self, known: Decree) -> Result<Decree, FollowError> {
        let mut reader = Reader::new(known.0 + 1, 0);
        reader.wanted = Some(1);
        loop {
            match reader.locate(&mut OrderLinks::new(self)).await {
                Ok(()) if reader.reached.is_some() => return Ok(Decree(reader.next_decree() - 1)),
                Ok(()) if self.revocation().is_some() => return Err(FollowError::Withheld),
                Ok(()) => timer::sleep(SURVEY_EVERY).await,
                Err(Missing::Gone { kept_from }) => reader.go_to(kept_from),
                Err(Missing::Withheld) => return Err(FollowError::Withheld),
            }
        }
    }

    /// Fails if the learners say that a follower cannot begin after this cursor. Otherwise returns a
    /// cursor that the same operations follow, and from which a follower can begin.
    pub(super) async fn check_kept(&self, mut cursor: Cursor) -> Result<Cursor, FollowError> {
        if !cursor.is_at_end() && Rule::Erasure.holds_in(self.version()) {
            match self.locate_after(cursor, 0).await {
                Err(gone @ FollowError::Gone(_)) => cursor = self.past_expiry(cursor, gone).await?,
                located => return located.map(|()| cursor),
            }
        }
        self.locate_after(cursor, 1).await.map(|()| cursor)
    }

    /// Fails if an operation has expired from the decree of the cursor on, or from `skipped` decrees later.
    async fn locate_after(&self, cursor: Cursor, skipped: u64) -> Result<(), FollowError> {
        // No order is that long, and a reader counts beyond its decree.
        let decree = cursor.decree.0.min(u64::MAX - 2);
        let first = decree + u64::from(cursor.is_at_end());
        let mut reader = Reader::new(first, 0);
        reader.wanted = Some(decree + skipped);
        let located = reader.locate(&mut OrderLinks::new(self)).await;
        located.map_err(|missing| FollowError::of(missing, first))
    }

    /// Where to continue after a cursor whose decree has expired. Fails with `gone` if an operation that
    /// follows the cursor has expired, too.
    pub(super) async fn past_expiry(
        &self,
        cursor: Cursor,
        gone: FollowError,
    ) -> Result<Cursor, FollowError> {
        let epoch = self.configuration();
        let links = &mut OrderLinks::new(self);
        let asked = Asked::Inquiry(Inquiry::RestOfDecree {
            decree: cursor.decree.0,
            index: cursor.index,
        });
        let agreed = |answers: &EqualAnswers<Answer>| {
            let parse = |one| postcard::from_bytes::<RestOfDecree>(bytes_of(one)).ok();
            Some(answers.agreed(epoch.quorums().reply, parse)?.0)
        };
        let mut survey = Survey::new(links, epoch.learners(), asked);
        let is_settled = |answers: &EqualAnswers<Answer>| agreed(answers).is_some();
        survey
            .settle(links, &mut Timeout::default(), is_settled)
            .await;
        match agreed(&survey.answers) {
            Some(RestOfDecree::Empty) => Ok(self.cursor(cursor.decree, Cursor::END)),
            Some(RestOfDecree::Expired) => Err(gone),
            Some(RestOfDecree::Readable) | None => Ok(cursor),
        }
    }
}
