//! Merges the commits that wait on one connection. Each commit takes a round trip through the cluster, and
//! a consumer may send one after each poll. Its heartbeats would wait behind them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};
use tokio::sync::OnceCell;

use super::commits::commit;
use crate::kafka::api::{Answer, Close, Request};
use crate::kafka::broker::Broker;

/// The last commit that has arrived on a connection.
#[derive(Default)]
pub(in crate::kafka) struct Commits(Mutex<Weak<Merged>>);

/// Commits of one member that share the result of the newest.
pub(in crate::kafka) struct Merged {
    /// None once it has begun.
    newest: Mutex<Option<OffsetCommitRequest>>,
    result: OnceCell<(OffsetCommitResponse, Option<ResponseError>)>,
}

impl Commits {
    /// Takes a commit at its arrival.
    pub fn add(&self, request: &Request) -> Result<Arc<Merged>, Close> {
        let asked = request.decode::<OffsetCommitRequest>()?;
        let mut last = locked(&self.0);
        if let Some(merged) = last.upgrade()
            && let Some(waiting) = &mut *locked(&merged.newest)
            && supersedes(&asked, waiting)
        {
            *waiting = asked;
            return Ok(Arc::clone(&merged));
        }
        let merged = Arc::new(Merged {
            newest: Mutex::new(Some(asked)),
            result: OnceCell::new(),
        });
        *last = Arc::downgrade(&merged);
        Ok(merged)
    }

    /// Another request has arrived, which must not see the effect of later commits.
    pub fn separate(&self) {
        *locked(&self.0) = Weak::new();
    }
}

impl Merged {
    /// Call it in the request's turn. A drop must end the connection.
    pub async fn answer(&self, broker: &Broker, request: &Request) -> Answer {
        let run = async || {
            let asked = locked(&self.newest).take();
            commit(broker, &asked.expect("only one turn begins it")).await
        };
        let (response, error) = self.result.get_or_init(run).await;
        request.answer(response, *error)
    }
}

fn supersedes(later: &OffsetCommitRequest, earlier: &OffsetCommitRequest) -> bool {
    let ([one], [other]) = (&later.topics[..], &earlier.topics[..]) else {
        return false;
    };
    let ([one_partition], [other_partition]) = (&one.partitions[..], &other.partitions[..]) else {
        return false;
    };
    later.group_id == earlier.group_id
        && later.member_id == earlier.member_id
        && later.generation_id_or_member_epoch == earlier.generation_id_or_member_epoch
        && one.name == other.name
        && one_partition.partition_index == other_partition.partition_index
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
