//! Replaces a part's segment of the journal by a file with only that part's bodies. The segment also
//! has the records of other decrees.

use std::io;

use crate::disk::file_system::{self, Access};
use crate::node::order::part::{Part, Place, bodies_header, bodies_path};
use crate::node::order::shelf::Shelf;

/// Each body keeps its offset, so the notes stay valid, and one rename replaces the file.
pub(super) fn keep_only_bodies(shelf: &Shelf, first: u64) -> io::Result<()> {
    let path = bodies_path(&shelf.folder, first);
    let incoming = path.with_added_extension("new");
    let part = Part::open(&shelf.folder, first)?;
    let copy = || {
        file_system::remove_if_present(&incoming)?;
        let old = file_system::open(&path, Access::Read)?;
        let new = file_system::open(&incoming, Access::CreateNew)?;
        let mut entry = Vec::new();
        for stored in (first..part.end()).filter_map(|decree| part.decree(decree)) {
            let Place::Entry {
                salt,
                offset,
                bytes,
            } = stored.body
            else {
                continue;
            };
            if entry.is_empty() {
                new.write_at(&bodies_header(salt), 0)?;
            }
            entry.resize(bytes, 0);
            old.read_at(&mut entry, offset as u64)?;
            new.write_at(&entry, offset as u64)?;
        }
        new.sync()?;
        file_system::rename_durably(&incoming, &path)
    };
    copy().inspect_err(|_| drop(file_system::remove_file(&incoming)))?;
    shelf.lock().invalidate_readers();
    Ok(())
}
