//! Sends transactions to the cluster, and gives its refusals the error words of Redis.

use std::sync::Arc;

use tokio::sync::Semaphore;
use twostep_engine::__private::{Rule, call_behind, revocation};
use twostep_engine::client::{
    CallError, Freshness, OpenError, PoolError, SessionError, SessionPool,
};
use twostep_engine::store::key_value::transaction::{self, Options, StepReply};
use twostep_engine::store::key_value::{KeyValueError, KeyValueReply, Operation};
use twostep_engine::store::recipes::{self, RecipeError};

use super::commands::Rules;
use super::plan::Plan;
use super::reply::Reply;
use super::view::too_large;

/// The largest transaction. Bytes.
pub const TRANSACTION_BYTES_MAX: usize = 100 << 20;
/// The most calls under way whose replies may be as long as the cluster allows.
const LONG_REPLIES_MAX: usize = 32;

pub struct Store {
    pub sessions: Arc<SessionPool>,
    long_replies: Semaphore,
    /// Held with the bytes of a transaction that needs several requests.
    large_transaction: Semaphore,
}

impl Store {
    pub fn new(sessions: Arc<SessionPool>) -> Store {
        Store {
            sessions,
            long_replies: Semaphore::new(LONG_REPLIES_MAX),
            large_transaction: Semaphore::new(1),
        }
    }

    pub fn rules(&self) -> Rules {
        let configuration = self.sessions.client().configuration();
        let reply_bytes_max = configuration.limits().reply_bytes_max as usize;
        Rules {
            value_bytes_max: reply_bytes_max - 1,
            steps_max: transaction::steps_max(reply_bytes_max),
            is_second_version: Rule::RedisCollections.holds_in(configuration.version()),
        }
    }

    /// Refuses a command while the nodes say that the gateway's client is revoked.
    pub fn check_listed(&self) -> Result<(), Reply> {
        revocation(self.sessions.client()).map_or(Ok(()), |why| Err(Reply::coded("NOPERM", why)))
    }

    /// For the client only: [`is_unknown`] may not recognise it.
    pub fn unknown_with_cause(&self) -> Reply {
        match revocation(self.sessions.client()) {
            Some(why) => Reply::error(format!("{why}. The command may have been executed")),
            None => unknown(),
        }
    }

    fn refusal(&self, error: &RecipeError, writes: bool) -> Reply {
        match (refusal(error, writes), self.check_listed()) {
            (reply, Err(revoked)) if !is_unknown(&reply) => revoked,
            (reply, _) => reply,
        }
    }

    /// For a transaction of plans with a short reply.
    pub fn options(&self, is_divisible: bool) -> Options {
        let (mut options, is_new) = (Options::default(), self.rules().is_second_version);
        (options.is_divisible, options.is_short, options.is_typed) = (is_divisible, is_new, is_new);
        options
    }

    /// Executes the first plans, and returns their replies. None, and no change, if the first one
    /// needs a longer reply.
    pub async fn execute_some(&self, plans: &[&Plan]) -> Vec<Reply> {
        // A pipeline goes on in the next request.
        let count = self
            .fitting(plans, self.sessions.client().request_bytes_max())
            .max(1);
        let (plans, options) = (&plans[..count], self.options(true));
        if plans.iter().all(|plan| plan.steps == 0) {
            return translate(plans, &[]);
        }
        if !plans.iter().any(|plan| plan.writes)
            && let Some(answer) = self.ask(encode(options, plans)).await
            && let replies = translate(plans, &decode(&answer).unwrap_or_default())
            && !replies.is_empty()
        {
            return replies;
        }
        self.execute(options, plans).await.unwrap_or_else(|error| {
            let own = |plan: &&Plan| plan.reply(&mut &[][..]).unwrap_or_else(|| error.clone());
            plans.iter().map(own).collect()
        })
    }

    /// Executes one plan with a short reply that is a list of strings.
    pub async fn strings(&self, plan: &Plan) -> Result<Vec<Vec<u8>>, Reply> {
        strings(self.execute_some(&[plan]).await)
    }

    /// Executes all plans at once. The replies end early only if a guard fails.
    pub async fn execute_all(&self, plans: &[&Plan]) -> Result<Vec<Reply>, Reply> {
        if self.fitting(plans, TRANSACTION_BYTES_MAX) < plans.len() {
            return Err(too_large());
        }
        let mut options = self.options(false);
        options.is_short &= !plans.iter().any(|plan| plan.values > 0);
        self.execute(options, plans).await
    }

    pub async fn execute(&self, options: Options, plans: &[&Plan]) -> Result<Vec<Reply>, Reply> {
        let bytes: usize = plans.iter().map(|plan| plan.encoded.len()).sum();
        let _large = match bytes > self.sessions.client().request_bytes_max() {
            true => Some(self.large_transaction.acquire().await),
            false => None,
        };
        let writes = plans.iter().any(|plan| plan.writes);
        let is_long = !options.is_short && plans.iter().any(|plan| plan.values > 0);
        let reply = self.order(&encode(options, plans), writes, is_long).await?;
        Ok(translate(plans, &decode(&reply)?))
    }

    /// How many plans fit into a transaction.
    fn fitting(&self, plans: &[&Plan], bytes_max: usize) -> usize {
        let (steps_max, mut steps, mut scans, mut bytes) = (self.rules().steps_max, 0, 0, 2);
        let fits = |plan: &&&Plan| {
            (steps, scans, bytes) = (
                steps + plan.steps,
                scans + plan.scans,
                bytes + plan.encoded.len(),
            );
            steps <= steps_max && scans <= 1 && bytes <= bytes_max
        };
        plans.iter().take_while(fits).count()
    }

