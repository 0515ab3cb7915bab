//! A file with the tokens or passwords that callers may show, and the rules for taking a new version of it.

use std::fmt;
use std::path::{Path, PathBuf};

use super::file::{self, FileError};

/// Each request is compared with all of them.
const SECRETS_MAX: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SecretKind {
    /// One on each line.
    Token,
    /// A password may have several lines, so empty lines separate them. The whole text is one, too.
    Password,
}

/// A sound version of the file. It has at least one secret.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretFile {
    pub(super) path: PathBuf,
    kind: SecretKind,
    pub(super) secrets: Vec<String>,
    /// The last secret, if no line break follows it.
    open_end: Option<String>,
}

impl SecretFile {
    /// # Errors
    /// If the file is unreadable, malformed, or has no secret.
    pub fn read(path: &Path, kind: SecretKind) -> Result<SecretFile, FileError> {
        SecretFile::parse(path, kind, &file::read(path)?)
    }

    fn parse(path: &Path, kind: SecretKind, text: &str) -> Result<SecretFile, FileError> {
        let secrets = match kind {
            SecretKind::Token => tokens(text),
            SecretKind::Password => passwords(text),
        };
        let mut secrets = secrets.map_err(|what| FileError::whole(path, what))?;
        if secrets.len() > SECRETS_MAX {
            let what = format!("expected at most {SECRETS_MAX} secrets; remove the old ones");
            return Err(FileError::whole(path, what));
        }
        let is_ended = text[text.trim_end().len()..].contains('\n');
        let open_end = secrets.last().filter(|_| !is_ended).cloned();
        if kind == SecretKind::Password && secrets.len() > 1 {
            secrets.push(text.trim().to_owned());
        }
        Ok(SecretFile {
            path: path.to_owned(),
            kind,
            secrets,
            open_end,
        })
    }

    /// The version that the file has now.
    pub(super) fn read_again(&self) -> Result<SecretFile, FileError> {
        self.successor(&file::read(&self.path)?)
    }

    /// A writer may have stopped within a secret. Its first characters are easy to guess, and no caller has them.
    fn successor(&self, text: &str) -> Result<SecretFile, FileError> {
        let next = SecretFile::parse(&self.path, self.kind, text)?;
        let is_cut = |last: &String| {
            !self.secrets.contains(last) && self.parts().any(|one| one.len() > last.len())
        };
        if next.open_end.as_ref().is_some_and(is_cut) {
            let what = "it seems half-written, because its last secret is shorter than a current \
                 one; if it is whole, end it with a line break";
            return Err(FileError::whole(&self.path, what));
        }
        Ok(next)
    }

    /// The secrets without the whole text of several passwords.
    pub(super) fn parts(&self) -> impl Iterator<Item = &String> {
        let has_whole = self.kind == SecretKind::Password && self.secrets.len() > 1;
        self.secrets[..self.secrets.len() - usize::from(has_whole)].iter()
    }
}

fn tokens(text: &str) -> Result<Vec<String>, &'static str> {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let tokens = Vec::from_iter(lines.map(str::to_owned));
    let is_visible = |token: &String| token.bytes().all(|byte| byte.is_ascii_graphic());
    if tokens.is_empty() || !tokens.iter().all(is_visible) {
        return Err(
            "expected one token of visible ASCII characters on each line; `openssl rand -hex 32` makes one",
        );
    }
    // Whoever has the old token could add the sign.
    if tokens.len() > 1 && tokens.iter().any(|token| token.starts_with('#')) {
        return Err("this file has no comments; delete the line that begins with #");
    }
    Ok(tokens)
}

fn passwords(text: &str) -> Result<Vec<String>, &'static str> {
    let lines = Vec::from_iter(text.split_inclusive('\n'));
    let paragraphs = lines.split(|line| line.trim().is_empty());
    let passwords = paragraphs
        .filter(|lines| !lines.is_empty())
        .map(|lines| lines.concat().trim().to_owned());
    Some(Vec::from_iter(passwords))
        .filter(|all| !all.is_empty())
        .ok_or("expected a password, found an empty file")
}

impl fmt::Debug for SecretFile {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "SecretFile({})", self.path.display())
    }
}

#[cfg(test)]
mod tests {
    use super::SecretKind::{Password, Token};
    use super::*;

    fn parse(kind: SecretKind, text: &str) -> Option<SecretFile> {
        SecretFile::parse(Path::new("file"), kind, text).ok()
    }

    #[test]
    fn each_line_is_a_token() {
        assert_eq!(parse(Token, " a\r\n\nb").unwrap().secrets, ["a", "b"]);
        assert_eq!(parse(Token, "#a\n").unwrap().secrets, ["#a"]);
        let many = "a\n".repeat(SECRETS_MAX + 1);
        for wrong in ["", " \n", "a b", "a\n\0\0", "#a\nb", "ä", &many] {
            assert_eq!(parse(Token, wrong), None, "{wrong:?}");
        }
    }

    #[test]
    fn a_password_keeps_its_spaces_and_line_breaks() {
        let secrets = |text| parse(Password, text).unwrap().secrets;
        assert_eq!(secrets(" a b\r\nc\n\n"), ["a b\r\nc"]);
        assert_eq!(secrets("a\n\nb\n"), ["a", "b", "a\n\nb"]);
        assert_eq!(parse(Password, "\n \n"), None);
    }

    #[test]
    fn no_beginning_of_a_file_brings_a_part_of_a_secret() {
        for (kind, whole) in [
            (Token, "old-secret\nnew-secret"),
            (Token, "new-secret\nold-secret\n"),
            (Password, "old-secret\n\nnew-secret"),
        ] {
            let present = parse(kind, "old-secret").unwrap();
            for end in 0..whole.len() {
                if let Ok(next) = present.successor(&whole[..end]) {
                    assert!(next.parts().all(|one| one.ends_with("-secret")), "{end}");
                }
            }
            let both = present.successor(whole).unwrap();
            assert_eq!(both.parts().count(), 2);
            assert!(both.successor("3rd-secret").is_ok());
            assert!(both.successor("short\n").is_ok());
        }
    }
}
