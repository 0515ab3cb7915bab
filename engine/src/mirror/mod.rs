//! A replica outside the cluster: it reads the order as a client, and executes it.
//!
//! | in its folder | content |
//! |---|---|
//! | `snapshot` | its newest snapshot. A start goes on from there, and reads the later decrees again |
//! | `snapshot.fetched` | one of the cluster, until the state machine has read it |
//! | `snapshot.damaged` | one that failed its checksums, until a sound one is durable |
//! | `state-machine.toml` | what has run here |
//! | `lock` | held while it runs |

#![expect(
    clippy::disallowed_methods,
    reason = "the simulator runs only the replay"
)]
#![expect(
    clippy::disallowed_types,
    reason = "a mirror is a host, with a thread and a clock"
)]

mod error;
mod fitting;
mod handle;
#[cfg(feature = "ops")]
mod ops;
pub(crate) mod saving;

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::{Either, select};
use tracing::warn;
use twostep_protocol::__private::Rule;

pub use self::error::MirrorError;
pub use self::handle::{MirrorHandle, MirrorStatus};
use self::saving::Saving;
use crate::client::following::Following;
use crate::client::order_links::OrderLinks;
use crate::client::{Client, ConnectError, FollowError, SavedState};
use crate::configuration::Configuration;
use crate::disk::folder::DiskFolder;
use crate::execution::executor::Executor;
use crate::execution::kind::MachineKind;
use crate::execution::notes::ExecutedDecree;
use crate::execution::state_machine::{StateMachine, StateTrouble};
use crate::node::ClientFolder;
use crate::node::folder::{self, FolderLock};
use crate::order::reader::Missing;
use crate::order::replay::{Replay, ReplayError};
use crate::order::{Learners, certificate_from};
use crate::types::Decree;

const STATE_FILE: &str = "snapshot";
const COMPARE_EVERY: Duration = Duration::from_millis(200);
/// How long it waits for a snapshot after which the order goes on, before it asks again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Runs a [`StateMachine`] from the order of a cluster. It is no member: it needs only a client's
/// folder, and nothing waits for it.
///
/// ```no_run
/// # fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use twostep_engine::store::key_value::KeyValue;
/// use twostep_engine::{ClientFolder, Mirror};
///
/// let client = ClientFolder::load("demo/client-0".as_ref())?;
/// let mirror = Mirror::open(client, "mirror".as_ref(), |_| Ok(KeyValue::new()))?;
/// let handle = mirror.handle();
/// std::thread::spawn(move || mirror.run());
/// println!("{:?} decrees behind", handle.status().behind);
/// # Ok(()) }
/// ```
pub struct Mirror<S: StateMachine> {
    client: ClientFolder,
    /// From the first one on.
    epochs: Vec<Arc<Configuration>>,
    file: PathBuf,
    handle: MirrorHandle<S>,
    kind: MachineKind,
    /// Makes the state machines that `twostep mirror` can run in place of its first one.
    pub(crate) others: Option<fn(MachineKind) -> Option<S>>,
    saving: Saving,
    /// When it last asked for a certificate.
    asked_at: Instant,
    _lock: FolderLock,
}

impl<S: StateMachine> Mirror<S> {
    /// Makes and locks `folder`, which holds its snapshots. `make` gets the folder, and returns
    /// the state machine in its first state.
    ///
    /// # Errors
    /// [`MirrorError`].
    pub fn open(
        client: ClientFolder,
        folder: &Path,
        make: impl FnOnce(&Path) -> Result<S, StateTrouble>,
    ) -> Result<Mirror<S>, MirrorError> {
        DiskFolder::create(folder).map_err(MirrorError::file(folder))?;
        let lock = folder::lock(folder).map_err(MirrorError::of_lock(folder))?;
        let epochs = client.epochs_with(&[])?;
        let mut machine = make(folder).map_err(ReplayError::from)?;
        let kind = MachineKind::of(&mut machine);
        let mut executor = Executor::new(&epochs[0], machine);
        executor.discard_kept();
        let file = folder.join(STATE_FILE);
        Ok(Mirror {
            client,
            kind,
            others: None,
            handle: MirrorHandle::new(Replay::new(&epochs[0], executor)),
            epochs,
            saving: Saving::new(file.clone()),
            file,
            asked_at: Instant::now(),
            _lock: lock,
        })
    }

    /// For queries, the status and the end, from any thread.
    pub fn handle(&self) -> MirrorHandle<S> {
        self.handle.clone()
    }

