//! Reads the batch of a producer.

use bytes::{Buf, Bytes};
use twostep_engine::__private::order::BatchHead;
use twostep_engine::__private::records::{Content, RECORDS_MAX};

use super::codecs::Codec;
use super::flaw::Flaw;
use super::record::Record;
use super::{CHECKED_FROM, COUNTED_FROM, HEADER_BYTES, MAGIC};

const TRANSACTIONAL: i16 = 1 << 4;
const CONTROL: i16 = 1 << 5;

/// Where a batch belongs in the sequence of an idempotent producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::kafka) struct Identity {
    pub id: u64,
    pub epoch: u16,
    /// Below 2^31.
    pub sequence: u32,
}

/// A batch with a sound header. Its records are unchecked.
#[derive(Clone)]
pub(in crate::kafka) struct Batch {
    pub identity: Option<Identity>,
    codec: Codec,
    count: usize,
    stored: Bytes,
}

/// Sound records, at least one.
#[derive(Clone)]
pub(in crate::kafka) struct Unpacked {
    count: usize,
    records: Bytes,
}

impl Batch {
    /// As in Kafka, a request has exactly one batch for a partition.
    pub fn parse(bytes: &Bytes) -> Result<Batch, Flaw> {
        let malformed = |why| Err(Flaw::Malformed(why));
        let mut header = bytes
            .get(size_of::<i64>()..CHECKED_FROM)
            .ok_or(Flaw::Corrupt)?;
        let length = header.get_u32() as usize;
        let _leader_epoch = header.get_i32();
        if header.get_i8() != MAGIC {
            return malformed("only batches of format 2 are supported");
        }
        let whole = bytes
            .get(..COUNTED_FROM + length)
            .filter(|it| it.len() >= HEADER_BYTES);
        let checked = &whole.ok_or(Flaw::Corrupt)?[CHECKED_FROM..];
        if header.get_u32() != crc_fast::crc32_iscsi(checked) {
            return Err(Flaw::Corrupt);
        }
        let mut header = checked;
        let attributes = header.get_i16();
        let last_delta = header.get_i32();
        header.advance(2 * size_of::<i64>());
        let id = header.get_i64();
        let epoch = header.get_i16();
        let sequence = header.get_i32();
        let count = header.get_i32();
        if COUNTED_FROM + length < bytes.len() {
            return malformed("a request has only one batch for a partition");
        } else if attributes & CONTROL != 0 {
            return malformed("clients may not write control batches");
        } else if attributes & TRANSACTIONAL != 0 {
            return Err(Flaw::Transactional);
        } else if count < 1 || last_delta != count - 1 {
            return malformed("the batch is empty, or its count differs from its offsets");
        }
        let identity = match (u64::try_from(id), epoch.try_into(), sequence.try_into()) {
            (Err(_), ..) => None,
            (Ok(id), Ok(epoch), Ok(sequence)) => Some(Identity {
                id,
                epoch,
                sequence,
            }),
            _ => return malformed("a batch with a producer id needs an epoch and a sequence"),
        };
        Ok(Batch {
            identity,
            codec: Codec::of(attributes).ok_or(Flaw::Malformed("the codec is unknown"))?,
            count: count.cast_unsigned() as usize,
            stored: bytes.slice(HEADER_BYTES..),
        })
    }

    pub fn is_compressed(&self) -> bool {
        !matches!(self.codec, Codec::None)
    }

    /// Decompresses at most about `bytes_max`, and checks each record.
    pub fn unpack(&self, bytes_max: usize) -> Result<Unpacked, Flaw> {
        let records = self.codec.decompress(&self.stored, bytes_max)?;
        let mut rest = &records[..];
        let is_sound = (0..self.count).all(|_| Record::take(&mut rest).is_some());
        if !is_sound || !rest.is_empty() {
            let why = "a record is malformed, a header's name is not UTF-8, or the count is wrong";
            return Err(Flaw::Malformed(why));
        }
        if self.count > RECORDS_MAX {
            return Err(Flaw::TooLarge);
        }
        Ok(Unpacked {
            count: self.count,
            records,
        })
    }
}

impl Unpacked {
    pub fn count(&self) -> usize {
        self.count
    }

    /// At least what it takes of an append.
    pub fn bytes_max(&self) -> usize {
        self.records.len() + self.count * BatchHead::MEMBER_BYTES
    }

    pub fn add_to<'a>(&'a self, content: &mut Content<'a>) {
        let mut rest = &self.records[..];
        while let Some(record) = Record::take(&mut rest) {
            content.push(record.key, record.value, record.headers());
        }
    }
}
