//! Locks, elections, semaphores and barriers. Each is a queue of tickets, as in ZooKeeper and etcd.
//!
//! A ticket is the key `locks/NAME/NUMBER` on a lease. The first tickets hold the lock. A new ticket
//! is always the last one, so a holder stays one while its ticket lives, and nobody starves.

use std::pin::pin;
use std::time::{Duration, Instant};

use futures_util::future::select;

use super::lease::Lease;
use super::store::{POLL_EVERY, RecipeError, Seen, Store};
use crate::client::timer::{sleep, within};
use crate::store::key_value::changes::keys_of;
use crate::store::key_value::lease::{
    KeyRange, LeaseReply, LeaseRequest, TICKET_DIGITS, ticket_key,
};
use crate::store::key_value::transaction::{Action, Step};
use crate::types::Decree;

/// A waiter that has waited this long also wants to know if its own ticket goes.
const OWN_TICKET_AFTER: Duration = Duration::from_millis(500);

/// A lock, a permit of a semaphore, or a won election. Dropping it releases it in the background.
#[derive(Debug)]
pub struct Lock {
    lease: Lease,
    fence: u64,
    ticket: Vec<u8>,
}

impl Lock {
    /// Above the numbers of all earlier holders of the lock. A resource that refuses numbers below
    /// the highest one it has seen is safe from suspended holders, whatever the clocks do.
    pub fn fence(&self) -> u64 {
        self.fence
    }

    /// Says whether the lock is still held.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// A first step for a transaction of the store. It ends the transaction unless the lock is held.
    pub fn guard(&self) -> Step<'_> {
        Step::new(&self.ticket, Action::Require)
    }

    /// Lets the next one have it.
    ///
    /// # Cancel safety
    /// A drop releases the lock in the background.
    pub async fn release(self) -> Result<(), RecipeError> {
        self.lease.release().await
    }
}

impl Store {
    /// Waits for a lock. If its holder dies, the next one gets it within `ttl`.
    ///
    /// # Errors
    /// [`RecipeError::Lost`] if the lease ended during the wait, and those of [`lease`](Self::lease).
    /// It is safe to try again.
    ///
    /// # Cancel safety
    /// A drop leaves the queue, and releases the lease in the background. The next call starts over
    /// at the end of the queue.
    pub async fn lock(&self, name: &str, ttl: Duration) -> Result<Lock, RecipeError> {
        self.acquire(name, b"", 1, ttl).await
    }

    /// A lock that has up to `permits` holders. All of them must pass the same number.
    ///
    /// # Cancel safety
    /// As for [`lock`](Self::lock).
    pub async fn semaphore(
        &self,
        name: &str,
        permits: usize,
        ttl: Duration,
    ) -> Result<Lock, RecipeError> {
        self.acquire(name, b"", permits, ttl).await
    }

    /// A lock whose holder shows a value, such as its address, to those who ask for the [`leader`](Self::leader).
    ///
    /// # Cancel safety
    /// As for [`lock`](Self::lock).
    pub async fn elect(
        &self,
        name: &str,
        value: &[u8],
        ttl: Duration,
    ) -> Result<Lock, RecipeError> {
        self.acquire(name, value, 1, ttl).await
    }

