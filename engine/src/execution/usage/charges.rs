//! What the requests of one decree count for their clients.

use crate::execution::retention::weight::OPERATION_BYTES;
use crate::message::batch::request_bytes;
use crate::types::ClientId;

/// The executor adds only requests that their session takes for the first time. A lying leader can
/// order all others again and again.
#[derive(Debug, Default)]
pub(crate) struct Charges(pub(super) Vec<Charge>);

#[derive(Clone, Copy, Debug)]
pub(super) struct Charge {
    pub client: ClientId,
    pub appended_bytes: u64,
    pub other_bytes: u64,
}

impl Charges {
    /// Counts operations as the retention does, or a part of an operation.
    #[inline]
    pub fn add_appended(&mut self, client: ClientId, operations: &[&[u8]]) {
        let charge = self.of(client);
        for operation in operations {
            charge.appended_bytes += operation.len() as u64 + OPERATION_BYTES;
        }
    }

    pub fn add_counted(&mut self, client: ClientId, bytes: u64) {
        self.of(client).appended_bytes += bytes;
    }

    /// Counts requests with this content that have appended nothing.
    pub fn add_other(&mut self, client: ClientId, requests: &[&[u8]]) {
        let charge = self.of(client);
        for request in requests {
            charge.other_bytes += request_bytes(request.len()) as u64;
        }
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// The requests of a bundle share one charge.
    #[inline]
    fn of(&mut self, client: ClientId) -> &mut Charge {
        if self.0.last().is_none_or(|last| last.client != client) {
            self.0.push(Charge {
                client,
                appended_bytes: 0,
                other_bytes: 0,
            });
        }
        self.0.last_mut().expect("the client has a charge")
    }
}
