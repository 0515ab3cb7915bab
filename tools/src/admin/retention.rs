//! `twostep cluster set retention=… consumer_hold=…`. The change ends no epoch.

use std::io::{self, IsTerminal};
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use twostep_engine::__private::consumers::{call, read_state, setting_in_words};
use twostep_engine::__private::retention::{
    Retention, RetentionAnswer, RetentionChange, RetentionRefusal, RetentionRequest,
    RetentionSetting, RetentionState,
};
use twostep_engine::__private::streams::is_at_end;
use twostep_engine::__private::{Rule, first_decree_under};
use twostep_engine::SessionPool;
use twostep_engine::node::NodeOptions;
use twostep_engine::node::program::explained;
use twostep_engine::order::ask_most;
use twostep_engine::order::messages::{Question, Topic};

use super::change_file::{NUMBER_TAKEN, check_is_admin, lacks_signatures};
use super::epochs::confirm;
use super::how::How;
use super::retention_file::SignedRetention;
use super::settings::{Setting, wall_clock};
use super::shared_size::warn_of_shared_size;
use super::survey::Survey;
use super::usage::all_usage;
use crate::backup::make_snapshot;
use crate::connection::Connection;
use crate::exit::{Failure, Status};
use crate::numbers::grouped;

const LOOK_EVERY: Duration = Duration::from_millis(100);
const SUPERSEDED: &str = "another change of the retention came first; look at `twostep cluster show`, and make yours again";

/// The keys that one command sets.
#[derive(Default)]
pub struct Wanted {
    retention: Option<Retention>,
    consumer_hold: Option<u64>,
}

impl Wanted {
    /// None if the command has neither key.
    pub fn of(settings: &[Setting], added_nodes: usize) -> Result<Option<Wanted>> {
        let mut wanted = Wanted::default();
        for setting in settings {
            match *setting {
                Setting::Retention(retention) => wanted.retention = Some(retention),
                Setting::ConsumerHold(bytes) => wanted.consumer_hold = Some(bytes),
                _ => {}
            }
        }
        match wanted.retention.iter().len() + wanted.consumer_hold.iter().len() {
            0 => Ok(None),
            keys if keys == settings.len() + added_nodes => Ok(Some(wanted)),
            _ => {
                let why =
                    "give retention and consumer_hold a command of their own, and each only once";
                bail!(Failure(Status::Usage, why.to_owned()))
            }
        }
    }

    fn applied_to(&self, now: Option<RetentionSetting>) -> Result<RetentionSetting> {
        ensure!(
            now.is_some() || self.retention.is_some(),
            refused(
                "the cluster has no agreed retention; set one in the same command, such as retention=7d"
            )
        );
        let now = now.unwrap_or(RetentionSetting::USUAL);
        Ok(RetentionSetting {
            retention: self.retention.unwrap_or(now.retention),
            consumer_hold: self.consumer_hold.unwrap_or(now.consumer_hold),
        })
    }
}

pub fn propose(connection: &Connection, wanted: &Wanted, how: &How) -> Result<ExitCode> {
    let now = present_state(connection)?;
    let setting = wanted.applied_to(now.setting)?;
    if now.setting == Some(setting) {
        return repeat(connection, now);
    }
    let folder = connection.folder()?;
    let needed = folder.cluster.configuration.admins().needed;
    ensure!(
        needed <= 1 || how.out.is_some(),
        refused(&format!(
            "{needed} admins must sign this: write it into a file with `--out change.toml`, and let the others run `twostep cluster sign change.toml`"
        ))
    );
    explain(connection, now, setting)?;
    if setting.may_shorten(now.setting) && !how.yes {
        confirm()?;
    }
    let number = now.changes + 1;
    let mut signed = SignedRetention {
        change: RetentionChange { number, setting },
        signatures: Vec::new(),
    };
    signed.sign(&folder);
    match &how.out {
        Some(path) => signed.write(path, &folder),
        None => order(connection, now, &signed),
    }
}

pub fn sign(connection: &Connection, path: &Path, mut signed: SignedRetention) -> Result<ExitCode> {
    let setting = signed.change.setting;
    print_notice!("you sign retention = {}", setting_in_words(setting));
    match present_state(connection) {
        Ok(now) => {
            explain(connection, now, setting)?;
            if signed.change.number <= now.changes {
                print_notice!("WARNING: {NUMBER_TAKEN}");
            }
        }
        // The key of an admin may be on a machine without a network.
        Err(error) if Status::of(&error) == Some(Status::Busy) => print_notice!(
            "the cluster does not answer, so it is unknown what this deletes: {}",
            explained(&error)
        ),
        Err(error) => return Err(error),
    }
    if io::stdin().is_terminal() {
        confirm()?;
    }
    let folder = connection.folder()?;
    signed.sign(&folder);
    signed.write(path, &folder)
}

