//! Connects programs in any language to the order, by protocols that they already speak.
//!
//! ```text
//! Redis client ───► redis ─┐                         ┌─► the key-value store
//!                          ├─► gateway ─► the order ─┤
//! CometBFT client ─► rpc ──┘                         └─► abci ─► your application
//! ```
//!
//! `order` lets any HTTP client append to the order and read it, whatever the state machine is. The feature
//! `kafka` does the same for Kafka's clients in `twostep gateway`.
//!
//! The modules `redis`, `order`, `rpc`, `abci` and `objects` need the features `redis`, `order`, `http`, `abci` and `s3`. They have a crate
//! of their own, so the engine knows none of their libraries, and a release build optimises them.

#![deny(missing_docs)]

/// For the other crates of twostep only. It may change in any release.
#[doc(hidden)]
pub mod __private {
    #[cfg(feature = "order")]
    pub use crate::http_service::HttpService;
    #[cfg(feature = "order")]
    pub use crate::order::position_events::PositionEvents;
    #[cfg(feature = "http")]
    pub use crate::rpc::health::watch_chain;

    /// The Kafka port of a gateway.
    #[cfg(feature = "kafka")]
    pub mod kafka {
        pub use crate::kafka::{Address, KafkaOptions, KafkaService, Tls};
    }

    /// [`serve`](crate::redis::serve) with passwords that may change.
    ///
    /// # Cancel safety
    /// The same.
    #[cfg(feature = "redis")]
    pub async fn serve_redis(
        listener: tokio::net::TcpListener,
        sessions: std::sync::Arc<twostep_engine::SessionPool>,
        passwords: Option<twostep_engine::__private::Secrets>,
    ) {
        crate::redis::serve_with(listener, sessions, passwords).await;
    }
}
#[cfg(feature = "abci")]
pub mod abci;
#[cfg(any(feature = "order", feature = "redis"))]
pub mod budget;
#[cfg(feature = "order")]
mod chain_health;
#[cfg(feature = "order")]
mod exchange;
#[cfg(feature = "order")]
pub mod http_server;
#[cfg(feature = "order")]
mod http_service;
#[cfg(feature = "kafka")]
mod kafka;
#[cfg(feature = "order")]
mod metered;
#[cfg(feature = "s3")]
pub mod objects;
#[cfg(feature = "order")]
pub mod order;
#[cfg(any(feature = "order", feature = "redis"))]
mod peer;
#[cfg(feature = "order")]
mod raw_quotes;
#[cfg(feature = "redis")]
pub mod redis;
#[cfg(feature = "http")]
pub mod rpc;
