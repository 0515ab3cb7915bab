//! Leases, locks, elections, semaphores, barriers, watches and caches on the key-value store.
//!
//! They need a tokio runtime. `docs/leases.md` says what each needs of the clocks.
//!
//! ```no_run
//! # async fn example(client: twostep_engine::client::Client) -> Result<(), Box<dyn std::error::Error>> {
//! use std::time::Duration;
//! use twostep_engine::store::recipes::Store;
//!
//! let store = Store::new(client, Duration::from_secs(30));
//! let lock = store.lock("report", Duration::from_secs(10)).await?;
//! println!("show this number to the resource: {}", lock.fence());
//! lock.release().await?;
//! # Ok(()) }
//! ```

#![deny(missing_docs)]
#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "recipes run on the program's clock and runtime"
)]

mod cache;
mod lease;
mod lock;
mod resumable;
mod store;
pub(crate) mod watch;

pub use self::cache::Cache;
pub use self::lease::Lease;
pub use self::lock::Lock;
pub use self::store::{RecipeError, Store};
pub use self::watch::{Change, Watch};
pub use super::key_value::lease::{KeyRange, LeaseId};
