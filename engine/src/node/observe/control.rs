//! The control socket: a Unix socket in the node's folder. Each request is one line of JSON, and so
//! is each answer. `twostep status` and `dev` use nothing else.
//!
//! ```text
//! {"request":"status"}                          → {"status":{…}}  see `NodeStatus`
//! {"request":"status","digests":true}           → {"status":{…}}  with digests of the whole state
//! {"request":"lead","node":3}                    → "done"          the node, which leads, lets node 3 lead
//! {"request":"limits","in_flight_max":8,…}      → "done"          see `LeaderLimits`
//! {"request":"misbehave","strategy":"silent"}   → "done"          the node lies; only if the cluster allows it
//! {"request":"misbehave"}                       → "done"          the node is truthful again
//!                                                                 only if the node allows faults:
//! {"request":"fault","peer":3,"cut":true}       → "done"          injects faults into links; see `Fault`
//! {"request":"heal"}                            → "done"          ends all faults of links
//! {"request":"disk-fault","slow_ms":50}         → "done"          replaces the faults of the journal's disk
//! {"request":"clock-offset","ms":-60000}        → "done"          moves the node's clock
//! anything else                                 → {"error":"…"}
//! ```
//!
//! One thread accepts connections, and each of up to [`CONNECTIONS_MAX`] connections has its own
//! thread. Requests reach the node's loop through a bounded queue. The loop answers at the end of a
//! turn, so the socket does not slow the order down.

#![expect(clippy::disallowed_methods, reason = "it serves a real socket")]

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use thiserror::Error;
use twostep_net::queue;

use super::stall::Stall;
use super::status::NodeStatus;
use crate::configuration::LeaderLimits;
use crate::disk::faults::DiskFaults;

/// The name of the socket in a node's folder.
pub const SOCKET_FILE: &str = "control.sock";
/// Connections at a time. Further ones get an error and are closed.
pub const CONNECTIONS_MAX: usize = 16;
/// The connections that a node's operations port may have at a time.
pub const OPS_CONNECTIONS_MAX: usize = 16;
/// Requests that may wait for the loop.
pub(crate) const REQUESTS_MAX: usize = 2 * CONNECTIONS_MAX;
const REQUEST_BYTES_MAX: u64 = 64 << 10;
/// A status of 128 nodes has less than 64 KiB.
const ANSWER_BYTES_MAX: u64 = 16 << 20;
/// The longest time for an answer. An idle loop takes a turn twice a second, and the digest of a large
/// state takes long.
pub(crate) const ANSWER_TIME_MAX: Duration = Duration::from_secs(10);
/// The longest silence of a connection.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Unix socket addresses have 108 bytes with the final zero. Longer paths go through the open
/// folder.
const SOCKET_PATH_BYTES_MAX: usize = 107;

/// Asks for the status, also while the state machine waits.
const FIGURES: &str = "{\"request\":\"figures\"}\n";

/// A request to a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "request", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Request {
    /// Ask for the node's status.
    Status {
        /// With digests. The node reads its whole state for them, which takes long if the state is
        /// large.
        #[serde(default)]
        digests: bool,
    },
    /// Let this proposer lead. The leader hands over. Any other proposer votes against the leader, and f+1
    /// such votes replace it.
    Lead {
        /// The next leader.
        node: u16,
    },
    /// Change the options that need no restart.
    Limits(LeaderLimits),
    /// Inject faults into links.
    Fault(Fault),
    /// End all faults of links.
    Heal {},
    /// Replace the faults of the journal's disk.
    DiskFault(DiskFaults),
    /// Move the node's clock.
    ClockOffset {
        /// Milliseconds ahead of the machine's clock; behind it if negative.
        ms: i64,
    },
    /// Make the node lie.
    Misbehave {
        /// The Byzantine strategy. `None` makes the node truthful again.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        strategy: Option<String>,
    },
}

/// Faults on the links to one peer or to everyone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Fault {
    /// The node at the other end. `None` is everyone, clients too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<u16>,
    /// The direction, seen from this node. `None` is both.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub direction: Option<FaultDirection>,
    /// Lose all messages.
    pub cut: bool,
    /// Lose this many of a million messages.
    pub loss_ppm: u32,
    /// Lose this many of a million datagrams, in a cluster over UDP.
    pub datagram_loss_ppm: u32,
    /// Deliver this many of a million messages twice.
    pub duplicate_ppm: u32,
    /// The shortest delay of a message.
    pub delay_min_us: u64,
    /// The longest delay of a message.
    pub delay_max_us: u64,
}

/// The direction of a message, seen from the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FaultDirection {
    /// To the node.
    In,
    /// From the node.
    Out,
}

/// The answer to a [`Request`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// The node's status.
    Status(Box<NodeStatus>),
    /// The node carried the request out.
    Done,
    /// The node refused the request.
    Error(String),
}

