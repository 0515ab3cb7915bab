//! Writes operations as uncompressed batches for a consumer.
//!
//! Another organisation can bypass its gateway, so no stored byte goes out as a part of the format.

use bytes::BufMut;
use twostep_engine::ClientId;

use super::varint::{count_bytes, field_bytes, put_count, put_field};
use super::{CHECKED_FROM, COUNTED_FROM, HEADER_BYTES, MAGIC};

/// Names the verified sender. A stored header of this name could be a lie.
const SENDER: &str = "twostep-client";
const LOG_APPEND_TIME: i16 = 1 << 3;
/// The attributes and the time delta.
const ZEROS: [u8; 2] = [0; 2];
/// The length of a record, or the distance of its offset.
const COUNT_BYTES_MAX: usize = 5;
/// One growing buffer would leave as many freed bytes behind as it holds, which the budget does not count.
const SEGMENT_BYTES: usize = 64 << 10;

/// What the cluster has added to a record.
#[derive(Clone, Copy)]
pub(in crate::kafka) struct Stamp {
    pub offset: u64,
    pub time_ms: u64,
    pub sender: ClientId,
}

#[derive(Default)]
pub(in crate::kafka) struct BatchWriter {
    /// Each has whole batches, and exceeds [`SEGMENT_BYTES`] only for one record.
    segments: Vec<Vec<u8>>,
    segments_bytes: usize,
    /// The segment that it writes.
    bytes: Vec<u8>,
    open: Option<OpenBatch>,
    /// The last sender, and its id in hexadecimal digits.
    sender: Option<(ClientId, String)>,
}

/// Its records have one time, and consecutive offsets.
#[derive(Clone, Copy)]
struct OpenBatch {
    start: usize,
    first_offset: u64,
    time_ms: u64,
    count: u32,
}

impl BatchWriter {
    pub fn len(&self) -> usize {
        self.segments_bytes + self.bytes.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds a record, if `fits` accepts the length of all batches with it. Returns whether it did.
    #[inline]
    pub fn add<'a, H: Iterator<Item = (&'a str, Option<&'a [u8]>)>>(
        &mut self,
        stamp: Stamp,
        (key, value, headers): (Option<&[u8]>, Option<&[u8]>, impl Fn() -> H),
        fits: impl FnOnce(usize) -> bool,
    ) -> bool {
        let kept = || headers().filter(|(name, _)| *name != SENDER);
        let mut count = 1;
        let mut length = ZEROS.len();
        for (name, value) in kept() {
            count += 1;
            length += field_bytes(Some(name.as_bytes())) + field_bytes(value);
        }
        length += field_bytes(key) + field_bytes(value) + count_bytes(count);
        length += field_bytes(Some(SENDER.as_bytes())) + 1 + 2 * size_of::<ClientId>();
        let bytes_max = HEADER_BYTES + 2 * COUNT_BYTES_MAX + length;
        let has_room = self.bytes.len() + bytes_max <= SEGMENT_BYTES;
        let next = |it: &OpenBatch| (it.first_offset + u64::from(it.count), it.time_ms);
        let continued = self
            .open
            .filter(|it| has_room && next(it) == (stamp.offset, stamp.time_ms));
        let delta = continued.map_or(0, |it| it.count as usize);
        length += count_bytes(delta);
        let header_bytes = continued.map_or(HEADER_BYTES, |_| 0);
        if !fits(self.len() + header_bytes + count_bytes(length) + length) {
            return false;
        }
        if !has_room {
            self.end_segment();
            self.bytes.reserve_exact(bytes_max.max(SEGMENT_BYTES));
        }
        if continued.is_none() {
            self.begin(stamp.offset, stamp.time_ms);
        }
        self.sender.take_if(|(last, _)| *last != stamp.sender);
        let digits = || format!("{:032x}", u128::from_be_bytes(stamp.sender.0));
        let (_, sender) = self.sender.get_or_insert_with(|| (stamp.sender, digits()));
        let out = &mut self.bytes;
        put_count(length, out);
        out.extend_from_slice(&ZEROS);
        put_count(delta, out);
        put_field(key, out);
        put_field(value, out);
        put_count(count, out);
        let mut put_header = |name: &str, value| {
            put_field(Some(name.as_bytes()), out);
            put_field(value, out);
        };
        kept().for_each(|(name, value)| put_header(name, value));
        put_header(SENDER, Some(sender.as_bytes()));
        self.open.iter_mut().for_each(|it| it.count += 1);
        true
    }

    /// Moves a consumer on to this offset, with a batch that has no records. Kafka leaves such batches
    /// after compaction.
    pub fn skip_to(&mut self, offset: u64, time_ms: u64) {
        self.begin(offset - 1, time_ms);
    }

    pub fn finish(mut self) -> Vec<Vec<u8>> {
        self.end_segment();
        self.segments
    }

    fn end_segment(&mut self) {
        self.close();
        if !self.bytes.is_empty() {
            self.segments_bytes += self.bytes.len();
            self.segments.push(std::mem::take(&mut self.bytes));
        }
    }

    fn begin(&mut self, first_offset: u64, time_ms: u64) {
        self.close();
        self.open = Some(OpenBatch {
            start: self.bytes.len(),
            first_offset,
            time_ms,
            count: 0,
        });
        self.bytes.put_bytes(0, HEADER_BYTES);
    }

    fn close(&mut self) {
        let Some(open) = self.open.take() else {
            return;
        };
        let batch = &mut self.bytes[open.start..];
        let length = u32::try_from(batch.len() - COUNTED_FROM).expect("no record has 4 GiB");
        let (mut unchecked, checked) = batch.split_at_mut(CHECKED_FROM);
        let mut header = &mut *checked;
        header.put_i16(LOG_APPEND_TIME);
        header.put_u32(open.count.saturating_sub(1));
        header.put_u64(open.time_ms);
        header.put_u64(open.time_ms);
        // No producer id, epoch or sequence.
        header.put_i64(-1);
        header.put_i16(-1);
        header.put_i32(-1);
        header.put_u32(open.count);
        unchecked.put_u64(open.first_offset);
        unchecked.put_u32(length);
        // No leader epoch.
        unchecked.put_i32(-1);
        unchecked.put_i8(MAGIC);
        unchecked.put_u32(crc_fast::crc32_iscsi(checked));
    }
}
