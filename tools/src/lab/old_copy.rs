//! Takes a copy of a node's data and puts it back later, as a restored backup or an old snapshot of a
//! virtual machine does.

use std::path::Path;
use std::{fs, io};

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use twostep_engine::node::durable::{JOURNAL_FOLDER, SNAPSHOTS_FOLDER};

const COPY: &str = "old-copy";
const DATA: [&str; 2] = [JOURNAL_FOLDER, SNAPSHOTS_FOLDER];

/// Copies the data in the folder of a node. Its process, a child of this one, stands still meanwhile,
/// so the copy shows one moment.
pub fn take(folder: &Path, process: u32) -> Result<()> {
    let process = i32::try_from(process).ok().and_then(Pid::from_raw);
    let process = process.context("the node has no process")?;
    kill_process(process, Signal::STOP)?;
    // Also returns if the process has ended, and leaves its status to others.
    let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
    let copied = waitid(WaitId::Pid(process), options)
        .map_err(io::Error::from)
        .and_then(|_| DATA.iter().try_for_each(|data| copy_files(folder, data)));
    kill_process(process, Signal::CONT)?;
    copied.with_context(|| format!("cannot copy the data in {}", folder.display()))
}

/// Replaces the data of a node that is down by the copy.
pub fn put_back(folder: &Path) -> Result<()> {
    let replace = |data: &&str| {
        fs::remove_dir_all(folder.join(data))?;
        fs::rename(folder.join(COPY).join(data), folder.join(data))
    };
    let replaced = DATA.iter().try_for_each(replace);
    replaced.with_context(|| format!("cannot replace the data in {}", folder.display()))
}

fn copy_files(folder: &Path, data: &str) -> io::Result<()> {
    let (from, to) = (folder.join(data), folder.join(COPY).join(data));
    if to.exists() {
        fs::remove_dir_all(&to)?;
    }
    fs::create_dir_all(&to)?;
    for file in fs::read_dir(from)? {
        let file = file?;
        fs::copy(file.path(), to.join(file.file_name()))?;
    }
    Ok(())
}
