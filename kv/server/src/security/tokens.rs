//! Tokens: secrets with which callers authenticate.
//!
//! A file has one token per line. Empty lines and lines that begin with `#` are skipped. Listing
//! several tokens allows rotation without downtime: add the new one everywhere before removing the
//! old one.

use std::path::Path;

use anyhow::{Context as _, ensure};
use subtle::ConstantTimeEq as _;
use tonic::metadata::{Ascii, MetadataValue};

use super::certificates::{read_file, warn_if_others_can_read};

const TOKEN_BYTES_MIN: usize = 16;
const TOKEN_BYTES_MAX: usize = 1024;

/// The tokens of a file.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Tokens {
    tokens: Vec<Vec<u8>>,
    bearer: MetadataValue<Ascii>,
    ends_with_newline: bool,
}

impl Tokens {
    pub(super) fn read(
        path: Option<&Path>,
        warnings: &mut Vec<String>,
    ) -> anyhow::Result<Option<Self>> {
        let Some(path) = path else {
            return Ok(None);
        };

        let file = path.display();
        let bytes = read_file(path)?.into_bytes();
        warn_if_others_can_read(path, warnings);

        let mut tokens = Vec::new();
        let lines = bytes.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
        for (line, token) in (1..).zip(lines) {
            if token.is_empty() || token.starts_with(b"#") {
                continue;
            }

            let has_length = (TOKEN_BYTES_MIN..=TOKEN_BYTES_MAX).contains(&token.len());
            ensure!(
                has_length && token.iter().all(u8::is_ascii_graphic),
                "line {line} of {file} is not a token: \
                 expected {TOKEN_BYTES_MIN} to {TOKEN_BYTES_MAX} visible ASCII characters without spaces"
            );
            tokens.push(token.to_vec());
        }

        let first = tokens.first().with_context(|| {
            format!(
                "{file} has no token; write one per line, such as the output of `head -c 32 \
                 /dev/urandom | base64`"
            )
        })?;
        let text = [b"Bearer ", first.as_slice()].concat();
        let mut bearer = MetadataValue::try_from(text)?;
        bearer.set_sensitive(true);
        Ok(Some(Self { tokens, bearer, ends_with_newline: bytes.ends_with(b"\n") }))
    }

    /// Whether the file ends in the middle of one of the `earlier` tokens.
    pub(super) fn is_truncated(&self, earlier: &Self) -> bool {
        let last = self.tokens.last().expect("a file has a token");
        let is_prefix = earlier.tokens.iter().any(|token| token.starts_with(last));
        !self.ends_with_newline && is_prefix && !earlier.contains(last)
    }

    /// Whether a token is one of these, compared in constant time.
    pub(super) fn contains(&self, token: &[u8]) -> bool {
        let mut found = subtle::Choice::from(0);
        for known in &self.tokens {
            found |= known.as_slice().ct_eq(token);
        }
        found.into()
    }

    /// The first token, as the node or client presents it.
    pub(super) fn bearer(&self) -> MetadataValue<Ascii> {
        self.bearer.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tokens(text: &str) -> anyhow::Result<Option<Tokens>> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tokens");
        std::fs::write(&path, text).unwrap();
        Tokens::read(Some(&path), &mut Vec::new())
    }

    #[test]
    fn file_has_one_token_per_line() {
        let known = "\u{feff}# ours\n\n  0123456789abcdef  \nfedcba9876543210\r\n";
        let known = tokens(known).unwrap().unwrap();

        assert!(known.contains(b"0123456789abcdef") && known.contains(b"fedcba9876543210"));
        for other in ["", "# ours", "0123456789abcde", "0123456789abcdefg", "0123456789abcdeF"] {
            assert!(!known.contains(other.as_bytes()), "{other}");
        }
    }

    #[test]
    fn weak_token_is_refused_and_not_printed() {
        for (text, says) in [
            ("", "has no token"),
            ("# only this\n", "has no token"),
            ("0123456789abcdef\nsecret\n", "line 2"),
            ("secret secret secret\n", "line 1"),
        ] {
            let error = tokens(text).err().unwrap().to_string();
            assert!(error.contains(says) && !error.contains("secret"), "{error}");
        }
    }
}