pub fn submit(connection: &Connection, path: &Path, signed: &SignedRetention) -> Result<ExitCode> {
    let now = present_state(connection)?;
    if now.setting == Some(signed.change.setting) {
        return repeat(connection, now);
    }
    ensure!(signed.change.number == now.changes + 1, refused(SUPERSEDED));
    let found = signed.signatures.len();
    let needed = connection.configuration()?.admins().needed;
    ensure!(
        found >= needed,
        refused(&lacks_signatures(path, found, needed))
    );
    explain(connection, now, signed.change.setting)?;
    // More may go now than the signers saw.
    if signed.change.setting.may_shorten(now.setting) && io::stdin().is_terminal() {
        confirm()?;
    }
    order(connection, now, signed)
}

/// Also brings the admin's directory to the present epoch.
fn present_state(connection: &Connection) -> Result<RetentionState> {
    let now =
        connection.with_pool(async |pool| Ok(read_state(pool, &RetentionRequest::Show).await?))?;
    check_is_admin(&connection.folder()?).map_err(|why| refused(&why.to_string()))?;
    Ok(now)
}

fn explain(connection: &Connection, now: RetentionState, next: RetentionSetting) -> Result<()> {
    let version = connection.configuration()?.version();
    let needed = Rule::AgeAndSize.since();
    ensure!(
        next.retention.is_known_in(version),
        refused(&format!(
            "a retention with both an age and a size needs protocol version {needed}, and the cluster has version {version}; switch with `twostep cluster set version={needed}`"
        ))
    );
    let before = now
        .setting
        .map_or_else(|| "as each node's options say".to_owned(), setting_in_words);
    print_notice!(
        "  before: retention = {before}\n  after:  retention = {}\n  operations then stay readable: {}",
        setting_in_words(next),
        next.retention.in_words()
    );
    let size = now.setting.and_then(|it| it.retention.bytes());
    if let Some(bytes) = size.filter(|_| next.retention.bytes().is_none()) {
        print_notice!(
            "  WARNING: this removes the size of {}, so the disks may fill. To keep it, give an age and a size, as in retention=AGE,{0}",
            Retention::Bytes(bytes)
        );
    }
    let folder = connection.folder()?;
    let transport = folder.cluster.carrier.transport;
    let first_marked = first_decree_under(Rule::AgreedRetention, &folder).unwrap_or(1);
    let has_unmarked = now.expired + 1 < first_marked;
    if next.may_shorten(now.setting) && has_unmarked {
        print_notice!(
            "  the operations from before protocol version 4, up to decree {}, count too. THIS DELETES those of them that are beyond the new retention, and this command cannot tell how many",
            first_marked - 1
        );
    }
    if next.retention.age().is_none() && Rule::Quotas.holds_in(version) {
        let usage = connection.with_session(async |_, session| all_usage(session).await)?;
        if usage.values().any(|it| it.quota_bytes.is_some()) {
            print_notice!(
                "  WARNING: this retention has no age, so a full quota may never free. Give it an age, or remove the quotas"
            );
        }
    }
    if let Some(bytes) = next.retention.bytes() {
        connection.with_session(async |client, session| {
            warn_of_shared_size(client, session, bytes, None).await
        })?;
    }
    connection.with_pool(async |pool| {
        if next.may_shorten(now.setting) {
            show_loss(pool, now, next, has_unmarked).await?;
        }
        warn_of_own_options(
            &Survey::take(pool.client().cluster(), transport),
            next.retention,
        );
        Ok(())
    })
}

