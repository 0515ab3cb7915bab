//! Reads and checks a whole journal when it is opened, before anything of it is used.
//!
//! ```text
//!   segment 7            segment 8                           segment 9
//!   preamble entry …     preamble entry … entry … old bytes  old bytes       a spare, made ahead
//!   └─ all durable ─┘    └── durable ──┘ └ tail ┘
//! ```
//!
//! | found instead of the next entry | meaning |
//! |---|---|
//! | one wrong page in the last write | damage or a power cut: `parity` repairs it first |
//! | no later entry of this segment | the end of the journal |
//! | a later entry or parity that states that this one was durable | damage: the journal is refused, unless `damage` shows that it does not matter |
//! | only other entries | a write that a power cut interrupted: it is removed |
//! | no entries in a segment that the [manifest](super::manifest) names, or no such file | damage |
//! | behind those segments: a damaged header | a spare: no entry of it counted as durable, and it is made again |
//! | anything, in a segment before the last | damage: a segment begins only when all before it is durable |
//!
//! Behind the last entry may stand zeros, or the bytes of an older segment
//! ([`retired`](super::retired)). They have another salt, so they hold no entry of this one. The scan
//! looks only for the headers of entries ([`mod@format`]): payloads of clients cannot make it slow. It
//! removes an interrupted write, since the next one may end where an entry of it begins.
//!
//! Every entry states how far the journal was durable when it was written, and a mark states it
//! when the journal becomes idle. So the scan can tell damage from an interrupted write, except in
//! the last write. If the disk loses several pages of that, it looks interrupted, or like the end
//! (protocol.md section 5.5).

use std::ops::Range;

use tracing::warn;

use super::archive::{EntryLocation, Index};
use super::bodies::Bodies;
use super::checking::mend_header;
use super::damage::{Damage, Detours, Tolerance};
use super::error::{JournalError, SEGMENT_IS_GONE};
use super::format::{self, ENTRY_HEADER_BYTES, Entry, EntryHeader, HEADER_BYTES, Header, Owner};
use super::manifest::Manifest;
use super::parity::{self, Parity};
use super::preamble::Preamble;
use super::record;
pub use super::segment::UsedSegment;
use super::segment::{self, MANIFEST, RetiredSegment, Segment, file_name};
use super::skipped::{Resumption, Skipped};
use crate::disk::aside::is_rot;
use crate::disk::folder::Folder;
use crate::message::Checkpoint;
use crate::message::record::Record;
use crate::types::Decree;

/// An interrupted write that was removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTail {
    pub file: String,
    pub offset: u64,
    /// The length up to the last header that was written.
    pub bytes: u64,
}

/// The content of a sound journal.
#[derive(Debug)]
pub struct ScannedJournal {
    /// The segments with entries, ascending.
    pub kept: Vec<UsedSegment>,
    pub active: Segment,
    pub manifest: Manifest,
    /// A segment that was created ahead.
    pub spare: Option<Segment>,
    /// Files that the journal no longer needs, ascending.
    pub retired: Vec<RetiredSegment>,
    /// The last record.
    pub seq: u64,
    /// The preamble of the next segment.
    pub preamble: Preamble,
    pub bodies: Bodies<EntryLocation>,
    pub index: Index,
    pub cut: Option<TornTail>,
}

/// Checks the journal in `folder`; none if there is none. Removes an interrupted write, durably.
/// `places` is the size of [`Bodies`].
pub fn scan(
    folder: &dyn Folder,
    owner: Owner,
    places: usize,
) -> Result<Option<ScannedJournal>, JournalError> {
    Ok(scan_for(folder, owner, places, (None, None))?.map(|(journal, _)| journal))
}

/// What a scan finds for the start of a node.
#[derive(Debug, Default)]
pub(super) struct Resumed {
    pub skipped: Skipped,
    /// The checkpoint that the node signed last before its kept state.
    pub checkpoint: Option<Checkpoint>,
    /// None if the journal is sound.
    pub detours: Option<Detours>,
}

