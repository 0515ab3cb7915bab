//! Decompresses batches on threads of their own. A valid batch can take seconds, and all connections and
//! the lease share the gateway's one thread.

use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};

use super::failure::Failure;
use crate::kafka::records::{Batch, Unpacked};

/// Each thread holds one request outside of the budget. A connection uses one thread at a time.
static THREADS: Semaphore = Semaphore::const_new(4);

/// It waits for a thread until the deadline.
pub(super) async fn unpack(
    batch: &Batch,
    bytes_max: usize,
    deadline: Instant,
) -> Result<Unpacked, Failure> {
    if !batch.is_compressed() {
        return Ok(batch.unpack(bytes_max)?);
    }
    let Ok(Ok(thread)) = timeout_at(deadline, THREADS.acquire()).await else {
        return Err(Failure::not_now(
            "the gateway is busy decompressing other batches",
        ));
    };
    let batch = batch.clone();
    let work = spawn_blocking(move || (batch.unpack(bytes_max), thread));
    // The thread counts as busy until the caller has the records, and charges them.
    let (records, _thread) = work.await.map_err(|_| Failure::ending())?;
    Ok(records?)
}
