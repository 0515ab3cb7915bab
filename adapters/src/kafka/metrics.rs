//! The figures of the Kafka port, for Prometheus.

use std::fmt::{self, Write};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ApiKey;
use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue, LabelValueEncoder};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::order::metrics::PortMetrics;

#[derive(Clone, Debug, Default)]
pub(super) struct KafkaMetrics {
    requests: Family<Request, Counter>,
    pub(super) connections: Gauge,
    pub(super) coordinator: Gauge,
    pub(super) members: Gauge,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Request {
    api: Api,
    error: Error,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Api(i16);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Error(i16);

impl KafkaMetrics {
    pub(super) fn count(&self, api: ApiKey, error: Option<ResponseError>) {
        let request = Request {
            api: Api(api as i16),
            error: Error(super::api::code(error)),
        };
        self.requests.get_or_create(&request).inc();
    }
}

impl PortMetrics for KafkaMetrics {
    fn register(&self, all: &mut Registry) {
        all.register(
            "kafka_requests",
            "Requests of Kafka's clients that have ended, by their API and their first error",
            self.requests.clone(),
        );
        all.register(
            "kafka_connections",
            "Open connections of Kafka's clients",
            self.connections.clone(),
        );
        all.register(
            "kafka_coordinator",
            "Whether this gateway coordinates the groups of its client",
            self.coordinator.clone(),
        );
        all.register(
            "kafka_group_members",
            "Members of the groups that this gateway coordinates",
            self.members.clone(),
        );
    }
}

impl EncodeLabelValue for Api {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> fmt::Result {
        let api = ApiKey::try_from(self.0).map_err(|_| fmt::Error)?;
        write!(encoder, "{api:?}")
    }
}

/// In Kafka's spelling, such as `NOT_COORDINATOR`.
impl EncodeLabelValue for Error {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> fmt::Result {
        let error = ResponseError::try_from_code(self.0);
        let name = error.map_or_else(|| "None".to_owned(), |it| format!("{it:?}"));
        for (place, letter) in name.char_indices() {
            if place > 0 && letter.is_ascii_uppercase() {
                encoder.write_char('_')?;
            }
            encoder.write_char(letter.to_ascii_uppercase())?;
        }
        Ok(())
    }
}
