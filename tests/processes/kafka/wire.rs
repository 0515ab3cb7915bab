//! A client of Kafka's protocol that shares no code with the gateway.

use std::io::{Read, Write};
use std::net::TcpStream;

use crate::support::PATIENCE;

pub const PRODUCE: i16 = 0;
pub const FETCH: i16 = 1;
pub const LIST_OFFSETS: i16 = 2;
pub const METADATA: i16 = 3;

/// The fields of a request.
#[derive(Clone, Default)]
pub struct Body(pub Vec<u8>);

/// The unread fields of an answer.
pub struct Fields(Vec<u8>, usize);

pub struct Wire {
    pub stream: TcpStream,
    sent: i32,
    answered: i32,
}

/// An id, an epoch and a sequence.
pub type Identity = (i64, i16, i32);
pub const PLAIN: Identity = (-1, -1, -1);

#[derive(Debug, Default)]
pub struct Fetched {
    pub error: i16,
    pub high_watermark: i64,
    /// Each with its offset and its time.
    pub records: Vec<(i64, i64, String)>,
    /// The offset that follows the last batch.
    pub next: i64,
}

impl Body {
    pub fn raw(mut self, bytes: &[u8]) -> Body {
        self.0.extend(bytes);
        self
    }

    pub fn i16(self, number: i16) -> Body {
        self.raw(&number.to_be_bytes())
    }

    pub fn i32(self, number: i32) -> Body {
        self.raw(&number.to_be_bytes())
    }

    pub fn i64(self, number: i64) -> Body {
        self.raw(&number.to_be_bytes())
    }

    pub fn text(self, text: &str) -> Body {
        self.i16(text.len().try_into().unwrap())
            .raw(text.as_bytes())
    }

    pub fn bytes(self, bytes: &[u8]) -> Body {
        self.i32(bytes.len().try_into().unwrap()).raw(bytes)
    }

    /// One topic, and the index of its one partition.
    pub fn partition(self) -> Body {
        self.i32(1).text("order").i32(1).i32(0)
    }

    pub fn when(self, holds: bool, add: impl FnOnce(Body) -> Body) -> Body {
        if holds { add(self) } else { self }
    }

    fn varint(mut self, number: usize) -> Body {
        let mut zigzag = 2 * number;
        while zigzag > 127 {
            self.0.push(zigzag.to_le_bytes()[0] | 128);
            zigzag >>= 7;
        }
        self.raw(&zigzag.to_le_bytes()[..1])
    }
}

impl Fields {
    pub fn raw(&mut self, count: usize) -> Vec<u8> {
        self.1 += count;
        self.0[self.1 - count..self.1].to_vec()
    }

    pub fn i16(&mut self) -> i16 {
        i16::from_be_bytes(self.raw(2).try_into().unwrap())
    }

    pub fn i32(&mut self) -> i32 {
        i32::from_be_bytes(self.raw(4).try_into().unwrap())
    }

    pub fn i64(&mut self) -> i64 {
        i64::from_be_bytes(self.raw(8).try_into().unwrap())
    }

    /// Null counts as empty.
    pub fn text(&mut self) -> String {
        let length = self.i16().try_into().unwrap_or(0);
        String::from_utf8(self.raw(length)).unwrap()
    }

    pub fn bytes(&mut self) -> Vec<u8> {
        let length = self.i32().try_into().unwrap_or(0);
        self.raw(length)
    }

    pub fn partition(&mut self) -> &mut Fields {
        let found = (self.i32(), self.text(), self.i32(), self.i32());
        assert_eq!(found, (1, "order".to_owned(), 1, 0));
        self
    }

    pub fn skip(&mut self, count: usize) -> &mut Fields {
        self.1 += count;
        self
    }

    /// −1 counts as 0.
    fn varint(&mut self) -> usize {
        let mut zigzag = 0;
        let mut shift = 0;
        loop {
            let byte = usize::from(self.raw(1)[0]);
            zigzag |= (byte & 127) << shift;
            shift += 7;
            if byte < 128 {
                return zigzag / 2;
            }
        }
    }
}

