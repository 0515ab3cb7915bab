//! Operations as lines of JSON, in slices of bounded size: some whole lines, or a part of a long one.

use std::io::{self, Write};
use std::iter::Peekable;
use std::ops::Range;
use std::sync::Arc;

use axum::body::Bytes;
use base64::prelude::{BASE64_STANDARD, Engine};
use twostep_engine::__private::members::Names;
use twostep_engine::__private::records::write_attribute_fields;
use twostep_engine::__private::streams::Entry;
use twostep_engine::Client;

use super::names::NameCache;
use super::place::Place;

/// A slice with several lines has about this many bytes at most.
const LINES_BYTES_MAX: usize = 128 << 10;
/// A longer operation goes in parts of this size. Base64 needs a multiple of 3.
const PART_BYTES: usize = 258 << 10;
const LINE_END: &[u8] = b"\"}\n";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fields {
    Plain,
    /// Also the ends of batches and decrees, and the producer: the details of the strict edition.
    Origins,
    /// Also the client's member and label, the offset, the key, the headers and a null value.
    Details,
}

impl Fields {
    pub const ALL: [Fields; 3] = [Fields::Plain, Fields::Origins, Fields::Details];
}

/// What a line shows beyond its operation.
#[derive(Clone)]
pub(super) enum Layout {
    Plain,
    Origins,
    Details(Arc<Names>),
}

impl Layout {
    pub fn of(fields: Fields, names: &NameCache) -> Layout {
        match fields {
            Fields::Plain => Layout::Plain,
            Fields::Origins => Layout::Origins,
            Fields::Details => Layout::Details(names.get()),
        }
    }
}

#[derive(Clone)]
pub(super) struct Slice {
    text: Bytes,
    /// The place of each line, and where it ends in the text. There is at least one.
    lines: Vec<(Place, usize)>,
    /// The operation with which the next slice begins.
    next: Option<Place>,
    /// For a part of a line: how many bytes of its operation came before.
    pub begins_within: usize,
    /// The same for the next slice.
    pub ends_within: usize,
}

/// Renders one slice at a time. It leaves out `begun_bytes` of the first operation.
pub(super) fn render<'a>(
    client: &Client,
    entries: impl Iterator<Item = Entry<'a>>,
    layout: Layout,
    mut begun_bytes: usize,
) -> impl Iterator<Item = Slice> {
    let mut entries = entries.peekable();
    std::iter::from_fn(move || {
        entries.peek()?;
        let slice = Slice::take(client, &mut entries, &layout, begun_bytes);
        begun_bytes = slice.ends_within;
        Some(slice)
    })
}

