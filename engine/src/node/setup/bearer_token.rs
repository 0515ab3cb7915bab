//! The secret that HTTP clients show in the header `Authorization`.

use std::fmt;
use std::path::Path;

use twostep_crypto::{Context, digest_unscoped};

use super::file::{self, FileError};

#[derive(Clone)]
pub struct BearerToken(String);

impl BearerToken {
    pub const DEMAND: &str =
        "expected the header `Authorization: Bearer TOKEN`, with the token of --http-token-file";

    /// # Errors
    /// Unless the file has one word of visible ASCII.
    pub fn read(path: &Path) -> Result<BearerToken, FileError> {
        let text = file::read(path)?;
        let token = text.trim();
        if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            let what =
                "expected one token of visible ASCII characters; `openssl rand -hex 32` makes one";
            return Err(FileError::whole(path, what));
        }
        Ok(BearerToken(token.to_owned()))
    }

    pub fn header(&self) -> String {
        format!("Bearer {}", self.0)
    }

    /// It compares digests, so its time tells nothing about the token.
    pub fn is_in(&self, header: &[u8]) -> bool {
        let digest = |bytes| digest_unscoped(Context::Client, bytes);
        header.split_at_checked(7).is_some_and(|(scheme, token)| {
            scheme.eq_ignore_ascii_case(b"bearer ")
                && digest(token.trim_ascii()) == digest(self.0.as_bytes())
        })
    }
}

impl fmt::Debug for BearerToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BearerToken(secret)")
    }
}
