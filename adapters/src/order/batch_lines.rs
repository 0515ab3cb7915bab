//! The body of a batch: one line of JSON for each operation, or one document with all of them.
//!
//! The body tells which it is, because senders of lines use any `Content-Type`.

use serde::Deserialize;
use serde::de::IgnoredAny;
use twostep_engine::__private::records::RecordLine;
use twostep_engine::Record;

use super::problem::Problem;

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

#[derive(Deserialize)]
struct Document<'a> {
    #[serde(borrow)]
    operations: Vec<RecordLine<'a>>,
}

/// The fields of the first object that tell a document from a line.
#[derive(Deserialize)]
struct Shape {
    operations: Option<IgnoredAny>,
    operation_base64: Option<IgnoredAny>,
}

pub(super) fn records(body: &[u8]) -> Result<Vec<Record>, Problem> {
    let body = body.strip_prefix(BYTE_ORDER_MARK).unwrap_or(body);
    let text = str::from_utf8(body).map_err(|why| {
        let before = body[..why.valid_up_to()]
            .iter()
            .filter(|byte| **byte == b'\n');
        malformed(1 + before.count(), "the line is not UTF-8")
    })?;
    if is_document(text) {
        return records_of_document(text).map_err(|why| {
            Problem::bad(format!(
                r#"{why:.200}; expected {{"operations": [{{"operation_base64": "dGVh"}}]}}. Nothing was appended"#
            ))
        });
    }
    let lines = (1..).zip(text.lines().map(str::trim_ascii));
    let filled = lines.filter(|(_, line)| !line.is_empty());
    filled
        .map(|(number, line)| RecordLine::parse(line).map_err(|why| malformed(number, &why)))
        .collect()
}

fn is_document(text: &str) -> bool {
    let Some(fields) = text.trim_ascii_start().strip_prefix('{') else {
        return false;
    };
    match Shape::deserialize(&mut serde_json::Deserializer::from_str(text)) {
        Ok(first) => first.operations.is_some() && first.operation_base64.is_none(),
        // This only chooses the words of the error.
        Err(why) => !why.is_data() && fields.trim_ascii_start().starts_with(r#""operations""#),
    }
}

fn records_of_document(text: &str) -> Result<Vec<Record>, String> {
    let document: Document<'_> = serde_json::from_str(text).map_err(|why| why.to_string())?;
    let lines = document.operations.into_iter().enumerate();
    lines
        .map(|(at, one)| {
            one.into_record()
                .map_err(|why| format!("operations[{at}]: {why}"))
        })
        .collect()
}

fn malformed(number: usize, why: &str) -> Problem {
    Problem::bad(format!(
        r#"line {number}: {why}; expected a line such as {{"operation_base64": "dGVh"}}. Nothing was appended"#
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operations(body: &[u8]) -> Result<Vec<Vec<u8>>, Problem> {
        Ok(Vec::from_iter(
            records(body)?.iter().map(|one| one.operation().to_vec()),
        ))
    }

    #[test]
    fn a_line_has_a_key_headers_and_a_null_value() {
        let line = r#"{"key_base64":"aw==","record_headers":[{"name":"a","value_base64":"MQ"},{"name":"a","value_base64":null}],"is_null":true,"operation_base64":"","headers":7}"#;
        let mut expected = Record::null().with_key("k").with_header("a", "1");
        expected.headers.push(("a".to_owned(), None));
        assert_eq!(records(line.as_bytes()).ok().unwrap(), [expected]);
    }

    #[test]
    fn lines_as_people_save_them_give_the_clean_result() {
        let body = "\u{feff}{\"operation_base64\": \"dGVh\"}\r\n\r\n {\"index\":1,\"operation_base64\":\"\\/w\"} \n{\"operation_base64\":\"\"}";
        assert_eq!(
            operations(body.as_bytes()).ok().unwrap(),
            [&b"tea"[..], b"\xff", b""]
        );
    }

    #[test]
    fn only_a_body_that_is_not_a_line_is_a_document() {
        for body in [
            "{\n \"id\": 1,\n \"operations\": [{\"operation_base64\": \"dGVh\"}]\n}\n",
            r#"{"operations":[{"operation_base64":""}],"operation_base64":"dGVh"}"#,
            r#"{"operations":1,"operations":2,"operation_base64":"dGVh"}"#,
        ] {
            assert_eq!(operations(body.as_bytes()).ok().unwrap(), [b"tea"]);
        }
        for (body, words) in [
            (
                r#"{"operations":[{"operation_base64":"!"}]}"#,
                "operations[0]",
            ),
            (r#"{"operations":[{}]}"#, "missing field"),
            (r#"{"operations":[]} {"operations":[]}"#, "trailing"),
            (r#"{"operations":["#, "EOF"),
        ] {
            let Problem(_, why) = operations(body.as_bytes()).unwrap_err();
            assert!(why.contains(words) && !why.starts_with("line"), "{why}");
        }
    }

    #[test]
    fn a_malformed_line_is_named_by_its_number() {
        for (line, words) in [
            (&b"tea"[..], "not a JSON object"),
            (b"[\"dGVh\"]", "not a JSON object"),
            (
                b"{\"operation\":\"dGVh\"}",
                "missing field `operation_base64`",
            ),
            (b"{\"operation_base64\":\"d!\"}", "not Base64"),
            (
                br#"{"operation_base64":"","key_base64":"!"}"#,
                "`key_base64` is no",
            ),
            (
                br#"{"operation_base64":"eA","is_null":true}"#,
                "must be empty",
            ),
            (
                br#"{"operation_base64":"","record_headers":[{"name":"a"}]}"#,
                "missing field `value_base64`",
            ),
            (b"{\"operation_base64\":\"dGVh\"}{}", "trailing characters"),
            (b"{\"operation_base64\":\"\xff\"}", "not UTF-8"),
        ] {
            let body = [b"{\"operation_base64\":\"dGVh\"}\n\n", line].concat();
            let Problem(_, why) = operations(&body).unwrap_err();
            assert!(why.starts_with("line 3: ") && why.contains(words), "{why}");
        }
    }
}
