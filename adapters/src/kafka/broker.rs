//! What all Kafka connections of one gateway share.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use tokio::time::Instant;
use twostep_engine::Client;

use super::coordinator::Coordinator;
use super::lease::{Lease, SERVED_WITHIN};
use super::metrics::KafkaMetrics;
use super::offsets::Offsets;
use crate::order::Order;

pub(super) struct Broker {
    pub order: Arc<Order>,
    pub topic: String,
    pub lease: Lease,
    pub coordinator: Coordinator,
    pub offsets: Offsets,
    pub metrics: KafkaMetrics,
}

/// Finds our partition among those of one request.
pub(super) struct PartitionFinder<'a> {
    topic: &'a str,
    is_found: bool,
}

impl Broker {
    pub fn client(&self) -> &Client {
        self.order.sessions.client()
    }

    pub fn finder(&self) -> PartitionFinder<'_> {
        PartitionFinder {
            topic: &self.topic,
            is_found: false,
        }
    }

    /// For a search in the order, which must also succeed without a quorum. It may take three reads then.
    pub fn search_deadline(&self) -> Instant {
        Instant::from_std(self.order.sessions.deadline()).max(Instant::now() + 2 * SERVED_WITHIN)
    }

    /// Waits until the gateway stops.
    pub async fn ending(&self) {
        let mut is_ending = self.order.is_ending.subscribe();
        drop(is_ending.wait_for(|it| *it).await);
    }
}

impl PartitionFinder<'_> {
    /// Succeeds once at most, so that no request multiplies its work. Clients retry an unknown topic
    /// for minutes, so another topic counts as forbidden.
    pub fn check(&mut self, topic: &str, partition: i32) -> Result<(), ResponseError> {
        if topic != self.topic {
            Err(ResponseError::TopicAuthorizationFailed)
        } else if partition != 0 {
            Err(ResponseError::UnknownTopicOrPartition)
        } else if std::mem::replace(&mut self.is_found, true) {
            Err(ResponseError::InvalidRequest)
        } else {
            Ok(())
        }
    }
}
