//! For the other crates of twostep only. It may change in any release.

pub use twostep_protocol::__private::Rule;
