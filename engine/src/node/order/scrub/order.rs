//! The scrub of the order.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rangemap::RangeSet;
use tracing::warn;
use twostep_protocol::__private::mark_if;

use super::links::summary_of;
use super::pace::Pace;
use crate::disk::aside::{is_damage, is_rot};
use crate::disk::file_system::{self, Access, Source};
use crate::disk::lock;
use crate::disk::scrub_budget::SHORT_PERIOD;
use crate::node::order::part::{Part, bodies_path, is_segment, notes_path};
use crate::node::order::part_writer::paths;
use crate::node::order::retention::PART_BYTES_MAX;
use crate::node::order::shelf::{HOLDINGS_FILE, Shelf};
use crate::node::order::shelf_reader::ShelfReader;
use crate::node::order::upkeep::Upkeep;
use crate::platform;
use crate::types::Digest;

/// How often a pass records its position, so that it can resume after a restart.
const SAVE_PROGRESS_EVERY: Duration = Duration::from_secs(60);
const MEASURED_AT_ONCE: usize = 256;
const SUSPECTS_EVERY: Duration = Duration::from_millis(250);

pub(in crate::node::order) async fn order(upkeep: &Upkeep) {
    let shelf = &upkeep.shelf;
    let mut pace = Pace::new(upkeep, "order");
    let mut next = shelf.scrubbed.load(Ordering::Relaxed);
    let mut saved_at = platform::now();
    let mut chain = Chain::default();
    let mut measured_parts = 0;
    loop {
        // A pass over a growing order may never end, so the last pass cannot tell its size.
        let parts = shelf.lock().parts().len();
        if parts.abs_diff(measured_parts) > measured_parts / 8 {
            measured_parts = parts;
            pace.expected.bytes = file_bytes(upkeep).await;
        }
        let first = shelf.lock().parts().range(next..).next().map(|it| *it.0);
        next = first.map_or(0, |first| first + 1);
        match first {
            Some(first) => check(first, &mut chain, &mut pace).await,
            None => {
                shelf.scrubbed.store(0, Ordering::Relaxed);
                if !shelf.lock().parts().is_empty() {
                    check_holdings(upkeep);
                }
                pace.rest(|| upkeep.order.health.has_damage_in(&shelf.folder))
                    .await;
                saved_at = platform::now();
                measured_parts = 0;
            }
        }
        if platform::since(saved_at) >= SAVE_PROGRESS_EVERY {
            shelf.scrubbed.store(next, Ordering::Relaxed);
            saved_at = platform::now();
        }
    }
}

/// The length of all parts that the keeper has ended.
async fn file_bytes(upkeep: &Upkeep) -> u64 {
    let shelf = &upkeep.shelf;
    let mut firsts = Vec::from_iter(shelf.lock().parts().keys().copied());
    firsts.pop();
    let mut bytes = 0;
    for some in firsts.chunks(MEASURED_AT_ONCE) {
        let files = some.iter().flat_map(|first| paths(&shelf.folder, *first));
        let lengths = files.filter_map(|path| Some(file_system::metadata(&path).ok()?.bytes));
        bytes += lengths.sum::<u64>();
        upkeep.sleep(Duration::ZERO).await;
    }
    bytes
}

fn check_holdings(upkeep: &Upkeep) {
    let shelf = &upkeep.shelf;
    let health = &upkeep.order.health;
    let path = shelf.folder.join(HOLDINGS_FILE);
    if let Ok(file) = file_system::open(&path, Access::Read) {
        // The file is synced, so the next read comes from the device.
        file.drop_cache();
        let end = shelf.lock().end();
        if Shelf::open_exactly(&shelf.folder, end).is_err_and(|error| is_damage(&error)) {
            health.on_damage(&path, "it has the wrong checksum");
        }
    }
    // After an error the next pass tries again.
    if shelf.save_or_repair().is_ok() {
        health.on_repaired(&path, "the node has written it again");
    }
}

/// Finds the gaps between the parts if the directory had no `holdings` file. Reads only the notes.
pub(in crate::node::order) async fn survey(upkeep: &Upkeep) {
    let shelf = &upkeep.shelf;
    if !shelf.is_unsurveyed.swap(false, Ordering::Relaxed) {
        return;
    }
    let firsts = Vec::from_iter(shelf.lock().parts().keys().copied());
    for pair in firsts.windows(2) {
        // The regular pass deals with unreadable parts.
        if let Ok(part) = Part::open(&shelf.folder, pair[0]) {
            shelf.lock().add_gap(part.end()..pair[1]);
        }
        upkeep.sleep(Duration::ZERO).await;
    }
}

