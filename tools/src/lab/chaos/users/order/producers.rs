//! Producers that append through gateways and with `twostep client append`.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use hyper::Request;
use serde::Deserialize;
use serde_json::json;
use twostep_sim::__private::judge::{Answer, Call, Offset, Packing, Receipt};
use twostep_sim::random::Random;

use super::http;
use super::site::{GATEWAYS, Site, place_of};
use crate::lab::chaos::users::program::Program;
use crate::lab::chaos::users::shared::{ANSWER_WITHIN, CALL_TIMEOUT, locked};

const BATCH_OPERATIONS_MAX: usize = 5;
/// How many of 1000 requests are given up within milliseconds, so that a repeat races with them.
const IMPATIENT_PER_MILLE: u64 = 100;
/// The pause between two lines for `client append`, so that a fault can hit between its batches.
const LINE_PAUSE: Duration = Duration::from_millis(150);

/// The answer to an append that succeeded.
#[derive(Deserialize)]
#[serde(untagged)]
enum Placed {
    One {
        cursor: String,
    },
    Batch {
        count: usize,
        first: String,
        last: String,
    },
}

/// Appends through one gateway. With a key, a failed call is repeated through the other gateway.
pub fn through_gateways(site: &Site, random: &mut Random) -> Result<()> {
    let call = draw_call(site, random);
    let first = random.count(0, GATEWAYS - 1);
    let gateways =
        (first..first + GATEWAYS).filter_map(|number| locked(&site.gateways)[number % GATEWAYS]);
    for gateway in gateways {
        let patience = draw_patience(random);
        let receipt = post(site, gateway, call.clone(), patience)?;
        if receipt.is_some() || call.key.is_none() || site.shared.rests() {
            break;
        }
    }
    Ok(())
}

/// Sends and records one request. One operation goes to `/order`, and several go to `/order/batch`.
pub fn post(
    site: &Site,
    gateway: SocketAddr,
    mut call: Call,
    patience: Duration,
) -> Result<Option<Receipt>> {
    let (route, body) = match &call.operations[..] {
        [one] => ("/order", String::from_utf8(one.clone())?),
        batch => ("/order/batch", batch_body(batch)),
    };
    let mut request = Request::post(route);
    if let Some(key) = &call.key {
        request = request.header("idempotency-key", &key[..]);
    }
    call.began = site.now();
    let mut understood = Ok(());
    if let Ok(mut response) = http::send(gateway, request.body(body)?, patience)
        && let Ok(body) = io::read_to_string(&mut response)
    {
        understood = read_response(&mut call, response.status, &body);
    }
    let receipt = call.receipts.first().copied();
    site.record(route, call);
    understood.map(|()| receipt)
}

/// Runs and records one `twostep client append`.
pub fn with_command(site: &Site, random: &mut Random) -> Result<()> {
    let mut call = draw_call(site, random);
    // The command sends batches, so it cannot repeat a request to `/order`.
    if call.operations.len() == 1 {
        call = site.new_call(BATCH_OPERATIONS_MAX);
    }
    let mut arguments = vec!["--timeout", CALL_TIMEOUT, "append", "--json"];
    match &call.key {
        Some(key) => arguments.extend(["--key", str::from_utf8(key)?]),
        None => call.packing = Packing::Split,
    }
    let mut program = Program::start("client", &site.folder, &arguments)?;
    for operation in &call.operations {
        // A command that has failed takes no more input. Its exit status says what it appended.
        if program.send(str::from_utf8(operation)?).is_err() {
            break;
        }
        if call.packing == Packing::Split && !site.shared.rests() {
            std::thread::sleep(LINE_PAUSE);
        }
    }
    let lines = program.remaining_lines(ANSWER_WITHIN, || site.shared.interrupt.is_raised());
    let understood = read_output(&mut call, program.exit_status_or_kill(), &lines);
    site.record("client append", call);
    understood
}

/// The receipts among the lines that a command or an example printed.
pub fn receipts_in(lines: &[String]) -> Result<Vec<Receipt>> {
    let answers = lines.iter().filter(|line| line.starts_with('{'));
    answers.map(|line| receipt(line)).collect()
}

/// How long a user waits for the answer to an append.
pub fn draw_patience(random: &mut Random) -> Duration {
    if random.chance(IMPATIENT_PER_MILLE) {
        random.times(Duration::from_millis(1), 1, 5)
    } else {
        ANSWER_WITHIN
    }
}

pub fn batch_body(operations: &[Vec<u8>]) -> String {
    let line = |bytes| {
        format!(
            "{}\n",
            json!({"operation_base64": BASE64_STANDARD.encode(bytes)})
        )
    };
    operations.iter().map(line).collect()
}

/// A new call with or without a key, a repeat of any earlier call, or other bytes under a used key.
fn draw_call(site: &Site, random: &mut Random) -> Call {
    let batch = random.count(2, BATCH_OPERATIONS_MAX);
    let mut call = site.new_call(*random.pick(&[1, batch]));
    let calls = locked(&site.calls);
    let earlier = (!calls.is_empty()).then(|| random.pick(&calls));
    match (
        random.below(10),
        earlier.filter(|earlier| earlier.key.is_some()),
    ) {
        (0..3, _) => {}
        (3..5, Some(earlier)) => {
            call.key.clone_from(&earlier.key);
            call.operations.clone_from(&earlier.operations);
        }
        (5, Some(earlier)) => call.key.clone_from(&earlier.key),
        _ => call.key = Some(site.unique_bytes()),
    }
    call
}

pub fn read_response(call: &mut Call, status: u16, body: &str) -> Result<()> {
    let answer = Answer::of_http_status(status);
    let answer = answer.with_context(|| format!("the manual has no status {status}: {body}"))?;
    if answer == Answer::Appended {
        call.receipts.push(receipt(body)?);
    }
    call.answer = answer;
    Ok(())
}

fn read_output(call: &mut Call, status: Option<i32>, lines: &[String]) -> Result<()> {
    call.receipts = receipts_in(lines)?;
    if let Some(status) = status {
        let answer = Answer::of_exit_status(status);
        call.answer =
            answer.with_context(|| format!("the manual has no exit status {status}: {lines:?}"))?;
    }
    Ok(())
}

fn receipt(answer: &str) -> Result<Receipt> {
    let placed =
        serde_json::from_str(answer).with_context(|| format!("{answer} names no place"))?;
    let (count, first, last) = match placed {
        Placed::One { cursor } => (1, place_of(&cursor)?, place_of(&cursor)?),
        Placed::Batch { count, first, last } => (count, place_of(&first)?, place_of(&last)?),
    };
    ensure!(
        first.decree == last.decree && (first.index..=last.index).count() == count,
        "the places of {answer} are not consecutive"
    );
    Ok(Receipt {
        decree: first.decree,
        index: Some(first.index),
        count,
        offset: Offset::Untold,
    })
}
