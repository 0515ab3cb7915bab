//! A lease that renews itself.
//!
//! The holder compares the lease's deadline with its own wall clock, and stops 2·D early (protocol.md
//! section 11). It also stops once the time to live has passed since it asked, by a clock that nobody
//! sets. So neither an agreed time that is ahead nor a wall clock that goes back prolongs its belief.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant, SystemTime};

use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::AbortHandle;

use super::store::{POLL_EVERY, RecipeError, Seen, Store};
use crate::client::timer::{sleep, within};
use crate::store::key_value::BadReply;
use crate::store::key_value::changes::keys_of_lease;
use crate::store::key_value::lease::{KeyRange, LeaseId, LeaseReply, LeaseRequest};
use crate::types::Timestamp;

/// Bounds the dropped grants that this process finishes. The leases of further ones run out.
static DROPPED_GRANTS: Semaphore = Semaphore::const_new(256);

/// A task of the runtime renews it. Dropping it releases it in the background.
#[derive(Debug)]
pub struct Lease {
    shared: Arc<Shared>,
    /// None once it is released.
    renewal: Option<AbortHandle>,
}

#[derive(Debug)]
struct Shared {
    store: Store,
    id: LeaseId,
    /// By the holder's wall clock. 0 once it was revoked or has ended.
    valid_until_ns: AtomicU64,
    ttl: Duration,
    /// When the holder asked for the lease.
    asked: Instant,
    /// How long after that it asked for the last renewal that it got.
    renewed_ns: AtomicU64,
}

/// A grant in flight. Only its reply names the lease. So after a drop, a task awaits that reply and
/// releases the lease.
struct Grant<F>(Option<Pin<Box<F>>>)
where
    F: Future<Output = Result<Lease, RecipeError>> + Send + 'static;

impl Store {
    /// A new lease. It ends `ttl` after its last renewal.
    ///
    /// # Errors
    /// [`RecipeError::Ttl`], and those of [`call`](Self::call).
    ///
    /// # Cancel safety
    /// A drop releases the lease in the background, as soon as it is granted. The next call starts
    /// over.
    pub async fn lease(&self, ttl: Duration) -> Result<Lease, RecipeError> {
        self.grant(ttl, None).await
    }

    /// Revokes any client's lease, and waits until its holder has released it or it has run out.
    ///
    /// # Errors
    /// Those of [`call`](Self::call). After [`RecipeError::Read`] the lease is revoked, but may still last.
    ///
    /// # Cancel safety
    /// After a drop, the lease may still be revoked. It is safe to call again.
    pub async fn revoke(&self, lease: LeaseId) -> Result<(), RecipeError> {
        let (mut request, mut seen) = (LeaseRequest::Revoke(lease), Seen::default());
        loop {
            let (reply, decree) = self.request(request).await?;
            if reply == LeaseReply::Ended {
                return Ok(());
            }
            seen.answered = Some(decree);
            seen = self
                .await_change(keys_of_lease(lease), seen, 5 * POLL_EVERY)
                .await;
            request = LeaseRequest::Show(lease);
        }
    }

    pub(super) async fn grant(
        &self,
        ttl: Duration,
        cached: Option<KeyRange>,
    ) -> Result<Lease, RecipeError> {
        let request = Box::pin(self.clone().request_grant(ttl, cached));
        let mut grant = Grant(None);
        let granted = grant.0.insert(request).await;
        grant.0 = None;
        granted
    }

    async fn request_grant(
        self,
        ttl: Duration,
        cached: Option<KeyRange>,
    ) -> Result<Lease, RecipeError> {
        let (clock_error, is_cache) = (self.clock_error(), cached.is_some());
        let ttl_ms = u32::try_from(ttl.as_millis())
            .ok()
            .filter(|_| ttl >= 3 * clock_error);
        let ttl_ms = ttl_ms.ok_or(RecipeError::Ttl(3 * clock_error))?;
        let asked = Instant::now();
        let (LeaseReply::Lasts { lease, deadline_ns }, _) =
            self.request(LeaseRequest::Grant { ttl_ms, cached }).await?
        else {
            return Err(BadReply.into());
        };
        let shared = Arc::new(Shared {
            store: self,
            id: lease,
            valid_until_ns: AtomicU64::new(0),
            ttl,
            asked,
            renewed_ns: AtomicU64::new(0),
        });
        shared.extend(deadline_ns, asked);
        let renewal = Arc::clone(&shared).keep_alive((ttl - 2 * clock_error) / 3, is_cache);
        Ok(Lease {
            shared,
            renewal: Some(tokio::spawn(renewal).abort_handle()),
        })
    }

    /// D.
    fn clock_error(&self) -> Duration {
        Duration::from_micros(
            self.0
                .client()
                .cluster()
                .configuration
                .limits()
                .clock_error_max_us,
        )
    }
}