/// A request on its way to the node's loop.
#[derive(Debug)]
pub(crate) struct PendingRequest {
    pub request: Request,
    pub answer: SyncSender<Answer>,
}

impl PendingRequest {
    pub fn respond(self, answer: Answer) {
        // The requester may have given up.
        let _ = self.answer.try_send(answer);
    }
}

/// Why a node did not answer.
#[derive(Debug, Error)]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub enum ControlError {
    #[error(
        "{0}: no node runs from this directory ({1}); start it, or look at its log. If it is new, \
         it waits until an admin adds it"
    )]
    NotRunning(PathBuf, io::Error),
    #[error("{path}: cannot make the control socket: {source}", path = path.display())]
    Listen { path: PathBuf, source: io::Error },
    #[error("{path}: the node does not answer: {source}", path = path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("{path}: expected a JSON answer, found: {what}; do node and command have the same version?", path = path.display())]
    Answer { path: PathBuf, what: String },
    /// The node refused the request.
    #[error("the node refused: {0}")]
    Refused(String),
}

/// Sends a request to the node that runs from `folder`, and waits at most `patience` for the
/// answer.
pub fn ask(folder: &Path, request: &Request, patience: Duration) -> Result<Answer, ControlError> {
    let line = serde_json::to_string(request).expect("a request has a form in JSON");
    ask_line(folder, &(line + "\n"), patience)
}

fn ask_line(folder: &Path, request: &str, patience: Duration) -> Result<Answer, ControlError> {
    let path = folder.join(SOCKET_FILE);
    let failed = |source: io::Error| {
        let why = match source.kind() {
            io::ErrorKind::NotFound
            | io::ErrorKind::NotADirectory
            | io::ErrorKind::ConnectionRefused => {
                return ControlError::NotRunning(path.clone(), source);
            }
            io::ErrorKind::WouldBlock => format!("nothing came within {patience:?}"),
            io::ErrorKind::PermissionDenied => format!("{source}; run this as the node's user"),
            _ => source.to_string(),
        };
        let (path, source) = (path.clone(), io::Error::new(source.kind(), why));
        ControlError::Io { path, source }
    };
    let stream = with_short_path(&path, |short| connect(short, patience)).map_err(failed)?;
    let line = exchange(stream, request, patience).map_err(failed)?;
    match serde_json::from_str(&line) {
        Ok(Answer::Error(why)) => Err(ControlError::Refused(why)),
        Ok(answer) => Ok(answer),
        Err(error) => Err(ControlError::Answer {
            path,
            what: format!("{error} in {line:.200}"),
        }),
    }
}

/// Asks the node that runs from `folder` for its status, with or without digests.
pub fn status(
    folder: &Path,
    digests: bool,
    patience: Duration,
) -> Result<NodeStatus, ControlError> {
    match ask(folder, &Request::Status { digests }, patience)? {
        Answer::Status(status) => Ok(*status),
        other => Err(ControlError::Answer {
            path: folder.join(SOCKET_FILE),
            what: format!("{other:?}"),
        }),
    }
}

/// The status of a node whose loops answer, and why its state machine waits, if it does.
pub fn health(
    folder: &Path,
    patience: Duration,
) -> Result<(NodeStatus, Option<String>), ControlError> {
    match status(folder, false, patience) {
        Err(ControlError::Refused(why)) => match ask_line(folder, FIGURES, patience) {
            Ok(Answer::Status(status)) => Ok((*status, Some(why))),
            _ => Err(ControlError::Refused(why)),
        },
        other => other.map(|status| (status, None)),
    }
}

/// A node that hangs accepts nothing. Once its backlog is full, a plain `connect` waits for ever.
fn connect(path: &Path, patience: Duration) -> io::Result<UnixStream> {
    use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};
    let socket = rustix::net::socket_with(
        AddressFamily::UNIX,
        SocketType::STREAM,
        SocketFlags::CLOEXEC,
        None,
    )?;
    let stream = UnixStream::from(socket);
    stream.set_write_timeout(Some(patience))?;
    rustix::io::retry_on_intr(|| rustix::net::connect(&stream, &SocketAddrUnix::new(path)?))?;
    Ok(stream)
}

fn exchange(mut stream: UnixStream, line: &str, patience: Duration) -> io::Result<String> {
    stream.set_read_timeout(Some(patience))?;
    stream.set_write_timeout(Some(patience))?;
    stream.write_all(line.as_bytes())?;
    let mut answer = String::new();
    BufReader::new(stream.take(ANSWER_BYTES_MAX)).read_line(&mut answer)?;
    if answer.is_empty() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(answer)
}

