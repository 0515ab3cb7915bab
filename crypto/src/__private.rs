//! For the other crates of twostep only. It may change in any release.

use std::path::Path;

/// A path as one argument of a command that users paste into a shell.
pub fn quoted(path: &Path) -> String {
    let text = match path.to_string_lossy() {
        text if text.starts_with('-') => format!("./{text}"),
        text if text.is_empty() => ".".to_owned(),
        text => text.into_owned(),
    };
    let is_plain = |one: char| one.is_alphanumeric() || "/._-+:@".contains(one);
    if text.chars().all(is_plain) {
        text
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_one_word_and_not_a_flag() {
        let paths = ["net/é-0", "my net", "it's $HOME", "-x", ""];
        let expected = ["net/é-0", "'my net'", r"'it'\''s $HOME'", "./-x", "."];
        assert_eq!(paths.map(|path| quoted(path.as_ref())), expected);
    }
}
