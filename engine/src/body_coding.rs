//! No HTTP route decodes a body. Replicas never see the headers, so they would take compressed
//! bytes for the operation.

/// The text of status 415.
pub const ENCODED_BODY: &str = "expected a body without compression; send no Content-Encoding, and no Transfer-Encoding but chunked";

/// Whether a header says that the body is encoded. `name` is in lower case.
pub fn encodes_body(name: &str, value: &[u8]) -> bool {
    let plain: &[u8] = match name {
        "content-encoding" => b"identity",
        // The HTTP library removes the chunks, but ignores other transfer codings.
        "transfer-encoding" => b"chunked",
        _ => return false,
    };
    let mut codings = value.split(|byte| *byte == b',').map(<[u8]>::trim_ascii);
    codings.any(|coding| !coding.is_empty() && !coding.eq_ignore_ascii_case(plain))
}