/// Checks a part as soon as a reader has failed to find a decree in it.
pub(in crate::node::order) async fn suspects(upkeep: &Upkeep) {
    let mut pace = Pace::unthrottled(upkeep);
    loop {
        upkeep.until(|| upkeep.shelf.lock().has_suspects()).await;
        let first = upkeep.shelf.lock().take_suspect();
        if let Some(first) = first {
            check(first, &mut Chain::default(), &mut pace).await;
        }
        pace.pause(SUSPECTS_EVERY).await;
    }
}

/// The next decree that a pass expects, and the results that this decree's link must name.
#[derive(Default)]
struct Chain {
    next: u64,
    results: Option<Digest>,
}

/// The result of checking a part.
#[derive(Default)]
struct Checked {
    intact: RangeSet<u64>,
    damaged_from: Option<DamageStart>,
    /// Whether the device has reported a read error, which may be transient.
    has_read_error: bool,
    /// Whether the part holds decrees that other learners contradict.
    has_wrong_links: bool,
}

#[derive(Clone, Copy)]
struct DamageStart {
    /// The first decree that is corrupt, or that follows corrupt bytes.
    decree: u64,
    /// The length of the notes before that decree. The scrub truncates the file there.
    notes_bytes: usize,
}

async fn check(first: u64, chain: &mut Chain, pace: &mut Pace<'_>) {
    let upkeep = pace.upkeep;
    let shelf = &pace.upkeep.shelf;
    let path = notes_path(&shelf.folder, first);
    let (extent, generation) = {
        let contents = shelf.lock();
        (contents.extent(first), contents.generation())
    };
    let mut checked = read(first, extent.clone(), chain, pace).await;
    if checked.as_ref().is_ok_and(|it| it.has_read_error) {
        pace.pause(SHORT_PERIOD).await;
        checked = read(first, extent.clone(), chain, pace).await;
    }
    let checked = match checked {
        Ok(checked) => checked,
        Err(error) => return pace.on_unchecked(&path, &error),
    };
    let mut contents = shelf.lock();
    if !contents.parts().contains_key(&first) || extent.is_empty() {
        return;
    }
    let extent = extent.start.max(contents.floor())..extent.end;
    let corrupt = checked.intact.gaps(&extent);
    let missed = corrupt
        .flat_map(|range| Vec::from_iter(contents.gaps().gaps(&range)))
        .next();
    let is_damaged = missed.is_some() || checked.damaged_from.is_some();
    // During the read, the keeper may have extended this part, or replaced its tail with a new
    // part.
    let end = contents.extent(first).end;
    let is_outdated = contents.generation() != generation || end < extent.end;
    if is_outdated || is_damaged && (end > extent.end || contents.is_open(first)) {
        if is_damaged {
            mark_if("scrub spares a part that has changed", || {
                contents.generation() == generation && !contents.is_open(first)
            });
            contents.suspect(first);
            contents.request_close(first);
        }
        return;
    }
    if !is_damaged {
        checked
            .intact
            .into_iter()
            .for_each(|run| contents.fill_gap(run));
        drop(contents);
        return upkeep.order.health.on_repaired(&path, "it is intact again");
    }
    drop(contents);
    let what = match missed {
        Some(Range { start, end }) if checked.has_wrong_links => format!(
            "the node had diverged when it saved decrees {start} to {}",
            end - 1
        ),
        Some(Range { start, end }) => {
            format!("it or its `.bodies` lacks decrees {start} to {}", end - 1)
        }
        None => "a record has the wrong checksum".to_owned(),
    };
    upkeep.order.health.on_damage(&path, what);
    let bodies = bodies_path(&shelf.folder, first);
    if file_system::metadata(&bodies).is_ok_and(|it| it.links > 1) && is_segment(&bodies) {
        let rechecks = &upkeep.order.health.journal_rechecks;
        rechecks.fetch_add(1, Ordering::Relaxed);
    }
    match split(shelf, first, extent, &checked) {
        Ok(()) => upkeep
            .order
            .health
            .on_repaired(&path, "the node has kept its intact decrees"),
        Err(error) => warn!("{}: cannot repair it: {error}", path.display()),
    }
}