impl Lease {
    /// What others pass to [`Store::revoke`].
    pub fn id(&self) -> LeaseId {
        self.shared.id
    }

    /// Whether the lease surely lasts at this moment. It costs a look at two clocks.
    pub fn is_valid(&self) -> bool {
        self.is_valid_for(Duration::ZERO)
    }

    /// Whether it lasts this much longer even without a renewal.
    pub fn is_valid_for(&self, time: Duration) -> bool {
        let shared = &*self.shared;
        let until = Duration::from_nanos(shared.valid_until_ns.load(SeqCst));
        let lives = Duration::from_nanos(shared.renewed_ns.load(SeqCst)) + shared.ttl;
        SystemTime::now() < SystemTime::UNIX_EPOCH + until.saturating_sub(time)
            && shared.asked.elapsed() < lives.saturating_sub(time)
    }

    /// Waits until the lease is revoked or about to run out. Then stop the work, and release it.
    ///
    /// # Cancel safety
    /// A drop loses nothing.
    pub async fn lost(&self) {
        while self.is_valid_for(2 * POLL_EVERY) {
            sleep(POLL_EVERY).await;
        }
    }

    /// Sets a key that ends with this lease. A lease takes 64 keys.
    ///
    /// # Errors
    /// [`RecipeError::Lost`], and those of [`Store::call`].
    ///
    /// # Cancel safety
    /// As for [`Store::call`].
    pub async fn put(&self, key: &[u8], value: &[u8]) -> Result<(), RecipeError> {
        match self
            .shared
            .store
            .request(LeaseRequest::Put {
                lease: self.id(),
                key,
                value,
            })
            .await?
        {
            (LeaseReply::Lasts { .. }, _) => Ok(()),
            _ => Err(RecipeError::Lost),
        }
    }

    /// Ends the lease and removes its keys. After an error it runs out by itself.
    ///
    /// # Cancel safety
    /// A drop releases the lease in the background.
    pub async fn release(mut self) -> Result<(), RecipeError> {
        self.renewal.iter().for_each(AbortHandle::abort);
        let released = Arc::clone(&self.shared).release().await;
        self.renewal = None;
        released
    }
}

impl<F> Drop for Grant<F>
where
    F: Future<Output = Result<Lease, RecipeError>> + Send + 'static,
{
    fn drop(&mut self) {
        if let Some(request) = self.0.take()
            && let Ok(runtime) = Handle::try_current()
            && let Ok(permit) = DROPPED_GRANTS.try_acquire()
        {
            runtime.spawn(async move {
                if let Ok(lease) = request.await {
                    drop(lease.release().await);
                }
                drop(permit);
            });
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let Some(renewal) = &self.renewal else { return };
        renewal.abort();
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(Arc::clone(&self.shared).release());
        }
    }
}

impl Shared {
    /// The request that the holder made at `asked` gave the lease this deadline.
    fn extend(&self, deadline_ns: u64, asked: Instant) {
        let renewed = asked.duration_since(self.asked).as_nanos();
        let renewed = u64::try_from(renewed).expect("less than 500 years");
        self.renewed_ns.store(renewed, SeqCst);
        let until = Timestamp(deadline_ns) - 2 * self.store.clock_error();
        self.valid_until_ns.store(until.0, SeqCst);
    }

    /// Writers wait for a cache. So a cache looks for a revocation sooner, and acknowledges it at once.
    async fn keep_alive(self: Arc<Self>, renew_every: Duration, is_cache: bool) {
        let look_every = renew_every.min(POLL_EVERY * if is_cache { 1 } else { 20 });
        // A renewal lasts from its request, so the round trip must not delay the next one.
        let (mut renewed, mut seen) = (self.asked, Seen::default());
        loop {
            sleep(look_every).await;
            let revoked = self
                .store
                .await_change(keys_of_lease(self.id), seen, Duration::ZERO);
            seen = within(renew_every.saturating_sub(renewed.elapsed()), revoked)
                .await
                .unwrap_or(seen);
            let is_due = renewed.elapsed() >= renew_every;
            let request = if is_due {
                LeaseRequest::Renew
            } else {
                LeaseRequest::Show
            };
            let asked = Instant::now();
            match self.store.request(request(self.id)).await {
                Ok((LeaseReply::Lasts { deadline_ns, .. }, decree)) if is_due => {
                    self.extend(deadline_ns, asked);
                    (renewed, seen.answered) = (asked, Some(decree));
                }
                Ok((LeaseReply::Lasts { .. }, decree)) => seen.answered = Some(decree),
                Err(_) => {}
                Ok(_) => break,
            }
        }
        self.valid_until_ns.store(0, SeqCst);
        if is_cache {
            drop(self.release().await);
        }
    }

    async fn release(self: Arc<Self>) -> Result<(), RecipeError> {
        self.store
            .request(LeaseRequest::Release(self.id))
            .await
            .map(drop)
    }
}