/// The control socket of a running node. Dropping it removes the socket.
#[derive(Debug)]
pub(crate) struct Server {
    path: PathBuf,
    stopping: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Server {
    /// Serves the socket in `folder`. The caller holds the folder's lock, so an old socket there
    /// belongs to no process.
    pub fn start(
        folder: &Path,
        requests: queue::Sender<PendingRequest>,
        stall: Stall,
    ) -> Result<Server, ControlError> {
        let path = folder.join(SOCKET_FILE);
        let listen = || {
            match fs::remove_file(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
            let listener = with_short_path(&path, |short| UnixListener::bind(short))?;
            // Whoever connects can inject faults, so only the node's owner may.
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
            Ok(listener)
        };
        let listener = listen().map_err(|source| ControlError::Listen {
            path: path.clone(),
            source,
        })?;
        let stopping = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&stopping);
        let thread = thread::Builder::new().name("control".to_owned());
        let thread = thread
            .spawn(move || accept(&listener, &requests, &stall, &seen))
            .map_err(|source| ControlError::Listen {
                path: path.clone(),
                source,
            })?;
        Ok(Server {
            path,
            stopping,
            thread: Some(thread),
        })
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stopping.store(true, Ordering::SeqCst);
        // This connection wakes the accepting thread. If it fails, the thread ends with the
        // process.
        let woken = with_short_path(&self.path, |short| UnixStream::connect(short)).is_ok();
        if let Some(thread) = self.thread.take()
            && woken
        {
            // If the thread panicked, the panic was logged.
            let _ = thread.join();
        }
        // The socket may be gone already.
        let _ = fs::remove_file(&self.path);
    }
}

fn accept(
    listener: &UnixListener,
    requests: &queue::Sender<PendingRequest>,
    stall: &Stall,
    stopping: &AtomicBool,
) {
    let open = Arc::new(AtomicUsize::new(0));
    for stream in listener.incoming() {
        if stopping.load(Ordering::SeqCst) {
            return;
        }
        let Ok(mut stream) = stream else {
            // The process has no free descriptors. Connections that end free some.
            thread::sleep(Duration::from_millis(100));
            continue;
        };
        if open.load(Ordering::SeqCst) >= CONNECTIONS_MAX {
            // The connection may be broken already.
            let _ = write_answer(
                &mut stream,
                &Answer::Error(format!("{CONNECTIONS_MAX} connections are open already")),
            );
            continue;
        }
        open.fetch_add(1, Ordering::SeqCst);
        let (counted, requests, stall) = (Arc::clone(&open), requests.clone(), stall.clone());
        let thread = thread::Builder::new().name("control connection".to_owned());
        let spawned = thread.spawn(move || {
            // A broken connection concerns only its other end.
            let _ = serve(stream, &requests, &stall);
            counted.fetch_sub(1, Ordering::SeqCst);
        });
        if spawned.is_err() {
            open.fetch_sub(1, Ordering::SeqCst);
        }
    }
}

fn serve(
    mut stream: UnixStream,
    requests: &queue::Sender<PendingRequest>,
    stall: &Stall,
) -> io::Result<()> {
    stream.set_read_timeout(Some(SILENCE_MAX))?;
    stream.set_write_timeout(Some(SILENCE_MAX))?;
    let mut reader = BufReader::new(stream.try_clone()?);
    let mut line = String::new();
    loop {
        line.clear();
        let read = reader
            .by_ref()
            .take(REQUEST_BYTES_MAX)
            .read_line(&mut line)?;
        if read == 0 {
            return Ok(());
        }
        if !line.ends_with('\n') && read as u64 == REQUEST_BYTES_MAX {
            return write_answer(
                &mut stream,
                &Answer::Error(format!("a request of more than {REQUEST_BYTES_MAX} bytes")),
            );
        }
        let answer = match serde_json::from_str(&line) {
            _ if line == FIGURES => hand_over(Request::Status { digests: false }, requests),
            Ok(Request::Status { .. }) if let Some(reason) = stall.reason() => {
                Answer::Error(reason)
            }
            Ok(request) => match hand_over(request, requests) {
                // The request may have waited for the start of the node.
                Answer::Status(status) => match status.stall() {
                    Some(reason) => Answer::Error(reason.to_owned()),
                    None => Answer::Status(status),
                },
                answer => answer,
            },
            Err(error) => Answer::Error(format!(
                "expected a request such as {{\"request\":\"status\"}}: {error}"
            )),
        };
        write_answer(&mut stream, &answer)?;
    }
}

fn hand_over(request: Request, requests: &queue::Sender<PendingRequest>) -> Answer {
    let (answer, answered) = sync_channel(1);
    match requests.send(PendingRequest { request, answer }) {
        Ok(()) => answered.recv_timeout(ANSWER_TIME_MAX).unwrap_or_else(|_| {
            Answer::Error(format!(
                "the node's loop did not answer within {} s",
                ANSWER_TIME_MAX.as_secs()
            ))
        }),
        Err(queue::SendError::Full(_)) => {
            Answer::Error("too many requests wait; try again".to_owned())
        }
        Err(queue::SendError::Closed(_)) => Answer::Error("the node is ending".to_owned()),
    }
}

fn write_answer(stream: &mut UnixStream, answer: &Answer) -> io::Result<()> {
    let mut line = serde_json::to_string(answer).expect("an answer has a form in JSON");
    line.push('\n');
    stream.write_all(line.as_bytes())
}

/// Calls `with` with `path`. If `path` is too long for a socket address, it passes a short path to
/// the same file.
fn with_short_path<T>(path: &Path, with: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
    if path.as_os_str().as_bytes().len() <= SOCKET_PATH_BYTES_MAX {
        return with(path);
    }
    let (Some(folder), Some(name)) = (path.parent(), path.file_name()) else {
        return with(path);
    };
    let folder = File::open(folder)?;
    let short = PathBuf::from(format!("/proc/self/fd/{}", folder.as_raw_fd())).join(name);
    with(&short)
}

#[cfg(test)]
mod tests {
    use super::*;
    use twostep_net::queue::WakeUp;