/// The same, without the segments that `resumption` does not need. With a `tolerance` it passes over
/// damage that does not matter.
pub(super) fn scan_for(
    folder: &dyn Folder,
    owner: Owner,
    places: usize,
    (resumption, tolerance): (Option<&Resumption>, Option<&Tolerance>),
) -> Result<Option<(ScannedJournal, Resumed)>, JournalError> {
    let numbers = segment::numbers(folder)?;
    let (Some(first), Some(last)) = (numbers.first(), numbers.last()) else {
        return Ok(None);
    };
    let mends = |number| tolerance.is_some() && mend_header(folder, owner, number);
    let manifest = match Manifest::open(folder, owner) {
        Err(JournalError::Damaged { offset: 0, .. }) if mends(MANIFEST) => {
            Manifest::open(folder, owner)
        }
        manifest => manifest,
    }?;
    let named = manifest.span();
    let missing = |number| JournalError::Missing {
        path: folder.path().join(file_name(number)),
    };
    // The newer entry of the manifest, which is damaged, may have let the oldest segments go.
    let mut lost_front = None;
    if *first > named.oldest {
        let offset = Manifest::damaged_entry(folder, owner).ok_or_else(|| missing(named.oldest))?;
        let what = format!(
            "an entry does not match its check, and the other one names {}, {SEGMENT_IS_GONE}",
            file_name(named.oldest)
        );
        let error = segment::damaged(folder, MANIFEST, offset, what);
        if tolerance.is_none() {
            return Err(error);
        }
        lost_front = Some(error);
    }
    if *last < named.newest {
        return Err(missing(named.newest));
    }
    let retired = numbers.partition_point(|number| *number < named.oldest);
    let (retired, numbers) = numbers.split_at(retired);
    let retired = retired
        .iter()
        .map(|number| segment::retired(folder, *number))
        .collect::<Result<_, _>>()?;
    let skipped = resumption.map(|one| one.skips(folder, owner, numbers));
    let skipped = skipped.unwrap_or_default();
    let numbers = &numbers[skipped.segments.len()..];
    let mut scan = Scan::new(folder, places, resumption);
    scan.damage = tolerance.map(Damage::new);
    if let Some(error) = lost_front
        && skipped.segments.is_empty()
    {
        scan.lose(None, error)?;
    }
    let mut spare = None;
    let mut cut = None;
    for (place, number) in numbers.iter().enumerate() {
        let last = place > 0 && place + 1 == numbers.len() && *number > named.newest;
        let read = match segment::read(folder, owner, *number, &mut scan.bytes) {
            Err(JournalError::Damaged { offset: 0, .. }) if last => {
                discard(folder, *number)?;
                continue;
            }
            Err(JournalError::Damaged { offset: 0, .. }) if mends(*number) => {
                segment::read(folder, owner, *number, &mut scan.bytes)
            }
            read => read,
        };
        let is_old = *number < named.newest;
        let segment = match read {
            Err(error) if is_old && is_lost(&error) => {
                scan.lose_segment(*number, error)?;
                continue;
            }
            read => read?,
        };
        parity::repair(folder, &segment, &mut scan.bytes)?;
        if scan.begins(segment.header)? || scan.continues(segment.header) {
            scan.walk(segment)?;
        } else {
            // Without a durable entry, this must be the spare.
            let tail = Tail::find(&scan.bytes, segment.header.salt, HEADER_BYTES, scan.seq);
            let used = tail.as_ref().is_some_and(|tail| tail.known_durable);
            if used || place + 1 < numbers.len() || *number <= named.newest {
                let what = "its first entry does not match its check".to_owned();
                let error = segment::damaged(folder, *number, HEADER_BYTES, what);
                if !is_old {
                    return Err(error);
                }
                scan.lose_segment(*number, error)?;
                continue;
            }
            cut = tail.map(|tail| wipe(folder, &segment, &tail)).transpose()?;
            spare = Some(segment);
        }
    }
    let Some(active) = scan.active.take() else {
        let what = "no entry says whether the node began with this journal".to_owned();
        return Err(segment::damaged(folder, *first, HEADER_BYTES, what));
    };
    let pruned = scan.preamble.pruned.max(skipped.up_to);
    let judged = scan
        .damage
        .take()
        .map(|it| it.judge(&scan.preamble.singles, pruned));
    let detours = judged.transpose()?.flatten().map(|(error, detours)| {
        let what = match error {
            JournalError::Damaged { path, offset, .. } => {
                format!("{}: damaged at byte {offset}", path.display())
            }
            JournalError::Missing { path } => format!("{}: missing", path.display()),
            error => error.to_string(),
        };
        warn!("{what}. No promise that still matters was lost, so the node continues");
        // Nobody knows the decrees of the lost records, and later ones may refer to them.
        let top = scan
            .kept
            .iter()
            .map(|kept| kept.newest)
            .max()
            .unwrap_or_default();
        for kept in &mut scan.kept {
            let has_hole = detours
                .holes
                .iter()
                .any(|((number, _), _)| *number == kept.number);
            kept.newest = if has_hole || scan.cut_short.contains(&kept.number) {
                top
            } else {
                kept.newest
            };
        }
        detours
    });
    if let Some(tail) = scan.tail.take() {
        let number = active.header.number;
        if tail.known_durable && !tolerance.is_some_and(|it| it.is_ended) {
            return Err(segment::damaged(folder, number, tail.offset, tail.what()));
        }
        cut = Some(wipe(folder, &active, &tail)?);
    }
    // The earlier process may have written entries without syncing them.
    active.file.sync().map_err(|source| {
        segment::failed(folder, &file_name(active.header.number), "sync", source)
    })?;
    scan.index.forget(scan.preamble.pruned);
    let journal = ScannedJournal {
        kept: [&skipped.segments[..], &scan.kept].concat(),
        active,
        manifest,
        spare,
        retired,
        seq: scan.seq,
        preamble: scan.preamble,
        bodies: scan.bodies,
        index: scan.index,
        cut,
    };
    let checkpoint = scan.checkpoint;
    Ok(Some((
        journal,
        Resumed {
            skipped,
            checkpoint,
            detours,
        },
    )))
}