async fn read(
    first: u64,
    extent: Range<u64>,
    chain: &mut Chain,
    pace: &mut Pace<'_>,
) -> io::Result<Checked> {
    let mut checked = Checked::default();
    let state = &pace.upkeep.scrub;
    let mut part = match Part::open_from(Source::Device, &pace.upkeep.shelf.folder, first) {
        Err(error) if is_rot(&error) => {
            checked.damaged_from = Some(DamageStart {
                decree: first,
                notes_bytes: 0,
            });
            checked.has_read_error = !is_damage(&error);
            return Ok(checked);
        }
        part => part?,
    };
    if part.has_unknown_record {
        return Err(io::Error::other("a newer release wrote it"));
    }
    pace.on_read(part.memory()).await;
    // Corruption below the floor is harmless, and stays until the part is deleted.
    let mut damaged_from = part.damaged_from.filter(|decree| extent.contains(decree));
    for decree in extent.start..extent.end.min(part.end()) {
        let found = part.whole(decree).map(|(stored, _)| summary_of(&stored));
        pace.on_read(part.take_read_bytes()).await;
        match found {
            Ok(Some(summary)) if lock(&state.refuted).get(&decree) == Some(&summary) => {
                checked.has_wrong_links = true;
                damaged_from = Some(damaged_from.map_or(decree, |from| from.min(decree)));
            }
            Ok(summary) => {
                checked.intact.insert(decree..decree + 1);
                let before = summary.and_then(|it| Some(it.link?.before));
                if chain.next == decree && chain.results != before {
                    state.add_seam(decree);
                }
                chain.next = decree + 1;
                chain.results = summary.and_then(|it| it.results());
            }
            Err(error) if is_rot(&error) => {
                checked.has_read_error |= !is_damage(&error);
                damaged_from = Some(damaged_from.map_or(decree, |from| from.min(decree)));
            }
            Err(error) => return Err(error),
        }
    }
    checked.damaged_from = damaged_from.map(|decree| DamageStart {
        decree,
        notes_bytes: part.length_before(decree),
    });
    Ok(checked)
}

/// Nodes that were restored on one machine share their files, so such a file is replaced.
fn truncate(path: &Path, length: usize) -> io::Result<()> {
    if file_system::metadata(path)?.links == 1 {
        let file = file_system::open(path, Access::Write)?;
        return file.set_len(length as u64).and_then(|()| file.sync());
    }
    let mut kept = vec![0; length];
    file_system::open(path, Access::Read)?.read_at(&mut kept, 0)?;
    let incoming = path.with_added_extension("new");
    file_system::remove_if_present(&incoming)?;
    let copy = file_system::open(&incoming, Access::CreateNew)?;
    copy.write_at(&kept, 0).and_then(|()| copy.sync())?;
    file_system::rename_durably(&incoming, path)
}

/// Truncates the part before its corruption. First copies each later run of intact decrees into a
/// new part.
fn split(shelf: &Arc<Shelf>, first: u64, extent: Range<u64>, checked: &Checked) -> io::Result<()> {
    let mut corrupt = Vec::from_iter(checked.intact.gaps(&extent));
    if let Some(damage) = checked.damaged_from {
        let from = damage.decree;
        let mut reader = ShelfReader::new(Arc::clone(shelf));
        // A new part hides the rest of the old part, so copy the last run first.
        for run in checked.intact.iter().rev().filter(|run| run.end > from) {
            let mut copies = Vec::new();
            let mut rest = run.start.max(from)..run.end;
            while !rest.is_empty() {
                let copy = reader.copy(rest.clone(), shelf, PART_BYTES_MAX)?;
                if copy.decrees.is_empty() {
                    return Err(io::Error::other("more of it is damaged now"));
                }
                rest.start = copy.decrees.end;
                copies.push(copy);
            }
            copies
                .into_iter()
                .rev()
                .try_for_each(|copy| shelf.take(copy))?;
            let mut contents = shelf.lock();
            corrupt
                .extract_if(.., |gap| gap.start >= run.end)
                .for_each(|gap| contents.add_gap(gap));
        }
        if from == first {
            if checked.has_read_error {
                Shelf::set_aside(&shelf.folder, first)?;
            }
            shelf.remove(first);
        } else {
            truncate(&notes_path(&shelf.folder, first), damage.notes_bytes)?;
            shelf.lock().set_bytes(first, None);
        }
    }
    let mut contents = shelf.lock();
    corrupt.into_iter().for_each(|gap| contents.add_gap(gap));
    contents.invalidate_readers();
    drop(contents);
    shelf.save()
}
