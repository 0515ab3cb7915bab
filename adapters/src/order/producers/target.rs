//! The name, generation, sequence and mark in the URL of a request.

use axum::extract::{FromRequestParts, Path, Query};
use axum::http::Uri;
use axum::http::request::Parts;
use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
use twostep_engine::__private::producers::{Form, Generation, NamedAppend, is_valid_name};
use twostep_engine::__private::records::MARK_BYTES_MAX;
use twostep_engine::ProducerError;

use crate::order::problem::Problem;

/// A valid name, after percent-decoding.
pub(super) struct Name(pub String);

impl<S: Send + Sync> FromRequestParts<S> for Name {
    type Rejection = Problem;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Name, Problem> {
        let name = name_in_path(request).await?.map(Name);
        name.ok_or_else(|| Problem::bad(ProducerError::BadName.to_string()))
    }
}

/// The name of a producer or a consumer. None if it is not valid.
pub(crate) async fn name_in_path(request: &mut Parts) -> Result<Option<String>, Problem> {
    // The decoder would pass a stray `%` through.
    let is_escape = |rest: &str| rest.bytes().take_while(u8::is_ascii_hexdigit).count() >= 2;
    if !request.uri.path().split('%').skip(1).all(is_escape) {
        return Err(Problem::bad(
            "the name has a % without two hexadecimal digits; write % as %25",
        ));
    }
    let name = Path::<String>::from_request_parts(request, &()).await.ok();
    Ok(name.map(|name| name.0).filter(|name| is_valid_name(name)))
}

/// Also returns the mark, which is empty without one.
pub(super) fn append_head<'a>(
    name: &'a str,
    uri: &Uri,
    form: Form,
) -> Result<(NamedAppend<'a>, Vec<u8>), Problem> {
    let (mut generation, mut sequence, mut mark) = (None, None, None);
    for (parameter, value) in parameters(uri)? {
        let slot = match &parameter[..] {
            "generation" => &mut generation,
            "sequence" => &mut sequence,
            "mark_base64" => &mut mark,
            _ => {
                return Err(unknown(
                    &parameter,
                    "`generation` and `sequence`, and optionally `mark_base64`",
                ));
            }
        };
        if slot.replace(value).is_some() {
            return Err(Problem::bad(format!(
                "the parameter `{parameter}` is repeated"
            )));
        }
    }
    let missing = |parameter| Problem::bad(format!("the parameter `{parameter}` is missing"));
    let generation = generation.ok_or_else(|| missing("generation"))?;
    let sequence = sequence.ok_or_else(|| missing("sequence"))?;
    let generation = Generation::parse(&generation).ok_or_else(|| {
        Problem::bad("generation: expected the string that POST /order/producers/NAME returned")
    })?;
    let sequence = sequence.parse().ok().filter(|_| !sequence.starts_with('+'));
    let sequence = sequence
        .ok_or_else(|| Problem::bad("sequence: expected a whole number from 0 to 2^64 - 1"))?;
    let head = NamedAppend {
        name,
        generation,
        sequence,
        form,
    };
    Ok((head, decoded_mark(&mark.unwrap_or_default())?))
}

/// Takes both alphabets of Base64. In a URL, a `+` becomes a space unless it is escaped.
fn decoded_mark(text: &str) -> Result<Vec<u8>, Problem> {
    let text = text
        .trim_end_matches('=')
        .replace([' ', '-'], "+")
        .replace('_', "/");
    let mark = BASE64_STANDARD_NO_PAD.decode(text).ok();
    let mark = mark.filter(|mark| mark.len() <= MARK_BYTES_MAX);
    mark.ok_or_else(|| {
        Problem::bad(format!(
            "mark_base64: expected Base64 of at most {MARK_BYTES_MAX} bytes"
        ))
    })
}

pub(crate) fn check_no_parameters(uri: &Uri) -> Result<(), Problem> {
    match parameters(uri)?.first() {
        Some((parameter, _)) => Err(unknown(parameter, "none on this path")),
        None => Ok(()),
    }
}

fn parameters(uri: &Uri) -> Result<Vec<(String, String)>, Problem> {
    let Query(parameters) =
        Query::try_from_uri(uri).map_err(|why| Problem::bad(why.body_text()))?;
    Ok(parameters)
}

fn unknown(parameter: &str, expected: &str) -> Problem {
    Problem::bad(format!(
        "unknown parameter `{parameter:.40}`; expected {expected}"
    ))
}
