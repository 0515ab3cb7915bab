//! Why the gateway refuses a batch.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::kafka) enum Flaw {
    /// It is cut short, or its checksum is wrong.
    Corrupt,
    Malformed(&'static str),
    TooLarge,
    Transactional,
}
