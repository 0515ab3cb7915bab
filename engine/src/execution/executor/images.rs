//! Makes images of the executor's state, and loads those of snapshots and backups.

use std::io;

use twostep_protocol::__private::Rule;

use super::Executor;
use crate::execution::founding::Founding;
use crate::execution::offsets::Offsets;
use crate::execution::open_transactions::OpenTransactions;
use crate::execution::open_transactions::TransactionImage;
use crate::execution::registry::Registry;
use crate::execution::session::SessionReader;
use crate::execution::settings::AgreedSettings;
use crate::execution::snapshot::{Image, ImageReader, SealedSnapshot, chunk_bytes};
use crate::execution::state_machine::{ChunkSource, SnapshotReader, StateMachine};
use crate::execution::table_frame::TableFrame;
use crate::message::Snapshot;
use crate::types::{Decree, Digest, Timestamp};

impl<S: StateMachine> Executor<S> {
    /// Builds the image after the last decree, with `state` as the state machine's content.
    pub(super) fn image_with(&self, state: Box<dyn SnapshotReader>) -> Image {
        let chunk_bytes = chunk_bytes(&self.limits);
        let clients = self.registry.to_bytes();
        let after = (self.executed, self.time);
        let sessions = self.sessions.image();
        Image::new(after, chunk_bytes, clients, sessions, state)
            .with_transactions(self.tables_image())
    }

    /// The tables that follow the state in an image.
    pub(super) fn tables_image(&self) -> TransactionImage {
        let mut image = self.transactions.image();
        image.retention = self.stream().retention().image();
        let usage = self.stream().usage().image();
        image.tables = usage.into_iter().map(TableFrame::Usage).collect();
        let settings = *self.stream().settings();
        if settings != AgreedSettings::default() {
            image.tables.push_back(TableFrame::Settings(settings));
        }
        let tables = &mut image.tables;
        if self.offsets != Offsets::default() {
            tables.push_back(TableFrame::Offsets(self.offsets.clone()));
        }
        tables.extend(self.registry.members().image().map(TableFrame::Members));
        tables.extend(
            self.stream()
                .history()
                .after(0)
                .cloned()
                .map(TableFrame::History),
        );
        let retention = self.stream().retention();
        let graces = retention.graces.all();
        tables.extend(graces.map(|(id, grace)| TableFrame::Grace(id.clone(), *grace)));
        tables.extend(retention.group_frames().map(TableFrame::Group));
        tables.extend(self.transactions.producers.id_frames().map(TableFrame::Id));
        image
    }

    /// Builds the image after the last decree, regardless of the schedule.
    pub(crate) fn image_now(&mut self) -> Image {
        self.undo_tentative();
        self.image_with(self.machine.snapshot())
    }

    /// Takes an image if this is the state with which the epoch begins. Returns whether it is.
    pub(crate) fn image_base(&mut self) -> bool {
        let is_base = self.schedule.is_base(self.executed);
        if is_base {
            self.undo_tentative();
            let state = self.checked_snapshot();
            self.image = Some(self.image_with(state));
        }
        is_base
    }

    /// Takes the newest image. None if it was taken already.
    pub fn take_image(&mut self) -> Option<Image> {
        self.image.take()
    }

    /// Loads the state and the sessions of a certified snapshot. Execution continues after its
    /// decree. An error leaves clients and sessions unchanged. The state is unchanged, too, if the
    /// state machine has rejected the snapshot as [`StateMachine::restore`] requires.
    pub fn install(&mut self, snapshot: &Snapshot, chunks: &mut dyn ChunkSource) -> io::Result<()> {
        self.load(snapshot.decree, snapshot.results, chunks, S::restore)
    }

