//! The disk of a survivor, attached to the machine that makes its backup.

use std::io;
use std::path::Path;
use std::sync::Arc;

use twostep_engine::__private::{Access, FileSystem, Metadata};
use twostep_engine::disk::folder::{File, Folder};

use crate::file_system::SimFileSystem;
use crate::world::lives::FOLDER;

/// The node's folder is on the disk of the survivor, and can only be read.
pub(super) struct TwoDisks {
    pub survivor: SimFileSystem,
    pub site: SimFileSystem,
}

impl TwoDisks {
    fn reading(&self, path: &Path) -> &SimFileSystem {
        if path.starts_with(FOLDER) {
            &self.survivor
        } else {
            &self.site
        }
    }

    fn writing(&self, path: &Path) -> &SimFileSystem {
        assert!(
            !path.starts_with(FOLDER),
            "a backup changes {}",
            path.display()
        );
        &self.site
    }
}

impl FileSystem for TwoDisks {
    fn open_folder(&self, path: &Path, is_writable: bool) -> io::Result<Arc<dyn Folder>> {
        let disk = if is_writable {
            self.writing(path)
        } else {
            self.reading(path)
        };
        disk.open_folder(path, is_writable)
    }

    fn open_file(&self, path: &Path, access: Access) -> io::Result<Box<dyn File>> {
        let disk = if access == Access::Read {
            self.reading(path)
        } else {
            self.writing(path)
        };
        disk.open_file(path, access)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.reading(path).metadata(path)
    }

    fn create_folder(&self, path: &Path, is_private: bool) -> io::Result<()> {
        self.writing(path).create_folder(path, is_private)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.writing(from).rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.writing(from).link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.writing(path).remove_file(path)
    }

    fn remove_folder_all(&self, path: &Path) -> io::Result<()> {
        self.writing(path).remove_folder_all(path)
    }
}