/// Whether the bytes of a segment are wrong, or the disk cannot read a sector.
fn is_lost(error: &JournalError) -> bool {
    match error {
        JournalError::Io { source, .. } => is_rot(source),
        error => matches!(error, JournalError::Damaged { .. }),
    }
}

/// The learned decrees in these segments, up to about `last`. It writes nothing, and leaves out the
/// segments that are gone or damaged.
pub(super) fn index_of(
    folder: &dyn Folder,
    (owner, places): (Owner, usize),
    numbers: Range<u64>,
    last: Decree,
) -> Index {
    let mut scan = Scan::new(folder, places, None);
    for number in numbers {
        // Each segment counts by itself, so that one that is missing does not hide the others.
        scan.kept.clear();
        let read = segment::read(folder, owner, number, &mut scan.bytes);
        let walked = read.and_then(|segment| {
            let begins = scan.begins(segment.header)?;
            if begins { scan.walk(segment) } else { Ok(()) }
        });
        match walked {
            Ok(()) | Err(JournalError::Missing { .. }) => {}
            Err(error) => warn!("other learners cannot get some old decrees here: {error}"),
        }
        if scan.index.span().is_some_and(|span| *span.end() >= last) {
            break;
        }
    }
    scan.index
}

struct Scan<'a> {
    folder: &'a dyn Folder,
    /// The bytes of the current segment.
    bytes: Vec<u8>,
    kept: Vec<UsedSegment>,
    active: Option<Segment>,
    /// What an interrupted write left after the last entry of the active segment.
    tail: Option<Tail>,
    seq: u64,
    preamble: Preamble,
    bodies: Bodies<EntryLocation>,
    index: Index,
    resumption: Option<&'a Resumption>,
    checkpoint: Option<Checkpoint>,
    /// None if any damage is an error.
    damage: Option<Damage<'a>>,
    /// The segments whose last records are lost.
    cut_short: Vec<u64>,
}

/// Entries and their parity behind the last valid entry of a segment.
struct Tail {
    offset: usize,
    /// The end of the last header.
    end: usize,
    /// The record that should stand there.
    seq: u64,
    known_durable: bool,
    /// False if only a parity is left.
    has_entries: bool,
}

impl Tail {
    /// Looks for entries behind `offset`, where the record after `seq` should stand.
    fn find(bytes: &[u8], salt: u64, offset: usize, seq: u64) -> Option<Tail> {
        let headers = (offset..bytes.len())
            .step_by(8)
            .filter_map(|at| Some((at, EntryHeader::at(&bytes[at..], salt, at)?)));
        let mut tail = Tail {
            offset,
            end: offset,
            seq: seq + 1,
            known_durable: false,
            has_entries: false,
        };
        for (at, header) in headers {
            tail.end = at + ENTRY_HEADER_BYTES;
            tail.known_durable |= header.durable > seq;
            tail.has_entries = true;
        }
        for parity in Parity::all(bytes, salt).filter(|it| it.entries.end > offset) {
            tail.end = tail.end.max(parity.header().end);
            tail.known_durable |= parity.entries.start > offset;
        }
        (tail.end > offset).then_some(tail)
    }

    fn what(&self) -> String {
        format!(
            "record {} is expected here and does not match its check, though later entries show \
             that it was durable",
            self.seq
        )
    }
}

