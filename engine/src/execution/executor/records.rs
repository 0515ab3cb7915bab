//! Checks the content of appends against the admins' settings, and counts offsets
//! (`engine/docs/records.md`).

use twostep_protocol::__private::Rule;

use super::Executor;
use super::ordered_append::OrderedAppend;
use crate::execution::founding::Founding;
use crate::execution::records::answer::{Details, Flaw, Opening};
use crate::execution::records::attributes;
use crate::execution::state_machine::StateMachine;
use crate::types::ClientId;

impl<S: StateMachine> Executor<S> {
    /// Takes the tables as the next decree will find them, and shows the count to other threads.
    pub(super) fn enter_records(&mut self) {
        if Rule::Records.holds_in(self.version) {
            let epoch = self.registry.configuration();
            (self.offsets).begin(epoch.base(), Founding::of(epoch).first_offset());
        }
        self.read_settings();
        self.stream().lock().offsets = self.offsets.clone();
    }

    /// Ends a decree of version 5 that gives followers this many operations.
    pub(super) fn count_operations(&mut self, operations: u64) {
        assert!(
            self.machine.is_external() || operations == self.recent.tally.operations,
            "answers have counted what followers get"
        );
        self.offsets.next += operations;
        self.recent.offsets = Some(self.offsets.clone());
        self.read_settings();
    }

    /// A change of the settings holds from the next decree on.
    fn read_settings(&mut self) {
        let settings = *self.stream().settings();
        self.settings = settings;
    }

    /// An external state machine gets a decree as one block, whose size its own limits must bound.
    pub(super) fn may_compress(&self) -> bool {
        self.settings.has_compression && !self.machine.is_external()
    }

    /// The learners of a chain must be able to order their blocks.
    #[inline]
    pub(super) fn operation_bytes_max(&self, client: ClientId) -> usize {
        let set = self.settings.operation_bytes_max;
        let set = set.filter(|_| !self.registry.makes_blocks(client));
        set.map_or(usize::MAX, |it| usize::try_from(it).unwrap_or(usize::MAX))
    }

    /// For an answer about the operation with this offset. None before protocol version 5.
    pub(super) fn details(&self, offset: Option<u64>) -> Option<Details> {
        Rule::Records.holds_in(self.version).then(|| Details {
            offset: offset.filter(|_| !self.machine.is_external()),
            may_compress: self.may_compress(),
            time: None,
        })
    }

    /// For an answer about the next operation of the decree that is being executed.
    pub(super) fn next_details(&self) -> Option<Details> {
        self.details(Some(self.offsets.next + self.recent.tally.operations))
    }

    /// None before protocol version 5.
    pub(super) fn opening(&self, client: ClientId, name: &str) -> Option<Opening> {
        Rule::Records.holds_in(self.version).then(|| Opening {
            may_compress: self.may_compress(),
            operation_bytes_max: self.settings.operation_bytes_max,
            mark: self.transactions.producers.mark(client, name).to_vec(),
        })
    }

    /// What shows without decompressing or reading attributes.
    pub(super) fn obvious_flaw(
        &self,
        client: ClientId,
        append: &OrderedAppend<'_>,
    ) -> Option<Flaw> {
        let bytes_max = self.operation_bytes_max(client);
        match append.compressed() {
            _ if append.is_malformed => Some(Flaw::Malformed),
            Some(_) if !self.may_compress() => Some(Flaw::Compressed),
            Some(it) if it.content_bytes > self.limits.request_bytes_max as usize => {
                Some(Flaw::Malformed)
            }
            None if bytes_max < usize::MAX => {
                let longest = append.members().iter().map(|one| one.len()).max();
                too_large(longest?, bytes_max)
            }
            _ => None,
        }
    }

    /// Checks all of an append. Leaves the members of a compressed one in `self.decompressed`.
    pub(super) fn flaw(&mut self, client: ClientId, append: &OrderedAppend<'_>) -> Option<Flaw> {
        if let Some(flaw) = self.obvious_flaw(client, append) {
            return Some(flaw);
        }
        let annex = append.annex.filter(|annex| !annex.stored.is_empty())?;
        let longest = match annex.compressed {
            Some(compressed) => {
                (compressed.decompress(&mut self.decompressed)).map(|it| it.longest)
            }
            None => attributes::check(annex.stored, append.members().iter().copied()),
        };
        longest.map_or(Some(Flaw::Malformed), |longest| {
            too_large(longest, self.operation_bytes_max(client))
        })
    }
}

fn too_large(bytes: usize, bytes_max: usize) -> Option<Flaw> {
    (bytes > bytes_max).then_some(Flaw::TooLarge {
        bytes_max: bytes_max as u64,
    })
}
