//! CheckTx, on the mempool's connection to the application. It runs beside FinalizeBlock.

use std::sync::Mutex;
use std::time::Instant;

use prost::Message;
use prost::bytes::Bytes;
use tendermint_proto::v0_38::abci::{
    CheckTxType, RequestCheckTx, ResponseCheckTx, request, response,
};
use tracing::warn;

use super::block::{hex, tx_hash};
use super::connection::Connection;
use super::consensus::{Consensus, tx_bytes};
use super::direct::Verdict;
use super::error::AbciError;
use super::locks::lock;
use super::mempool::{Admission, Mempool};

/// So many transactions and bytes of CheckTx go in one piece.
const CHECKS_MAX: usize = 256;
const CHECKS_BYTES: usize = 32 << 10;
/// After this number of failures without a transaction in a block, the node drops a transaction at which the
/// application has failed alone.
const FAILURES_ALONE: u32 = 3;
/// After this number it empties the mempool. An application with its own mempool ignores shorter offers.
const FAILURES_MAX: u32 = 20;

/// Who holds its lock may remove entries of the mempool. Commit holds it, as in CometBFT.
#[derive(Default)]
pub struct Checker {
    connection: Option<Connection>,
    /// Without `genesis.json` requests go one at a time, because some servers shed what waits.
    has_genesis_file: bool,
    /// The limits of the next block.
    bytes_max: usize,
    gas_max: i64,
    /// Whether a Commit has reset the state that CheckTx uses.
    needs_recheck: bool,
    /// Whether the application's own mempool may lack what waits. The next recheck then has the type `New`.
    may_have_forgotten: bool,
    failures: u32,
    /// The most transactions of an offer, after a failure.
    offer_max: Option<usize>,
    /// Whether the application has got an offer since the last Commit and the last failure.
    has_offered: bool,
}

impl Checker {
    /// `has_committed`: the application has caught up by some blocks.
    pub fn connect(&mut self, connection: Connection, next: &Consensus, has_committed: bool) {
        self.needs_recheck = has_committed;
        (self.connection, self.has_genesis_file) = (Some(connection), !next.genesis.is_empty());
        (self.bytes_max, self.gas_max) = (next.txs_bytes_max(), next.gas_max());
    }

    /// What waits stays. The next application checks it after its first Commit: before that, the Cosmos SDK
    /// refuses sound signatures.
    pub fn disconnect(&mut self, mempool: &Mutex<Mempool>) {
        (self.connection, self.needs_recheck) = (None, false);
        self.may_have_forgotten = !lock(mempool).entries().is_empty();
    }

    pub fn is_connected(&self) -> bool {
        self.connection.as_ref().is_some_and(Connection::is_open)
    }

    /// Whether it had a connection, which the application has closed.
    pub fn has_lost_connection(&self) -> bool {
        self.connection.is_some() && !self.is_connected()
    }

    /// `had_rival`: the application has seen another block of that height. With optimistic execution it has
    /// taken the transactions of that one out of its own mempool.
    pub fn on_commit(&mut self, next: &Consensus, had_txs: bool, had_rival: bool) {
        if had_txs {
            self.failures = 0;
        }
        // A short offer must not hide what waits behind transactions that the application leaves out.
        if std::mem::take(&mut self.has_offered) || had_txs {
            self.offer_max = self.offer_max.and_then(|count| count.checked_mul(2));
        }
        (self.bytes_max, self.gas_max) = (next.txs_bytes_max(), next.gas_max());
        self.needs_recheck = true;
        self.may_have_forgotten |= had_rival;
    }

    /// `floor`: the gateway knew the blocks up to this height.
    pub fn submit(
        &mut self,
        mempool: &Mutex<Mempool>,
        txs: Vec<(u64, Bytes)>,
        (floor, since): (i64, Instant),
    ) -> Result<Vec<Verdict>, AbciError> {
        self.recheck(mempool)?;
        let mut locked = lock(mempool);
        let admit = |(nonce, tx): (u64, Bytes)| {
            let key = (tx_hash(&tx), if self.has_genesis_file { 0 } else { nonce });
            locked.admit(key, &tx, (self.bytes_max, floor), since)
        };
        let admissions: Vec<_> = txs.into_iter().map(admit).collect();
        let new = admissions.iter().filter(|one| **one == Admission::New);
        let first = locked.entries().len() - new.count();
        drop(locked);
        let checked = self.check(mempool, first, CheckTxType::New);
        let mut checked = checked
            .inspect_err(|_| lock(mempool).retain_from(first, |_| false))?
            .into_iter();
        lock(mempool).grown_at = Some(Instant::now());
        let verdict = |admission| match admission {
            Admission::New => checked.next().expect("each new one was checked"),
            Admission::Overtaken => Ok(Bytes::new()),
            Admission::Refused(why) => Err(why),
        };
        Ok(admissions.into_iter().map(verdict).collect())
    }

