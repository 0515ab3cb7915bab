//! Properties of single parts: bytes, journals, quorums, checkers, passive agents and the sources.

mod batch_properties;
mod cancel_safety;
mod golden;
mod imports;
mod journal;
mod linearizability;
mod marks;
mod passive;
mod quorum_properties;
mod wire_properties;
mod work;