impl Slice {
    fn take<'a>(
        client: &Client,
        entries: &mut Peekable<impl Iterator<Item = Entry<'a>>>,
        layout: &Layout,
        begins_within: usize,
    ) -> Slice {
        let (mut text, mut lines, mut ends_within) = (Vec::with_capacity(256), Vec::new(), 0);
        let mut room = usize::MAX;
        while let Some(&one) = entries
            .peek()
            .filter(|one| one.operation.len() / 3 * 4 < room)
        {
            if begins_within == 0 {
                write_head(client, &one, layout, &mut text).expect("memory takes any line");
            }
            let end = one.operation.len().min(begins_within + PART_BYTES);
            write_base64(&one.operation[begins_within..end], &mut text);
            if end < one.operation.len() {
                ends_within = end;
            } else {
                text.extend_from_slice(LINE_END);
                entries.next();
            }
            lines.push((Place(one.decree, one.index), text.len()));
            if one.operation.len() > PART_BYTES {
                break;
            }
            room = LINES_BYTES_MAX.saturating_sub(text.len());
        }
        Slice {
            text: text.into_boxed_slice().into(),
            lines,
            next: entries.peek().map(|one| Place(one.decree, one.index)),
            begins_within,
            ends_within,
        }
    }

    /// What it holds in memory.
    pub fn bytes(&self) -> usize {
        size_of::<Slice>() + self.text.len() + self.lines.capacity() * size_of::<(Place, usize)>()
    }

    /// How many of its lines are at or before this place.
    pub fn count_to(&self, place: Place) -> usize {
        self.lines.partition_point(|line| line.0 <= place)
    }

    pub fn place_of(&self, line: usize) -> Place {
        self.lines[line].0
    }

    pub fn last(&self) -> Place {
        self.place_of(self.lines.len() - 1)
    }

    /// The first operation behind this place, here or in the next slice.
    pub fn first_after(&self, place: Place) -> Option<Place> {
        let line = self.lines.get(self.count_to(place));
        line.map(|line| line.0).or(self.next)
    }

    pub fn as_lines(&self, lines: Range<usize>) -> Bytes {
        self.text.slice(self.range_of(lines))
    }

    pub fn as_events(&self, lines: Range<usize>, client: &Client) -> Bytes {
        let mut text = Vec::with_capacity(self.range_of(lines.clone()).len() + lines.len() * 64);
        for line in lines {
            if self.begins_within == 0 {
                write!(text, "id: {}\ndata: ", self.place_of(line).cursor(client))
                    .expect("memory takes any line");
            }
            text.extend_from_slice(&self.text[self.range_of(line..line + 1)]);
            if self.ends_within == 0 {
                text.push(b'\n');
            }
        }
        text.into()
    }

    /// As elements of an array, which may have earlier ones.
    pub fn as_elements(&self, lines: Range<usize>, has_earlier: bool) -> Bytes {
        let mut text = Vec::with_capacity(self.range_of(lines.clone()).len() + lines.len());
        for line in lines {
            if self.begins_within == 0 && (has_earlier || !text.is_empty()) {
                text.push(b',');
            }
            text.extend_from_slice(&self.text[self.range_of(line..line + 1)]);
        }
        text.into()
    }

    fn range_of(&self, lines: Range<usize>) -> Range<usize> {
        let start_of = |line: usize| line.checked_sub(1).map_or(0, |before| self.lines[before].1);
        start_of(lines.start)..start_of(lines.end)
    }
}

/// Only names can have a character that JSON escapes.
fn write_head(
    client: &Client,
    one: &Entry<'_>,
    layout: &Layout,
    out: &mut Vec<u8>,
) -> io::Result<()> {
    let (decree, index, time) = (one.decree.0, one.index, one.time.0);
    let cursor = client.cursor(one.decree, index);
    let sender = u128::from_be_bytes(one.client.0);
    write!(
        out,
        r#"{{"cursor":"{cursor}","decree":{decree},"index":{index},"client":"{sender:032x}","time_ns":{time}"#
    )?;
    if !matches!(layout, Layout::Plain) {
        let (batch, decree) = (one.ends_batch, one.ends_decree);
        write!(out, r#","ends_batch":{batch},"ends_decree":{decree}"#)?;
        if let Some((name, sequence)) = one.producer {
            out.write_all(br#","producer":"#)?;
            serde_json::to_writer(&mut *out, name)?;
            write!(out, r#","sequence":{sequence}"#)?;
        }
    }
    if let Layout::Details(names) = layout {
        if let Some(offset) = one.offset {
            write!(out, r#","offset":"{offset}""#)?;
        }
        if let Some(owner) = names.name(one.client) {
            out.write_all(br#","member":"#)?;
            serde_json::to_writer(&mut *out, &owner.member)?;
            if let Some(label) = &owner.label {
                out.write_all(br#","label":"#)?;
                serde_json::to_writer(&mut *out, label)?;
            }
        }
        let attributes = one.attributes;
        write_attribute_fields(
            attributes.key,
            attributes.headers(),
            attributes.is_null,
            out,
        );
    }
    out.write_all(br#","operation_base64":""#)
}

fn write_base64(bytes: &[u8], out: &mut Vec<u8>) {
    let (start, length) = (out.len(), bytes.len().div_ceil(3) * 4);
    out.reserve(length + LINE_END.len());
    out.resize(start + length, 0);
    let encoded = BASE64_STANDARD.encode_slice(bytes, &mut out[start..]);
    encoded.expect("it has room");
}
