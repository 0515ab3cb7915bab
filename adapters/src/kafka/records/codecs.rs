//! Decompresses the records of a batch, within a bound.

use std::io::Read;

use bytes::{Buf, Bytes};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

use super::flaw::Flaw;

const UNREADABLE: Flaw = Flaw::Malformed("the codec cannot decompress the records");
/// Java's snappy begins so, and two versions follow. Then each block has its length before it.
const XERIAL: &[u8] = b"\x82SNAPPY\0";
const XERIAL_HEADER_BYTES: usize = XERIAL.len() + 2 * size_of::<u32>();

#[derive(Clone, Copy, Debug)]
pub(super) enum Codec {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl Codec {
    pub fn of(attributes: i16) -> Option<Codec> {
        let all = [
            Codec::None,
            Codec::Gzip,
            Codec::Snappy,
            Codec::Lz4,
            Codec::Zstd,
        ];
        all.get(usize::from(attributes.cast_unsigned() & 7))
            .copied()
    }

    pub fn decompress(self, stored: &Bytes, bytes_max: usize) -> Result<Bytes, Flaw> {
        // The time that a decoder takes grows with its input, even if that gives no output.
        if stored.len() > bytes_max {
            return Err(Flaw::TooLarge);
        }
        let plain = match self {
            Codec::None => stored.clone(),
            Codec::Gzip => {
                read_all(flate2::bufread::MultiGzDecoder::new(&stored[..]), bytes_max)?.into()
            }
            Codec::Snappy => snappy(stored, bytes_max)?.into(),
            Codec::Lz4 => {
                read_all(lz4_flex::frame::FrameDecoder::new(&stored[..]), bytes_max)?.into()
            }
            Codec::Zstd => zstd(stored, bytes_max)?.into(),
        };
        (plain.len() <= bytes_max)
            .then_some(plain)
            .ok_or(Flaw::TooLarge)
    }
}

/// Stops one byte above the bound.
fn read_all(decoder: impl Read, bytes_max: usize) -> Result<Vec<u8>, Flaw> {
    let mut plain = Vec::new();
    let read = decoder.take(bytes_max as u64 + 1).read_to_end(&mut plain);
    plain.shrink_to_fit();
    read.map(|_| plain).map_err(|_| UNREADABLE)
}

fn snappy(stored: &[u8], bytes_max: usize) -> Result<Vec<u8>, Flaw> {
    let mut plain = Vec::new();
    let mut add = |block: &[u8]| {
        let start = plain.len();
        let end = start + snap::raw::decompress_len(block).map_err(|_| UNREADABLE)?;
        if end > bytes_max {
            return Err(Flaw::TooLarge);
        }
        plain.resize(end, 0);
        let written = snap::raw::Decoder::new().decompress(block, &mut plain[start..]);
        written.map(drop).map_err(|_| UNREADABLE)
    };
    if stored.starts_with(XERIAL) {
        let mut rest = stored.get(XERIAL_HEADER_BYTES..).ok_or(UNREADABLE)?;
        while !rest.is_empty() {
            let length = rest.try_get_u32().map_err(|_| UNREADABLE)?;
            add(rest.split_off(..length as usize).ok_or(UNREADABLE)?)?;
        }
    } else {
        add(stored)?;
    }
    plain.shrink_to_fit();
    Ok(plain)
}

/// The library's reader would fill the window that a frame claims before it gives any byte, so this
/// drives the decoder itself. A decoder that is used again would allocate that window at once.
fn zstd(mut stored: &[u8], bytes_max: usize) -> Result<Vec<u8>, Flaw> {
    let mut plain = Vec::new();
    while !stored.is_empty() {
        let room = bytes_max.checked_sub(plain.len()).ok_or(Flaw::TooLarge)?;
        let mut decoder = FrameDecoder::new();
        decoder.init(&mut stored).map_err(|_| UNREADABLE)?;
        let decoded =
            decoder.decode_blocks(&mut stored, BlockDecodingStrategy::UptoBytes(room + 1));
        if !decoded.map_err(|_| UNREADABLE)? {
            return Err(Flaw::TooLarge);
        }
        decoder
            .collect_to_writer(&mut plain)
            .map_err(|_| UNREADABLE)?;
    }
    plain.shrink_to_fit();
    Ok(plain)
}
