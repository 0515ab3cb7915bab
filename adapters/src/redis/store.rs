//! Executes plans on the cluster, as many as fit into one transaction.

use std::sync::Arc;

use twostep_engine::client::Freshness;
use twostep_engine::client::SessionPool;
use twostep_engine::configuration::Limits;
use twostep_engine::store::key_value::{KeyValueReply, Operation, transaction};
use twostep_engine::store::recipes;

use super::plan::{NO_ROOM, Plan, Shape};
use super::resp::Reply;

/// The largest transaction. Each connection may collect one. Bytes.
pub const TRANSACTION_BYTES_MAX: usize = 100 << 20;
pub const TOO_LARGE: &str =
    "this does not fit into one transaction of the cluster; send less at a time";

pub struct Store {
    sessions: Arc<SessionPool>,
    /// As they were at the start. They only grow.
    pub limits: Limits,
}

impl Store {
    pub fn new(sessions: Arc<SessionPool>) -> Store {
        let limits = *sessions.client().cluster().configuration.limits();
        Store { sessions, limits }
    }

    /// Executes the first plans, at least one, and returns their replies.
    pub async fn execute_some(&self, mut plans: &[Plan]) -> Vec<Reply> {
        loop {
            let (count, operation) = self.pack(plans, true);
            if count == 0 {
                return vec![Reply::error(TOO_LARGE)];
            }
            plans = &plans[..count];
            match self.read_or_order(plans, &operation).await {
                Err(error) => {
                    return plans
                        .iter()
                        .map(|plan| plan.reply(&mut &[][..]).unwrap_or_else(|| error.clone()))
                        .collect();
                }
                Ok(replies) if !replies.is_empty() => return replies,
                Ok(_) if count == 1 => return vec![self.get_largest(&plans[0]).await],
                // Later steps reserve room in the reply, so the first plan may fit alone.
                Ok(_) => plans = &plans[..1],
            }
        }
    }

    /// Executes a plan whose reply is a list of strings.
    pub async fn strings(&self, plan: Plan) -> Result<Vec<Vec<u8>>, Reply> {
        let string = |item| match item {
            Reply::Bulk(bytes) => Ok(bytes),
            other => Err(other),
        };
        match self.execute_some(&[plan]).await.remove(0) {
            Reply::Array(items) => items.into_iter().map(string).collect(),
            error => Err(error),
        }
    }

    /// Executes all plans at once. The replies end early only if a guard fails.
    pub async fn execute_all(&self, plans: &[Plan]) -> Result<Vec<Reply>, Reply> {
        let (count, operation) = self.pack(plans, false);
        if count < plans.len() {
            return Err(Reply::error(TOO_LARGE));
        }
        self.order(plans, &operation).await
    }

    /// How many plans fit into a transaction, and that transaction.
    fn pack(&self, plans: &[Plan], is_divisible: bool) -> (usize, Vec<u8>) {
        let steps_max = transaction::steps_max(self.limits.reply_bytes_max as usize);
        let (mut operation, mut steps, mut scans) = (transaction::begin(is_divisible), 0, 0);
        for (count, plan) in plans.iter().enumerate() {
            (steps, scans) = (steps + plan.steps, scans + plan.scans);
            // A pipeline goes on in the next request. What must stay together goes in parts.
            let bytes_max = if is_divisible && count > 0 {
                self.limits.request_bytes_max as usize
            } else {
                TRANSACTION_BYTES_MAX
            };
            if steps > steps_max || scans > 1 || operation.len() + plan.encoded.len() > bytes_max {
                return (count, operation);
            }
            operation.extend_from_slice(&plan.encoded);
        }
        (plans.len(), operation)
    }

    async fn read_or_order(&self, plans: &[Plan], operation: &[u8]) -> Result<Vec<Reply>, Reply> {
        if plans.iter().all(|plan| plan.steps == 0) {
            return Ok(plans
                .iter()
                .filter_map(|plan| plan.reply(&mut &[][..]))
                .collect());
        }
        if !plans.iter().any(|plan| plan.writes)
            && let Ok(Some(answer)) = self
                .sessions
                .client()
                .try_read(operation.to_vec(), Freshness::Fresh)
                .await
            && let replies = translate(plans, &answer.reply)?
            && !replies.is_empty()
        {
            return Ok(replies);
        }
        self.order(plans, operation).await
    }

    async fn order(&self, plans: &[Plan], operation: &[u8]) -> Result<Vec<Reply>, Reply> {
        let store = recipes::Store(Arc::clone(&self.sessions));
        let committed = store.call(operation).await.map_err(Reply::error)?;
        translate(plans, &committed.reply)
    }

    /// The largest values fit only the reply of a plain get.
    async fn get_largest(&self, plan: &Plan) -> Reply {
        let Shape::Get(key) = &plan.shape else {
            return Reply::error(NO_ROOM);
        };
        let mut operation = Vec::new();
        Operation::Get { key }.encode(&mut operation);
        match self.sessions.call(&operation).await {
            Ok(committed) => match KeyValueReply::decode(&committed.reply) {
                Ok(KeyValueReply::Value(value)) => Reply::bulk(value),
                Ok(KeyValueReply::Absent) => Reply::Null,
                Ok(KeyValueReply::Error(error)) => Reply::error(error),
                _ => {
                    Reply::error("the reply is no value; does the cluster run the key-value store?")
                }
            },
            Err(error) => Reply::error(error),
        }
    }
}

/// The store stops within a plan only if that plan reads. So the caller may repeat those without a reply.
fn translate(plans: &[Plan], reply: &[u8]) -> Result<Vec<Reply>, Reply> {
    let replies = transaction::replies(reply)
        .map_err(|error| Reply::error(format!("{error}; does the cluster run it?")))?;
    let mut rest = &replies[..];
    Ok(plans
        .iter()
        .map_while(|plan| plan.reply(&mut rest))
        .collect())
}
