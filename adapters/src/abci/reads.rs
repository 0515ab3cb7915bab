//! Answers reads, on the execution loop. Gateways send them before protocol version 3, and admins do.

use std::cell::Cell;
use std::time::{Duration, Instant};

use prost::Message;
use prost::bytes::Bytes;
use tendermint_proto::v0_38::abci::RequestQuery;

use super::application::Application;
use super::block::{ChainStatus, Question, RecordKind};
use super::driver::{Driver, Learner};
use super::error::AbciError;
use super::executing::commit_now;
use super::shared::Shared;
use super::store::{BLOCKS, RESPONSES};

/// Questions may take half of the time, and this much more. Then they get no answer, so that decrees go on.
const QUESTIONS_BURST: Duration = Duration::from_secs(4);

pub struct Reads {
    /// When the questions so far will have taken half of the time.
    paid_at: Cell<Instant>,
}

impl Reads {
    pub fn new() -> Reads {
        Reads {
            paid_at: Cell::new(Instant::now()),
        }
    }

    pub fn answer(
        &self,
        shared: &Learner,
        question: Question<'_>,
    ) -> Result<Option<Vec<u8>>, AbciError> {
        let latest = shared.latest();
        match question {
            Question::Status => {
                commit_now(shared)?;
                Ok(Some(status(shared, latest.height)?.encode_to_vec()))
            }
            Question::Record {
                kind,
                height,
                offset,
                length,
            } => {
                let table = match kind {
                    RecordKind::Block => BLOCKS,
                    RecordKind::Response => RESPONSES,
                };
                commit_now(shared)?;
                let record = shared.store.read()?.get(table, height)?;
                let record = record.filter(|_| height <= latest.height);
                let rest = record
                    .as_ref()
                    .and_then(|record| record.value().get(offset..))
                    .unwrap_or_default();
                Ok(Some(rest[..rest.len().min(length.into())].to_vec()))
            }
            Question::Tip => {
                let tip = ChainStatus {
                    latest: (*latest).clone(),
                    ..ChainStatus::default()
                };
                Ok(Some(tip.encode_to_vec()))
            }
            Question::Info => self.ask(shared, Application::info),
            Question::CheckTx(tx) => self.ask(shared, |_| {
                let tx = Bytes::copy_from_slice(tx);
                shared.checker.lock().check_alone(&shared.mempool, tx)
            }),
            Question::Query(bytes) => match RequestQuery::decode(bytes) {
                Ok(request) => self.ask(shared, |application| application.query(request)),
                Err(_) => Ok(None),
            },
        }
    }

    /// None while the application is ahead: its answer would not belong to this decree.
    fn ask<T: Message>(
        &self,
        shared: &Learner,
        ask: impl FnOnce(&mut Application) -> Result<T, AbciError>,
    ) -> Result<Option<Vec<u8>>, AbciError> {
        if self.paid_at.get() > Instant::now() + QUESTIONS_BURST {
            return Ok(None);
        }
        let answer = Driver::of(shared).with_application(|application, _| {
            let begun = Instant::now();
            let response = (application.height == shared.latest().height).then(|| ask(application));
            self.paid_at
                .update(|at| at.max(begun) + 2 * begun.elapsed());
            response.transpose()
        });
        shared.health.restate(&shared.stall);
        Ok(answer?.map(|response| response.encode_to_vec()))
    }
}

/// The store must have the block of this height, unless that is before the first one.
pub fn status(shared: &Shared, height: i64) -> Result<ChainStatus, redb::Error> {
    let (store, genesis) = (shared.store.read()?, &shared.options.genesis);
    let first = store.first_key(BLOCKS)?.filter(|_| genesis.has_file());
    let earliest = first.map_or_else(|| store.earliest(height), Ok)?;
    let header = |height| Ok::<_, redb::Error>(store.block(height)?.map(|block| block.header));
    Ok(ChainStatus {
        earliest: header(earliest.min(height))?.unwrap_or_default(),
        latest: header(height)?.unwrap_or_else(|| genesis.header()),
    })
}
