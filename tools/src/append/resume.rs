//! `client append --resume`: compares the lines that a run skips with what the name has appended.

use std::fmt;
use std::time::Duration;

use anyhow::{Result, bail};
use tokio::time::timeout;
use twostep_engine::__private::order::passed;
use twostep_engine::__private::producers::{Names, Place};
use twostep_engine::__private::streams::{Excerpt, reached_decree};
use twostep_engine::{
    Client, Decree, FollowError, Freshness, Producer, ProducerError, Record, SessionPool,
    StreamStart,
};

use super::mark::Mark;
use crate::exit::{Failure, Status};

const NOT_KEPT: &str = "the cluster does not keep its last operation";

/// What the cluster knows of the operations that a name has appended.
pub enum Evidence {
    /// It covers all of them.
    Mark(Mark),
    LastRecord(Record),
    /// Says why the last one cannot be read.
    Nothing(&'static str),
}

impl Evidence {
    /// The `producer` has just opened the name, which has at least one operation.
    pub async fn find(
        sessions: &SessionPool,
        name: &str,
        producer: &Producer,
        patience: Duration,
    ) -> Result<Evidence> {
        let count = producer.next_sequence();
        let mark = producer.mark().and_then(Mark::parse);
        if let Some(mark) = mark.filter(|mark| mark.count == count) {
            return Ok(Evidence::Mark(mark));
        }
        let state = Names::of(sessions).show(name, Freshness::Fresh).await?;
        let state = state.filter(|state| state.next == count);
        let Some(place) = state.ok_or(ProducerError::Fenced)?.last else {
            return Ok(Evidence::Nothing(NOT_KEPT));
        };
        let fetching = fetch(sessions.client(), place, (name, count - 1));
        match timeout(patience, fetching).await {
            Ok(Ok(Some(record))) => Ok(Evidence::LastRecord(record)),
            Ok(Ok(None) | Err(FollowError::Gone(_) | FollowError::Beyond { .. })) => {
                Ok(Evidence::Nothing(NOT_KEPT))
            }
            Ok(Err(FollowError::Withheld)) => {
                Ok(Evidence::Nothing("this client may not read the order"))
            }
            Ok(Err(error)) => Err(error.into()),
            Err(_) => bail!(Failure(
                Status::Busy,
                "the cluster has not sent its last operation within --timeout".to_owned()
            )),
        }
    }

    /// `skipped` stands for as many records as the name has. The `last` of them is in this `line`.
    pub fn check(
        &self,
        name: &str,
        skipped: Mark,
        last: &Record,
        line: u64,
    ) -> Result<(), Differs> {
        let why = match self {
            Evidence::Mark(mark) if *mark != skipped => {
                format!(
                    "the input up to line {line} differs from what the producer {name:?} has appended"
                )
            }
            Evidence::LastRecord(record) if record != last => {
                format!("line {line} differs from the last operation of the producer {name:?}")
            }
            Evidence::Nothing(why) => {
                print_notice!(
                    "WARNING: this run skips the input up to line {line} without comparing it. The producer {name:?} has no mark for these lines, and {why}"
                );
                return Ok(());
            }
            Evidence::Mark(_) | Evidence::LastRecord(_) => return Ok(()),
        };
        Err(Differs(format!(
            "{why}; this run has appended nothing. The file may have been rotated or edited, or an earlier run may have read a part of line {line}. Resume with the same input, or use another name for a new file"
        )))
    }
}

/// The input does not begin with the operations of the name. The text says how it differs.
#[derive(Debug)]
pub struct Differs(pub String);

impl fmt::Display for Differs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Differs {}

/// None unless the place has the operation with this name and sequence. After a restore with a new
/// order, it may have another one.
async fn fetch(
    client: &Client,
    place: Place,
    producer: (&str, u64),
) -> Result<Option<Record>, FollowError> {
    let decree = Decree(place.decree);
    let reached = reached_decree(client, decree).await?;
    if reached < decree {
        return Ok(None);
    }
    let mut follower = client.follow(StreamStart::At(decree)).await?;
    while passed(&follower) < decree {
        let excerpt = Excerpt::read(&mut follower).await?;
        let mut entries = excerpt.entries();
        if let Some(one) = entries.find(|one| (one.decree, one.index) == (decree, place.index)) {
            let is_own = one.producer == Some(producer);
            return Ok(is_own.then(|| one.attributes.to_record(one.operation)));
        }
    }
    Ok(None)
}
