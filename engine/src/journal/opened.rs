//! A journal that is open for reading, before anything is written to it.

use std::sync::Arc;

use twostep_net::pool::Pool;

use super::appender::Appender;
use super::archive::{Archive, Unread};
use super::damage::Tolerance;
use super::error::JournalError;
use super::format::Owner;
use super::layout::JournalLayout;
use super::record::ReadContext;
use super::records::Records;
use super::scan::{Resumed, TornTail, index_of, scan_for};
use super::segment::{RetiredSegment, Segment};
use super::skipped::Resumption;
use crate::disk::folder::Folder;
use crate::message::Checkpoint;
use crate::message::record::Record;
use crate::types::Decree;

#[derive(Debug)]
pub struct Journal {
    appender: Appender,
    shape: JournalLayout,
    /// A segment that was created ahead.
    spare: Option<Segment>,
    retired: Vec<RetiredSegment>,
    cut: Option<TornTail>,
    pruned: Decree,
    resumed: Resumed,
}

impl Journal {
    /// Creates a durable journal. `born` says that its node has never run before. Fails if the
    /// folder holds a journal already.
    pub fn create(
        folder: Arc<dyn Folder>,
        shape: JournalLayout,
        born: bool,
    ) -> Result<Journal, JournalError> {
        Ok(Journal {
            appender: Appender::create(folder, shape, born)?,
            shape,
            spare: None,
            retired: Vec::new(),
            cut: None,
            pruned: Decree::NONE,
            resumed: Resumed::default(),
        })
    }

    /// Opens and checks the journal in `folder`; none if there is none.
    pub fn open(
        folder: Arc<dyn Folder>,
        shape: JournalLayout,
    ) -> Result<Option<Journal>, JournalError> {
        Journal::open_for(folder, shape, (None, None))
    }

    /// The same for the start of a node. If that has kept its state, and the journal has no
    /// [`checkpoint`](Self::checkpoint), it is incomplete, and must be opened again.
    pub(crate) fn open_for(
        folder: Arc<dyn Folder>,
        shape: JournalLayout,
        (resumption, tolerance): (Option<&Resumption>, Option<&Tolerance>),
    ) -> Result<Option<Journal>, JournalError> {
        let found = scan_for(&*folder, shape.owner, shape.places, (resumption, tolerance))?;
        let Some((mut found, mut resumed)) = found else {
            return Ok(None);
        };
        // Learned decrees ascend, so all later ones were read, too.
        let both = found.index.span().zip(resumption);
        let is_read = both.is_some_and(|(learned, kept)| {
            learned.contains(&kept.decree) && learned.contains(&kept.executed)
        });
        resumed.checkpoint = resumed.checkpoint.filter(|_| is_read);
        let (spare, cut) = (found.spare.take(), found.cut.take());
        let retired = std::mem::take(&mut found.retired);
        let pruned = found.preamble.pruned;
        let mut appender = Appender::new(folder, shape, found);
        // The node relies on these records from now on, and they are synced.
        appender.mark();
        appender.sync()?;
        Ok(Some(Journal {
            appender,
            shape,
            spare,
            retired,
            cut,
            pruned: pruned.max(resumed.skipped.up_to),
            resumed,
        }))
    }

    /// The checkpoint of the kept state, if the journal has it and the decrees that follow.
    pub(crate) fn checkpoint(&self) -> Option<Checkpoint> {
        self.resumed.checkpoint
    }

    /// Records, durably, that the node runs without this journal, so it makes promises that the
    /// journal does not hold.
    pub fn went_back(&mut self) -> Result<(), JournalError> {
        let appender = &mut self.appender;
        if appender.append(&Record::WentBack).is_err() {
            let next = match self.spare.take() {
                Some(spare) => spare,
                None => appender.make_next()?,
            };
            appender.begin_segment(next);
            let fits = appender.append(&Record::WentBack);
            assert!(fits.is_ok(), "a segment has room for the largest record");
        }
        appender.sync()
    }

    /// Whether the node began with this journal. If not, the node has lost an earlier one.
    pub fn born(&self) -> bool {
        self.appender.born()
    }

    /// Whether the journal has no records.
    pub fn is_untouched(&self) -> bool {
        self.appender.durable() == 0
    }

    /// Whether it has dropped segments, because snapshots included them.
    pub(crate) fn is_pruned(&self) -> bool {
        let first = self.appender.kept().next();
        first.is_some_and(|segment| segment.number > 1)
    }

    /// Whether the start has passed over damage.
    pub(crate) fn is_damaged(&self) -> bool {
        self.resumed.detours.is_some()
    }

    /// The write that a power cut interrupted, if there was one.
    pub fn cut(&self) -> Option<&TornTail> {
        self.cut.as_ref()
    }

    /// The length of all entries. Bytes.
    pub fn entry_bytes(&self) -> u64 {
        self.appender.kept().map(|kept| kept.end as u64).sum()
    }

    /// Reads learned decrees into memory of `pool`, also while the journal is written.
    pub fn archive(&self, pool: Pool) -> Archive {
        let mut archive = Archive::new(self.folder(), self.appender.index(), pool);
        if let (Some(first), Some(last)) = (
            self.resumed.skipped.segments.first(),
            self.appender.kept().last(),
        ) {
            let (folder, of) = (self.folder(), (self.shape.owner, self.shape.places));
            let numbers = first.number..last.number + 1;
            let read = move |last| index_of(&*folder, of, numbers, last);
            archive.unread = Some(Unread(Box::new(read)));
        }
        archive
    }

    /// Where the bodies of the learned decrees are.
    pub(crate) fn index(&self) -> Arc<super::archive::Index> {
        let index = self.appender.index();
        // Opening has synced what an earlier process wrote.
        index.on_durable();
        index
    }

    /// The segments that an earlier process retired.
    pub fn retired(&self) -> &[RetiredSegment] {
        &self.retired
    }

    pub(super) fn folder(&self) -> Arc<dyn Folder> {
        Arc::clone(self.appender.folder())
    }

    pub(super) fn owner(&self) -> Owner {
        self.shape.owner
    }

    /// The writing end, and a segment that was created ahead.
    pub fn into_appender(self) -> (Appender, Option<Segment>) {
        (self.appender, self.spare)
    }

    /// All records, in the order in which they were stored.
    pub fn records(&self, reading: ReadContext) -> Records {
        let mut records = Records::new(
            Arc::clone(self.appender.folder()),
            self.shape.owner,
            reading,
            self.pruned,
            self.appender
                .kept()
                .copied()
                .skip(self.resumed.skipped.segments.len()),
            self.shape.places,
        );
        records.detours.clone_from(&self.resumed.detours);
        records
    }
}
