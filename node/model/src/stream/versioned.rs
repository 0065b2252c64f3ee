//! The encoding of everything that this module stores or sends: a version byte, then the value in `postcard`.

use postcard::{DecodeError, DeserializerError, UnexpectedEnd};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Why bytes could not be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadFormat {
    /// There are no bytes, not even a version.
    #[error("{what}: empty")]
    Empty {
        /// The value that was expected.
        what: &'static str,
    },
    /// A version of Holdfast wrote it that this one does not know.
    #[error("{what}: unsupported format version {found} (this binary supports up to {known}); upgrade the binary")]
    Version {
        /// The value that was expected.
        what: &'static str,
        /// The version byte found.
        found: u8,
        /// The newest version that this binary reads.
        known: u8,
    },
    /// This binary could read the command, but its configuration forbids it.
    #[error(
        "command has log format {found}, but `raft.log_format` limits this node to {log_format}; raise the setting"
    )]
    HeldBack {
        /// The format found.
        found: u8,
        /// The newest format that the configuration allows.
        log_format: u8,
    },
    /// The version is known, but the rest cannot be read.
    #[error("{what}: {because}")]
    Damaged {
        /// The value that was expected.
        what: &'static str,
        /// What is wrong.
        because: String,
    },
}

/// The version byte, then the value.
pub fn encode<T: Serialize>(version: u8, value: &T) -> Vec<u8> {
    // Most values fit. Their vector has no spare capacity, so it becomes `Bytes` without a second allocation.
    let mut short = [version; 256];
    match postcard::to_slice(value, &mut short[1..]).map(|encoded| encoded.len()) {
        Ok(len) => short[..=len].to_vec(),
        Err(_) => {
            let mut long = vec![version];
            postcard::to_extend(value, &mut long).expect("plain data in memory always serialises");
            long
        }
    }
}

/// The value after a version byte, which must be `version`. Bytes after the value are an error.
pub fn decode<T: DeserializeOwned>(what: &'static str, version: u8, bytes: &[u8]) -> Result<T, BadFormat> {
    let (&found, rest) = bytes.split_first().ok_or(BadFormat::Empty { what })?;
    if found != version {
        let known = version;
        return Err(BadFormat::Version { what, found, known });
    }
    let because = match postcard::take_from_bytes(rest) {
        Ok((value, [])) => return Ok(value),
        Ok((_, left)) => format!("{} trailing bytes", left.len()),
        Err(error) => explain(error).to_owned(),
    };
    Err(BadFormat::Damaged { what, because })
}

/// Why `postcard` could not decode a value, in words for an operator. Its own messages are names such as `Pop`.
#[must_use]
pub fn explain(error: DeserializerError<UnexpectedEnd, !>) -> &'static str {
    match error {
        DeserializerError::Decode(DecodeError::Pop(UnexpectedEnd)) => "truncated",
        DeserializerError::Decode(DecodeError::BadVarint) => "invalid number",
        DeserializerError::Decode(DecodeError::BadBool | DecodeError::BadOption) => "invalid flag",
        DeserializerError::Decode(DecodeError::BadUtf8 | DecodeError::BadChar) => "invalid UTF-8",
        _ => "invalid value",
    }
}

/// Gives a stored type its methods `encode` and `decode`: `stored!(Type, version byte, "name in errors")`.
#[macro_export]
macro_rules! stored {
    ($type:ty, $version:literal, $what:literal) => {
        impl $type {
            /// The stored form.
            #[must_use]
            pub fn encode(&self) -> Vec<u8> {
                $crate::stream::versioned::encode($version, self)
            }

            /// Reads the stored form.
            ///
            /// # Errors
            /// When the bytes are damaged or of an unknown version.
            pub fn decode(bytes: &[u8]) -> Result<Self, $crate::stream::BadFormat> {
                $crate::stream::versioned::decode($what, $version, bytes)
            }
        }
    };
}
pub use stored;