impl<'a> Scan<'a> {
    fn new(folder: &'a dyn Folder, places: usize, resumption: Option<&'a Resumption>) -> Scan<'a> {
        Scan {
            folder,
            bytes: Vec::new(),
            kept: Vec::new(),
            active: None,
            tail: None,
            seq: 0,
            preamble: Preamble::default(),
            bodies: Bodies::new(places),
            index: Index::default(),
            resumption,
            checkpoint: None,
            damage: None,
            cut_short: Vec::new(),
        }
    }

    /// Whether the current segment begins with a preamble. If so, everything before it must be
    /// whole.
    fn begins(&mut self, Header { number, salt, .. }: Header) -> Result<bool, JournalError> {
        let Some(entry) = Entry::read(&self.bytes, salt, HEADER_BYTES) else {
            return Ok(false);
        };
        let seq = entry.header.seq;
        let preamble = (entry.header.kind == format::PREAMBLE)
            .then(|| Preamble::read(entry.payload))
            .flatten();
        let Some(preamble) = preamble else {
            let what = "the first entry is not a preamble".to_owned();
            return Err(self.damaged(number, HEADER_BYTES, what));
        };
        if let Some(last) = self.kept.last().filter(|_| self.seq != seq) {
            let what = format!(
                "record {} is expected here, since segment {number} begins after record {seq}",
                self.seq + 1
            );
            let error = self.damaged(last.number, last.end, what);
            self.cut_short.push(last.number);
            self.lose(None, error)?;
        }
        let lacks_singles = self.damage.as_ref().is_some_and(Damage::lacks_singles);
        if self.kept.is_empty() || lacks_singles {
            (self.seq, self.preamble) = (seq, preamble);
        }
        if let Some(damage) = &mut self.damage {
            damage.on_single(None, &self.preamble.singles, (number, HEADER_BYTES));
        }
        Ok(true)
    }

    /// Whether only the preamble of the current segment is damaged. It repeats what the scan knows already.
    fn continues(&self, Header { salt, .. }: Header) -> bool {
        let knows_all = self.damage.as_ref().is_some_and(|it| !it.lacks_singles());
        let header = || EntryHeader::corrected(&self.bytes[HEADER_BYTES..], salt, HEADER_BYTES);
        knows_all
            && !self.kept.is_empty()
            && header().is_some_and(|it| it.kind == format::PREAMBLE && it.seq == self.seq)
            && Tail::find(&self.bytes, salt, HEADER_BYTES, self.seq)
                .is_some_and(|it| it.known_durable && it.has_entries)
    }

    /// The entry with this header is lost, or any number of records.
    fn lose(
        &mut self,
        header: Option<EntryHeader>,
        error: JournalError,
    ) -> Result<(), JournalError> {
        let Some(damage) = &mut self.damage else {
            return Err(error);
        };
        damage.error.get_or_insert(error);
        damage.on_lost(header, &self.preamble.singles);
        Ok(())
    }

    /// Nothing of this segment can be read.
    fn lose_segment(&mut self, number: u64, error: JournalError) -> Result<(), JournalError> {
        self.lose(None, error)?;
        self.cut_short.push(number);
        self.kept.push(UsedSegment {
            number,
            salt: 0,
            base: self.seq,
            end: HEADER_BYTES,
            length: segment::retired(self.folder, number)?.length,
            newest: Decree::NONE,
        });
        Ok(())
    }

    /// Reads all entries of the current segment.
    fn walk(&mut self, segment: Segment) -> Result<(), JournalError> {
        let Header { number, salt, .. } = segment.header;
        let bytes = std::mem::take(&mut self.bytes);
        let mut kept = UsedSegment {
            number,
            salt,
            base: self.seq,
            end: HEADER_BYTES,
            length: segment.header.length,
            newest: Decree::NONE,
        };
        loop {
            while let Some(entry) = Entry::read(&bytes, salt, kept.end) {
                let EntryHeader { seq, durable, .. } = entry.header;
                let expected = self.seq + u64::from(entry.is_record());
                if seq != expected || durable > seq {
                    let what = format!("record {expected} is expected here, found {seq}");
                    return Err(self.damaged(number, kept.end, what));
                }
                self.take(&entry, &mut kept)
                    .map_err(|what| self.damaged(number, kept.end, what))?;
                self.seq = seq;
                kept.end += entry.bytes();
            }
            self.tail = Tail::find(&bytes, salt, kept.end, self.seq);
            let is_damaged =
                |tail: &mut Tail| tail.known_durable && tail.has_entries && self.damage.is_some();
            match self.tail.take_if(is_damaged) {
                Some(tail) => self.pass_over(&bytes, &mut kept, &tail)?,
                None => break,
            }
        }
        self.bytes = bytes;
        self.kept.push(kept);
        self.active = Some(segment);
        Ok(())
    }

    /// Continues at the entry after the damaged bytes at the end of `kept`.
    fn pass_over(
        &mut self,
        bytes: &[u8],
        kept: &mut UsedSegment,
        tail: &Tail,
    ) -> Result<(), JournalError> {
        let (at, salt) = (kept.end, kept.salt);
        let error = self.damaged(kept.number, at, tail.what());
        let header = EntryHeader::corrected(&bytes[at..], salt, at);
        if let Some(header) = header {
            self.lose(Some(header), error)?;
            (kept.end, self.seq) = (at + header.entry_bytes(), header.seq);
        } else {
            let later = |at| Some((at, EntryHeader::at(&bytes[at..], salt, at)?));
            let next = (at..bytes.len()).step_by(8).find_map(later);
            let (next, header) = next.expect("a later entry has shown the damage");
            let before = header.seq - u64::from(header.is_record());
            // Marks have no numbers of their own.
            if before > self.seq {
                self.lose(None, error)?;
            } else if let Some(damage) = &mut self.damage {
                damage.error.get_or_insert(error);
            }
            (kept.end, self.seq) = (next, before);
        }
        let holes = self.damage.iter_mut().map(|it| &mut it.detours.holes);
        holes.for_each(|holes| holes.push(((kept.number, at), kept.end)));
        Ok(())
    }

    fn take(&mut self, entry: &Entry<'_>, kept: &mut UsedSegment) -> Result<(), String> {
        match entry.header.kind {
            format::PREAMBLE if kept.end == HEADER_BYTES => {}
            format::MARK if entry.payload.is_empty() => {}
            format::PRUNED => {
                let decree = entry.payload.try_into().map(u64::from_le_bytes);
                let decree = decree.map_err(|_| "it names no decree".to_owned())?;
                self.preamble.pruned = self.preamble.pruned.max(Decree(decree));
            }
            kind if entry.is_record() && record::is_single(kind) => {
                self.preamble
                    .singles
                    .put(entry.header.seq, kind, entry.payload);
                if let Some(damage) = &mut self.damage {
                    let next = (kept.number, kept.end + entry.bytes());
                    damage.on_single(Some(kind), &self.preamble.singles, next);
                }
                if let Some(wanted) = self.resumption.filter(|_| record::is_checkpoint(kind))
                    && let Ok(Record::Checkpoint(signed)) =
                        record::read(kind, entry.payload, &wanted.reading, |_, _| None)
                    && signed.checkpoint.decree == wanted.decree
                {
                    self.checkpoint = Some(signed.checkpoint);
                }
            }
            kind if entry.is_record() => {
                let head = record::head(kind, entry.payload).map_err(|error| error.to_string())?;
                let head = head.expect("records that are many have heads");
                kept.newest = kept.newest.max(head.decree);
                if head.here {
                    let place = EntryLocation {
                        segment: kept.number,
                        salt: kept.salt,
                        offset: kept.end,
                        bytes: entry.bytes(),
                    };
                    self.bodies.put(head.decree, head.value, place);
                }
                let place = self.bodies.find(head.decree, head.value);
                if let Some(damage) = &mut self.damage {
                    damage.on_record(kind, head, place.is_none());
                }
                if let Some(place) = place.filter(|_| record::is_learned(kind)) {
                    self.index.learned(head.decree, head.value, *place);
                }
            }
            kind => return Err(format!("no entry has the kind {kind}")),
        }
        Ok(())
    }

    fn damaged(&self, number: u64, offset: usize, what: String) -> JournalError {
        segment::damaged(self.folder, number, offset, what)
    }
}

/// Removes an unused segment with a damaged header, durably.
fn discard(folder: &dyn Folder, number: u64) -> Result<(), JournalError> {
    let name = file_name(number);
    let path = folder.path().display();
    warn!(
        "{path}/{name}: its header is damaged, and the journal never depended on it: the node \
         recreates it"
    );
    let removed = folder.remove(&name).and_then(|()| folder.sync());
    removed.map_err(|source| segment::failed(folder, &name, "remove", source))
}

/// Overwrites an interrupted write with zeros, durably.
fn wipe(folder: &dyn Folder, segment: &Segment, tail: &Tail) -> Result<TornTail, JournalError> {
    let file = file_name(segment.header.number);
    let zeros = vec![0; tail.end - tail.offset];
    let wiped = segment
        .file
        .write_at(&zeros, tail.offset as u64)
        .and_then(|()| segment.file.sync());
    wiped.map_err(|source| segment::failed(folder, &file, "cut the torn tail of", source))?;
    Ok(TornTail {
        file,
        offset: tail.offset as u64,
        bytes: zeros.len() as u64,
    })
}
