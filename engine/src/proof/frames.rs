//! The frames of a proof.

use std::io::{self, Read, Write};

use crate::message::batch::Batch;

pub(super) const MAGIC: &[u8; 16] = b"twostep proof 1\n";

pub(super) const CLUSTER: u8 = 1;
pub(super) const BIRTH: u8 = 2;
pub(super) const BEGIN: u8 = 3;
pub(super) const VALUE: u8 = 4;
pub(super) const BODY: u8 = 5;
pub(super) const CERTIFICATE: u8 = 6;
/// No body or cluster file is longer.
const FRAME_BYTES_MAX: u32 = 64 << 20;

pub(super) fn write_frame(out: &mut impl Write, kind: u8, parts: &[&[u8]]) -> io::Result<()> {
    let length = u32::try_from(parts.iter().map(|part| part.len()).sum::<usize>());
    out.write_all(&[kind])?;
    out.write_all(&length.map_err(io::Error::other)?.to_le_bytes())?;
    parts.iter().try_for_each(|part| out.write_all(part))
}

/// The kind and the bytes. It allocates no more than the input has.
pub(super) fn read_frame(input: &mut impl Read) -> io::Result<(u8, Vec<u8>)> {
    let mut header = [0; 5];
    input.read_exact(&mut header)?;
    let [kind, length @ ..] = header;
    let length = u32::from_le_bytes(length);
    let mut bytes = Vec::with_capacity(length.min(1 << 20) as usize);
    input
        .take(length.min(FRAME_BYTES_MAX).into())
        .read_to_end(&mut bytes)?;
    if bytes.len() < length as usize {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok((kind, bytes))
}

/// The value does not cover authenticators, so a proof has none.
pub(super) fn bare_body(batch: &Batch) -> Vec<u8> {
    let mut body = batch.body()[..Batch::HEADER_BYTES].to_vec();
    for bundle in batch.bundles() {
        bundle.write_bare(&mut body);
    }
    body
}
