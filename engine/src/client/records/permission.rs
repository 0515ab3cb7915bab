//! Whether the cluster takes compressed batches. Each answer to an append says so, so a client asks
//! only before its first one.

use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::Relaxed;

use twostep_protocol::__private::Rule;

use super::draft::COMPRESSED_BYTES_MIN;
use crate::client::Freshness;
use crate::client::facade::Client;
use crate::execution::cluster_request::{ClusterAnswer, ClusterRequest};
use crate::execution::records::PLAIN_RECORDS_MAX;

const UNKNOWN: u8 = 0;
const OFF: u8 = 1;
const ON: u8 = 2;

#[derive(Debug, Default)]
pub(crate) struct Permission(AtomicU8);

impl Permission {
    pub fn set(&self, may_compress: bool) {
        self.0.store(if may_compress { ON } else { OFF }, Relaxed);
    }
}

impl Client {
    /// Whether to try compression for a batch of this size. For one that has no other form, the learners decide.
    pub(in crate::client) async fn tries_compression(&self, count: usize, bytes: usize) -> bool {
        if bytes < COMPRESSED_BYTES_MIN || !Rule::Records.holds_in(self.version()) {
            return false;
        }
        if self.compression.0.load(Relaxed) == UNKNOWN {
            // Other appends do not wait for the answer.
            self.compression.set(false);
            let question = ClusterRequest::ShowSettings.to_question();
            if let Ok(Some(read)) = Box::pin(self.try_read(question, Freshness::Stale)).await
                && let Some(ClusterAnswer::Settings(settings)) = ClusterAnswer::parse(&read.reply)
            {
                self.compression.set(settings.has_compression);
            }
        }
        self.compression.0.load(Relaxed) == ON || count > PLAIN_RECORDS_MAX
    }
}
