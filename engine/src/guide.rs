//! Pages to read beside the code.

#[doc = include_str!("../docs/protocol.md")]
#[doc = include_str!("../docs/clients.md")]
#[doc = include_str!("../docs/epochs.md")]
#[doc = include_str!("../docs/producers.md")]
#[doc = include_str!("../docs/retention.md")]
#[doc = include_str!("../docs/gate.md")]
#[doc = include_str!("../docs/salvage.md")]
#[doc = include_str!("../docs/tests.md")]
pub mod protocol {}

#[doc = include_str!("../docs/lean.md")]
pub mod lean {}

#[doc = include_str!("../docs/leader_change.md")]
pub mod leader_change {}

#[doc = include_str!("../docs/glossary.md")]
pub mod glossary {}

#[doc = include_str!("../docs/deviations.md")]
pub mod deviations {}
