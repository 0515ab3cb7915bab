//! Tells the gateway's log, and the nodes that it reaches, which links it lacks.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tracing::{info, warn};
use twostep_engine::__private::{Rule, missing_links, report_missing_link, revocation};
use twostep_engine::client::{Client, SessionPool};
use twostep_engine::types::NodeId;

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A link counts as missing after this many looks in a row. A quick restart of a node takes fewer.
const LOOKS_MIN: u64 = 3;

/// Ends with the pool.
pub async fn watch(sessions: Weak<SessionPool>) {
    let mut looks: BTreeMap<NodeId, u64> = BTreeMap::new();
    let mut ticks = interval(LOOK_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Some(sessions) = sessions.upgrade() else {
            return;
        };
        // The client has logged that, and no route is at fault.
        if revocation(sessions.client()).is_some() {
            looks.clear();
            continue;
        }
        let missing = BTreeMap::from_iter(missing_links(sessions.client()).await);
        for (node, count) in looks.extract_if(.., |node, _| !missing.contains_key(node)) {
            if count >= LOOKS_MIN {
                info!("the link to node {node} is no longer missing");
            }
        }
        let mut lasting = Vec::new();
        for (node, why) in missing {
            let count = looks.entry(node).or_default();
            *count += 1;
            if *count == LOOKS_MIN {
                warn!(
                    "this gateway has no link to node {node}: {why}; if that node runs, check the route and the firewall"
                );
            }
            lasting.extend((*count >= LOOKS_MIN).then_some(node));
        }
        // A learner that does not answer must not delay the next report to the others.
        let _ = timeout(LOOK_EVERY, report(sessions.client(), &lasting)).await;
    }
}

async fn report(client: &Client, missing: &[NodeId]) {
    let epoch = client.configuration();
    // Before the version with this rule, a node may be old, and count the report as malformed.
    if Rule::AgreedRetention.holds_in(epoch.version()) {
        let tell = |learner| async move {
            for node in missing {
                report_missing_link(client, learner, *node).await;
            }
        };
        join_all(epoch.learners().iter().map(tell)).await;
    }
}
