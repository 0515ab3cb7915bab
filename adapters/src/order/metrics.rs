//! The figures of a gateway, for Prometheus.

use axum::http::StatusCode;
use prometheus_client::encoding::{EncodeLabelSet, prometheus_text};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use tokio::time::Instant;
use twostep_engine::__private::resident_bytes;
use twostep_engine::Decree;
use twostep_engine::node::cpu_seconds;

use crate::chain_health::ChainHealth;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Request {
    route: &'static str,
    status: u16,
}

#[derive(Debug)]
pub(crate) struct Metrics {
    requests: Family<Request, Counter>,
    appended: Counter,
    append_seconds: Histogram,
    pub(super) streams: Gauge,
    pub streamed: Counter,
    #[cfg(feature = "kafka")]
    of_port: std::sync::OnceLock<Box<dyn PortMetrics>>,
}

/// The figures of another port of the gateway.
#[cfg(feature = "kafka")]
pub(crate) trait PortMetrics: std::fmt::Debug + Send + Sync + 'static {
    fn register(&self, all: &mut Registry);
}

impl Default for Metrics {
    fn default() -> Metrics {
        Metrics {
            requests: Family::default(),
            appended: Counter::default(),
            append_seconds: Histogram::new(exponential_buckets(0.001, 2.0, 15)),
            streams: Gauge::default(),
            streamed: Counter::default(),
            #[cfg(feature = "kafka")]
            of_port: std::sync::OnceLock::new(),
        }
    }
}

impl Metrics {
    /// It keeps the first port.
    #[cfg(feature = "kafka")]
    pub fn add(&self, port: impl PortMetrics) {
        let _ = self.of_port.set(Box::new(port));
    }

    pub const CONTENT_TYPE: &str = prometheus_text::CONTENT_TYPE;

    /// Counts an answer that the gateway has sent.
    pub fn count(&self, route: &'static str, status: StatusCode) {
        let status = status.as_u16();
        self.requests
            .get_or_create(&Request { route, status })
            .inc();
    }

    /// Counts a successful append. A repeat has no operations.
    pub fn count_append(&self, began: Instant, operations: usize) {
        self.appended.inc_by(operations as u64);
        self.append_seconds.observe(began.elapsed().as_secs_f64());
    }

    /// `newest` is None unless the cluster answers, and `missing_links` until it has connected.
    pub fn to_text(
        &self,
        newest: Option<Decree>,
        missing_links: Option<usize>,
        chain: Option<ChainHealth>,
    ) -> String {
        let (mut all, mut text) = (Registry::with_prefix("twostep_gateway"), String::new());
        all.register(
            "ready",
            "Whether the cluster answers the gateway, and no ABCI chain is stalled",
            ConstGauge::new(i64::from(
                newest.is_some() && chain.is_none_or(|it| it.is_healthy),
            )),
        );
        if let Some(chain) = chain {
            all.register(
                "chain_height",
                "The newest block of the ABCI chain",
                ConstGauge::new(chain.height),
            );
        }
        if let Some(Decree(newest)) = newest {
            all.register(
                "newest_decree",
                "The newest decree of the cluster",
                ConstGauge::new(newest as f64),
            );
        }
        if let Some(missing) = missing_links {
            all.register(
                "missing_links",
                "Proposers and learners that the gateway cannot reach",
                ConstGauge::new(missing as f64),
            );
        }
        all.register(
            "requests",
            "HTTP requests that were answered",
            self.requests.clone(),
        );
        all.register(
            "appended_operations",
            "Operations whose append was acknowledged, without repeats",
            self.appended.clone(),
        );
        all.register(
            "append_seconds",
            "The latency of successful appends and batches",
            self.append_seconds.clone(),
        );
        all.register("streams", "Open streams of the order", self.streams.clone());
        all.register(
            "streamed_operations",
            "Operations that all streams and Kafka fetches have sent",
            self.streamed.clone(),
        );
        all.register(
            "cpu_seconds",
            "CPU time of the process",
            ConstCounter::new(cpu_seconds()),
        );
        all.register(
            "resident_memory_bytes",
            "Resident memory of the process",
            ConstGauge::new(resident_bytes() as f64),
        );
        #[cfg(feature = "kafka")]
        if let Some(of_port) = self.of_port.get() {
            of_port.register(&mut all);
        }
        prometheus_text::encode(&mut text, &all).expect("a string takes all text");
        text
    }
}
