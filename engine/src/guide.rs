//! Pages to read beside the code.

// Only rustdoc reads the pages, so that an edit of one compiles nothing.

#[cfg_attr(doc, doc = include_str!("../docs/protocol.md"))]
#[cfg_attr(doc, doc = include_str!("../docs/clients.md"))]
#[cfg_attr(doc, doc = include_str!("../docs/epochs.md"))]
#[cfg_attr(doc, doc = include_str!("../docs/producers.md"))]
#[cfg_attr(doc, doc = include_str!("../docs/retention.md"))]
#[cfg_attr(doc, doc = include_str!("../docs/records.md"))]
#[cfg_attr(doc, doc = include_str!("../docs/gate.md"))]
#[cfg_attr(doc, doc = include_str!("../docs/salvage.md"))]
#[cfg_attr(doc, doc = include_str!("../docs/groups.md"))]
#[cfg_attr(doc, doc = include_str!("../docs/tests.md"))]
pub mod protocol {}

#[cfg_attr(doc, doc = include_str!("../docs/lean.md"))]
pub mod lean {}

#[cfg_attr(doc, doc = include_str!("../docs/leader_change.md"))]
pub mod leader_change {}

#[cfg_attr(doc, doc = include_str!("../docs/glossary.md"))]
pub mod glossary {}

#[cfg_attr(doc, doc = include_str!("../docs/deviations.md"))]
pub mod deviations {}
