//! The codec against any bytes, and against itself.

use std::io::Write;

use bytes::{BufMut, Bytes};
use proptest::prelude::*;
use twostep_engine::ClientId;

use super::record::Record;
use super::*;

const BYTES_MAX: usize = 1 << 16;
const SENDER: &str = "twostep-client";

type Field = Option<Vec<u8>>;
type Plain = (Field, Field, Vec<(String, Field)>);

fn any_records() -> impl Strategy<Value = Vec<Plain>> {
    let field = || prop::option::of(prop::collection::vec(any::<u8>(), 0..200));
    let name = prop::sample::select(vec!["", "a", "é", SENDER]).prop_map(str::to_owned);
    let headers = prop::collection::vec((name, field()), 0..4);
    prop::collection::vec((field(), field(), headers), 1..80)
}

fn add(writer: &mut BatchWriter, offset: u64, time_ms: u64, record: &Plain) {
    let stamp = Stamp {
        offset,
        time_ms,
        sender: ClientId([0xab; 16]),
    };
    let (key, value, headers) = record;
    let headers = || {
        headers
            .iter()
            .map(|(name, it)| (name.as_str(), it.as_deref()))
    };
    let mut announced = 0;
    let fits = |bytes| {
        announced = bytes;
        true
    };
    assert!(writer.add(stamp, (key.as_deref(), value.as_deref(), headers), fits));
    assert_eq!(writer.len(), announced);
}

fn batch_of(records: &[Plain]) -> Vec<u8> {
    let mut writer = BatchWriter::default();
    for (record, offset) in records.iter().zip(0..) {
        add(&mut writer, offset, 5, record);
    }
    writer.finish().concat()
}

/// Gives a batch the length and the checksum that its bytes have now.
fn sealed(mut batch: Vec<u8>) -> Bytes {
    if batch.len() >= CHECKED_FROM {
        let length = u32::try_from(batch.len() - COUNTED_FROM).unwrap();
        let checksum = crc_fast::crc32_iscsi(&batch[CHECKED_FROM..]);
        (&mut batch[COUNTED_FROM - 4..]).put_u32(length);
        (&mut batch[CHECKED_FROM - 4..]).put_u32(checksum);
    }
    batch.into()
}

/// The forms 1 to 4 are Kafka's codecs, and 5 is Java's framing of snappy.
fn compressed(batch: &[u8], form: u8) -> Vec<u8> {
    let (header, records) = batch.split_at(HEADER_BYTES);
    let mut out = header.to_vec();
    out[CHECKED_FROM + 1] |= if form == 5 { 2 } else { form };
    let snappy = |bytes| snap::raw::Encoder::new().compress_vec(bytes).unwrap();
    match form {
        0 => out.extend(records),
        1 => {
            let mut encoder = flate2::write::GzEncoder::new(&mut out, flate2::Compression::fast());
            encoder.write_all(records).unwrap();
            encoder.finish().unwrap();
        }
        2 => out.extend(snappy(records)),
        3 => {
            let mut encoder = lz4_flex::frame::FrameEncoder::new(&mut out);
            encoder.write_all(records).unwrap();
            encoder.finish().unwrap();
        }
        4 => ruzstd::encoding::compress(
            records,
            &mut out,
            ruzstd::encoding::CompressionLevel::Fastest,
        ),
        _ => {
            out.extend(b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01");
            for block in records.chunks(1000).map(snappy) {
                out.put_u32(block.len().try_into().unwrap());
                out.extend(block);
            }
        }
    }
    out
}

fn unpack(batch: &Bytes, bytes_max: usize) -> Result<Unpacked, Flaw> {
    Batch::parse(batch)?.unpack(bytes_max)
}

fn records_in(batch: &[u8]) -> Vec<Plain> {
    let mut rest = &batch[HEADER_BYTES..];
    let own = |field: Option<&[u8]>| field.map(Vec::from);
    let each = std::iter::from_fn(|| Record::take(&mut rest)).map(|record| {
        let headers = record
            .headers()
            .map(|(name, it)| (name.to_owned(), own(it)));
        (own(record.key), own(record.value), headers.collect())
    });
    each.collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn records_come_back_unchanged_with_one_true_sender(records in any_records(), form in 0..6_u8) {
        let batch = batch_of(&records);
        let mut expected = records.clone();
        for (_, _, headers) in &mut expected {
            headers.retain(|(name, _)| name != SENDER);
            headers.push((SENDER.to_owned(), Some("ab".repeat(16).into_bytes())));
        }
        prop_assert_eq!(records_in(&batch), expected);
        let unpacked = unpack(&sealed(compressed(&batch, form)), 1 << 20).unwrap();
        let mut content = twostep_engine::__private::records::Content::default();
        unpacked.add_to(&mut content);
        prop_assert_eq!((unpacked.count(), content.count()), (records.len(), records.len()));
        prop_assert!(content.bytes() <= unpacked.bytes_max());
    }

    /// Each change gets a true checksum, so that it reaches the codecs and the records.
    #[test]
    fn a_changed_batch_is_refused_or_has_as_many_records_as_it_claims(
        records in any_records(),
        form in 0..6_u8,
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>(), 0..4_u8), 40),
    ) {
        let sound = compressed(&batch_of(&records[..records.len().min(4)]), form);
        for (place, byte, kind) in changes {
            let mut batch = sound.clone();
            let place = place.index(sound.len());
            match kind {
                0 => batch.truncate(place),
                1 => batch.insert(place, byte),
                2 => batch[place..].iter_mut().take(5).for_each(|it| *it = 0xff),
                _ => batch[place] = byte,
            }
            let _ = unpack(&batch.clone().into(), BYTES_MAX);
            if let Ok(unpacked) = unpack(&sealed(batch), BYTES_MAX) {
                let mut content = twostep_engine::__private::records::Content::default();
                unpacked.add_to(&mut content);
                prop_assert_eq!(content.count(), unpacked.count());
                prop_assert!(content.bytes() <= unpacked.bytes_max());
            }
        }
    }
}