    /// Follows the order until [`MirrorHandle::stop`]. It waits while the cluster is away. Call it on
    /// a thread without a tokio runtime.
    ///
    /// # Errors
    /// [`MirrorError`]. The mirror then answers no more queries.
    pub fn run(mut self) -> Result<(), MirrorError> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build();
        let handle = self.handle();
        let ended = runtime
            .map_err(MirrorError::file(&self.file))
            .and_then(|runtime| {
                runtime.block_on(async {
                    match select(pin!(handle.stopped()), pin!(self.follow())).await {
                        Either::Left(((), _)) => Ok(()),
                        Either::Right((ended, _)) => ended,
                    }
                })
            });
        if ended.is_ok() {
            self.saving
                .save_at_end(&mut self.handle.replay(), &self.epochs);
        }
        self.handle.end(ended.as_ref().err());
        ended
    }

    async fn follow(&mut self) -> Result<(), MirrorError> {
        self.fit_folder()?;
        // The state may be of an epoch that only the nodes can tell of.
        let mut saved = self.saving.open()?;
        let is_new = saved.is_none();
        if let Some(saved) = &saved
            && saved.head.cluster != self.epochs[0].cluster().0
        {
            return Err(MirrorError::OtherCluster(self.file.clone()));
        }
        if let Some(known) = saved.take_if(|saved| (saved.head.epoch as usize) < self.epochs.len())
        {
            self.install(known, false)?;
        }
        let client = self.connect().await?;
        let reached = client.reached_decree(Decree::NONE).await?;
        if !Rule::OrderOnDisk.holds_in(client.view().0.version()) {
            return Err(FollowError::Unsupported.into());
        }
        self.fit_cluster(&client, reached)?;
        if let Some(saved) = saved {
            self.await_epoch(&client, saved.head.epoch).await?;
            self.install(saved, false)?;
        }
        while is_new && !self.fetch_snapshot(&client).await? && self.client.cluster.backup.is_some()
        {
            self.handle.waits("the cluster began with a backup, and has no snapshot yet; run `twostep cluster snapshot`");
            tokio::time::sleep(RETRY_AFTER).await;
        }
        let executed = self.handle.replay().executor.executed();
        if executed > reached && !is_new {
            client.check_reached(executed).await?;
        }
        let mut following = Following::new(&client, executed.0 + 1);
        loop {
            self.step(&client, &mut following).await?;
        }
    }

    async fn connect(&self) -> Result<Client, MirrorError> {
        loop {
            match Client::connect(self.client.options()?).await {
                Err(error @ ConnectError::Unreachable(_)) => self.handle.waits(&error.to_string()),
                connected => return Ok(connected?),
            }
        }
    }

    async fn step(
        &mut self,
        client: &Client,
        following: &mut Following<'_>,
    ) -> Result<(), MirrorError> {
        if let Some(revocation) = client.revocation() {
            self.handle.waits(&revocation.to_string());
            tokio::time::sleep(RETRY_AFTER).await;
            return Ok(());
        }
        let read = following.read(true).await;
        self.handle.on_survey(&following.reader);
        let decrees = match read {
            Ok(decrees) => decrees,
            Err(Missing::Withheld) => return Err(FollowError::Withheld.into()),
            Err(Missing::Gone { .. }) => {
                if self.fetch_snapshot(client).await? {
                    following.go_to(self.handle.replay().executor.executed().0 + 1);
                } else {
                    let gone = FollowError::Gone(Decree(following.reader.next_decree()));
                    self.handle.waits(&format!(
                        "{gone}. A newer snapshot helps, too: `twostep cluster snapshot`"
                    ));
                    tokio::time::sleep(RETRY_AFTER).await;
                }
                return Ok(());
            }
        };
        if let Some(last) = decrees.last() {
            self.await_epoch(client, last.note.epoch).await?;
        }
        decrees.iter().try_for_each(|decree| self.execute(decree))?;
        let wanted = self.handle.replay().wanted();
        if let Some(wanted) = wanted.filter(|_| self.asked_at.elapsed() >= COMPARE_EVERY) {
            let certificate = certificate_from(client, &self.epochs, wanted).await;
            self.asked_at = Instant::now();
            if let Some(certificate) = certificate {
                self.handle.replay().compare(&certificate, &self.epochs)?;
            }
        }
        self.saving
            .save_if_due(&mut self.handle.replay(), &self.epochs);
        self.handle.publish();
        Ok(())
    }

    fn execute(&mut self, decree: &ExecutedDecree) -> Result<(), MirrorError> {
        let mut replay = self.handle.replay();
        replay.execute(decree, &self.epochs)?;
        self.saving.on_decree(decree, &mut replay, &self.epochs);
        Ok(())
    }

    async fn await_epoch(&mut self, client: &Client, epoch: u32) -> Result<(), MirrorError> {
        if self.epochs.len() > epoch as usize {
            return Ok(());
        }
        let cluster = client
            .wait_for_cluster(|now| now.configuration.epoch().0 >= epoch)
            .await;
        let births = cluster.ok_or(ConnectError::Stopped)?.births;
        self.epochs = self.client.epochs_with(&births)?;
        if let Err(error) = self.client.follow(&births) {
            warn!("cannot save the current nodes: {error}");
        }
        Ok(())
    }

    /// Returns whether it has installed a newer state.
    async fn fetch_snapshot(&mut self, client: &Client) -> Result<bool, MirrorError> {
        let executed = self.handle.replay().executor.executed();
        let Some(fetched) = self
            .saving
            .fetch(&mut OrderLinks::new(client), executed)
            .await?
        else {
            return Ok(false);
        };
        self.await_epoch(client, fetched.head.epoch).await?;
        self.install(fetched, true)?;
        self.saving.keep_fetched().map(|()| true)
    }

    fn install(&mut self, saved: SavedState, is_fetched: bool) -> Result<(), MirrorError> {
        self.saving
            .install((saved, is_fetched), &mut self.handle.replay(), &self.epochs)?;
        self.handle.on_installed();
        Ok(())
    }
}
