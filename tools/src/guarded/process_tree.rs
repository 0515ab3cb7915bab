//! All processes that descend from this one, whichever group or session they are in.
//!
//! This process becomes a subreaper: an orphan below it becomes its child, not one of `init`. So no
//! descendant can leave the tree. Only Linux has that; elsewhere the tree is empty.

use std::time::{Duration, Instant};
use std::{fs, io, thread};

use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, waitpid};

/// A process of another user, or one that waits for a hung disk, outlives SIGKILL.
const END_WITHIN: Duration = Duration::from_secs(5);

/// Dropping it kills all its processes, and waits until they are gone.
pub struct ProcessTree {
    /// The children from before, which a shell leaves behind with `exec`. They are no part of it.
    strangers: Vec<Pid>,
}

#[derive(Clone, Copy)]
struct Process {
    id: Pid,
    parent: Option<Pid>,
    group: Option<Pid>,
}

impl ProcessTree {
    /// The tree of all children that this process starts from now on.
    pub fn begin() -> io::Result<ProcessTree> {
        #[cfg(target_os = "linux")]
        rustix::process::set_child_subreaper(Some(getpid()))?;
        let children = all().filter(|process| process.parent == Some(getpid()));
        Ok(ProcessTree {
            strangers: children.map(|child| child.id).collect(),
        })
    }

    /// Sends a signal to the processes outside of `group`.
    pub fn signal_outside(&self, group: Pid, signal: Signal) {
        for process in self.members() {
            if process.group != Some(group) {
                // It may have ended meanwhile.
                let _ = kill_process(process.id, signal);
            }
        }
    }

    /// Parents come before their children. Zombies count: each may have forked during the search.
    fn members(&self) -> Vec<Process> {
        let mut others: Vec<Process> = all().collect();
        others.retain(|process| !self.strangers.contains(&process.id));
        let (mut members, mut parent) = (Vec::<Process>::new(), getpid());
        for next in 0.. {
            members.extend(others.extract_if(.., |process| process.parent == Some(parent)));
            let Some(member) = members.get(next) else {
                break;
            };
            parent = member.id;
        }
        members
    }
}

impl Drop for ProcessTree {
    fn drop(&mut self) {
        let until = Instant::now() + END_WITHIN;
        loop {
            let members = self.members();
            let Some(first) = members.first() else {
                return;
            };
            if Instant::now() > until {
                let id = first.id.as_raw_pid();
                return print_notice!(
                    "twostep: cannot kill process {id} of the command, so it runs without the lock; kill it as root"
                );
            }
            for process in members {
                // The next round finds each process for which one of these fails.
                let _ = kill_process(process.id, Signal::KILL);
                let _ = waitpid(Some(process.id), WaitOptions::NOHANG);
            }
            thread::sleep(Duration::from_millis(1));
        }
    }
}

/// The processes of this machine.
fn all() -> impl Iterator<Item = Process> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| {
        let id = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let stat = fs::read(entry.path().join("stat")).ok()?;
        // `id (name) state parent group …`. The name may have any bytes.
        let stat = String::from_utf8_lossy(&stat);
        let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(1);
        let mut next = || Pid::from_raw(fields.next()?.parse::<i32>().ok()?.max(0));
        Some(Process {
            id,
            parent: next(),
            group: next(),
        })
    })
}