    const PATIENCE: Duration = Duration::from_secs(20);

    /// A loop that carries out `heal` and refuses everything else.
    fn serve_from(folder: &Path) -> (Server, JoinHandle<()>, Arc<AtomicBool>) {
        let (requests, asked) = queue::bounded(REQUESTS_MAX, WakeUp::new(|| {}));
        let server = Server::start(folder, requests, Stall::default()).unwrap();
        let stop = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&stop);
        let answering = thread::spawn(move || {
            while !seen.load(Ordering::SeqCst) {
                while let Some(PendingRequest { request, answer }) = asked.receive() {
                    let said = match request {
                        Request::Heal {} => Answer::Done,
                        other => Answer::Error(format!("not {other:?}")),
                    };
                    answer.send(said).unwrap();
                }
                thread::sleep(Duration::from_millis(1));
            }
        });
        (server, answering, stop)
    }

    fn raw(folder: &Path, line: &str) -> String {
        let mut stream = with_short_path(&folder.join(SOCKET_FILE), |short| {
            UnixStream::connect(short)
        })
        .unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.write_all(line.as_bytes()).unwrap();
        let mut answer = String::new();
        BufReader::new(stream).read_line(&mut answer).unwrap();
        answer
    }

    #[test]
    fn requests_reach_the_loop_and_malformed_ones_get_an_error() {
        let folder = tempfile::tempdir().unwrap();
        let error = status(folder.path(), true, PATIENCE)
            .expect_err("no process listens")
            .to_string();
        assert!(
            error.contains("no node runs from this directory"),
            "{error}"
        );
        let (server, answering, stop) = serve_from(folder.path());
        assert_eq!(
            ask(folder.path(), &Request::Heal {}, PATIENCE).unwrap(),
            Answer::Done
        );
        let refused = ask(folder.path(), &Request::Fault(Fault::default()), PATIENCE);
        assert!(matches!(refused, Err(ControlError::Refused(why)) if why.starts_with("not Fault")));
        assert!(raw(folder.path(), "hello\n").contains("expected a request such as"));
        assert!(
            raw(folder.path(), "{\"request\":\"statu\"}\n").contains("unknown variant `statu`")
        );
        assert!(
            raw(folder.path(), "{\"request\":\"fault\",\"cat\":1}\n")
                .contains("unknown field `cat`")
        );
        let long = "x".repeat(usize::try_from(REQUEST_BYTES_MAX).unwrap());
        assert!(raw(folder.path(), &long).contains("a request of more than 65536 bytes"));
        drop(server);
        // Nothing is left behind.
        assert!(!folder.path().join(SOCKET_FILE).exists());
        stop.store(true, Ordering::SeqCst);
        answering.join().unwrap();
    }

    #[test]
    fn a_socket_can_replace_an_old_one_and_lie_in_a_directory_with_a_long_name() {
        let folder = tempfile::tempdir().unwrap();
        let deep = folder.path().join("d".repeat(120));
        fs::create_dir(&deep).unwrap();
        let dead =
            with_short_path(&deep.join(SOCKET_FILE), |short| UnixListener::bind(short)).unwrap();
        drop(dead);
        assert!(deep.join(SOCKET_FILE).exists());
        let (server, answering, stop) = serve_from(&deep);
        assert_eq!(
            ask(&deep, &Request::Heal {}, PATIENCE).unwrap(),
            Answer::Done
        );
        drop(server);
        stop.store(true, Ordering::SeqCst);
        answering.join().unwrap();
    }
}
