//! Names of streams, and the group that each belongs to.
//!
//! Both are formats: names are keys of the index, and a stream is found in its group by the hash of its name.

use std::fmt;

use compact_str::CompactString;
use serde::{Deserialize, Serialize};

use super::limits::{NAME_BYTES_MAX, NAME_IN_BUCKET_BYTES_MAX};
use crate::ids::GroupId;

/// The bucket of a stream whose flat path has one segment.
pub(super) const DEFAULT_BUCKET: &str = "_default";

/// First segment that is reserved for the protocol's own routes.
const RESERVED: &str = "__ds";

/// A bucket and a name in it. Neither contains a NUL, and neither is empty, except in [`StreamName::of_bucket`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StreamName {
    // Every write clones its name several times, and short ones need no allocation.
    bucket: CompactString,
    name: CompactString,
}

/// Why a path is no stream name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadName {
    /// The path or one of its segments is empty.
    #[error("stream path has an empty segment; remove repeated and trailing slashes")]
    Empty,
    /// Longer than [`NAME_BYTES_MAX`].
    #[error("stream path is longer than {NAME_BYTES_MAX} bytes after percent-decoding")]
    TooLong,
    /// NUL, or another control character.
    #[error("stream path must not contain control characters")]
    Control,
    /// A segment `.` or `..`, which proxies and clients resolve differently.
    #[error("stream path must not contain the segments \".\" or \"..\"")]
    Dots,
    /// On the bucketed route: longer than [`NAME_IN_BUCKET_BYTES_MAX`].
    #[error(
        "bucket and stream name are longer than {NAME_IN_BUCKET_BYTES_MAX} bytes in total; use /v1/stream/{{path}} \
         for longer names"
    )]
    TooLongInBucket,
    /// On the bucketed route: a slash within a name.
    #[error("stream name must not contain a slash on this route; use /v1/stream/{{path}}")]
    Slash,
    /// The first segment is the protocol's own.
    #[error("paths under {RESERVED} are reserved by the protocol")]
    Reserved,
}

impl StreamName {
    /// The stream that holds the roster. Clients cannot name it, and it is never tiered.
    #[must_use]
    pub fn roster() -> Self {
        Self::from_parts(RESERVED, "cluster")
    }

    /// The stream that holds the revoked access tokens. Like the roster, it is never tiered.
    #[must_use]
    pub fn revocations() -> Self {
        Self::reserved("revocations")
    }

    /// The stream that holds the webhook signing keys. Like the roster, it is never tiered.
    #[must_use]
    pub fn webhook_keys() -> Self {
        Self::reserved("keys")
    }

    /// The stream that holds the progress of the latest erasure.
    #[must_use]
    pub fn erasure() -> Self {
        Self::reserved("erasure")
    }

    /// The streams that hold state of the cluster itself.
    #[must_use]
    pub fn registers() -> [Self; 4] {
        [
            Self::roster(),
            Self::webhook_keys(),
            Self::revocations(),
            Self::erasure(),
        ]
    }

    /// A name that belongs to the cluster itself: `__ds/{name}`.
    #[must_use]
    pub fn reserved(name: &str) -> Self {
        Self::from_parts(RESERVED, name)
    }

    /// The stream of a percent-decoded path on the flat route: `mystream` is `mystream` in the bucket `_default`, and
    /// `a/b/c` is `b/c` in the bucket `a`. So `_default/mystream` means the same as `mystream`.
    ///
    /// # Errors
    /// When the path is empty or too long, has an empty, `.` or `..` segment or a control character, or is reserved.
    pub fn flat(path: &str) -> Result<Self, BadName> {
        if path.len() > NAME_BYTES_MAX {
            return Err(BadName::TooLong);
        }
        if path.chars().any(char::is_control) {
            return Err(BadName::Control);
        }
        for segment in path.split('/') {
            match segment {
                "" => return Err(BadName::Empty),
                "." | ".." => return Err(BadName::Dots),
                _ => {}
            }
        }
        let (bucket, name) = match path.split_once('/') {
            Some((first, rest)) => (first, rest),
            None => (DEFAULT_BUCKET, path),
        };
        if bucket == RESERVED || path == RESERVED {
            return Err(BadName::Reserved);
        }
        Ok(Self::from_parts(bucket, name))
    }

    /// The stream of `/{bucket}/{name}`, with the name percent-decoded: the same as that of the flat path
    /// `bucket/name`, under stricter rules. The route has checked the characters of the bucket.
    ///
    /// # Errors
    /// When the name is empty or too long, or holds a slash, a control character or `..`.
    pub fn in_bucket(bucket: &str, name: &str) -> Result<Self, BadName> {
        if bucket.len() + name.len() > NAME_IN_BUCKET_BYTES_MAX {
            return Err(BadName::TooLongInBucket);
        }
        match name {
            "" => return Err(BadName::Empty),
            name if name.contains('/') => return Err(BadName::Slash),
            name if name.chars().any(char::is_control) => return Err(BadName::Control),
            name if name == "." || name.contains("..") => return Err(BadName::Dots),
            _ => {}
        }
        Ok(Self::from_parts(bucket, name))
    }

    /// The name in commands for a whole bucket. No stream has it.
    #[must_use]
    pub fn of_bucket(bucket: &str) -> Self {
        Self::from_parts(bucket, "")
    }

    /// Whether it belongs to the cluster itself: no client can name it.
    #[must_use]
    pub fn is_reserved(&self) -> bool {
        self.bucket() == RESERVED
    }

    /// Whether this is the bucket of the reserved streams.
    pub fn is_reserved_bucket(bucket: &str) -> bool {
        bucket == RESERVED
    }

    /// The bucket.
    #[must_use]
    pub fn bucket(&self) -> &str {
        &self.bucket
    }

    /// The name within the bucket, which may contain slashes.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The shortest flat path that names it: without `_default/`, where that means the same.
    #[must_use]
    pub fn path(&self) -> String {
        match self.has_implicit_bucket() {
            true => self.name.to_string(),
            false => self.to_string(),
        }
    }

    /// The segments of [`StreamName::path`].
    pub fn segments(&self) -> impl DoubleEndedIterator<Item = &str> + Clone {
        let bucket = (!self.has_implicit_bucket()).then_some(self.bucket());
        bucket.into_iter().chain(self.name.split('/'))
    }

    pub(super) fn has_implicit_bucket(&self) -> bool {
        self.bucket == DEFAULT_BUCKET && !self.name.contains('/') && self.name != RESERVED
    }

    /// A name from its two parts, which must be valid: those of an index key were checked before they were written.
    #[must_use]
    pub fn from_parts(bucket: &str, name: &str) -> Self {
        Self {
            bucket: bucket.into(),
            name: name.into(),
        }
    }
}

/// `bucket/name`.
impl fmt::Display for StreamName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.bucket, self.name)
    }
}

/// The group of a stream, among `groups`, a number that is fixed when the cluster is created.
///
/// FNV-1a over `bucket NUL name`, its halves folded, modulo `groups`. It must never change, or existing streams would
/// not be found.
#[must_use]
pub fn group_of(stream: &StreamName, groups: u32) -> GroupId {
    let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
    for byte in stream.bucket.bytes().chain([0]).chain(stream.name.bytes()) {
        hash = (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    }
    let folded = hash ^ (hash >> 32);
    GroupId((folded % u64::from(groups.max(1))) as u32)
}
