//! Reads TOML. Its errors say what is wrong, in which line, and which key was probably meant.

use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use thiserror::Error;

use crate::disk::file_system;

/// Why a configuration file is refused.
#[derive(Debug, Error)]
#[error("{path}{}: {what}", line.map_or(String::new(), |line| format!(" line {line}")), path = path.display())]
pub struct FileError {
    /// The file.
    pub path: PathBuf,
    /// The wrong line, counted from 1. `None` if the error concerns the whole file.
    pub line: Option<usize>,
    /// What is wrong, and what to do.
    pub what: String,
}

impl FileError {
    /// An error that concerns the whole file.
    pub fn whole(path: &Path, what: impl Into<String>) -> FileError {
        FileError {
            path: path.to_owned(),
            line: None,
            what: what.into(),
        }
    }
}

/// A cluster file of 128 nodes and 10,000 clients has less than 2 MiB.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// The text of a file.
pub fn read(path: &Path) -> Result<String, FileError> {
    let cannot = |source: std::io::Error| {
        let is_of_folder = path.ends_with("cluster.toml") || path.ends_with("config.toml");
        let advice = match (source.kind(), file_system::link_target(path)) {
            (ErrorKind::NotFound, Some(target)) => {
                &format!("; it is a link to {}, which is not there", target.display())
            }
            (ErrorKind::NotFound, _) if is_of_folder => {
                "; check the path. If a node's directory lacks it, copy it from the directory that \
                 `twostep testnet` made, or from its backup; one that `twostep keygen` made gets \
                 it from `twostep join`. A configuration apart from its directory needs `data_dir`"
            }
            _ => "",
        };
        FileError::whole(path, format!("cannot read: {source}{advice}"))
    };
    let metadata = file_system::metadata(path).map_err(cannot)?;
    if !metadata.is_file {
        return Err(FileError::whole(path, "expected a file"));
    }
    if metadata.bytes > FILE_BYTES_MAX {
        return Err(FileError::whole(
            path,
            format!("larger than {FILE_BYTES_MAX} bytes; is this a configuration file?"),
        ));
    }
    decode(&file_system::read(path).map_err(cannot)?).map_err(|line| FileError {
        path: path.to_owned(),
        line,
        what: "expected text; save the file as UTF-8".to_owned(),
    })
}

/// UTF-8, or UTF-16 after its byte order mark. The error is the line, if it is known.
fn decode(bytes: &[u8]) -> Result<String, Option<usize>> {
    let (unit, text): (fn([u8; 2]) -> u16, _) = match bytes {
        [0xff, 0xfe, text @ ..] => (u16::from_le_bytes, text),
        [0xfe, 0xff, text @ ..] => (u16::from_be_bytes, text),
        _ if bytes.contains(&0) => return Err(None),
        [0xef, 0xbb, 0xbf, text @ ..] | text => {
            let line = |good: usize| Some(text[..good].split(|byte| *byte == b'\n').count());
            return str::from_utf8(text)
                .map(str::to_owned)
                .map_err(|error| line(error.valid_up_to()));
        }
    };
    let (units, []) = text.as_chunks() else {
        return Err(None);
    };
    String::from_utf16(&Vec::from_iter(units.iter().copied().map(unit))).map_err(|_| None)
}

/// Parses `text`, the content of `path`. An error names the line, and for an unknown key the
/// nearest known one.
pub fn parse<T: DeserializeOwned>(path: &Path, text: &str) -> Result<T, FileError> {
    toml::from_str(text).map_err(|error| FileError {
        path: path.to_owned(),
        line: error.span().map(|span| line(text, &span)),
        what: if text.trim().is_empty() {
            "the file is empty".to_owned()
        } else {
            with_nearest(error.message())
        },
    })
}

/// The line in which `span` begins, counted from 1.
pub fn line(text: &str, span: &Range<usize>) -> usize {
    let before = text.as_bytes().iter().take(span.start);
    1 + before.filter(|byte| **byte == b'\n').count()
}

/// The known name that is most like `wrong`, if any is like it.
pub fn nearest<'a>(wrong: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let scored = known
        .into_iter()
        .map(|name| (strsim::damerau_levenshtein(wrong, name), name));
    let (distance, name) = scored.min()?;
    (distance <= wrong.len().max(name.len()) / 2).then_some(name)
}

/// "unknown key `x`; did you mean `y`?"
pub(crate) fn unknown_name(kind: &str, wrong: &str, known: &[&str]) -> String {
    let hint = nearest(wrong, known.iter().copied())
        .map_or(String::new(), |name| format!("; did you mean `{name}`?"));
    format!("unknown {kind} `{wrong}`{hint}")
}

/// Says that a key is unknown, with the nearest known key and all others.
pub fn unknown_key(wrong: &str, known: &[&str]) -> String {
    let what = unknown_name("key", wrong, known);
    format!("{what} (known: {})", known.join(", "))
}

/// Adds the nearest known name to an error of serde, which lists the known names after the unknown
/// one.
fn with_nearest(message: &str) -> String {
    let mut quoted = message.split('`').skip(1).step_by(2);
    let Some(wrong) = quoted.next() else {
        return message.to_owned();
    };
    let known: Vec<&str> = quoted.collect();
    if message.starts_with("unknown field") {
        return unknown_key(wrong, &known);
    }
    match nearest(wrong, known.iter().copied()) {
        Some(name) if message.starts_with("unknown variant") => {
            format!("{message}; did you mean `{name}`?")
        }
        _ => message.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    #[expect(dead_code, reason = "only parsed")]
    struct Sample {
        window: u64,
        checkpoint_every: u64,
    }

    fn error(text: &str) -> String {
        parse::<Sample>(Path::new("c.toml"), text)
            .expect_err("must be refused")
            .to_string()
    }

    #[test]
    fn an_unknown_key_names_the_line_and_the_nearest_key() {
        assert_eq!(
            error("window = 1\ncheckpoint_evry = 2\n"),
            "c.toml line 2: unknown key `checkpoint_evry`; did you mean `checkpoint_every`? \
             (known: window, checkpoint_every)"
        );
        assert_eq!(
            error("zebra = 1\n"),
            "c.toml line 1: unknown key `zebra` (known: window, checkpoint_every)"
        );
    }

    #[test]
    fn a_wrong_type_and_broken_syntax_name_the_line() {
        assert!(
            error("window = 1\ncheckpoint_every = \"x\"\n")
                .starts_with("c.toml line 2: invalid type: string")
        );
        assert!(error("window = = 1\n").starts_with("c.toml line 1: "));
    }

    #[test]
    fn text_is_read_as_editors_save_it() {
        for saved in [
            &b"\xc3\xa9"[..],
            b"\xef\xbb\xbf\xc3\xa9",
            b"\xff\xfe\xe9\0",
            b"\xfe\xff\0\xe9",
        ] {
            assert_eq!(decode(saved).as_deref(), Ok("é"));
        }
        assert_eq!(decode(b"a\n\xe9"), Err(Some(2)));
    }

    #[test]
    fn a_missing_file_and_a_directory_are_refused() {
        let error = read(Path::new("/nonexistent/c.toml")).expect_err("there is none");
        assert!(
            error
                .to_string()
                .starts_with("/nonexistent/c.toml: cannot read: No such file")
        );
        assert!(
            read(Path::new("/"))
                .expect_err("a folder")
                .to_string()
                .ends_with("expected a file")
        );
    }
}
