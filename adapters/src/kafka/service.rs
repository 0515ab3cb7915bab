//! The Kafka port of a gateway as a service: its start, its connections and an end without lost answers.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::{join, join3, select};
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::{debug, warn};
use twostep_engine::__private::Secrets;
use twostep_engine::SessionPool;

use super::address::Address;
use super::api::Close;
use super::broker::Broker;
use super::connection::{self, Door};
use super::coordinator::Coordinator;
use super::groups;
use super::lease::Lease;
use super::metrics::KafkaMetrics;
use super::offsets::Offsets;
use super::requirements;
use super::tls::Tls;
use crate::http_service::HttpService;
use crate::order::Order;
use crate::peer::{OpenPeer, find_slot, on_accept_error};

const CONNECTIONS_MAX: usize = 4096;
/// A client with a wrong setting connects again and again.
const WARN_EVERY: Duration = Duration::from_secs(1);
/// The start does not wait longer for a quorum, because reading needs none.
const REGISTERED_WITHIN: Duration = Duration::from_secs(2);

/// All gateways of one client need the same topic, and must accept the same clients.
pub struct KafkaOptions {
    /// The name of the one topic.
    pub topic: String,
    /// Where clients reach this gateway.
    pub address: Address,
    /// With these, each client must use SASL PLAIN.
    pub passwords: Option<Secrets>,
    /// With this, each client must use TLS.
    pub tls: Option<Tls>,
}

/// The Kafka side of a gateway.
pub struct KafkaService {
    broker: Arc<Broker>,
    task: JoinHandle<()>,
}

struct Port {
    broker: Arc<Broker>,
    door: Door,
    warned_at: Mutex<Option<Instant>>,
}

impl KafkaService {
    /// Call this before [`start`](Self::start).
    ///
    /// # Errors
    /// Says what admins must change, if the cluster cannot serve Kafka's clients.
    ///
    /// # Cancel safety
    /// It changes nothing.
    pub async fn check(sessions: &SessionPool) -> Result<(), String> {
        requirements::check(sessions).await
    }

    /// Serves `listener` until [`end`](Self::end). It shares its followers and its metrics with `http`,
    /// which must be connected.
    ///
    /// # Cancel safety
    /// After a drop, the service may still run.
    pub async fn start(
        listener: TcpListener,
        options: KafkaOptions,
        sessions: &Arc<SessionPool>,
        http: Option<&HttpService>,
    ) -> KafkaService {
        let own = || {
            Order::new(
                Arc::clone(sessions),
                Arc::default(),
                watch::Sender::new(false),
            )
        };
        let order = http.and_then(HttpService::order).unwrap_or_else(own);
        let metrics = KafkaMetrics::default();
        order.metrics.add(metrics.clone());
        let broker = Arc::new(Broker {
            topic: options.topic,
            lease: Lease::new(Arc::clone(sessions), options.address),
            coordinator: Coordinator::default(),
            offsets: Offsets::default(),
            metrics,
            order,
        });
        let port = Arc::new(Port {
            broker: Arc::clone(&broker),
            door: Door {
                tls: options.tls,
                passwords: options.passwords,
            },
            warned_at: Mutex::default(),
        });
        let task = tokio::spawn(port.run(listener));
        broker.lease.refresh(REGISTERED_WITHIN).await;
        KafkaService { broker, task }
    }

    /// Gives the lease up, and waits for the answers to the batches and commits that it has taken.
    ///
    /// # Cancel safety
    /// After a drop, the service still ends.
    pub async fn end(self) {
        self.broker.order.is_ending.send_replace(true);
        let _ = self.task.await;
    }
}

impl Port {
    async fn run(self: Arc<Self>, listener: TcpListener) {
        let broker = &self.broker;
        // Each connection has a receiver.
        let connections = watch::Sender::new(());
        {
            let certificate = async {
                if let Some(tls) = &self.door.tls {
                    tls.follow().await;
                }
            };
            let upkeep = join3(broker.lease.keep(), groups::keep(broker), certificate);
            let limits = requirements::watch(&broker.order.sessions);
            let serving = join3(self.accept(listener, &connections), upkeep, limits);
            select(Box::pin(serving), pin!(broker.ending())).await;
        }
        let left = async {
            // Commits in flight need the lease.
            broker.coordinator.drain().await;
            broker.lease.leave().await;
        };
        join(left, connections.closed()).await;
    }

    async fn accept(self: &Arc<Self>, listener: TcpListener, connections: &watch::Sender<()>) {
        let room = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            let (stream, address) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    on_accept_error(&error);
                    // Connections that end free their descriptors.
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };
            let Some(slot) = find_slot(&room, "connection") else {
                let why =
                    format!("the gateway has {CONNECTIONS_MAX} connections; start another one");
                self.tell(address, &why);
                continue;
            };
            let (reader, writer) = stream.into_split();
            let peer = OpenPeer::new(writer, address, slot);
            let port = Arc::clone(self);
            let alive = connections.subscribe();
            tokio::spawn(async move {
                let open = &port.broker.metrics.connections;
                open.inc();
                let socket = (reader, &peer.0, address);
                let ended = connection::serve(&port.broker, &port.door, socket).await;
                open.dec();
                if let Err(Close::Because(why)) = ended {
                    port.tell(address, &why);
                }
                drop((peer, alive));
            });
        }
    }

    fn tell(&self, address: SocketAddr, why: &str) {
        let mut warned_at = self
            .warned_at
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if warned_at.is_some_and(|at| at.elapsed() < WARN_EVERY) {
            return debug!("closed the Kafka connection of {address}: {why}");
        }
        *warned_at = Some(Instant::now());
        warn!("closed the Kafka connection of {address}: {why}");
    }
}
