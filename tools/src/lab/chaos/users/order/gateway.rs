//! An HTTP gateway that is killed or terminated every few seconds, and started again.

use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rustix::process::Signal;
use twostep_sim::random::Random;

use super::site::Site;
use crate::lab::chaos::users::program::Program;
use crate::lab::chaos::users::shared::{CALL_TIMEOUT, locked};

const LIFE_MS_MIN: u64 = 1000;
const LIFE_MS_MAX: u64 = 12_000;

/// Runs the gateway with this number until the site closes. Fails if the gateway exits by itself.
pub fn run(site: &Site, number: usize, random: &mut Random) -> Result<()> {
    let threads = 1 + number;
    let flags = format!(
        "--http 127.0.0.1:0 --http-threads {threads} --exit-with-parent --timeout {CALL_TIMEOUT}"
    );
    let flags = Vec::from_iter(flags.split(' '));
    loop {
        let mut program = Program::start("gateway", &site.folder, &flags)?;
        let until =
            Instant::now() + Duration::from_millis(random.between(LIFE_MS_MIN, LIFE_MS_MAX));
        let is_due =
            || site.is_closed.load(SeqCst) || Instant::now() > until && !site.shared.rests();
        let mut last = String::new();
        while let Some(line) = program.line(Duration::MAX, is_due) {
            if let Some(address) = line.strip_prefix("READY for HTTP clients at ") {
                locked(&site.gateways)[number] = Some(address.parse()?);
            }
            last = line;
        }
        // Another process may get the port once the gateway has exited.
        locked(&site.gateways)[number] = None;
        ensure!(!program.has_closed_output(), "it exited by itself: {last}");
        if site.is_closed.load(SeqCst) {
            program.signal(Signal::KILL);
            return Ok(());
        }
        program.signal(*random.pick(&[Signal::KILL, Signal::KILL, Signal::TERM]));
        locked(&site.report).gateway_restarts += 1;
    }
}
