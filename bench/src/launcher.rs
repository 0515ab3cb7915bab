//! Child processes that do not outlive their owner, and free ports for them.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use twostep_engine::node::config::CONFIG_FILE;
use twostep_net::Transport;

/// The children that nobody has waited for. Only their numbers are still ours.
fn running() -> MutexGuard<'static, Vec<Pid>> {
    static RUNNING: Mutex<Vec<Pid>> = Mutex::new(Vec::new());
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A command without input and without the `TWOSTEP_*` variables of this process.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"TWOSTEP_") {
            command.env_remove(name);
        }
    }
    command.stdin(Stdio::null());
    command
}

/// Lets a command of `twostep` run the node in `folder`.
pub fn run_node<'a>(command: &'a mut Command, folder: &Path) -> &'a mut Command {
    command
        .args(["node", "--config"])
        .arg(folder.join(CONFIG_FILE))
}

/// Appends both outputs of a command to a file.
pub fn log_to<'a>(command: &'a mut Command, file: &Path) -> io::Result<&'a mut Command> {
    let log = File::options().create(true).append(true).open(file)?;
    Ok(command.stdout(log.try_clone()?).stderr(log))
}

/// A child process. Dropping it kills it.
#[derive(Debug)]
pub struct Process(Option<Child>);

impl From<Child> for Process {
    fn from(child: Child) -> Process {
        running().push(Pid::from_child(&child));
        Process(Some(child))
    }
}

impl Process {
    pub fn spawn(command: &mut Command) -> io::Result<Process> {
        command.spawn().map(Process::from)
    }

    pub fn id(&self) -> u32 {
        self.0.as_ref().map_or(0, Child::id)
    }

    /// Does nothing to a process that has ended.
    pub fn signal(&self, signal: Signal) {
        let (running, pid) = (running(), self.0.as_ref().map(Pid::from_child));
        if let Some(pid) = pid.filter(|pid| running.contains(pid)) {
            let _ = kill_process(pid, signal);
        }
    }

    /// Its exit status, if it has ended.
    pub fn ended(&mut self) -> io::Result<Option<ExitStatus>> {
        let (mut running, child) = (
            running(),
            self.0.as_mut().expect("only its end takes the child"),
        );
        let status = child.try_wait()?;
        running.retain(|pid| status.is_none() || *pid != Pid::from_child(child));
        Ok(status)
    }

    /// From now on the caller must end it.
    pub fn into_child(mut self) -> Child {
        self.release().expect("only its end takes the child")
    }

    fn release(&mut self) -> Option<Child> {
        let child = self.0.take()?;
        running().retain(|pid| *pid != Pid::from_child(&child));
        Some(child)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
        if let Some(mut child) = self.release() {
            let _ = child.wait();
        }
    }
}

/// Closes the input of processes, which ends a node with `--exit-with-parent`. Kills those that still
/// run after `patience`, as close together as possible. Returns the number of all.
pub fn end_all(processes: impl IntoIterator<Item = Process>, patience: Duration) -> usize {
    let (mut processes, until) = (Vec::from_iter(processes), Instant::now() + patience);
    for process in processes.iter_mut().filter(|_| !patience.is_zero()) {
        drop(process.0.as_mut().and_then(|child| child.stdin.take()));
    }
    for process in &mut processes {
        while Instant::now() < until && matches!(process.ended(), Ok(None)) {
            thread::sleep(Duration::from_millis(5));
        }
    }
    for process in &processes {
        process.signal(Signal::KILL);
    }
    processes.len()
}

/// Kills every [`Process`], for a program that exits without unwinding.
pub fn kill_all() {
    for pid in running().iter() {
        let _ = kill_process(*pid, Signal::KILL);
    }
}

/// `count` consecutive ports on 127.0.0.1 that are free. Each process begins its search somewhere else
/// `within` the range, and gets no port twice before it has gone through all.
pub fn free_ports(
    within: Range<u16>,
    count: usize,
    transport: Transport,
) -> io::Result<Range<u16>> {
    static PASSED: AtomicU32 = AtomicU32::new(0);
    let is_free = |port: u16| match transport {
        Transport::Tcp => TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok(),
        Transport::Udp => UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).is_ok(),
    };
    let (length, count) = (
        within.end - within.start,
        u16::try_from(count).unwrap_or(u16::MAX),
    );
    for _ in 0..length / count.max(1) {
        let passed = PASSED.fetch_add(count.into(), Ordering::Relaxed);
        let offset = std::process::id().wrapping_mul(1931).wrapping_add(passed) % u32::from(length);
        let first = within.start + u16::try_from(offset).expect("below the length");
        let ports = first..first.saturating_add(count);
        if ports.end <= within.end && ports.clone().all(is_free) {
            return Ok(ports);
        }
    }
    let (start, end) = (within.start, within.end);
    Err(io::Error::other(format!(
        "fewer than {count} free ports in a row on 127.0.0.1 between {start} and {end}"
    )))
}
