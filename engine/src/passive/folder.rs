//! A memory in a folder. The versions of a key are the files `KEY.1`, `KEY.2`, …
//!
//! A hard link fails if its name exists, so only one writer makes the next version. Unlike with a
//! file lock, a suspended writer holds nobody up.

#![expect(
    clippy::disallowed_methods,
    reason = "simulated agents have another store"
)]

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use super::memory::{Memory, Versioned, in_time};

/// The most threads that one folder occupies. If it hangs, they never end.
const THREADS_MAX: usize = 8;

/// The free threads of each folder that has calls under way.
static THREADS: Mutex<BTreeMap<PathBuf, Weak<Semaphore>>> = Mutex::new(BTreeMap::new());

/// An existing folder, on a file system with hard links and coherent lookups. It needs a tokio runtime
/// with timers.
#[derive(Clone, Debug)]
pub struct FolderMemory(pub PathBuf);

impl Memory for FolderMemory {
    async fn read(&self, key: &str) -> io::Result<Option<Versioned>> {
        let (folder, key) = (self.clone(), key.to_owned());
        self.on_thread(move || folder.read_newest(&key)).await
    }

    async fn swap(&self, key: &str, expected: Option<String>, bytes: Vec<u8>) -> io::Result<bool> {
        let version: u64 = expected
            .map_or(Ok(0), |version| version.parse())
            .map_err(io::Error::other)?;
        let (folder, path) = (self.clone(), self.path(key, version.saturating_add(1)));
        self.on_thread(move || folder.create(&path, &bytes)).await
    }
}

impl FolderMemory {
    async fn on_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        in_time(async {
            let thread = self.threads().acquire_owned().await;
            spawn_blocking(move || (work(), thread).0).await?
        })
        .await
    }

    fn threads(&self) -> Arc<Semaphore> {
        let mut all = THREADS.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, threads| threads.strong_count() > 0);
        let threads = all.get(&self.0).and_then(Weak::upgrade);
        let threads = threads.unwrap_or_else(|| Arc::new(Semaphore::new(THREADS_MAX)));
        all.insert(self.0.clone(), Arc::downgrade(&threads));
        threads
    }

    fn read_newest(&self, key: &str) -> io::Result<Option<Versioned>> {
        let mut version = 0;
        while fs::exists(self.path(key, version + 1))? {
            version += 1;
        }
        if version == 0 {
            return fs::metadata(&self.0).map(|_| None);
        }
        let path = self.path(key, version);
        // Its writer may have stopped before it made the name durable.
        self.sync_name(&path)?;
        Ok(Some(Versioned {
            bytes: fs::read(path)?,
            version: version.to_string(),
        }))
    }

    fn create(&self, path: &Path, bytes: &[u8]) -> io::Result<bool> {
        let unfinished = self.0.join(format!(
            "{:x}.new",
            getrandom::u64().map_err(io::Error::other)?
        ));
        let link = || {
            fs::write(&unfinished, bytes)?;
            File::open(&unfinished)?.sync_all()?;
            fs::create_dir_all(path.parent().unwrap_or(&self.0))?;
            fs::hard_link(&unfinished, path)
        };
        let linked = link();
        drop(fs::remove_file(&unfinished));
        match linked {
            Ok(()) => self.sync_name(path).map(|()| true),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn sync_name(&self, path: &Path) -> io::Result<()> {
        let mut folders = path
            .ancestors()
            .skip(1)
            .take_while(|folder| folder.starts_with(&self.0));
        folders.try_for_each(|folder| File::open(folder)?.sync_all())
    }

    fn path(&self, key: &str, version: u64) -> PathBuf {
        self.0.join(format!("{key}.{version}"))
    }
}
