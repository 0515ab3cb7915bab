//! What a cluster must allow, so that Kafka's clients work with their defaults.

use std::time::Duration;

use tokio::time::{sleep, timeout_at};
use tracing::warn;
use twostep_engine::__private::Rule;
use twostep_engine::__private::order::newest_decree;
use twostep_engine::__private::quotas::read_settings;
use twostep_engine::__private::records::Founding;
use twostep_engine::{Client, SessionPool};

const REQUEST_BYTES_MIN: u32 = Founding::REQUEST_BYTES_FOR_KAFKA;
const LOOK_EVERY: Duration = Duration::from_secs(600);

pub(super) async fn check(sessions: &SessionPool) -> Result<(), String> {
    let client = sessions.client();
    if check_epoch(client).is_err() {
        // A client that has just connected may not know the newest epoch yet. A read shows it.
        let _ = timeout_at(sessions.deadline().into(), newest_decree(client)).await;
    }
    check_epoch(client)
}

fn check_epoch(client: &Client) -> Result<(), String> {
    let version = client.configuration().version();
    let needed = Rule::Groups.since();
    if version < needed {
        return Err(format!(
            "this needs protocol version {needed}, and the cluster has version {version}; ask the admins for `twostep cluster set version={needed}`"
        ));
    }
    let bytes = client.request_bytes_max();
    if bytes < REQUEST_BYTES_MIN as usize {
        return Err(format!(
            "the default batches of Kafka's clients exceed the cluster's request_bytes_max of {bytes}; ask the admins for `twostep cluster set request_bytes_max={REQUEST_BYTES_MIN}`"
        ));
    }
    Ok(())
}

/// Warns while any client can append a record that stops Kafka's consumers. It runs until it is dropped.
pub(super) async fn watch(sessions: &SessionPool) {
    let safe = Founding::OPERATION_BYTES_MAX;
    loop {
        if let Ok(settings) = read_settings(sessions).await
            && settings.operation_bytes_max.is_none_or(|it| it > safe)
        {
            warn!(
                "any client can append an operation that Kafka's consumers cannot read past; ask the admins for `twostep cluster set operation_bytes_max={safe}`"
            );
        }
        sleep(LOOK_EVERY).await;
    }
}
