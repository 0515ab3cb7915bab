//! `twostep cluster snapshot`: orders a snapshot, and waits until f+1 learners have it with its certificate.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Result;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use twostep_engine::__private::{Rule, ask_snapshots};
use twostep_engine::client::Client;

use crate::backup::make_snapshot;
use crate::connection::Connection;
use crate::exit::{Failure, Status};

const ASK_EVERY: Duration = Duration::from_millis(50);
/// Nodes before release 0.4.0 ignore the question, and newer ones answer it at once.
const SILENCE_MAX: Duration = Duration::from_secs(2);

pub fn run(connection: &Connection, wait: Option<Duration>) -> Result<ExitCode> {
    connection.with_session(async |client, session| {
        let decree = make_snapshot(client, session).await?;
        if wait == Some(Duration::ZERO) {
            print_notice!("the snapshot is ordered, and may not be certified yet");
        } else if let Err(why) =
            wait_for_certificate(client, decree, wait, connection.timeout).await
        {
            let what = format!(
                "the snapshot after decree {decree} is ordered, but NOT certified so far: {why}. \
                 Run `twostep status --dir NODE-DIR`"
            );
            return Err(Failure(Status::Unknown, what).into());
        }
        print_line!("{decree}");
        Ok(ExitCode::SUCCESS)
    })
}

/// The learners may write for `wait`. Once enough have ended, the certificate must follow within `timeout`.
async fn wait_for_certificate(
    client: &Client,
    decree: u64,
    wait: Option<Duration>,
    timeout: Duration,
) -> Result<(), &'static str> {
    let epoch = client.configuration();
    let learners = epoch.learners();
    // So many include f+1 that do not lie, whose snapshots make a certificate.
    let enough = epoch.model().liars(epoch.f()) + epoch.f() + 1;
    let may_be_old = !Rule::AgreedRetention.holds_in(epoch.version());
    let ask = async |learner, pause| {
        tokio::time::sleep(pause).await;
        (learner, ask_snapshots(client, learner).await)
    };
    let mut questions =
        FuturesUnordered::from_iter(learners.iter().map(|it| ask(it, Duration::ZERO)));
    let (mut reports, patience) = (BTreeMap::new(), wait.unwrap_or(timeout));
    let (began, mut ended_at) = (Instant::now(), None);
    loop {
        if let Ok(Some((learner, report))) = tokio::time::timeout(ASK_EVERY, questions.next()).await
        {
            reports.extend(report.map(|report| (learner, report)));
            questions.push(ask(learner, ASK_EVERY));
        }
        let waited = began.elapsed();
        if reports.values().filter(|it| it.certified >= decree).count() > epoch.f() {
            return Ok(());
        }
        // More than f answers can still show the certificate.
        let silence = if reports.len() > epoch.f() {
            timeout
        } else {
            SILENCE_MAX
        };
        if may_be_old && reports.len() < enough && waited > silence {
            print_notice!(
                "the snapshot is ordered, but nodes before release 0.4.0 do not say whether it is certified"
            );
            return Ok(());
        }
        let ended = reports.values().filter(|it| it.attempted >= decree).count();
        if ended >= enough && ended_at.get_or_insert_with(Instant::now).elapsed() > timeout {
            return Err("the snapshots of the learners differ, or they cannot write them");
        }
        // A short --wait must not take the silence of old nodes for a failure.
        let may_be_ignored = may_be_old && reports.len() <= epoch.f();
        if ended_at.is_none() && waited > patience && !may_be_ignored {
            break;
        }
    }
    if wait.is_some() {
        return Err("too few learners have written it within --wait");
    }
    print_notice!(
        "the snapshot is ordered, but NOT certified so far: too few learners have written it"
    );
    Ok(())
}
