//! Some operations as the lines of a stream. All streams can share them.

use std::io::Write;
use std::ops::Range;

use axum::body::Bytes;
use base64::prelude::{BASE64_STANDARD, Engine};
use twostep_engine::__private::order::{advance, passed};
use twostep_engine::{Client, Cursor, Decree, FollowError, Follower, OrderedOperation};

/// What a line has beside its operation, at most. Bytes.
const LINE_BYTES: usize = 200;

/// A point in the order: behind the operation with this index, or behind a whole decree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place(pub Decree, u32);

impl Place {
    pub fn of(cursor: Cursor) -> Place {
        Place(cursor.decree, cursor.index)
    }

    pub fn behind(decree: Decree) -> Place {
        Place(decree, u32::MAX)
    }

    pub fn cursor(self, client: &Client) -> Cursor {
        client.cursor(self.0, self.1)
    }
}

pub(super) struct Piece {
    text: Bytes,
    /// The place of each line, and where it ends in the text.
    lines: Vec<(Place, usize)>,
    /// No operation up to here is missing behind it.
    pub end: Place,
}

impl Piece {
    /// Waits for the next decrees. They may have no operations.
    pub async fn read(client: &Client, follower: &mut Follower<'_>) -> Result<Piece, FollowError> {
        let operations = advance(follower).await?;
        let bytes = operations
            .iter()
            .map(|one| LINE_BYTES + one.operation.len() * 4 / 3);
        let (mut text, mut lines) = (
            Vec::with_capacity(bytes.sum()),
            Vec::with_capacity(operations.len()),
        );
        for one in &operations {
            write(client, one, &mut text);
            lines.push((Place(one.decree, one.index), text.len()));
        }
        let last = lines.last().map_or_else(Place::default, |line| line.0);
        Ok(Piece {
            end: last.max(Place::behind(passed(follower))),
            text: text.into(),
            lines,
        })
    }

    /// What it holds in memory.
    pub fn bytes(&self) -> usize {
        self.text.len() + (1 + self.lines.len()) * size_of::<Piece>()
    }

    /// How many of its lines are at or before this place.
    pub fn count_to(&self, place: Place) -> usize {
        self.lines.partition_point(|line| line.0 <= place)
    }

    pub fn place_of(&self, line: usize) -> Place {
        self.lines[line].0
    }

    pub fn as_lines(&self, lines: Range<usize>) -> Bytes {
        let start_of = |line: usize| line.checked_sub(1).map_or(0, |before| self.lines[before].1);
        self.text.slice(start_of(lines.start)..start_of(lines.end))
    }

    pub fn as_events(&self, lines: Range<usize>, client: &Client) -> Bytes {
        let mut text = Vec::with_capacity(self.as_lines(lines.clone()).len() + lines.len() * 64);
        for line in lines {
            write!(text, "id: {}\ndata: ", self.place_of(line).cursor(client))
                .expect("memory takes any line");
            text.extend_from_slice(&self.as_lines(line..line + 1));
            text.push(b'\n');
        }
        text.into()
    }
}

/// No field has a character that JSON would escape.
fn write(client: &Client, one: &OrderedOperation, out: &mut Vec<u8>) {
    let cursor = client.cursor(one.decree, one.index);
    let (decree, index, sender, time) = (
        one.decree.0,
        one.index,
        u128::from_be_bytes(one.client.0),
        one.time.0,
    );
    let head = write!(
        out,
        r#"{{"cursor":"{cursor}","decree":{decree},"index":{index},"client":"{sender:032x}","time_ns":{time},"operation_base64":""#
    );
    head.expect("memory takes any line");
    let start = out.len();
    out.resize(start + one.operation.len().div_ceil(3) * 4, 0);
    let encoded = BASE64_STANDARD.encode_slice(&one.operation, &mut out[start..]);
    encoded.expect("it has room");
    out.extend_from_slice(b"\"}\n");
}
