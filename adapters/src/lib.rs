//! Connects programs in any language to the order, by protocols that they already speak.
//!
//! ```text
//! Redis client ───► redis ─┐                         ┌─► the key-value store
//!                          ├─► gateway ─► the order ─┤
//! CometBFT client ─► rpc ──┘                         └─► abci ─► your application
//! ```
//!
//! The modules `redis`, `rpc`, `abci` and `objects` need the features `redis`, `http`, `abci` and `s3`. They have a crate
//! of their own, so the engine knows none of their libraries, and a release build optimises them.

#![deny(missing_docs)]

#[cfg(feature = "abci")]
pub mod abci;
#[cfg(feature = "s3")]
pub mod objects;
#[cfg(feature = "redis")]
pub mod redis;
#[cfg(feature = "http")]
pub mod rpc;