    /// Reads without the order. None if the learners do not agree.
    pub async fn ask(&self, question: Vec<u8>) -> Option<Vec<u8>> {
        let answer = self
            .sessions
            .client()
            .try_read(question, Freshness::Fresh)
            .await;
        Some(answer.ok()??.reply)
    }

    /// `is_long`: whether the reply may be as long as the cluster allows.
    pub async fn order(
        &self,
        operation: &[u8],
        writes: bool,
        is_long: bool,
    ) -> Result<Vec<u8>, Reply> {
        let is_rationed = is_long && self.rules().value_bytes_max >= transaction::SHORT_BYTES_MAX;
        let _turn = if is_rationed {
            Some(self.long_replies.acquire().await)
        } else {
            None
        };
        let committed = recipes::Store(Arc::clone(&self.sessions))
            .call(operation)
            .await;
        committed
            .map(|committed| committed.reply)
            .map_err(|error| self.refusal(&error, writes))
    }

    /// Orders a write with a short reply, just behind other operations.
    pub async fn order_behind(
        &self,
        before: &[Vec<u8>],
        operation: &[u8],
    ) -> Result<Vec<u8>, Reply> {
        let store = recipes::Store(Arc::clone(&self.sessions));
        let committed = call_behind(&store, before, operation).await;
        Ok(committed.map_err(|error| self.refusal(&error, true))?.reply)
    }

    /// The longest values fit only the reply of a plain get.
    pub async fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Reply> {
        let mut operation = Vec::new();
        Operation::Get { key }.encode(&mut operation);
        let reply = match self.order(&operation, false, true).await {
            Err(Reply::Error(why)) if why.starts_with("NOPERM") => {
                let _turn = self.long_replies.acquire().await;
                self.ask(operation).await.ok_or(Reply::Error(why))?
            }
            reply => reply?,
        };
        match KeyValueReply::decode(&reply) {
            Ok(KeyValueReply::Value(value)) => Ok(Some(value.to_vec())),
            Ok(KeyValueReply::Absent) => Ok(None),
            _ => Err(no_store()),
        }
    }
}

/// Whether the command may have been executed, or may be later.
pub fn is_unknown(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(_)) && *reply == unknown()
}

pub fn unknown() -> Reply {
    Reply::error(PoolError::Unknown)
}

fn refusal(error: &RecipeError, writes: bool) -> Reply {
    use PoolError::{Aborted, Call, Session};
    match error {
        RecipeError::Call(
            Call(CallError::Rejected(_)) | Session(SessionError::Open(OpenError::Rejected(_))),
        ) => match writes {
            true => Reply::coded(
                "READONLY",
                "the cluster takes no writes from the client of this gateway",
            ),
            false => Reply::coded(
                "NOPERM",
                "this read needs the order, and the client of this gateway is read-only, or its quota is full",
            ),
        },
        RecipeError::Call(Call(CallError::Busy { .. }) | Aborted)
        | RecipeError::Refused(KeyValueError::Cached) => Reply::coded("TRYAGAIN", error),
        RecipeError::Call(Session(SessionError::Open(_))) => Reply::coded("CLUSTERDOWN", error),
        // The transaction ran, but only its reply tells which of its commands did.
        RecipeError::Call(Call(CallError::ReplyGone { .. })) if writes => unknown(),
        RecipeError::Call(Call(CallError::ReplyGone { .. })) => Reply::coded(
            "TRYAGAIN",
            "not executed: the cluster has dropped the reply to a read",
        ),
        _ => Reply::error(error),
    }
}

pub fn no_store() -> Reply {
    Reply::error("the reply is not one of the key-value store; does the cluster run it?")
}

pub fn decode(reply: &[u8]) -> Result<Vec<StepReply<'_>>, Reply> {
    transaction::replies(reply).map_err(|_| no_store())
}

/// The strings in the first reply.
pub fn strings(replies: Vec<Reply>) -> Result<Vec<Vec<u8>>, Reply> {
    let string = |item| match item {
        Reply::Bulk(bytes) => Ok(bytes),
        other => Err(other),
    };
    match replies.into_iter().next().ok_or_else(too_large)? {
        Reply::Array(items) => items.into_iter().map(string).collect(),
        error => Err(error),
    }
}

fn encode(options: Options, plans: &[&Plan]) -> Vec<u8> {
    let mut operation = options.begin();
    operation.reserve_exact(plans.iter().map(|plan| plan.encoded.len()).sum());
    for plan in plans {
        operation.extend_from_slice(&plan.encoded);
    }
    operation
}

/// The store stops within a plan only if that plan reads. So the caller may repeat those without a reply.
fn translate(plans: &[&Plan], mut replies: &[StepReply<'_>]) -> Vec<Reply> {
    plans
        .iter()
        .map_while(|plan| plan.reply(&mut replies))
        .collect()
}

#[cfg(test)]
mod tests {
    use twostep_engine::Decree;

    use super::*;

    #[test]
    fn a_lost_reply_does_not_say_that_a_command_was_executed() {
        let lost = PoolError::Call(CallError::ReplyGone { decree: Decree(7) }).into();
        assert!(is_unknown(&refusal(&lost, true)));
        assert!(matches!(refusal(&lost, false), Reply::Error(why) if why.starts_with("TRYAGAIN")));
    }
}
