//! No HTTP route decodes a body. Replicas never see the headers, so they would take compressed
//! bytes for the operation.
//!
//! Only known codings count. Many clients put other words into these headers, such as their
//! character set, and send a plain body.

/// The text of status 415.
pub const ENCODED_BODY: &str = "expected a body without compression; send no Content-Encoding, and no Transfer-Encoding but chunked";

/// IANA's content codings, which include its transfer codings that change a body. `identity`
/// changes nothing, and the HTTP library removes the chunks of `chunked`.
const REGISTERED: &str = "aes128gcm br compress dcb dcz deflate exi gzip pack200-gzip zstd";
/// Other codings that clients send, and other names of the registered ones.
const UNREGISTERED: &str = "7z aesgcm aesgcm128 aws-chunked base64 brotli bz2 bzip bzip2 deflate64 \
    gz lz4 lzf lzfse lzip lzma lzo lzop mi-sha256 peerdist quoted-printable s2 sdch snappy xpress \
    xz zip zlib zst zstandard";

/// Whether a header says that the body is encoded. `name` is in lower case.
pub fn encodes_body(name: &str, value: &[u8]) -> bool {
    if !matches!(name, "content-encoding" | "transfer-encoding") {
        return false;
    }
    // This also finds a coding in quotes, before parameters, or in a media type.
    let mut words = value.split(|byte| !byte.is_ascii_alphanumeric() && !b"-_".contains(byte));
    words.any(names_coding)
}

/// A name may have the prefix `x-`, and a variant as its suffix: `x-snappy-framed`.
fn names_coding(word: &[u8]) -> bool {
    let word = without_prefix(word, "x-").unwrap_or(word);
    let codings = REGISTERED.split(' ').chain(UNREGISTERED.split(' '));
    codings
        .filter_map(|coding| without_prefix(word, coding))
        .any(|suffix| matches!(suffix, [] | [b'-' | b'_', ..]))
}

/// Ignores the case.
fn without_prefix<'a>(word: &'a [u8], prefix: &str) -> Option<&'a [u8]> {
    let (head, rest) = word.split_at_checked(prefix.len())?;
    head.eq_ignore_ascii_case(prefix.as_bytes()).then_some(rest)
}

#[cfg(test)]
mod tests {
    use super::encodes_body;

    const HEADERS: [&str; 2] = ["content-encoding", "transfer-encoding"];

    #[test]
    fn a_coding_counts_in_each_spelling() {
        let values = "gzip|GZip|x-gzip|X-Compress|deflate|br|zstd|aes128gcm|dcb|pack200-gzip|snappy|\
            x-snappy-framed|lz4|lz4_block|bzip2|x-bzip2|xz|aws-chunked|base64|identity, br|\
            gzip,chunked|UTF-8,\tgzip|gzip;q=1|\"gzip\"|application/x-gzip";
        for value in values.split('|') {
            for name in HEADERS {
                assert!(encodes_body(name, value.as_bytes()), "{name}: {value}");
            }
            assert!(!encodes_body("accept-encoding", value.as_bytes()));
        }
    }

    #[test]
    fn other_words_leave_a_body_plain() {
        let values = "|,|identity|chunked|identity, chunked|UTF-8|utf8|ISO-8859-1|windows-1252|\
            Shift_JIS|x-MacRoman|charset=utf-8|pt_BR.UTF-8|pt-BR|binary|8bit|none|null|amz-1.0|\
            application/json|text/plain; charset=UTF-8|compressionless|x-|é";
        for value in values.split('|') {
            for name in HEADERS {
                assert!(!encodes_body(name, value.as_bytes()), "{name}: {value}");
            }
        }
    }
}
