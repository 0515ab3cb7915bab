//! `twostep check`: verifies a proof of the order, or judges the histories of clients.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Context, Result, bail};
use clap::Args;
use serde_json::{Value, json};
use twostep_crypto::ClusterId;
use twostep_engine::__private::records::write_attribute_fields;
use twostep_engine::proof::{self, ProvenRequest};

use crate::numbers::grouped;

#[derive(Args)]
pub struct CheckArgs {
    /// A proof from `twostep client follow --proof`, or a history from `twostep bench --history`.
    /// Pass several histories if their clients used the same cluster concurrently from one machine
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// For a proof: the cluster's anchor (preferred) or id. `twostep cluster show` prints both. Get
    /// the value from a source that you trust
    #[arg(long, value_name = "ID")]
    id: Option<ClusterId>,
    /// For a proof: also print its operations after verifying it
    #[arg(long, requires = "id")]
    list: bool,
    /// With --list: also print the offset, the key and the headers of each executed operation
    #[arg(long, requires = "list")]
    details: bool,
    /// Print the results as lines of JSON
    #[arg(long)]
    json: bool,
}

pub fn run(args: &CheckArgs) -> Result<ExitCode> {
    if let Some(id) = args.id {
        for path in &args.files {
            verify(args, path, id).with_context(|| path.display().to_string())?;
        }
        return Ok(ExitCode::SUCCESS);
    }
    if let Some(path) = args.files.iter().find(|path| is_proof(path)) {
        bail!(
            "{}: this is a proof; name its cluster with --id",
            path.display()
        );
    }
    #[cfg(feature = "lab")]
    return crate::lab::check::run(&args.files, args.json);
    #[cfg(not(feature = "lab"))]
    bail!(
        "this twostep checks only proofs, with --id; build it with `--features lab` for histories"
    )
}

/// A pipe cannot be read twice, so it counts as a history.
pub fn is_proof(path: &Path) -> bool {
    let mut beginning = Vec::new();
    let read = path.is_file()
        && File::open(path)
            .and_then(|file| file.take(64).read_to_end(&mut beginning))
            .is_ok();
    read && proof::is_proof(&beginning)
}

fn verify(args: &CheckArgs, path: &Path, id: ClusterId) -> Result<()> {
    let (input, began) = (BufReader::new(File::open(path)?), Instant::now());
    let proven = if args.list {
        // Nothing is printed before the whole proof is verified.
        let (mut lines, mut written) = (BufWriter::new(tempfile::tempfile()?), Ok(()));
        let proven = proof::check(input, id, |one| {
            if written.is_ok() {
                written = writeln!(lines, "{}", line(&one, args));
            }
        })?;
        let mut lines = written
            .and_then(|()| Ok(lines.into_inner()?))
            .context("no room for the list")?;
        lines.rewind()?;
        crate::printed(io::copy(&mut lines, &mut io::stdout()).map(drop));
        proven
    } else {
        proof::check(input, id, |_| {})?
    };
    let (first, last, epochs, operations) = (
        proven.first.0,
        proven.last.0,
        proven.epochs,
        proven.operations,
    );
    if args.json {
        let seconds = began.elapsed().as_secs_f64();
        print_line!(
            "{}",
            json!({"first": first, "last": last, "epochs": epochs, "operations": operations, "not_executed": proven.not_executed, "unmarked_decrees": proven.unmarked, "seconds": seconds})
        );
    } else {
        print_line!(
            "verified: decrees {first} to {last}; epochs: {epochs}; operations: {}",
            grouped(operations)
        );
        if proven.not_executed > 0 {
            print_notice!(
                "The learners did not execute {} of these operations. --list marks them.",
                grouped(proven.not_executed)
            );
        }
        if proven.unmarked > 0 {
            print_notice!(
                "For {} decrees the proof does not say what was executed. That needs protocol version 3, and a proof written by release 0.3.0 or later without --no-marks.",
                grouped(proven.unmarked)
            );
        }
    }
    Ok(())
}

fn line(one: &ProvenRequest<'_>, args: &CheckArgs) -> String {
    let (decree, index, client, session, seq) = (
        one.decree.0,
        one.index,
        one.client,
        one.session.to_string(),
        one.seq.0,
    );
    if args.json {
        let operation = hex::encode(one.operation);
        let line = json!({"decree": decree, "index": index, "client": client, "session": session, "seq": seq, "part": one.is_part, "executed": one.is_executed, "operation": operation});
        return match args.details {
            true => with_details(line, one),
            false => line.to_string(),
        };
    }
    let part = if one.is_part { "part  " } else { "" };
    // The mark stands before the client, so that no operation can imitate it.
    let mark = if one.is_executed == Some(false) {
        "NOT EXECUTED  "
    } else {
        ""
    };
    let value = match args.details {
        true => details_in_words(one),
        false => one.operation.escape_ascii().to_string(),
    };
    format!("{decree}.{index}  {mark}{client}  {session} #{seq}  {part}{value}")
}

/// Adds the fields that `client follow --format json` has for them.
fn with_details(mut line: Value, one: &ProvenRequest<'_>) -> String {
    if let Some(offset) = one.offset {
        line["offset"] = offset.to_string().into();
    }
    let (mut line, record) = (line.to_string().into_bytes(), one.record());
    let headers = record.headers.iter();
    let headers = headers.map(|(name, value)| (name.as_str(), value.as_deref()));
    let end = line.pop();
    write_attribute_fields(
        record.key.as_deref(),
        headers,
        record.value.is_none(),
        &mut line,
    );
    line.extend(end);
    String::from_utf8(line).expect("JSON is UTF-8")
}

/// All bytes stand escaped between quotes, so that none can imitate another field.
fn details_in_words(one: &ProvenRequest<'_>) -> String {
    let quoted = |bytes: Option<&[u8]>| {
        bytes.map_or_else(
            || "null".to_owned(),
            |it| format!("\"{}\"", it.escape_ascii()),
        )
    };
    let record = one.record();
    let offset = one.offset.map(|offset| format!("offset:{offset}"));
    let key = record
        .key
        .as_deref()
        .map(|key| format!("key {}", quoted(Some(key))));
    let headers = record.headers.iter().map(|(name, value)| {
        let (name, value) = (quoted(Some(name.as_bytes())), quoted(value.as_deref()));
        format!("header {name}={value}")
    });
    let value = format!("value {}", quoted(record.value.as_deref()));
    let fields = offset.into_iter().chain(key).chain(headers).chain([value]);
    Vec::from_iter(fields).join("  ")
}
