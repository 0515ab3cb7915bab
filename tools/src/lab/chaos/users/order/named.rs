//! Named producers over HTTP. They share a name, so each turns the others into zombies.

use std::time::Duration;
use std::{io, thread};

use anyhow::{Context, Result, bail};
use hyper::{Method, Request};
use serde::Deserialize;
use twostep_sim::__private::judge::{
    Answer, Call, NameAnswer, NameCall, NameRequest, Scope, Sequenced, Verdict,
};
use twostep_sim::random::Random;

use super::http;
use super::producers::{batch_body, draw_patience, read_response};
use super::site::{Site, place_of};
use crate::lab::chaos::users::shared::{ANSWER_WITHIN, locked};

const IN_FLIGHT_MAX: usize = 5;
const TRIES_MAX: usize = 3;
/// The producers move to a new name after this many opens, reads and deletes, because the judge
/// compares all such calls of a name with each other.
const CALLS_PER_NAME: usize = 100;

pub struct Reply {
    status: u16,
    body: String,
}

#[derive(Default, Deserialize)]
struct Fields {
    generation: Option<String>,
    next: Option<u64>,
    cursor: Option<String>,
    repeat: Option<bool>,
    reason: Option<String>,
}

/// Opens the name and appends with several requests in flight. Then it repeats one of them, sends
/// other bytes for a used sequence, and reads or deletes the name.
pub fn take_turn(site: &Site, random: &mut Random) -> Result<()> {
    let producer = format!("shared-{}", locked(&site.name_calls).len() / CALLS_PER_NAME);
    let NameAnswer::Held {
        generation,
        mut next,
        ..
    } = call_name(site, random, &producer, NameRequest::Open)?
    else {
        return Ok(());
    };
    let new_call = |sequence, count| Call {
        sequenced: Some(Sequenced {
            producer: producer.clone(),
            generation: generation.clone(),
            sequence,
            ..Sequenced::default()
        }),
        ..site.new_call(count)
    };
    let mut calls = Vec::new();
    for _ in 0..random.count(1, IN_FLIGHT_MAX) {
        let count = random.count(1, 3);
        calls.push(new_call(next, count));
        next += count as u64;
    }
    thread::scope(|scope| {
        let appends = Vec::from_iter(calls.iter().map(|call| {
            let mut random = Random::fork(random.below(u64::MAX), "append");
            scope.spawn(move || append(site, &mut random, call))
        }));
        appends
            .into_iter()
            .try_for_each(|one| one.join().expect("a producer does not panic"))
    })?;
    let repeated = random.pick(&calls);
    append(site, random, repeated)?;
    let rival = new_call(random.below(next), 1);
    append(site, random, &rival)?;
    let last = *random.pick(&[
        NameRequest::Show,
        NameRequest::Show,
        NameRequest::Show,
        NameRequest::Delete,
    ]);
    call_name(site, random, &producer, last)?;
    // This append comes late: the name may have been opened or deleted meanwhile.
    append(site, random, &new_call(next, 1))
}

/// Sends a request through any gateway. None if no whole answer came.
pub fn send(
    site: &Site,
    random: &mut Random,
    request: Request<String>,
    patience: Duration,
) -> Option<Reply> {
    let mut response = http::send(site.any_gateway(random)?, request, patience).ok()?;
    Some(Reply {
        body: io::read_to_string(&mut response).ok()?,
        status: response.status,
    })
}

/// Repeats the call until an answer has a verdict, and records each try.
fn append(site: &Site, random: &mut Random, call: &Call) -> Result<()> {
    let head = call.sequenced.as_ref().expect("the call has a name");
    let (route, body) = match &call.operations[..] {
        [one] => ("append", String::from_utf8(one.clone())?),
        batch => ("batch", batch_body(batch)),
    };
    let Sequenced {
        producer,
        generation,
        sequence,
        ..
    } = head;
    let path =
        format!("/order/producers/{producer}/{route}?generation={generation}&sequence={sequence}");
    for _ in (0..TRIES_MAX).take_while(|_| !site.shared.rests()) {
        let mut call = Call {
            began: site.now(),
            ..call.clone()
        };
        let patience = draw_patience(random);
        let reply = send(
            site,
            random,
            Request::post(&path).body(body.clone())?,
            patience,
        );
        let verdict = reply.map_or(Ok(None), |reply| reply.read_into(&mut call));
        site.record(&format!("/order/producers/NAME/{route}"), call);
        if verdict?.is_some() {
            break;
        }
    }
    Ok(())
}

