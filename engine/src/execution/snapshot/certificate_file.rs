//! The file of a snapshot's certificate.
//!
//! In mode `crash` nobody signs, so nothing would show damage. There the file has a checksum in the place
//! of its first signature. Releases before 0.3.0 write zeros there, and read any bytes.

use twostep_protocol::snapshot::certification;
use xxhash_rust::xxh3::xxh3_128;

use crate::configuration::Configuration;
use crate::message::wire::{self, Bounds};
use crate::message::{Snapshot, SnapshotCertificate};
use crate::quorum::FaultModel;

pub(super) fn encode(certificate: &SnapshotCertificate, is_signed: bool) -> Vec<u8> {
    if is_signed {
        return bytes_of(certificate);
    }
    let mut stored = without_signatures(certificate.clone());
    let checksum = xxh3_128(&bytes_of(&stored)).to_le_bytes();
    if let Some(first) = stored.signatures.first_mut() {
        first.signature.0[..checksum.len()].copy_from_slice(&checksum);
    }
    bytes_of(&stored)
}

/// It checks no signature.
pub(super) fn parse(bytes: &[u8], bounds: &Bounds, is_signed: bool) -> Option<SnapshotCertificate> {
    let stored = wire::read_snapshot_certificate(bytes, bounds).ok()?;
    if is_signed {
        return Some(stored);
    }
    let plain = without_signatures(stored);
    (bytes == encode(&plain, false) || bytes == bytes_of(&plain)).then_some(plain)
}

/// None unless these bytes are a valid certificate of a snapshot.
pub(crate) fn certified(epoch: &Configuration, bytes: &[u8]) -> Option<Snapshot> {
    let certificate = parse(
        bytes,
        &Bounds::of(epoch),
        epoch.model() != FaultModel::Crash,
    )?;
    let claims: Vec<_> = certificate.claims().collect();
    certification::verifier(epoch).prove(&claims).ok()?;
    Some(certificate.snapshot)
}

fn without_signatures(mut certificate: SnapshotCertificate) -> SnapshotCertificate {
    for one in &mut certificate.signatures {
        one.signature.0.fill(0);
    }
    certificate
}

fn bytes_of(certificate: &SnapshotCertificate) -> Vec<u8> {
    let mut bytes = Vec::new();
    wire::write_snapshot_certificate(certificate, &mut bytes);
    bytes
}
