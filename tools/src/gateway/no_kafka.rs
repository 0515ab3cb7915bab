//! Takes the place of `kafka.rs` in a build without the feature `kafka`.

use std::sync::Arc;

use anyhow::{Result, ensure};
use twostep_engine::SessionPool;

use super::Http;
use super::kafka_flags::KafkaFlags;

pub enum KafkaPort {}

pub enum Kafka {}

impl KafkaPort {
    pub fn open(flags: &KafkaFlags) -> Result<Option<KafkaPort>> {
        ensure!(
            flags.address.is_none(),
            "--kafka: build twostep with `--features kafka`"
        );
        Ok(None)
    }

    pub async fn check(&self, _: &SessionPool) -> Result<()> {
        match *self {}
    }

    pub async fn serve(self, _: &Arc<SessionPool>, _: Option<&Http>) -> Result<Kafka> {
        match self {}
    }
}

impl Kafka {
    pub async fn end(self) {
        match self {}
    }
}
