//! The bytes of a journal, pinned: journals are read for years. To change them on purpose, raise
//! the format's version, and say how the old one is read.

use twostep_crypto::{ClusterId, Epoch};
use twostep_engine::disk::memory::MemoryFolder;
use twostep_engine::journal::format::{Header, Owner, write_entry};
use twostep_engine::journal::preamble::Preamble;
use twostep_engine::journal::record;
use twostep_engine::types::{Decree, NodeId};
use twostep_sim::testing::check_pins;

use crate::journal::samples::{create, reading, records};

fn pins() -> Vec<(String, Vec<u8>)> {
    let header = Header {
        owner: Owner {
            cluster: ClusterId([7; 32]),
            epoch: Epoch(3),
            node: NodeId(258),
        },
        number: 12,
        length: 1 << 20,
        salt: 0x0123_4567_89ab_cdef,
    };
    let mut pins = vec![("header".to_owned(), header.encode().to_vec())];
    let mut preamble = Preamble {
        born: true,
        pruned: Decree(77),
        ..Preamble::default()
    };
    for (seq, found) in (1..).zip(records()) {
        let kind = record::kind(&found);
        for here in [true, false] {
            let mut payload = Vec::new();
            record::write(&found, here, &mut payload);
            if here || !record::is_single(kind) {
                let name = format!("record {seq} of kind {kind}, here {here}");
                pins.push((name, payload.clone()));
            }
            if record::is_single(kind) {
                preamble.singles.put(seq, kind, &payload);
            }
        }
    }
    let mut payload = Vec::new();
    preamble.write(&mut payload);
    pins.push(("preamble".to_owned(), payload));
    let mut entry = Vec::new();
    write_entry(&mut entry, (header.salt, 4096), (3, 9, 8), |out| {
        out.extend_from_slice(b"an entry");
    });
    pins.push(("entry".to_owned(), entry));
    let folder = MemoryFolder::new();
    drop(create(&folder));
    folder.damage("manifest", |bytes| {
        pins.push(("entries of a manifest".to_owned(), bytes[4096..].to_vec()));
    });
    pins.push(("parity".to_owned(), parity(header.salt)));
    pins
}

/// The parity of the first write to a segment with this salt.
fn parity(salt: u64) -> Vec<u8> {
    let folder = MemoryFolder::new();
    let mut appender = create(&folder);
    let mut next = appender.make_next().unwrap();
    next.header.salt = salt;
    appender.begin_segment(next);
    appender.commit().unwrap();
    let mut parity = Vec::new();
    folder.damage("segment-0000000002", |bytes| {
        parity = bytes[8192..][..96].to_vec();
    });
    parity
}

#[test]
fn bytes_match_the_pinned_ones() {
    check_pins(
        "journal.txt",
        "a journal, format 4",
        "the format's version",
        &pins(),
    );
}

#[test]
#[ignore = "slow"]
fn every_kind_reads_back_and_cut_or_longer_ones_do_not() {
    for found in records() {
        let kind = record::kind(&found);
        let mut payload = Vec::new();
        record::write(&found, true, &mut payload);
        let read = |payload: &[u8]| record::read(kind, payload, &reading(), |_, _| None);
        assert_eq!(read(&payload).unwrap(), found);
        for length in 0..payload.len() {
            read(&payload[..length]).expect_err("cut");
        }
        payload.push(0);
        read(&payload).expect_err("a byte too many");
    }
}