    /// Loads the image of a decree with these results. `restore` gets the chunks of its state.
    pub(crate) fn load(
        &mut self,
        decree: Decree,
        results: Digest,
        chunks: &mut dyn ChunkSource,
        restore: impl FnOnce(&mut S, &mut dyn ChunkSource) -> io::Result<()>,
    ) -> io::Result<()> {
        self.undo_tentative();
        let session_bytes_max = SessionReader::session_bytes_max(&self.limits);
        let mut image = ImageReader::new(chunks, session_bytes_max);
        let time = image.time()?;
        let mut sessions = SessionReader::new(&self.limits);
        let mut frame = Vec::new();
        let mut registry = Vec::new();
        let broken = |why| io::Error::new(io::ErrorKind::InvalidData, why);
        while image.next_frame(&mut frame)? {
            registry.extend_from_slice(&frame);
            if registry.len() > 2 * self.limits.body_bytes_max as usize {
                break;
            }
        }
        while image.next_frame(&mut frame)? {
            sessions.feed(&frame).map_err(broken)?;
        }
        let sessions = sessions.finish().map_err(broken)?;
        let registry = Registry::parse(&registry).ok_or_else(broken_registry)?;
        restore(&mut self.machine, &mut image)?;
        self.may_hold_kept = false;
        self.transactions = image.finish()?;
        self.sessions = sessions;
        *self.recent.shared().retention() = std::mem::take(&mut self.transactions.loaded_retention);
        *self.recent.shared().usage() = std::mem::take(&mut self.transactions.loaded_usage);
        *self.recent.shared().settings() = self.transactions.loaded_settings;
        *self.recent.shared().history() = std::mem::take(&mut self.transactions.loaded_history);
        let members = std::mem::take(&mut self.transactions.loaded_members);
        self.registry.install(registry, members);
        self.share_members();
        if self.schedule.is_base(decree) {
            // An image omits a table that no decree has used yet.
            self.stream()
                .retention()
                .enter(self.registry.configuration());
        }
        self.publish_readings();
        self.offsets = std::mem::take(&mut self.transactions.loaded_offsets);
        self.continue_after(decree, results);
        self.enter_records();
        self.schedule.resume(decree);
        self.keep_soon();
        self.image = None;
        self.time = time;
        Ok(())
    }

    fn continue_after(&mut self, decree: Decree, results: Digest) {
        self.executed = decree;
        self.results = results;
        self.resume_stream();
        self.stream().lock().results = Some(results);
    }

    fn resume_stream(&mut self) {
        self.recent.offsets = Some(self.offsets.clone());
        (self.recent).resume(self.executed, self.registry.shared_clients());
    }

    /// Begins with the state of another cluster's snapshot: before decree 1, or after its decree if
    /// this cluster continues that order.
    pub fn begin_with(&mut self, snapshot: SealedSnapshot) -> io::Result<()> {
        let decree = snapshot.snapshot.decree;
        let results = snapshot.snapshot.results;
        let (time, tables) = snapshot.load_state_and_tables(&mut self.machine)?;
        self.inherit(decree, results, time, tables);
        Ok(())
    }

    /// Like [`begin_with`](Self::begin_with), but takes the state from an executor of the other
    /// cluster.
    pub(crate) fn succeed(&mut self, mut old: Executor<S>) {
        let retention = std::mem::take(&mut *old.stream().retention());
        old.transactions.loaded_retention = retention;
        let usage = std::mem::take(&mut *old.stream().usage());
        old.transactions.loaded_usage = usage;
        let settings = *old.stream().settings();
        old.transactions.loaded_settings = settings;
        let history = std::mem::take(&mut *old.stream().history());
        old.transactions.loaded_history = history;
        old.transactions.loaded_offsets = old.offsets;
        self.machine = old.machine;
        self.machine.enter_version(self.version);
        self.machine.enter_epoch(self.registry.configuration());
        self.inherit(old.executed, old.results, old.time, old.transactions);
    }

    /// Admits the clients of the `old` cluster, before the first decree. Returns false if they do
    /// not fit.
    pub(crate) fn inherit_clients(&mut self, old: &Executor<S>) -> bool {
        let fits = self.registry.inherit(&old.registry).is_ok();
        self.share_members();
        self.resume_stream();
        fits
    }

    fn inherit(
        &mut self,
        decree: Decree,
        results: Digest,
        time: Timestamp,
        mut tables: OpenTransactions,
    ) {
        if self.stream().lock().needed == decree.0 {
            self.stream()
                .retention()
                .inherit_all(tables.loaded_retention);
            self.continue_after(decree, results);
            if Rule::RestoredKeys.holds_in(self.version) {
                self.transactions.keys = tables.keys;
            }
        } else {
            self.stream()
                .retention()
                .inherit_setting(&tables.loaded_retention);
            tables.producers.drop_receipts();
            tables.loaded_usage.forget_usage();
        }
        if Rule::Quotas.holds_in(self.version) {
            tables
                .loaded_usage
                .drop_quotas_of_unlisted(self.registry.roster());
            *self.stream().usage() = tables.loaded_usage;
            let founding = Founding::of(self.registry.configuration());
            founding.apply(&mut tables.loaded_settings);
            *self.stream().settings() = tables.loaded_settings;
            *self.stream().history() = tables.loaded_history;
            self.offsets = (tables.loaded_offsets).restored(self.executed, founding.first_offset());
            self.enter_records();
        }
        tables.producers.fence_all(&self.scope);
        self.transactions.producers = tables.producers;
        self.may_hold_kept = false;
        // The time of the other cluster may have run ahead.
        if !Rule::TimeSetBack.holds_in(self.version) {
            self.time = time;
        }
    }
}

fn broken_registry() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "this is not a list of clients")
}
