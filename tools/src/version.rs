//! What `twostep --version` prints.

use twostep_engine::{configuration, journal};

const FEATURES: [(&str, bool); 6] = [
    ("abci", cfg!(feature = "abci")),
    ("kafka", cfg!(feature = "kafka")),
    ("lab", cfg!(feature = "lab")),
    ("ops", cfg!(feature = "ops")),
    ("redis", cfg!(feature = "redis")),
    ("s3", cfg!(feature = "s3")),
];

/// One line that begins with the release. It names the newest version of each format.
pub fn line() -> String {
    let built = FEATURES.iter().filter(|(_, is_built)| *is_built);
    let features = built.map(|(name, _)| *name).collect::<Vec<_>>().join(" ");
    format!(
        "{} (commit {}; features: {}; formats: protocol {}, wire {}, journal {})",
        env!("CARGO_PKG_VERSION"),
        env!("BUILT_FROM_COMMIT"),
        if features.is_empty() {
            "none"
        } else {
            &features
        },
        configuration::PROTOCOL_VERSION,
        twostep_crypto::WIRE_VERSION,
        journal::format::VERSION,
    )
}
