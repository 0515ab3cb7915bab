//! A request of kind [`Part`](super::batch::RequestKind::Part): a piece of an operation that is
//! larger than a request.
//!
//! ```text
//! part   is_last u8 | offset u32 | bytes …
//! ```

/// The longest such operation, and the most that one client may have open. Bytes.
pub const TRANSACTION_BYTES_MAX: usize = 128 << 20;
pub const PART_HEADER_BYTES: usize = 5;

#[derive(Clone, Copy, Debug)]
pub struct Part<'a> {
    /// The last part commits the transaction.
    pub is_last: bool,
    /// The length of all earlier parts.
    pub offset: u32,
    pub bytes: &'a [u8],
}

impl Part<'_> {
    pub fn to_bytes(self) -> Vec<u8> {
        [
            &[self.is_last.into()][..],
            &self.offset.to_le_bytes(),
            self.bytes,
        ]
        .concat()
    }

    pub fn parse(operation: &[u8]) -> Option<Part<'_>> {
        let ([is_last @ (0 | 1), offset @ ..], bytes) =
            operation.split_first_chunk::<PART_HEADER_BYTES>()?
        else {
            return None;
        };
        Some(Part {
            is_last: *is_last == 1,
            offset: u32::from_le_bytes(*offset),
            bytes,
        })
    }
}