/// Opens, reads or deletes the name, and records that.
fn call_name(
    site: &Site,
    random: &mut Random,
    producer: &str,
    request: NameRequest,
) -> Result<NameAnswer> {
    if site.shared.rests() || site.any_gateway(random).is_none() {
        return Ok(NameAnswer::Never);
    }
    let method = match request {
        NameRequest::Open => Method::POST,
        NameRequest::Show => Method::GET,
        NameRequest::Delete => Method::DELETE,
    };
    let head = Request::builder()
        .method(&method)
        .uri(format!("/order/producers/{producer}"));
    let began = site.now();
    let reply = send(site, random, head.body(String::new())?, ANSWER_WITHIN);
    // A gateway that has not answered may still work on the request.
    let ended = reply.is_some().then(|| site.now());
    let answer = reply.map_or(Ok(NameAnswer::Unknown), |reply| reply.name_answer(request));
    let mut calls = locked(&site.name_calls);
    let name = format!("name call {} ({method} {producer})", calls.len());
    calls.push(NameCall {
        name,
        client: site.client.clone(),
        producer: producer.to_owned(),
        request,
        began,
        ended,
        answer: answer.as_ref().cloned().unwrap_or_default(),
        ..NameCall::default()
    });
    answer
}

impl Reply {
    /// A gateway without memory answers in plain text.
    fn fields(&self) -> Fields {
        serde_json::from_str(&self.body).unwrap_or_default()
    }

    fn read_into(&self, call: &mut Call) -> Result<Option<Verdict>> {
        let (Reply { status, body }, fields) = (self, self.fields());
        let verdict = match (status, fields.reason.as_deref(), fields.next) {
            (200, None, Some(_)) if fields.repeat == Some(true) => Some(Verdict::Repeat),
            (200, None, Some(_)) => Some(Verdict::New),
            (409, Some("taken"), Some(_)) => Some(Verdict::Taken),
            (412, Some("gap"), Some(_)) => Some(Verdict::Gap),
            (412, Some("fenced"), None) => Some(Verdict::Fenced),
            (422, Some("reused"), Some(_)) => Some(Verdict::Reused),
            (403 | 408 | 503 | 504, _, None) => None,
            _ => bail!("a well-formed append got {status}: {body}"),
        };
        if matches!(status, 409 | 412 | 422) {
            call.answer = Answer::Never(Scope::Request);
        } else {
            read_response(call, *status, body)?;
        }
        let head = call.sequenced.as_mut().expect("the call has a name");
        head.verdict = verdict;
        head.next = fields.next;
        Ok(verdict)
    }

    fn name_answer(&self, request: NameRequest) -> Result<NameAnswer> {
        let (Reply { status, body }, fields) = (self, self.fields());
        Ok(match (status, request) {
            (200, NameRequest::Delete) => NameAnswer::Deleted,
            (200, _) => NameAnswer::Held {
                generation: fields
                    .generation
                    .with_context(|| format!("{body} has no generation"))?,
                next: fields.next.with_context(|| format!("{body} has no next"))?,
                last: fields.cursor.as_deref().map(place_of).transpose()?,
            },
            (404, NameRequest::Show | NameRequest::Delete) => NameAnswer::Absent,
            (403 | 408 | 503, _) => NameAnswer::Never,
            (504, _) => NameAnswer::Unknown,
            _ => bail!("{request:?} of a name got {status}: {body}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer_of(status: u16, body: &str) -> Result<Answer> {
        let mut call = Call {
            sequenced: Some(Sequenced::default()),
            ..Call::default()
        };
        let body = body.to_owned();
        Reply { status, body }.read_into(&mut call)?;
        Ok(call.answer)
    }

    #[test]
    fn the_reason_of_a_failure_does_not_change_its_outcome() {
        let never = Answer::Never(Scope::Request);
        let cases = [
            (504, r#"{"reason":"no_quorum"}"#, Answer::Unknown),
            (504, r#"{"reason":"throttled"}"#, Answer::Unknown),
            (503, r#"{"reason":"no_space"}"#, never),
            (403, r#"{"reason":"quota"}"#, never),
            (412, r#"{"reason":"fenced"}"#, never),
            (422, r#"{"reason":"reused","next":3}"#, never),
        ];
        for (status, body, expected) in cases {
            assert_eq!(answer_of(status, body).unwrap(), expected, "{body}");
        }
        assert!(answer_of(412, r#"{"reason":"no_quorum"}"#).is_err());
    }
}
