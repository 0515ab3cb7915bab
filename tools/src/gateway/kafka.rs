//! The Kafka port of `twostep gateway`.

use std::sync::Arc;

use anyhow::{Result, anyhow, ensure};
use tokio::net::TcpListener;
use twostep_adapters::__private::kafka::{KafkaOptions, KafkaService, Tls};
use twostep_engine::SessionPool;

use super::http::Http;
use super::kafka_flags::KafkaFlags;
use super::listening::{Protection, follow_passwords, listen};

/// It listens, but does not serve yet.
pub struct KafkaPort {
    listener: TcpListener,
    options: KafkaOptions,
}

pub struct Kafka(KafkaService);

impl KafkaPort {
    /// Checks the flags and their files. None without `--kafka`.
    pub fn open(flags: &KafkaFlags) -> Result<Option<KafkaPort>> {
        let Some(address) = flags.address else {
            return Ok(None);
        };
        let advertised = flags.kafka_advertise.as_deref().map(|text| {
            (text.parse())
                .map_err(|why| anyhow!("--kafka-advertise {}: {why}", text.escape_debug()))
        });
        let advertised = advertised.transpose()?;
        ensure!(
            advertised.is_some() || !address.ip().is_unspecified(),
            "--kafka {address} listens on all addresses, so add --kafka-advertise HOST:PORT with the one at which clients reach this gateway"
        );
        let passwords = flags.kafka_password_file.as_deref().map(follow_passwords);
        let passwords = passwords.transpose()?;
        let files = flags
            .kafka_tls_cert
            .as_deref()
            .zip(flags.kafka_tls_key.as_deref());
        let tls = files.map(|(certificate, key)| Tls::read(certificate, key));
        let tls = tls.transpose().map_err(|why| anyhow!(why))?;
        let protection = match (&passwords, &tls) {
            (None, _) => Protection::None,
            (Some(_), None) => Protection::Secret("add --kafka-tls-cert and --kafka-tls-key"),
            (Some(_), Some(_)) => Protection::SecretAndTls,
        };
        let listener = listen(address, protection)?;
        let options = KafkaOptions {
            topic: flags.kafka_topic.clone(),
            address: advertised.unwrap_or(listener.local_addr()?.into()),
            passwords,
            tls,
        };
        Ok(Some(KafkaPort { listener, options }))
    }

    /// Fails if the cluster cannot serve Kafka's clients.
    pub async fn check(&self, sessions: &SessionPool) -> Result<()> {
        let checked = KafkaService::check(sessions).await;
        checked.map_err(|why| anyhow!("--kafka: {why}"))
    }

    /// `http` must be connected.
    pub async fn serve(self, sessions: &Arc<SessionPool>, http: Option<&Http>) -> Result<Kafka> {
        let address = self.listener.local_addr()?;
        let http = http.map(Http::service);
        let service = KafkaService::start(self.listener, self.options, sessions, http).await;
        print_line!("READY for Kafka clients at {address}");
        Ok(Kafka(service))
    }
}

impl Kafka {
    pub async fn end(self) {
        self.0.end().await;
    }
}