impl Wire {
    pub fn connect(port: u16) -> Wire {
        let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.set_nodelay(true).unwrap();
        Wire {
            stream,
            sent: 0,
            answered: 0,
        }
    }

    pub fn send(&mut self, api: i16, version: i16, body: &Body) -> &mut Wire {
        self.sent += 1;
        let head = Body::default()
            .i16(api)
            .i16(version)
            .i32(self.sent)
            .text("test");
        let frame = Body::default().bytes(&head.raw(&body.0).0);
        self.stream.write_all(&frame.0).unwrap();
        self
    }

    pub fn answer(&mut self) -> Fields {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length).unwrap();
        let mut fields = Fields(vec![0; u32::from_be_bytes(length) as usize], 0);
        self.stream.read_exact(&mut fields.0).unwrap();
        self.answered += 1;
        assert_eq!(fields.i32(), self.answered, "answers keep their order");
        fields
    }

    pub fn ask(&mut self, api: i16, version: i16, body: &Body) -> Fields {
        self.send(api, version, body).answer()
    }

    /// Ends its own side of the connection.
    pub fn hang_up(&mut self) -> &mut Wire {
        self.stream.shutdown(std::net::Shutdown::Write).unwrap();
        self
    }

    pub fn is_closed(&mut self) -> bool {
        let read = self.stream.read(&mut [0]).map_err(|it| it.kind());
        matches!(read, Ok(0) | Err(std::io::ErrorKind::ConnectionReset))
    }

    /// It does not wait.
    pub fn has_answer(&self) -> bool {
        self.stream.set_nonblocking(true).unwrap();
        let peeked = self.stream.peek(&mut [0]);
        self.stream.set_nonblocking(false).unwrap();
        peeked.is_ok()
    }

    pub fn new_id(&mut self) -> i64 {
        let mut answer = self.ask(22, 1, &Body::default().i16(-1).i32(0));
        assert_eq!(answer.skip(4).i16(), 0);
        answer.i64()
    }

    pub fn send_batch(
        &mut self,
        identity: Identity,
        values: &[&str],
        timeout_ms: i32,
    ) -> &mut Wire {
        self.send(PRODUCE, 8, &produce(identity, values, -1, timeout_ms))
    }

    /// The error, the first offset and the time.
    pub fn produced(&mut self) -> (i16, i64, i64) {
        let mut answer = self.answer();
        (answer.partition().i16(), answer.i64(), answer.i64())
    }

    /// The error and the first offset.
    pub fn produce(&mut self, identity: Identity, values: &[&str]) -> (i16, i64) {
        let (error, offset, _) = self.send_batch(identity, values, 20_000).produced();
        (error, offset)
    }

    pub fn send_fetch(&mut self, offset: i64, wait_ms: i32, bytes_max: i32) -> &mut Wire {
        let head = Body::default()
            .i32(-1)
            .i32(wait_ms)
            .i32(1)
            .i32(bytes_max)
            .raw(&[0]);
        self.send(FETCH, 4, &head.partition().i64(offset).i32(bytes_max))
    }

    pub fn fetched(&mut self) -> Fetched {
        let mut answer = self.answer();
        let mut fetched = Fetched {
            error: answer.skip(4).partition().i16(),
            high_watermark: answer.i64(),
            ..Fetched::default()
        };
        let mut batches = Fields(answer.skip(8 + 4).bytes(), 0);
        while batches.1 < batches.0.len() {
            let first = batches.i64();
            let mut batch = Fields(batches.bytes(), 0);
            assert_eq!(batch.skip(5).i32().cast_unsigned(), crc32c(&batch.0[9..]));
            fetched.next = first + i64::from(batch.skip(2).i32()) + 1;
            let time = batch.skip(8).i64();
            for _ in 0..batch.skip(8 + 2 + 4).i32() {
                let length = batch.varint();
                let mut record = Fields(batch.raw(length), 0);
                let delta = record.skip(2).varint();
                let key_bytes = record.varint();
                let value_bytes = record.skip(key_bytes).varint();
                let value = String::from_utf8(record.raw(value_bytes)).unwrap();
                (fetched.records).push((first + i64::try_from(delta).unwrap(), time, value));
            }
        }
        fetched
    }

    pub fn fetch(&mut self, offset: i64) -> Fetched {
        self.send_fetch(offset, 0, 1 << 20).fetched()
    }

    /// The values from this offset up to the high watermark.
    pub fn values_from(&mut self, mut offset: i64) -> Vec<String> {
        let mut values = Vec::new();
        loop {
            let fetched = self.fetch(offset);
            assert_eq!(fetched.error, 0);
            values.extend(fetched.records.into_iter().map(|(.., value)| value));
            offset = offset.max(fetched.next);
            if offset == fetched.high_watermark {
                return values;
            }
        }
    }

    /// The offset, and the time of its record.
    pub fn offset_at(&mut self, time: i64) -> (i64, i64) {
        let mut answer = self.ask(
            LIST_OFFSETS,
            1,
            &Body::default().i32(-1).partition().i64(time),
        );
        assert_eq!(answer.partition().i16(), 0);
        let time = answer.i64();
        (answer.i64(), time)
    }

    /// The ports of all brokers, ascending, and that of the leader.
    pub fn brokers(&mut self) -> (Vec<u16>, u16) {
        let mut answer = self.ask(METADATA, 0, &Body::default().i32(0));
        let brokers = Vec::from_iter((0..answer.i32()).map(|_| {
            let id = answer.i32();
            let _host = answer.text();
            (id, u16::try_from(answer.i32()).unwrap())
        }));
        assert_eq!(
            (answer.i32(), answer.i16(), &*answer.text()),
            (1, 0, "order")
        );
        let leader = answer.skip(4 + 2 + 4).i32();
        let mut ports = Vec::from_iter(brokers.iter().map(|(_, port)| *port));
        ports.sort_unstable();
        (
            ports,
            brokers.iter().find(|(id, _)| *id == leader).unwrap().1,
        )
    }
}

