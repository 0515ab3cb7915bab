//! The flags for the Kafka port of `twostep gateway`.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;

/// Kafka's own limit.
const TOPIC_BYTES_MAX: usize = 249;

#[derive(Args)]
pub struct KafkaFlags {
    /// Serve the order to Kafka's clients at this address, such as 127.0.0.1:9092. They see one topic
    /// with one partition
    #[arg(long = "kafka", id = "kafka", value_name = "HOST:PORT", group = "listen", value_parser = socket_address)]
    pub address: Option<SocketAddr>,
    /// The name of that topic. All gateways of one client need the same
    #[arg(long, value_name = "NAME", default_value = "order", requires = "kafka", value_parser = topic)]
    pub kafka_topic: String,
    /// The address at which Kafka's clients reach this gateway, and no other one. Set it if --kafka
    /// listens on all addresses, or behind a port mapping [default: the address of --kafka]
    #[arg(long, value_name = "HOST:PORT", requires = "kafka")]
    pub kafka_advertise: Option<String>,
    /// A file that contains the password that Kafka's clients must send by SASL PLAIN, with any user
    /// name. Empty lines separate several passwords. The gateway reads the file again when it changes
    #[arg(long, value_name = "FILE", requires = "kafka")]
    pub kafka_password_file: Option<PathBuf>,
    /// Require TLS from Kafka's clients, with the certificate chain in this PEM file. The gateway reads
    /// the file again when it changes
    #[arg(long, value_name = "FILE", requires_all = ["kafka", "kafka_tls_key"])]
    pub kafka_tls_cert: Option<PathBuf>,
    /// The private key of that certificate, in PEM format
    #[arg(long, value_name = "FILE", requires = "kafka_tls_cert")]
    pub kafka_tls_key: Option<PathBuf>,
}

/// Kafka's users write `localhost:9092`. Most clients try IPv4 first.
fn socket_address(text: &str) -> Result<SocketAddr, String> {
    let found = std::net::ToSocketAddrs::to_socket_addrs(text);
    let found =
        found.map_err(|error| format!("{error}; expected HOST:PORT, such as 127.0.0.1:9092"))?;
    (found.min_by_key(SocketAddr::is_ipv6)).ok_or_else(|| "this host has no address".to_owned())
}

fn topic(text: &str) -> Result<String, &'static str> {
    let is_valid = |it: char| it.is_ascii_alphanumeric() || matches!(it, '.' | '_' | '-');
    let is_sound = text.len() <= TOPIC_BYTES_MAX && text.chars().all(is_valid);
    (is_sound && !matches!(text, "" | "." | ".."))
        .then(|| text.to_owned())
        .ok_or("expected 1 to 249 letters, digits, dots, underscores and hyphens")
}
