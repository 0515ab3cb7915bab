//! `twostep cluster set skip_block=HEIGHT`: admins decide that the applications get a block without
//! its transactions. No learner executes meanwhile, so nothing here may need a session.

use std::fs;
use std::io::{self, IsTerminal};
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use twostep_engine::client::send_skip;
use twostep_engine::message::skip::SkipDecision;
use twostep_engine::node::ClientFolder;

use super::change_file::{
    SignatureEntry, check_cluster, check_is_admin, cluster_id, lacks_signatures, say_next_step,
};
use super::epochs::confirm;
use super::how::How;
use crate::connection::Connection;
use crate::exit::{Failure, Status};

/// A decision on its way from admin to admin.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SkipFile {
    cluster: String,
    skip_block: u64,
    signature: Vec<SignatureEntry>,
}

pub fn propose(connection: &Connection, height: u64, how: &How) -> Result<ExitCode> {
    if is_skipped(connection, height)? {
        return Ok(done(height));
    }
    explain(height);
    if !how.yes {
        confirm()?;
    }
    let (folder, signatures) = (connection.folder()?, Vec::new());
    let mut decision = SkipDecision { height, signatures };
    decision.sign(
        &folder.cluster.configuration.shared_scope(),
        &folder.identity,
    );
    match &how.out {
        Some(path) => write(path, &decision, &folder),
        None => order(connection, &decision),
    }
}

pub fn sign(path: &Path, mut decision: SkipDecision, folder: &ClientFolder) -> Result<ExitCode> {
    // The directory may predate this admin, and a halted cluster cannot update it.
    if let Err(why) = check_is_admin(folder) {
        print_notice!("warning: {why}");
    }
    explain(decision.height);
    if io::stdin().is_terminal() {
        confirm()?;
    }
    decision.sign(
        &folder.cluster.configuration.shared_scope(),
        &folder.identity,
    );
    write(path, &decision, folder)
}

pub fn submit(connection: &Connection, path: &Path, decision: &SkipDecision) -> Result<ExitCode> {
    if is_skipped(connection, decision.height)? {
        return Ok(done(decision.height));
    }
    let (found, needed) = (
        decision.signatures.len(),
        connection.configuration()?.admins().needed,
    );
    ensure!(found >= needed, lacks_signatures(path, found, needed));
    order(connection, decision)
}

/// None if the file holds no such decision.
pub fn read(path: &Path, folder: &ClientFolder) -> Result<Option<SkipDecision>> {
    let text = twostep_engine::node::file::read(path)?;
    if !text
        .parse::<toml::Table>()
        .is_ok_and(|table| table.contains_key("skip_block"))
    {
        return Ok(None);
    }
    let file: SkipFile = twostep_engine::__private::parse_generated(path, &text)?;
    check_cluster(path, &file.cluster, folder)?;
    Ok(Some(SkipDecision {
        height: file.skip_block,
        signatures: SignatureEntry::decode_all(path, file.signature)?,
    }))
}

fn write(path: &Path, decision: &SkipDecision, folder: &ClientFolder) -> Result<ExitCode> {
    let file = SkipFile {
        cluster: cluster_id(folder),
        skip_block: decision.height,
        signature: SignatureEntry::encode_all(&decision.signatures),
    };
    fs::write(path, toml::to_string(&file)?)
        .with_context(|| format!("cannot write {}", path.display()))?;
    Ok(say_next_step(path, file.signature.len(), folder))
}

fn order(connection: &Connection, decision: &SkipDecision) -> Result<ExitCode> {
    let (folder, height) = (connection.folder()?, decision.height);
    let now = &folder.cluster.configuration;
    check_is_admin(&folder)?;
    ensure!(
        decision.is_signed(now),
        "{} admins must sign this: write it into a file with `--out change.toml`, and let the others run `twostep cluster sign change.toml`",
        now.admins().needed
    );
    send_skip(connection.options(&folder)?, decision)?;
    let has_passed = is_skipped(connection, height).map_err(|error| match Status::of(&error) {
        Some(_) => Failure::after("the decision may be ordered", &error).into(),
        None => error,
    })?;
    ensure!(
        has_passed,
        "the decision may be ordered, but the learners have not passed block {height}. `twostep \
         status --dir NODE-DIR` says what they wait for; an application that has failed needs a \
         restart. Then repeat this command"
    );
    Ok(done(height))
}

fn explain(height: u64) {
    print_notice!(
        "  the applications get block {height} without its transactions, and these fail\n\
         Start no application that takes the block meanwhile: its node would diverge"
    );
}

fn done(height: u64) -> ExitCode {
    print_notice!("block {height} is skipped");
    ExitCode::SUCCESS
}

/// False while the learners do not answer. Fails if they execute, and have not skipped the block.
#[cfg(feature = "abci")]
fn is_skipped(connection: &Connection, height: u64) -> Result<bool> {
    use twostep_adapters::abci::{BlockFate, block_fate};

    /// Learners that are only busy may miss one question.
    const QUESTIONS: usize = 3;
    connection.with_client(async |client| {
        for _ in 0..QUESTIONS {
            match block_fate(client, height).await? {
                Some(BlockFate::Skipped) => return Ok(true),
                Some(BlockFate::Executed) => {
                    bail!(
                        "too late: applications have executed block {height}; repair those that \
                         still wait for it"
                    )
                }
                Some(BlockFate::Missing) => {
                    bail!(
                        "the learners do not wait at block {height}; `twostep status --dir \
                         NODE-DIR` names the block that halts a node"
                    )
                }
                None => {}
            }
        }
        Ok(false)
    })
}

#[cfg(not(feature = "abci"))]
fn is_skipped(_: &Connection, _: u64) -> Result<bool> {
    bail!("skip_block: build twostep with `--features abci`")
}
