//! The secret that HTTP clients show in the header `Authorization`.

use std::io;
use std::path::Path;

use super::file::FileError;
use super::secret_file::{SecretFile, SecretKind};
use super::secrets::{Admission, Secrets};

/// A file of tokens, as it was at the start.
#[derive(Clone, Debug)]
pub struct BearerToken(SecretFile);

/// The tokens that a server takes now.
#[derive(Clone)]
pub struct BearerTokens(Secrets);

impl BearerToken {
    pub const DEMAND: &str =
        "expected the header `Authorization: Bearer TOKEN`, with the token of --http-token-file";

    /// # Errors
    /// Unless the file has one word of visible ASCII on each line.
    pub fn read(path: &Path) -> Result<BearerToken, FileError> {
        SecretFile::read(path, SecretKind::Token).map(BearerToken)
    }

    /// A client shows the first token of its file.
    pub fn header(&self) -> String {
        format!("Bearer {}", self.0.secrets[0])
    }

    /// # Errors
    /// Those of [`Secrets::following`].
    pub fn follow(self) -> io::Result<BearerTokens> {
        Secrets::following(self.0).map(BearerTokens)
    }
}

impl BearerTokens {
    pub fn admit(&self, header: &[u8]) -> Option<Admission> {
        let (scheme, token) = header.split_at_checked(7)?;
        let is_bearer = scheme.eq_ignore_ascii_case(b"bearer ");
        self.0.admit(token.trim_ascii()).filter(|_| is_bearer)
    }
}