async fn show_loss(
    pool: &SessionPool,
    now: RetentionState,
    next: RetentionSetting,
    has_unmarked: bool,
) -> Result<()> {
    let then = read_state(pool, &RetentionRequest::Preview(next)).await?;
    if then.expired <= now.expired {
        let which = if has_unmarked { "later " } else { "" };
        print_notice!(
            "  no {which}operation goes at once, but operations may go earlier from now on"
        );
        return Ok(());
    }
    print_notice!(
        "  THIS DELETES the operations of decrees {} to {} for good: about {} bytes, the newest {} s old. About {} bytes stay",
        now.expired + 1,
        then.expired,
        grouped(now.kept_bytes.saturating_sub(then.kept_bytes)),
        Duration::from_nanos(wall_clock().0.saturating_sub(then.expired_time)).as_secs(),
        grouped(then.kept_bytes)
    );
    if now.setting.is_none() {
        print_notice!(
            "  these sizes leave out operations from before protocol version 4, and count those that nodes have deleted already"
        );
    }
    let consumers = pool.consumers().await.unwrap_or_else(|error| {
        print_notice!("  WARNING: it is unknown which consumers this overruns: {error}");
        Vec::new()
    });
    for one in consumers {
        if !one.is_overrun() && one.cursor().decree.0 < then.expired {
            print_notice!(
                "  THIS OVERRUNS consumer {:?} of client {}, which is at {}",
                one.name(),
                one.client(),
                one.cursor()
            );
        } else if one.cursor().decree.0 == then.expired && !is_at_end(one.cursor()) {
            print_notice!(
                "  decree {} stays on disk until consumer {:?} of client {} commits a later cursor",
                then.expired,
                one.name(),
                one.client()
            );
        }
    }
    Ok(())
}

fn warn_of_own_options(survey: &Survey, agreed: Retention) {
    let usual = NodeOptions::default();
    for (node, own) in survey.own_retentions() {
        let is_set = (own.order_bytes, own.order_age_s) != (usual.order_bytes, usual.order_age_s);
        let is_younger = |seconds| (1..=seconds).contains(&own.order_age_s);
        let is_smaller =
            |bytes| own.order_bytes != usual.order_bytes && (1..=bytes).contains(&own.order_bytes);
        let is_within =
            agreed.seconds().is_none_or(is_younger) && agreed.bytes().is_none_or(is_smaller);
        if is_set && !is_within {
            print_notice!(
                "  WARNING: node {node} may keep more, because it has order_bytes = {} and order_age_s = {}. To free that space, remove both options and restart it",
                own.order_bytes,
                own.order_age_s
            );
        }
    }
}

fn order(
    connection: &Connection,
    now: RetentionState,
    signed: &SignedRetention,
) -> Result<ExitCode> {
    let setting = signed.change.setting;
    connection.with_pool(async |pool| match call(pool, &signed.request()).await? {
        RetentionAnswer::Done => Ok(()),
        RetentionAnswer::Refused(RetentionRefusal::Number { .. }) => {
            // An earlier run without an answer may have come first.
            let present = read_state(pool, &RetentionRequest::Show).await?;
            ensure!(present.setting == Some(setting), refused(SUPERSEDED));
            Ok(())
        }
        RetentionAnswer::Refused(_) => bail!(refused(
            "too few of the current admins have signed exactly this change; make it again"
        )),
        other => bail!("the cluster answered {other:?} to the change"),
    })?;
    print_line!("retention = {}", setting_in_words(setting));
    if setting.may_shorten(now.setting) {
        free_space(connection)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// An earlier run may have ended before its snapshots.
fn repeat(connection: &Connection, now: RetentionState) -> Result<ExitCode> {
    print_notice!("this change is done already");
    if let Some(setting) = now.setting {
        print_line!("retention = {}", setting_in_words(setting));
        if now.expired > 0 && setting.retention != Retention::Forever {
            free_space(connection)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Journals keep all that follows the second newest snapshot.
fn free_space(connection: &Connection) -> Result<()> {
    print_notice!(
        "the cluster makes two snapshots, so that the space of deleted operations returns"
    );
    let made = connection.with_session(async |client, session| {
        let first = Question::about(Topic::Snapshot, make_snapshot(client, session).await?);
        // A learner that still writes the first snapshot may leave one of the two out.
        let began = Instant::now();
        while ask_most(client, first).await.len() <= client.configuration().f() {
            if began.elapsed() > connection.timeout {
                print_notice!("the first one is not on disk yet; if no space returns, repeat this command later");
                break;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        make_snapshot(client, session).await.map(drop)
    });
    let done = "the retention is set, but its snapshots may be missing, so repeat this command";
    made.map_err(|error| Failure::after(done, &error).into())
}

fn refused(why: &str) -> Failure {
    Failure(Status::Refused, format!("nothing changed: {why}"))
}
