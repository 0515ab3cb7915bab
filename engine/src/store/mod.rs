//! The key-value store: an application of the order, with its state machine and its clients.

pub mod key_value;
pub mod recipes;
