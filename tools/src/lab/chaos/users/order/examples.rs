//! Prepares the programs of `examples/order`, and runs their producers.

use std::ffi::OsStr;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use hyper::Request;
use twostep_bench::__private::command;
use twostep_sim::__private::judge::{Answer, Call};
use twostep_sim::random::Random;

use super::named;
use super::producers::receipts_in;
use super::site::Site;
use crate::lab::chaos::users::program::Program;
use crate::lab::chaos::users::shared::ANSWER_WITHIN;

pub const PRODUCERS: [&str; 2] = ["producer.py", "producer.go"];
pub const REPLICAS: [&str; 2] = ["replica.py", "replica.go"];
/// `python3` may be a wrapper that is slow to start, and whose children a kill would miss.
const FIND_INTERPRETER: &str = "import sqlite3, sys; print(sys.executable)";
/// How many of 1000 producers run without a name, and so with keys.
const UNNAMED_PER_MILLE: u64 = 250;

pub enum Language {
    Python { interpreter: PathBuf },
    Go,
}

pub struct Example {
    pub name: &'static str,
    pub language: Language,
    /// The script or the binary.
    file: PathBuf,
    url: String,
}

/// Parses the value of `--examples`.
pub fn examples_directory(text: &str) -> Result<PathBuf> {
    let directory = std::path::absolute(text)?;
    for name in PRODUCERS.iter().chain(&REPLICAS) {
        ensure!(
            directory.join(name).is_file(),
            "it has no {name}; expected the directory examples/order of the source code"
        );
    }
    Ok(directory)
}

impl Example {
    /// Compiles the example, or finds its interpreter.
    pub fn prepare(
        site: &Site,
        directory: &Path,
        name: &'static str,
        proxy: SocketAddr,
    ) -> Result<Example> {
        let source = directory.join(name);
        let (language, file) = if let Some(stem) = name.strip_suffix(".go") {
            let binary = site.folder.join(stem);
            output_of(command("go").args(["build", "-o"]).arg(&binary).arg(source))?;
            (Language::Go, binary)
        } else {
            let found = output_of(command("python3").args(["-c", FIND_INTERPRETER]))?;
            let interpreter = found.trim_end().into();
            (Language::Python { interpreter }, source)
        };
        let url = format!("http://{proxy}");
        Ok(Example {
            name,
            language,
            file,
            url,
        })
    }

    /// Starts it with the URL of the proxy. A replica also gets the file of its copy, and a producer its name.
    pub fn start(&self, argument: Option<&OsStr>) -> Result<Program> {
        let mut line = match &self.language {
            Language::Go => command(&self.file),
            Language::Python { interpreter } => {
                let mut python = command(interpreter);
                python.arg(&self.file);
                python
            }
        };
        line.arg(&self.url).args(argument).env("no_proxy", "*");
        Program::spawn(line, None)
    }

    /// Runs a producer on a few batches. Most get a new name, and then resume with a longer input.
    pub fn produce(&self, site: &Site, random: &mut Random) -> Result<()> {
        let draw_batches = |random: &mut Random| {
            Vec::from_iter((0..random.count(1, 4)).map(|_| site.new_call(random.count(1, 4))))
        };
        let first = draw_batches(random);
        if random.chance(UNNAMED_PER_MILLE) {
            return self.run(site, None, &[], first).map(drop);
        }
        let name = String::from_utf8(site.unique_bytes())?;
        if self.run(site, Some(&name), &[], first.clone())? {
            self.run(site, Some(&name), &first, draw_batches(random))?;
        }
        // A long run would use up the client's names. It can spare those whose deletion fails.
        if !site.shared.rests() {
            let delete = Request::delete(format!("/order/producers/{name}")).body(String::new())?;
            named::send(site, random, delete, ANSWER_WITHIN);
        }
        Ok(())
    }

    /// Gives a producer the batches that it must skip, and new ones. Returns whether it appended
    /// these. Its retries are its own affair, so each new batch is recorded as one call without a key,
    /// which the order may hold only once.
    fn run(
        &self,
        site: &Site,
        name: Option<&str>,
        skipped: &[Call],
        batches: Vec<Call>,
    ) -> Result<bool> {
        let input = Vec::from_iter(
            skipped
                .iter()
                .chain(&batches)
                .map(|batch| batch.operations.join(&b'\n')),
        );
        let mut program = self.start(name.map(OsStr::new))?;
        program.send(str::from_utf8(&input.join(&b"\n\n"[..]))?)?;
        let lines = program.remaining_lines(ANSWER_WITHIN, || site.shared.rests());
        let status = program.exit_status_or_kill();
        let receipts = receipts_in(&lines);
        let count = batches.len();
        for (number, mut batch) in batches.into_iter().enumerate() {
            if let Some(receipt) = receipts.iter().flatten().nth(number) {
                batch.answer = Answer::Appended;
                batch.receipts.push(*receipt);
            }
            site.record(self.name, batch);
        }
        let is_complete = receipts?.len() == count;
        ensure!(
            status.is_none_or(|status| status == 0 && is_complete),
            "it got {count} batches, and exited with {status:?}: {lines:?}"
        );
        Ok(is_complete)
    }
}

/// Runs a tool to its end, away from Ctrl-C in the terminal.
pub fn output_of(tool: &mut Command) -> Result<String> {
    let name = tool.get_program().display().to_string();
    let output = tool
        .process_group(0)
        .output()
        .with_context(|| format!("--examples needs `{name}`"))?;
    ensure!(
        output.status.success(),
        "`{name}` failed: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?)
}