    /// Repeats CheckTx if a Commit has come.
    pub fn recheck(&mut self, mempool: &Mutex<Mempool>) -> Result<(), AbciError> {
        if !std::mem::take(&mut self.needs_recheck) {
            return Ok(());
        }
        let kind = if std::mem::take(&mut self.may_have_forgotten) {
            CheckTxType::New
        } else {
            CheckTxType::Recheck
        };
        let checked = self.check(mempool, 0, kind);
        checked
            .map(drop)
            .inspect_err(|_| self.on_failure(mempool, &[]))
    }

    /// The application has failed at a recheck, or at a proposal with these transactions. Halving the
    /// offers brings the one that crashes it to the front.
    pub fn on_failure(&mut self, mempool: &Mutex<Mempool>, txs: &[Bytes]) {
        self.failures += 1;
        self.has_offered = false;
        match txs {
            _ if self.failures == FAILURES_MAX => {
                warn!("the application fails repeatedly on the mempool, so this node empties it");
                lock(mempool).clear();
            }
            [tx] if self.failures >= FAILURES_ALONE => {
                let hash = hex(tx_hash(tx));
                warn!("this node drops the transaction {hash}: the application fails on it");
                lock(mempool).retain_from(0, |entry| entry.tx != tx);
            }
            [] => return,
            _ => return self.offer_max = Some(txs.len().div_ceil(2)),
        }
        (self.failures, self.offer_max) = (0, None);
    }

    /// The first transactions of the mempool that may go into the next block. None that the application has yet to see.
    pub fn reap(&mut self, mempool: &Mutex<Mempool>) -> Result<Vec<Bytes>, AbciError> {
        self.recheck(mempool)?;
        let mut txs = lock(mempool).reap(self.bytes_max, self.gas_max);
        let most = self.offer_max.unwrap_or(usize::MAX);
        txs.truncate(if self.may_have_forgotten { 0 } else { most });
        self.has_offered = !txs.is_empty();
        Ok(txs)
    }

    /// For a transaction that does not enter the mempool.
    pub fn check_alone(
        &mut self,
        mempool: &Mutex<Mempool>,
        tx: Bytes,
    ) -> Result<ResponseCheckTx, AbciError> {
        self.recheck(mempool)?;
        Ok(self.ask(vec![tx], CheckTxType::New)?.remove(0))
    }

    /// Checks the entries from this place on, and drops those that fail.
    fn check(
        &mut self,
        mempool: &Mutex<Mempool>,
        first: usize,
        kind: CheckTxType,
    ) -> Result<Vec<Verdict>, AbciError> {
        let txs = Vec::from_iter(
            lock(mempool)
                .entries()
                .range(first..)
                .map(|it| it.tx.clone()),
        );
        let mut responses = self.ask(txs, kind)?.into_iter();
        let (mut verdicts, gas_max) = (Vec::new(), self.gas_max);
        let mut mempool = lock(mempool);
        let finalizing = std::mem::take(&mut mempool.finalizing);
        mempool.retain_from(first, |entry| {
            let response = responses.next().expect("each has a response");
            let (gas, is_new) = (response.gas_wanted.max(0), entry.gas.is_none());
            entry.gas = Some(gas);
            verdicts.extend(is_new.then(|| match response.code {
                0 if gas > gas_max => Err(format!(
                    "gas wanted {gas} is greater than max gas {gas_max}"
                )),
                // Its block has overtaken it.
                1.. if finalizing.contains(&entry.key) => Ok(Bytes::new()),
                _ => Ok(response.encode_to_vec().into()),
            }));
            response.code == 0 && gas <= gas_max && tx_bytes(&entry.tx) <= self.bytes_max
        });
        mempool.finalizing = finalizing;
        Ok(verdicts)
    }

    /// A failure closes the connection.
    fn ask(
        &mut self,
        txs: Vec<Bytes>,
        kind: CheckTxType,
    ) -> Result<Vec<ResponseCheckTx>, AbciError> {
        let mut connection = self.connection.take().ok_or_else(AbciError::closed)?;
        let most = if self.has_genesis_file { CHECKS_MAX } else { 1 };
        let (mut txs, mut all) = (txs.into_iter().peekable(), Vec::new());
        while txs.peek().is_some() {
            let (mut requests, mut bytes) = (Vec::new(), 0);
            while let Some(tx) = txs.next_if(|_| requests.len() < most && bytes < CHECKS_BYTES) {
                bytes += tx.len();
                requests.push(request::Value::CheckTx(RequestCheckTx {
                    tx,
                    r#type: kind.into(),
                }));
            }
            for response in connection.exchange_all(requests)? {
                let response::Value::CheckTx(response) = response else {
                    return Err(AbciError::Nonsense(
                        "it answers CheckTx with something else".to_owned(),
                    ));
                };
                all.push(response);
            }
        }
        self.connection = Some(connection);
        Ok(all)
    }
}
