//! Looks through new blocks for the transactions whose senders wait.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::select;
use tendermint_proto::v0_38::abci::ExecTxResult;
use tokio::sync::{Notify, oneshot};

use super::blocks::Demand;
use super::chain::Chain;
use crate::abci::block::{TxKey, tx_hash};

const AGAIN_AFTER: Duration = Duration::from_millis(100);

/// The height of a transaction, and its result.
type Executed = (i64, ExecTxResult);

#[derive(Default)]
pub struct Waiters {
    state: Mutex<State>,
    added: Notify,
}

#[derive(Default)]
struct State {
    /// No block up to this one has a transaction that waits.
    height: i64,
    senders: HashMap<TxKey, Vec<oneshot::Sender<Executed>>>,
}

pub struct Waiter<'a> {
    waiters: &'a Waiters,
    key: TxKey,
    pub executed: oneshot::Receiver<Executed>,
}

impl Waiters {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Call it before the transaction leaves.
    pub fn add(&self, key: TxKey, chain: &Chain) -> Waiter<'_> {
        let (mut state, (sender, executed)) = (self.state(), oneshot::channel());
        if state.senders.is_empty() {
            state.height = *chain.height.borrow();
            self.added.notify_one();
        }
        state.senders.entry(key).or_default().push(sender);
        Waiter {
            waiters: self,
            key,
            executed,
        }
    }

    /// It asks for a block before that is made, so the learners answer as soon as they have committed it.
    pub async fn run(self: Arc<Self>, chain: Arc<Chain>, demand: Arc<Demand>) {
        let (mut known, mut proposed) = (chain.height.subscribe(), demand.proposed.subscribe());
        loop {
            let ahead = i64::from(chain.has_makers());
            let newest = i64::max(
                *known.borrow_and_update() + ahead,
                *proposed.borrow_and_update(),
            );
            let next = Some(self.state())
                .filter(|state| !state.senders.is_empty())
                .map(|state| state.height + 1);
            let Some(height) = next.filter(|next| *next <= newest) else {
                let changed = select(Box::pin(known.changed()), Box::pin(proposed.changed()));
                select(changed, Box::pin(self.added.notified())).await;
                continue;
            };
            let Ok(full) = chain.block(height).await else {
                tokio::time::sleep(AGAIN_AFTER).await;
                continue;
            };
            let mut state = self.state();
            state.height = state.height.max(height);
            for (place, result) in full
                .response
                .tx_results
                .iter()
                .enumerate()
                .take(full.block.txs.len())
            {
                // A maker of an earlier release may say that other bytes stand for a transaction.
                let nonce = full
                    .block
                    .origins
                    .get(place)
                    .map_or(0, |origin| origin.nonce);
                let key = (tx_hash(&full.block.txs[place]), nonce);
                for sender in state.senders.remove(&key).unwrap_or_default() {
                    let _ = sender.send((height, result.clone()));
                }
            }
        }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.executed.close();
        let senders = &mut self.waiters.state().senders;
        let others = senders
            .remove(&self.key)
            .into_iter()
            .flatten()
            .filter(|one| !one.is_closed());
        let others: Vec<_> = others.collect();
        if !others.is_empty() {
            senders.insert(self.key, others);
        }
    }
}
