//! The frames of the order's notes, of saved states, of images and of proofs.
//!
//! ```text
//! frame   [kind u8] | length u32 | [xxh3 u64 of the bytes] | bytes          little-endian
//! ```

use std::io::{self, Read};
use std::ops::Deref;

use xxhash_rust::xxh3::xxh3_64_with_seed;

const HEADER_BYTES_MAX: usize = 1 + 4 + 8;
/// A reader reserves at most this much for bytes that its input may lack.
const RESERVED_BYTES_MAX: usize = 1 << 20;

/// The form of the frames in one file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FrameCodec {
    pub has_kind: bool,
    /// None for frames without a checksum.
    pub checksum_seed: Option<u64>,
    /// A reader takes a longer frame for damage.
    pub bytes_max: usize,
}

/// What stands before the bytes of a frame.
pub(crate) struct FrameHeader([u8; HEADER_BYTES_MAX], FrameCodec);

impl FrameCodec {
    /// Frames with only a length.
    pub const fn plain(bytes_max: usize) -> FrameCodec {
        FrameCodec {
            has_kind: false,
            checksum_seed: None,
            bytes_max,
        }
    }

    pub const fn with_kind(self) -> FrameCodec {
        FrameCodec {
            has_kind: true,
            ..self
        }
    }

    pub const fn with_checksum(self, seed: u64) -> FrameCodec {
        FrameCodec {
            checksum_seed: Some(seed),
            ..self
        }
    }

    pub const fn header_bytes(self) -> usize {
        self.has_kind as usize + 4 + 8 * self.checksum_seed.is_some() as usize
    }

    /// A codec without kinds ignores `kind`. Fails for 4 GiB or more.
    pub fn header(self, kind: u8, bytes: &[u8]) -> io::Result<FrameHeader> {
        let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
        let mut header = [kind; HEADER_BYTES_MAX];
        header[1..5].copy_from_slice(&length.to_le_bytes());
        if let Some(seed) = self.checksum_seed {
            header[5..].copy_from_slice(&xxh3_64_with_seed(bytes, seed).to_le_bytes());
        }
        Ok(FrameHeader(header, self))
    }

    /// Replaces `bytes` by those of the next frame, and returns its kind, or 0. None if the frame is
    /// damaged. Fails with [`io::ErrorKind::UnexpectedEof`] if the input ends within it.
    pub fn read(self, input: &mut impl Read, bytes: &mut Vec<u8>) -> io::Result<Option<u8>> {
        self.read_with(bytes, |out, length| {
            out.reserve(length.min(RESERVED_BYTES_MAX));
            let read = input.by_ref().take(length as u64).read_to_end(out)?;
            if read < length {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            Ok(())
        })
    }

    /// The same for any input. `fill` gets an empty vector, and how many bytes to put into it.
    pub fn read_with(
        self,
        bytes: &mut Vec<u8>,
        mut fill: impl FnMut(&mut Vec<u8>, usize) -> io::Result<()>,
    ) -> io::Result<Option<u8>> {
        bytes.clear();
        fill(bytes, self.header_bytes())?;
        let mut found = FrameHeader([0; HEADER_BYTES_MAX], self);
        found.0[usize::from(!self.has_kind)..][..bytes.len()].copy_from_slice(bytes);
        let [kind, a, b, c, d, ..] = found.0;
        let length = u32::from_le_bytes([a, b, c, d]) as usize;
        bytes.clear();
        if length > self.bytes_max {
            return Ok(None);
        }
        fill(bytes, length)?;
        Ok((*self.header(kind, bytes)? == *found).then_some(kind))
    }
}

impl Deref for FrameHeader {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0[usize::from(!self.1.has_kind)..][..self.1.header_bytes()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_has_its_bytes_and_refuses_a_cut_or_long_frame() {
        let (plain, check) = (
            FrameCodec::plain(2),
            xxh3_64_with_seed(b"ab", 7).to_le_bytes(),
        );
        for (codec, kind, header) in [
            (plain, 0, vec![2, 0, 0, 0]),
            (plain.with_kind(), 5, vec![5, 2, 0, 0, 0]),
            (
                plain.with_checksum(7),
                0,
                [&[2, 0, 0, 0], &check[..]].concat(),
            ),
        ] {
            assert_eq!(*codec.header(5, b"ab").unwrap(), header);
            let (frame, mut bytes) = ([&header[..], b"ab"].concat(), vec![9]);
            assert_eq!(codec.read(&mut &frame[..], &mut bytes).unwrap(), Some(kind));
            assert_eq!(bytes, b"ab");
            for end in 0..frame.len() {
                let cut = codec.read(&mut &frame[..end], &mut bytes).unwrap_err();
                assert_eq!(cut.kind(), io::ErrorKind::UnexpectedEof);
            }
            let short = FrameCodec {
                bytes_max: 1,
                ..codec
            };
            assert_eq!(short.read(&mut &frame[..], &mut bytes).unwrap(), None);
        }
    }

    #[test]
    fn a_checksum_covers_the_bytes_and_the_seed() {
        let codec = |seed| FrameCodec::plain(2).with_checksum(seed);
        for (seed, bytes) in [(7, b"aB"), (8, b"ab")] {
            let frame = [&codec(7).header(0, b"ab").unwrap(), &bytes[..]].concat();
            assert_eq!(
                codec(seed).read(&mut &frame[..], &mut Vec::new()).unwrap(),
                None
            );
        }
    }
}
