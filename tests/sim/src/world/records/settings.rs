//! The admin turns compression on and off, and limits the size of records. From the next decree on,
//! learners must refuse all that a setting forbids, and nothing else.

use twostep_engine::__private::Rule;
use twostep_engine::__private::producers::{ProducerAnswer, Refusal};
use twostep_engine::__private::quotas::{ClusterAnswer, ClusterRequest, Edit};
use twostep_engine::__private::records::Flaw;
use twostep_engine::message::batch::RequestKind;

use crate::checkers::history::Execution;
use crate::checkers::{Finding, Property, found};
use crate::judge::Attributes;
use crate::requests::{OrderedRequest, requests_of};
use crate::scenario::resources::RecordsPlan;
use crate::world::World;

const CHANGES_MAX: u32 = 6;

#[derive(Clone, Copy, Debug)]
pub(super) struct Settings {
    pub has_compression: bool,
    pub operation_bytes_max: Option<u64>,
}

impl World<'_> {
    /// A decree of a mixed world was ordered.
    pub(in crate::world) fn draw_record_settings(&mut self) {
        if !self.resources.records.is_some_and(|it| it.has_admin)
            || self.records.changes == CHANGES_MAX
            || !Rule::Records.holds_in(self.configuration.version())
            || !self.clients[0].busy
            || self.changes()
        {
            return;
        }
        let own = &mut self.records;
        let is_on = !own.settings.has_compression;
        // An external state machine takes no compression.
        let turns_on = is_on && !self.is_external;
        if !own.random.chance(if turns_on { 150 } else { 20 }) {
            return;
        }
        own.changes += 1;
        let edit = if turns_on || !is_on && own.random.chance(500) {
            Edit::SetCompression { is_on }
        } else {
            let is_set = own.settings.operation_bytes_max.is_some();
            let bytes = (!is_set).then_some(RecordsPlan::OPERATION_BYTES_MAX as u64);
            Edit::SetOperationLimit { bytes }
        };
        self.send_edits(vec![edit]);
    }

    /// The witness must have read the decree.
    pub(in crate::world) fn judge_record_settings(
        &mut self,
        execution: &Execution,
    ) -> Result<(), Finding> {
        if self.resources.records.is_none() {
            return Ok(());
        }
        let (decree, mut settings) = (execution.decree.note.decree, self.records.settings);
        settings.has_compression &= !self.is_external;
        for one in requests_of(&execution.decree) {
            let name = (one.request.session, one.request.seq);
            let reply = execution.replies.get(&name).map_or(&[][..], Vec::as_slice);
            let attributes = self.judging.witnessed_attributes(decree, one.index);
            if let Some(wrong) = settings.objection(&one, attributes, reply) {
                let what = format!(
                    "decree {decree} {wrong} at {} under {settings:?}",
                    one.index
                );
                return found(Property::Conduct, what);
            }
            if one.is_compressed && one.member == 1 {
                self.records.compressed.insert(decree);
                self.reached.note(if one.is_named {
                    "compressed batch of a producer"
                } else {
                    "compressed batch"
                });
            }
            self.follow_settings(&one, reply);
        }
        Ok(())
    }

    fn follow_settings(&mut self, one: &OrderedRequest<'_>, reply: &[u8]) {
        if one.request.kind == RequestKind::Admin
            && let Some(ClusterRequest::Change { change, .. }) =
                ClusterRequest::parse(one.request.operation)
            && ClusterAnswer::parse(reply) == Some(ClusterAnswer::Done)
        {
            let settings = &mut self.records.settings;
            for edit in change.edits {
                match edit {
                    Edit::SetCompression { is_on } => {
                        settings.has_compression = is_on;
                        self.reached.note(if is_on {
                            "compression turned on"
                        } else {
                            "compression turned off"
                        });
                    }
                    Edit::SetOperationLimit { bytes } => {
                        settings.operation_bytes_max = bytes;
                        self.reached.note("operation limit changed");
                    }
                    _ => {}
                }
            }
        }
    }
}

impl Settings {
    /// Says what these settings forbid of the outcome of a request.
    fn objection(
        self,
        one: &OrderedRequest<'_>,
        attributes: Option<&Attributes>,
        reply: &[u8],
    ) -> Option<&'static str> {
        let flaw = match ProducerAnswer::parse(reply).filter(|_| one.is_named) {
            Some(ProducerAnswer::Refused(Refusal::Flawed(flaw))) => Some(flaw),
            _ => Flaw::in_answer(reply).filter(|_| one.head.is_some()),
        };
        let bytes = one.streamed.as_ref().map_or(0, Vec::len) + attributes.map_or(0, bytes_of);
        match flaw {
            Some(Flaw::Compressed) if self.has_compression => Some("refuses compression"),
            Some(Flaw::TooLarge { bytes_max }) if Some(bytes_max) != self.operation_bytes_max => {
                Some("refuses a record by another limit")
            }
            _ if one.is_compressed && !self.has_compression => Some("runs a compressed batch"),
            _ if self.operation_bytes_max.is_some_and(|it| bytes as u64 > it) => {
                Some("appends too large a record")
            }
            _ => None,
        }
    }
}

/// It leaves out the length of each field, which learners also count.
fn bytes_of(attributes: &Attributes) -> usize {
    let length = |field: &Option<Vec<u8>>| field.as_ref().map_or(0, Vec::len);
    let headers = attributes.headers.iter();
    let headers = headers.map(|(name, value)| name.len() + length(value));
    length(&attributes.key) + headers.sum::<usize>()
}
