//! The frames of a proof.

use std::io::{self, Read, Write};

use crate::disk::frame::FrameCodec;
use crate::disk::newer;
use crate::message::batch::Batch;

pub(super) const MAGIC: &[u8; 16] = b"twostep proof 1\n";

pub(super) const CLUSTER: u8 = 1;
pub(super) const BIRTH: u8 = 2;
pub(super) const BEGIN: u8 = 3;
pub(super) const VALUE: u8 = 4;
pub(super) const BODY: u8 = 5;
pub(super) const CERTIFICATE: u8 = 6;
pub(super) const SUMMARY: u8 = 7;
pub(super) const NOTE: u8 = 8;
/// A body with a compressed batch. Earlier releases would omit its operations, so they must refuse it.
pub(super) const COMPRESSED_BODY: u8 = 9;
/// No body or cluster file is longer.
const FRAMES: FrameCodec = FrameCodec::plain(64 << 20).with_kind();

pub(super) fn write_frame(out: &mut impl Write, kind: u8, bytes: &[u8]) -> io::Result<()> {
    out.write_all(&FRAMES.header(kind, bytes)?)?;
    out.write_all(bytes)
}

/// The kind and the bytes. A later release may add kinds.
pub(super) fn read_frame(input: &mut impl Read) -> io::Result<(u8, Vec<u8>)> {
    let mut bytes = Vec::new();
    let kind = FRAMES.read(input, &mut bytes)?;
    if kind > Some(COMPRESSED_BODY) {
        return Err(newer::error());
    }
    Ok((kind.ok_or(io::ErrorKind::UnexpectedEof)?, bytes))
}

/// The value does not cover authenticators, so a proof has none.
pub(super) fn bare_body(batch: &Batch) -> Vec<u8> {
    let mut body = batch.body()[..Batch::HEADER_BYTES].to_vec();
    for bundle in batch.bundles() {
        bundle.write_bare(&mut body);
    }
    body
}
