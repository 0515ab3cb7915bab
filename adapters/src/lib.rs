//! Connects programs in any language to the order, by protocols that they already speak.
//!
//! ```text
//! Redis client ───► redis ─┐                         ┌─► the key-value store
//!                          ├─► gateway ─► the order ─┤
//! CometBFT client ─► rpc ──┘                         └─► abci ─► your application
//! ```
//!
//! The modules `redis`, `rpc` and `abci` need the features `redis`, `http` and `abci`. They have a crate
//! of their own, so the engine knows none of their libraries, and a release build optimises them.

#![deny(missing_docs)]

#[cfg(feature = "abci")]
pub mod abci;
pub mod gateway;
#[cfg(feature = "redis")]
pub mod redis;
#[cfg(feature = "http")]
pub mod rpc;