    /// The value of the present winner of an election.
    ///
    /// # Cancel safety
    /// A drop changes nothing. The next call starts over.
    pub async fn leader(&self, name: &str) -> Result<Option<Vec<u8>>, RecipeError> {
        while let Some(first) = self.tickets(&lock_queue(name)).await?.0.first() {
            if let Some(value) = self.get(first).await? {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }

    /// Waits until this many `parties` wait at the same time. The barrier then stays open until
    /// somebody deletes the key `barriers/NAME/`. The errors are those of [`lock`](Self::lock).
    /// After any of them, the barrier may have counted this party, and may be open.
    ///
    /// # Cancel safety
    /// A drop withdraws this party in the background. Until then the barrier counts it, also beside
    /// the party of a new call, and may open.
    pub async fn barrier(
        &self,
        name: &str,
        parties: usize,
        ttl: Duration,
    ) -> Result<(), RecipeError> {
        let queue = format!("barriers/{name}/").into_bytes();
        let own = self.enqueue(&queue, b"", ttl).await?;
        let (range, mut seen) = (KeyRange::Prefix(queue.clone()), Seen::default());
        loop {
            let (keys, decree) = self.list(&range).await?;
            seen.answered = Some(decree);
            if keys.contains_key(&queue) {
                break;
            } else if keys.keys().filter(|key| is_ticket(key, &queue)).count() >= parties {
                self.put(&queue, b"open").await?;
            } else if keys.contains_key(&own.ticket) {
                seen = self
                    .await_change(keys_of(&range), seen, 5 * POLL_EVERY)
                    .await;
            } else {
                return Err(RecipeError::Lost);
            }
        }
        own.release().await
    }

    async fn acquire(
        &self,
        name: &str,
        value: &[u8],
        permits: usize,
        ttl: Duration,
    ) -> Result<Lock, RecipeError> {
        let lock = self.acquire_by(name, value, permits, ttl, None).await?;
        Ok(lock.expect("it waits without an end"))
    }

    /// A [`semaphore`](Self::semaphore) whose holders show a value. None if others still hold all
    /// permits at `until`. It looks at least once.
    ///
    /// # Cancel safety
    /// As for [`lock`](Self::lock).
    pub async fn acquire_by(
        &self,
        name: &str,
        value: &[u8],
        permits: usize,
        ttl: Duration,
        until: Option<Instant>,
    ) -> Result<Option<Lock>, RecipeError> {
        let queue = lock_queue(name);
        let own = self.enqueue(&queue, value, ttl).await?;
        let is_over = || until.is_some_and(|until| Instant::now() >= until);
        let mut seen = Seen::default();
        loop {
            let (tickets, decree) = match self.tickets(&queue).await {
                // The ticket keeps its place through an outage that is shorter than its lease.
                Err(RecipeError::Read(_)) if own.lease.is_valid() && !is_over() => {
                    sleep(10 * POLL_EVERY).await;
                    continue;
                }
                tickets => tickets?,
            };
            let place = tickets
                .binary_search(&own.ticket)
                .map_err(|_| RecipeError::Lost)?;
            let Some(waiting_ahead) = place.checked_sub(permits) else {
                return own
                    .lease
                    .is_valid()
                    .then_some(Some(own))
                    .ok_or(RecipeError::Lost);
            };
            if is_over() {
                return own.release().await.map(|()| None);
            }
            // With one permit, only the ticket before its own one matters. So a release wakes one waiter.
            let ahead = match permits {
                1 => KeyRange::Key(tickets[place - 1].clone()),
                _ => KeyRange::Prefix(queue.clone()),
            };
            let polls = u32::try_from(waiting_ahead).map_or(50, |ahead| ahead.clamp(1, 50));
            seen.answered = Some(decree);
            let changed = pin!(self.await_change(keys_of(&ahead), seen, POLL_EVERY * polls));
            let ticket = keys_of(&KeyRange::Key(own.ticket.clone()));
            let removed = pin!(async move {
                sleep(OWN_TICKET_AFTER).await;
                self.await_change(ticket, seen, Duration::ZERO).await
            });
            let either = async { select(changed, removed).await.factor_first().0 };
            seen = match until {
                Some(until) => within(until.saturating_duration_since(Instant::now()), either)
                    .await
                    .unwrap_or(seen),
                None => either.await,
            };
        }
    }

    async fn enqueue(
        &self,
        queue: &[u8],
        value: &[u8],
        ttl: Duration,
    ) -> Result<Lock, RecipeError> {
        let lease = self.lease(ttl).await?;
        match self
            .request(LeaseRequest::Enqueue {
                lease: lease.id(),
                queue,
                value,
            })
            .await?
        {
            (LeaseReply::Ticket(fence), _) => Ok(Lock {
                lease,
                fence,
                ticket: ticket_key(queue, fence),
            }),
            _ => Err(RecipeError::Lost),
        }
    }

    /// Ascending. Also returns the decree of the answer.
    async fn tickets(&self, queue: &[u8]) -> Result<(Vec<Vec<u8>>, Decree), RecipeError> {
        let (keys, decree) = self.list(&KeyRange::Prefix(queue.to_vec())).await?;
        Ok((
            keys.into_keys()
                .filter(|key| is_ticket(key, queue))
                .collect(),
            decree,
        ))
    }
}

/// The tickets of "a/b" are none of "a".
fn is_ticket(key: &[u8], queue: &[u8]) -> bool {
    key.len() == queue.len() + TICKET_DIGITS
}

fn lock_queue(name: &str) -> Vec<u8> {
    format!("locks/{name}/").into_bytes()
}