pub fn produce(identity: Identity, values: &[&str], acks: i16, timeout_ms: i32) -> Body {
    let mut records = Body::default();
    for (delta, value) in values.iter().enumerate() {
        let record = Body(vec![0, 0]).varint(delta).raw(&[1]).varint(value.len());
        let record = record.raw(value.as_bytes()).varint(0);
        records = records.varint(record.0.len()).raw(&record.0);
    }
    let count = values.len().try_into().unwrap();
    produce_stored(identity, (0, count, &records.0), acks, timeout_ms)
}

/// For records in the form of this codec.
pub fn produce_stored(
    (id, epoch, sequence): Identity,
    (codec, count, records): (i16, i32, &[u8]),
    acks: i16,
    timeout_ms: i32,
) -> Body {
    let header = Body::default().i16(codec).i32(count - 1).i64(0).i64(0);
    let checked = header
        .i64(id)
        .i16(epoch)
        .i32(sequence)
        .i32(count)
        .raw(records);
    let counted = Body::default()
        .i32(-1)
        .raw(&[2])
        .i32(crc32c(&checked.0).cast_signed());
    let batch = Body::default().i64(0).bytes(&counted.raw(&checked.0).0);
    (Body::default()
        .i16(-1)
        .i16(acks)
        .i32(timeout_ms)
        .partition())
    .bytes(&batch.0)
}

fn crc32c(bytes: &[u8]) -> u32 {
    let step = |sum: u32, _| sum >> 1 ^ (0x82f6_3b78 * (sum & 1));
    let table = Vec::from_iter((0..256).map(|byte| (0..8).fold(byte, step)));
    let add = |sum: u32, byte: &u8| sum >> 8 ^ table[usize::from(sum.to_le_bytes()[0] ^ byte)];
    !bytes.iter().fold(!0, add)
}
