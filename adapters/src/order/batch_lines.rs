//! The body of a batch: one line of JSON for each operation.

use std::borrow::Cow;

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde::Deserialize;

use super::problem::Problem;

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Other fields are ignored, so a line of the stream is one, too.
#[derive(Deserialize)]
struct Line<'a> {
    #[serde(borrow)]
    operation_base64: Cow<'a, str>,
}

pub(super) fn operations(body: &[u8]) -> Result<Vec<Vec<u8>>, Problem> {
    let body = body.strip_prefix(BYTE_ORDER_MARK).unwrap_or(body);
    let text = str::from_utf8(body).map_err(|why| {
        let before = body[..why.valid_up_to()]
            .iter()
            .filter(|byte| **byte == b'\n');
        malformed(1 + before.count(), "this is no UTF-8")
    })?;
    let lines = (1..).zip(text.lines().map(str::trim_ascii));
    let filled = lines.filter(|(_, line)| !line.is_empty());
    filled
        .map(|(number, line)| operation(line).map_err(|why| malformed(number, &why)))
        .collect()
}

fn operation(line: &str) -> Result<Vec<u8>, String> {
    if !line.starts_with('{') {
        return Err("this is no object of JSON".to_owned());
    }
    let line: Line<'_> = serde_json::from_str(line).map_err(|why| {
        let why = why.to_string();
        format!("{:.200}", why.replace(" at line 1 ", " at "))
    })?;
    let decoded = BASE64.decode(&*line.operation_base64);
    decoded.map_err(|_| "this is no Base64".to_owned())
}

fn malformed(number: usize, why: &str) -> Problem {
    Problem::bad(format!(
        r#"line {number}: {why}; expected a line such as {{"operation_base64": "dGVh"}}. Nothing was appended"#
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_as_people_save_them_give_the_clean_result() {
        let body = "\u{feff}{\"operation_base64\": \"dGVh\"}\r\n\r\n {\"index\":1,\"operation_base64\":\"\\/w\"} \n{\"operation_base64\":\"\"}";
        assert_eq!(
            operations(body.as_bytes()).ok().unwrap(),
            [&b"tea"[..], b"\xff", b""]
        );
    }

    #[test]
    fn a_malformed_line_is_named_by_its_number() {
        for (line, words) in [
            (&b"tea"[..], "no object"),
            (b"[\"dGVh\"]", "no object"),
            (
                b"{\"operation\":\"dGVh\"}",
                "missing field `operation_base64`",
            ),
            (b"{\"operation_base64\":\"d!\"}", "no Base64"),
            (b"{\"operation_base64\":\"dGVh\"}{}", "trailing characters"),
            (b"{\"operation_base64\":\"\xff\"}", "no UTF-8"),
        ] {
            let body = [b"{\"operation_base64\":\"dGVh\"}\n\n", line].concat();
            let Problem(_, why) = operations(&body).unwrap_err();
            assert!(why.starts_with("line 3: ") && why.contains(words), "{why}");
        }
    }
}
