//! Makes the next segments, from [`retired`](super::retired) ones if it can, and removes old ones. It
//! has a thread of its own: a new file or a removed one can take as long as hundreds of syncs.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::time::{Duration, Instant};

use twostep_net::queue;

use super::error::JournalError;
use super::format::Owner;
use super::retired::RetiredSegments;
use super::segment::{self, RetiredSegment, Segment};
use crate::disk::folder::Folder;
use crate::platform::{self, Background, Next, Worker};

/// The most tasks that wait for the thread.
const TASKS_MAX: usize = 4;
/// How long the thread rests after a failure. The writer asks again at once, and a full disk may
/// refuse at once.
const REST: Duration = Duration::from_millis(100);

/// The writer's end of the queues to the thread.
#[derive(Debug)]
pub(super) struct Maker {
    tasks: queue::Sender<Task>,
    made: Receiver<io::Result<Spare>>,
    /// What [`Maker::has_made`] has found.
    found: Option<io::Result<Spare>>,
    /// The length of all retired segments. Bytes.
    retired_bytes: Arc<AtomicU64>,
}

/// A segment that was made ahead.
#[derive(Debug)]
pub(super) struct Spare {
    pub segment: Segment,
    pub is_recycled: bool,
}

#[derive(Debug)]
enum Task {
    Make {
        number: u64,
        length: u64,
        may_recycle: bool,
    },
    Retire(Vec<RetiredSegment>),
    Purge,
}

impl Maker {
    /// Starts the thread. It calls `wake` when a segment is ready.
    pub fn start(
        folder: Arc<dyn Folder>,
        owner: Owner,
        wake: impl Fn() + Send + 'static,
    ) -> Result<(Maker, Worker), JournalError> {
        let background = Background::new("journal segments");
        let (tasks, to_do) = queue::bounded(TASKS_MAX, background.waker());
        let (done, made) = sync_channel(TASKS_MAX);
        let retired_bytes = Arc::new(AtomicU64::new(0));
        let worker = background.start(MakerTask {
            retired: RetiredSegments::new(Arc::clone(&folder), Arc::clone(&retired_bytes)),
            folder,
            owner,
            to_do,
            done,
            wake,
            resting: None,
        });
        let maker = Maker {
            tasks,
            made,
            found: None,
            retired_bytes,
        };
        Ok((maker, worker.map_err(JournalError::Thread)?))
    }

    /// Requests a segment; false if too many tasks wait.
    pub fn ask(&self, number: u64, length: u64, may_recycle: bool) -> bool {
        let task = Task::Make {
            number,
            length,
            may_recycle,
        };
        self.tasks.send(task).is_ok()
    }

    pub fn has_made(&mut self) -> bool {
        self.found = self.take();
        self.found.is_some()
    }

    pub fn take(&mut self) -> Option<io::Result<Spare>> {
        self.found.take().or_else(|| match self.made.try_recv() {
            Ok(made) => Some(made),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Disconnected) => Some(Err(ended())),
        })
    }

    /// Recycles or removes segments in this order. They stay in `segments` if too many tasks wait.
    pub fn retire(&self, segments: &mut Vec<RetiredSegment>) {
        if segments.is_empty() {
            return;
        }
        let bytes = segments.iter().map(|segment| segment.length).sum();
        self.retired_bytes.fetch_add(bytes, Ordering::Relaxed);
        let task = Task::Retire(std::mem::take(segments));
        if let Err(queue::SendError::Full(Task::Retire(back))) = self.tasks.send(task) {
            self.retired_bytes.fetch_sub(bytes, Ordering::Relaxed);
            *segments = back;
        }
    }

    /// Removes all retired segments.
    pub fn purge(&self) {
        // If too many tasks wait, the watch over the disk asks again.
        let _ = self.tasks.send(Task::Purge);
    }

    /// The length of the files that are not recycled or removed yet.
    pub fn retired_bytes(&self) -> u64 {
        self.retired_bytes.load(Ordering::Relaxed)
    }
}

struct MakerTask<W> {
    folder: Arc<dyn Folder>,
    owner: Owner,
    retired: RetiredSegments,
    to_do: queue::Receiver<Task>,
    done: SyncSender<io::Result<Spare>>,
    wake: W,
    /// When the writer hears of this failure.
    resting: Option<(Instant, io::Error)>,
}

impl<W: Fn() + Send + 'static> platform::Task for MakerTask<W> {
    fn turn(&mut self, now: Instant, is_stopping: bool) -> Next {
        if is_stopping {
            return Next::Never;
        }
        if let Some((_, error)) = self.resting.take_if(|(until, _)| *until <= now) {
            self.answer(Err(error));
        }
        if let Some((until, _)) = self.resting {
            return Next::At(until);
        }
        match self.to_do.receive() {
            Some(Task::Make {
                number,
                length,
                may_recycle,
            }) => match self.make(number, length, may_recycle) {
                Ok(spare) => self.answer(Ok(spare)),
                Err(error) => self.resting = Some((platform::now() + REST, error)),
            },
            Some(Task::Retire(segments)) => self.retired.add(segments),
            Some(Task::Purge) => self.retired.remove_all(),
            None => return Next::WhenWoken,
        }
        Next::Now
    }
}

impl<W: Fn()> MakerTask<W> {
    fn make(&mut self, number: u64, length: u64, may_recycle: bool) -> io::Result<Spare> {
        let recycled = if may_recycle {
            self.retired.recycle(self.owner, number, length)
        } else {
            self.retired.remove_all();
            None
        };
        let is_recycled = recycled.is_some();
        let create = || segment::create(&*self.folder, self.owner, number, length);
        match recycled.map_or_else(create, Ok) {
            Ok(segment) => Ok(Spare {
                segment,
                is_recycled,
            }),
            Err(JournalError::Io { source, .. }) => Err(source),
            Err(other) => Err(io::Error::other(other)),
        }
    }

    fn answer(&self, made: io::Result<Spare>) {
        // The writer asks for one segment at a time, so this fails only after its end.
        let _ = self.done.try_send(made);
        (self.wake)();
    }
}

fn ended() -> io::Error {
    io::Error::other("the thread that creates segments has ended")
}

#[cfg(test)]
mod tests {
    use twostep_crypto::{ClusterId, Epoch, NodeId};

    use super::*;
    use crate::disk::faults::{DiskFaultHandle, DiskFaults, FaultyFolder};
    use crate::disk::memory::MemoryFolder;

    /// A writer that asked again after each failure once kept a core busy.
    #[test]
    fn a_full_disk_is_asked_a_few_times_a_second() {
        let disk = DiskFaultHandle::new();
        disk.set(DiskFaults {
            full: true,
            ..disk.faults()
        });
        let folder = FaultyFolder::new(MemoryFolder::new(), disk);
        let owner = Owner {
            cluster: ClusterId([1; 32]),
            epoch: Epoch(0),
            node: NodeId(0),
        };
        let (wake, woken) = std::sync::mpsc::channel();
        let (mut maker, _worker) =
            Maker::start(folder, owner, move || wake.send(()).unwrap()).unwrap();
        let begun = Instant::now();
        for _ in 0..3 {
            assert!(maker.ask(1, 1 << 20, true));
            woken.recv_timeout(Duration::from_secs(10)).unwrap();
            assert!(maker.take().expect("an answer").is_err());
        }
        assert!(begun.elapsed() >= 3 * REST, "{:?}", begun.elapsed());
    }
}
