//! `twostep check`: checks the histories of clients against the rules of a key-value store.

use std::fs::File;
use std::io::BufReader;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Context, Result};
use serde_json::json;
use twostep_engine::client::call_history;
use twostep_sim::checkers::calls::{Judgement, judge};

use crate::exit_code;
use crate::numbers::grouped;

/// Judges the histories; ends with status 0 if they are clean.
pub fn run(files: &[PathBuf], is_json: bool) -> Result<ExitCode> {
    let mut calls = Vec::new();
    for path in files {
        let file = File::open(path).with_context(|| path.display().to_string())?;
        let history = call_history::read(BufReader::new(file));
        calls.extend(history.with_context(|| path.display().to_string())?);
    }
    let began = Instant::now();
    let judgement = judge(&calls);
    if is_json {
        let mut fields = json!(judgement);
        fields["seconds"] = json!(began.elapsed().as_secs_f64());
        print_line!("{fields}");
    } else {
        lines(&judgement)
            .iter()
            .for_each(|line| print_line!("{line}"));
    }
    Ok(exit_code(judgement.is_clean()))
}

/// A judgement in words.
pub fn lines(judgement: &Judgement) -> Vec<String> {
    let linearizable = match (judgement.linearizable, judgement.undecided) {
        (true, _) => "linearizable".to_owned(),
        (false, 0) => "NOT LINEARIZABLE".to_owned(),
        (false, keys) => format!("{keys} keys UNDECIDED: too many orders to try"),
    };
    let mut lines = vec![format!(
        "{} calls of {} keys: {} committed, {} unknown, {} rejected, {} never sent, {} reads without an order; {linearizable}; violations {}, lost {}, duplicates {}",
        grouped(judgement.calls),
        judgement.keys,
        grouped(judgement.committed),
        grouped(judgement.unknown),
        grouped(judgement.rejected),
        grouped(judgement.busy),
        grouped(judgement.reads),
        judgement.violations,
        judgement.lost,
        judgement.duplicates
    )];
    lines.extend(judgement.told.iter().map(|what| format!("  {what}")));
    lines
}
