//! Cursors of the pages of a subscription's streams.
//!
//! A cursor is the path of the last stream of its page. An empty page ends at a name that the subscription does not match, and that
//! its reader may not be permitted to know, so that cursor is encrypted with the subscription's secret.

use std::fmt;

use super::token::Secret;
use crate::stream::{BadName, StreamName};

/// No path begins like this, so a node that knows only paths rejects the cursor.
const SEALED_PREFIX: &str = "__ds/cursor/";

/// Names are padded to a multiple of this, to hide their length.
const PADDING: usize = 128;

/// The position after which a page begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PageCursor {
    /// The path of a stream.
    Path(StreamName),
    /// A nonce and an encrypted name, in base64url.
    Sealed(String),
}

impl PageCursor {
    /// Parses the text of a cursor.
    ///
    /// # Errors
    /// If it is neither sealed nor a path.
    pub fn parse(text: &str) -> Result<Self, BadName> {
        match text.strip_prefix(SEALED_PREFIX) {
            Some(sealed) => Ok(Self::Sealed(sealed.to_owned())),
            None => StreamName::flat(text).map(Self::Path),
        }
    }

    /// A cursor that hides its name.
    #[must_use]
    pub fn seal(name: &StreamName, secret: &Secret) -> Self {
        let mut bytes = name.to_string().into_bytes();
        bytes.resize(bytes.len().next_multiple_of(PADDING), 0);
        Self::Sealed(secret.seal("cursor", bytes))
    }

    /// The name; `None` if the cursor was not sealed with this secret.
    #[must_use]
    pub fn open(self, secret: &Secret) -> Option<StreamName> {
        let padded = match self {
            Self::Path(name) => return Some(name),
            Self::Sealed(text) => secret.open("cursor", &text)?,
        };
        let text = str::from_utf8(&padded).ok()?;
        let (bucket, name) = text.trim_end_matches('\0').split_once('/')?;
        Some(StreamName::from_parts(bucket, name))
    }
}

impl fmt::Display for PageCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Path(name) => f.write_str(&name.path()),
            Self::Sealed(text) => write!(f, "{SEALED_PREFIX}{text}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};

    use super::*;

    const SECRET: Secret = Secret([1; 32]);

    fn name(path: &str) -> StreamName {
        StreamName::flat(path).unwrap()
    }

    #[test]
    fn a_cursor_survives_its_text() {
        for name in ["a", "users/10/private", "_default/a/b", "ü/\u{10ffff}"].map(name) {
            for cursor in [PageCursor::Path(name.clone()), PageCursor::seal(&name, &SECRET)] {
                let parsed = PageCursor::parse(&cursor.to_string()).unwrap();
                assert_eq!(parsed.open(&SECRET).as_ref(), Some(&name));
            }
        }
    }

    #[test]
    fn a_sealed_cursor_hides_its_name_and_needs_its_secret() {
        let [short, long] = ["a", "users/10/private"].map(|path| PageCursor::seal(&name(path), &SECRET).to_string());
        assert_eq!(short.len(), long.len());
        let bytes = URL_SAFE_NO_PAD.decode(&long[SEALED_PREFIX.len()..]).unwrap();
        assert!(!String::from_utf8_lossy(&bytes).contains("private"));
        assert_eq!(StreamName::flat(&long), Err(BadName::Reserved));
        assert_eq!(PageCursor::parse(&long).unwrap().open(&Secret([2; 32])), None);
        for end in SEALED_PREFIX.len()..long.len() {
            assert_eq!(PageCursor::parse(&long[..end]).unwrap().open(&SECRET), None);
        }
    }
}
