//! What a start does with a file that it cannot use.
//!
//! | the file | the start |
//! |---|---|
//! | is damaged, as a checksum proves | sets it aside, until a sound replacement is durable |
//! | cannot be read, or is not its own | ends with an error that names it, and changes nothing |

use std::io;
use std::path::Path;

use super::folder::Folder;

const ENDING: &str = ".damaged";

/// Whether a read found other bytes than were written, or too few. Any other error says nothing
/// about the bytes.
pub(crate) fn is_damage(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};
    matches!(error.kind(), InvalidData | UnexpectedEof | NotFound)
}

/// The same, or the disk cannot read a sector.
pub(crate) fn is_rot(error: &io::Error) -> bool {
    is_damage(error) || is_read_error(error)
}

/// Whether the device, or a checksum of the file system, has failed a read.
pub(crate) fn is_read_error(error: &io::Error) -> bool {
    error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error())
}

/// Puts the path in front of an error.
pub(crate) fn naming(path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// The name of this file once it is set aside.
pub(crate) fn aside_name(name: &str) -> String {
    format!("{name}{ENDING}")
}

/// The name that a file had before it was set aside. None for other files.
pub(crate) fn former_name(name: &str) -> Option<&str> {
    name.strip_suffix(ENDING)
}

/// Renames a damaged file, if there is one. No release reads it under its new name.
pub(crate) fn set_aside(folder: &dyn Folder, name: &str) -> io::Result<()> {
    match folder.rename(name, &aside_name(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        renamed => renamed.map_err(naming(&folder.path().join(name))),
    }
}
