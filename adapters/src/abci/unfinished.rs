//! Remembers across a crash of the node which process got FinalizeBlock last. Without Commit that
//! process still holds the block, and would execute it again on top of the first time.

use std::path::Path;
use std::{fs, io};

use twostep_engine::__private::{Access, open_file};
use twostep_engine::disk::folder::File;

const RECORD_BYTES: usize = 128;

#[derive(Debug)]
pub struct UnfinishedBlock(Box<dyn File>);

impl UnfinishedBlock {
    pub fn open(path: &Path) -> io::Result<UnfinishedBlock> {
        open_file(path, Access::WriteOrCreate).map(UnfinishedBlock)
    }

    /// It needs no sync: a power cut ends an application on this machine, too.
    pub fn note(&self, height: i64, process: &str) -> io::Result<()> {
        self.0.write_at(record(height, process).as_bytes(), 0)
    }

    pub fn clear(&self) -> io::Result<()> {
        self.0.set_len(0)
    }

    pub fn is_held(&self, height: i64, process: &str) -> bool {
        let mut noted = [0; RECORD_BYTES];
        self.0.read_at(&mut noted, 0).is_ok() && noted == record(height, process).as_bytes()
    }
}

fn record(height: i64, process: &str) -> String {
    format!(
        "{:RECORD_BYTES$.RECORD_BYTES$}",
        format!("{height} {process}")
    )
}

/// A name of the socket that listens at this port or path of this machine. Each start of the
/// application has another one. Empty if the system does not tell.
pub fn listener(port: Option<u16>, path: &str) -> String {
    const LISTENS: &str = "0A";
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(read).concat();
    let ending = port.map(|port| format!(":{port:04X}"));
    let inodes =
        tables
            .lines()
            .filter_map(|line| match Vec::from_iter(line.split_whitespace())[..] {
                [_, local, _, LISTENS, _, _, _, _, _, inode, ..]
                    if local.ends_with(ending.as_ref()?) =>
                {
                    Some(inode)
                }
                _ => None,
            });
    let made = fs::metadata(path).and_then(|about| about.modified());
    let made = made
        .ok()
        .and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
    let name = made.map_or_else(
        || inodes.collect::<Vec<_>>().join(" "),
        |made| made.as_nanos().to_string(),
    );
    if name.is_empty() {
        return name;
    }
    format!("{} {name}", read("/proc/sys/kernel/random/boot_id").trim())
}
