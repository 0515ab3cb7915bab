//! The length of a body, as all learners count it.
//!
//! The value of a batch does not cover authenticators, so correct learners may hold bodies of one
//! value with different lengths. From protocol version 2 on, each authenticator counts with the
//! usual length.

use twostep_protocol::__private::Rule;

use crate::configuration::{Admission, Configuration};
use crate::message::batch::{Batch, TAG_BYTES};
use crate::quorum::FaultModel;

const SIGNATURE_BYTES: usize = 64;
const IDENTITY_BYTES: usize = 64;

#[derive(Clone, Copy, Debug)]
pub(super) struct BodyLength {
    /// The length charged for each authenticator. None in version 1, which uses the actual length.
    authenticator_bytes: Option<usize>,
}

impl BodyLength {
    pub fn new(configuration: &Configuration) -> BodyLength {
        let usual = match configuration.admission() {
            _ if configuration.model() == FaultModel::Lean => IDENTITY_BYTES + SIGNATURE_BYTES,
            Admission::Mac => configuration.voting().len() * TAG_BYTES,
            Admission::Signed => SIGNATURE_BYTES,
            Admission::Link => 0,
        };
        let authenticator_bytes = Rule::SnapshotsByOrder
            .holds_in(configuration.version())
            .then_some(usual);
        BodyLength {
            authenticator_bytes,
        }
    }

    pub fn of(self, batch: &Batch) -> usize {
        match self.authenticator_bytes {
            Some(each) => batch.len_without_authenticators() + batch.len() as usize * each,
            None => batch.body().len(),
        }
    }
}