#[test]
fn each_codec_stops_at_the_bound() {
    let batch = batch_of(&[(None, Some(vec![0; 300_000]), Vec::new())]);
    let bytes = batch.len() - HEADER_BYTES;
    for form in 0..6 {
        let batch = sealed(compressed(&batch, form));
        let outcomes = [bytes, bytes - 1, 1000].map(|it| unpack(&batch, it).err());
        let too_large = Some(Flaw::TooLarge);
        assert_eq!(outcomes, [None, too_large, too_large], "{form}");
    }
}

#[test]
fn zstd_stops_at_the_bound_although_its_frame_claims_a_large_window() {
    let mut batch = batch_of(&[(None, None, Vec::new())]);
    batch.truncate(HEADER_BYTES);
    batch[CHECKED_FROM + 1] |= 4;
    // A window of 64 MiB, and blocks that each repeat one byte 128 Ki times. A decoder that went on
    // would reach the missing end.
    batch.extend([0x28, 0xb5, 0x2f, 0xfd, 0, 16 << 3]);
    batch.extend([0x02, 0x00, 0x10, 0x00].repeat(20));
    assert_eq!(unpack(&sealed(batch), 1 << 20).err(), Some(Flaw::TooLarge));
}

#[test]
fn a_new_time_or_a_jump_of_the_offsets_begins_a_batch() {
    let mut writer = BatchWriter::default();
    for (offset, time_ms) in [(7, 1), (8, 1), (9, 2), (1 << 50, 2)] {
        add(&mut writer, offset, time_ms, &(None, None, Vec::new()));
    }
    let mut rest = Bytes::from(writer.finish().concat());
    let mut found = Vec::new();
    while !rest.is_empty() {
        let length = u32::from_be_bytes(*rest[8..].first_chunk().unwrap()) as usize;
        let batch = rest.split_to(COUNTED_FROM + length);
        let offset = u64::from_be_bytes(*batch.first_chunk().unwrap());
        found.push((offset, unpack(&batch, BYTES_MAX).unwrap().count()));
    }
    assert_eq!(found, [(7, 2), (9, 1), (1 << 50, 1)]);
}

#[test]
fn a_long_answer_has_whole_batches_in_buffers_that_do_not_grow() {
    let mut writer = BatchWriter::default();
    let lengths = [[500; 300].as_slice(), &[200_000], &[500; 300]].concat();
    for (length, offset) in lengths.iter().zip(0..) {
        add(
            &mut writer,
            offset,
            1,
            &(None, Some(vec![7; *length]), Vec::new()),
        );
    }
    let mut next = 0;
    for segment in writer.finish() {
        assert_eq!(segment[..8], u64::to_be_bytes(next));
        let bytes = segment.len();
        let count = unpack(&segment.into(), 1 << 20).unwrap().count();
        assert!(bytes <= 64 << 10 || count == 1, "{count} in {bytes} bytes");
        next += count as u64;
    }
    assert_eq!(next, 601);
}
