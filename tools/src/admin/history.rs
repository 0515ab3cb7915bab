//! `twostep cluster history`: who has changed the cluster, when, and how.

use std::process::ExitCode;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::Result;
use serde_json::json;
use twostep_engine::__private::members::{Entry, Happening, Item, read_history};
use twostep_engine::__private::quotas::Edit;

use super::edits::check_version;
use crate::connection::Connection;

pub fn run(connection: &Connection, as_json: bool) -> Result<ExitCode> {
    check_version(connection, "the history")?;
    let mut last = 0;
    for_each(connection, |entry| {
        let skipped = entry.position - std::mem::replace(&mut last, entry.position) - 1;
        if skipped > 0 {
            print_notice!(
                "the cluster no longer has the {skipped} entries before {}",
                entry.position
            );
        }
        print(entry, as_json);
    })?;
    if last == 0 {
        print_notice!("nobody has changed the cluster since it has protocol version 5");
    }
    Ok(ExitCode::SUCCESS)
}

pub fn has_expelled(connection: &Connection, name: &str) -> Result<bool> {
    let expels = |item: &Item| matches!(&item.what, Happening::Edited(Edit::Expel { member }) if member == name);
    let mut found = false;
    for_each(connection, |entry| found |= entry.items.iter().any(expels))?;
    Ok(found)
}

fn for_each(connection: &Connection, mut each: impl FnMut(&Entry)) -> Result<()> {
    connection.with_pool(async |pool| {
        let mut after = 0;
        loop {
            let page = read_history(pool, after).await?;
            let Some(last) = page.last() else {
                return Ok(());
            };
            after = last.position;
            page.iter().for_each(&mut each);
        }
    })
}

fn print(entry: &Entry, as_json: bool) {
    let time = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_nanos(entry.time));
    if as_json {
        let signers = entry.signers.iter().map(
            |it| json!({"client": it.client, "member": it.owner.as_ref().map(|it| &it.member)}),
        );
        let line = json!({
            "position": entry.position,
            "time": time.to_string(),
            "decree": entry.decree,
            "is_signed": entry.is_signed,
            "signers": Vec::from_iter(signers),
            "changes": entry.changes(),
        });
        return print_line!("{line}");
    }
    print_line!(
        "{}  {time}  decree {}  {}",
        entry.position,
        entry.decree,
        entry.authors()
    );
    for change in entry.changes() {
        print_line!("  {change}");
    }
}
