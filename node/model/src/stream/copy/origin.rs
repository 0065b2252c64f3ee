//! The origin of a copy, and the fingerprints by which two listings show that it is current.

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::stream::incarnation::IncarnationToken;
use crate::stream::name::StreamName;
use crate::stream::offset::Offset;
use crate::stream::row::{CopySource, CopyStatus, StreamRow};
use crate::stream::versioned;

/// An [`Origin`](super::Origin), as clients see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyOrigin {
    /// As [`Origin::source`](super::Origin::source).
    pub source: CopySource,
    /// As [`Origin::status`](super::Origin::status).
    pub status: CopyStatus,
    /// If the copy is complete: the fingerprint of a source that equals it.
    pub fingerprint: Option<u64>,
}

/// Identifies the state of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// Its incarnation token.
    pub incarnation: u64,
    /// Changes with all that is copied, except for trims: retention trims a source and its copy at different moments.
    pub fingerprint: u64,
    /// Set if it is a copy.
    pub origin: Option<CopyOrigin>,
}

impl Version {
    /// The version of a stream. `restores` is as for [`IncarnationToken::of`].
    #[must_use]
    pub fn of(stream: &StreamName, row: &StreamRow, restores: u64) -> Self {
        let incarnation = IncarnationToken::of(stream, row, restores).into();
        // Derived from the copy's own row, so a later change of its retention or snapshot shows too.
        let origin = row.origin.as_deref().map(|origin| CopyOrigin {
            source: origin.source,
            status: origin.status,
            fingerprint: (origin.status == CopyStatus::Complete)
                .then(|| row.fingerprint(origin.source.incarnation, origin.used_ms)),
        });
        Self {
            incarnation,
            fingerprint: row.fingerprint(incarnation, row.last_use_ms()),
            origin,
        }
    }

    /// Whether another pass would have nothing to write.
    #[must_use]
    pub fn is_current_copy_of(&self, source: &Self) -> bool {
        self.origin.as_ref().and_then(|origin| origin.fingerprint) == Some(source.fingerprint)
    }
}

/// A hash of 53 bits, which is exact as a JavaScript number. Clusters of different versions compare it.
#[must_use]
pub fn fingerprint(value: &impl Serialize) -> u64 {
    let digest = Sha256::digest(versioned::encode(1, value));
    u64::from_be_bytes(std::array::from_fn(|at| digest[at])) >> 11
}

impl StreamRow {
    /// When it was created; for a copy, when the original was.
    #[must_use]
    pub fn first_created_ms(&self) -> u64 {
        self.origin.as_ref().map_or(self.created_ms, |origin| origin.created_ms)
    }

    /// No write arrived in this group later. The `written_ms` of a copy may be much earlier.
    #[must_use]
    pub fn last_arrival_ms(&self) -> u64 {
        match self.origin {
            Some(_) => self.written_ms.max(self.lifecycle.kept_alive_ms),
            None => self.written_ms,
        }
    }

    /// Its status, if it is a copy.
    #[must_use]
    pub fn copy_status(&self) -> Option<CopyStatus> {
        self.origin.as_ref().map(|origin| origin.status)
    }

    /// Whether it is a copy, and has its bytes before an offset from the stream with this token.
    #[must_use]
    pub fn has_copied(&self, offset: Offset, token: IncarnationToken) -> bool {
        let origin = self.origin.as_deref();
        let origin = origin.filter(|origin| origin.source.incarnation == u64::from(token));
        let end = origin.and_then(|origin| match origin.status {
            CopyStatus::Modified => origin.end,
            _ => Some(self.tail),
        });
        Some(offset) <= end
    }

    /// Does nothing unless it is a copy.
    pub(in crate::stream) fn set_copy_status(&mut self, status: CopyStatus) {
        if let Some(origin) = &mut self.origin {
            origin.status = status;
        }
    }

    pub(super) fn last_use_ms(&self) -> u64 {
        self.last_used_ms.max(self.lifecycle.kept_alive_ms)
    }

    /// Producers need no part in it: each of their appends changes the tail, the close or `Stream-Seq`. The last use
    /// does, or the copy of a stream that is only read or kept alive would be skipped, and time out before its source.
    fn fingerprint(&self, incarnation: u64, used_ms: u64) -> u64 {
        let content = (self.tail, &self.closed, self.close_reason(), &self.last_seq);
        let limits = (self.lifetime, self.retention, self.lifecycle.idle_timeout_s);
        let snapshot = self.snapshot.as_ref().map(|newest| (newest.offset, newest.digest));
        let kind = (&self.content_type, self.json_mode);
        fingerprint(&(incarnation, used_ms, content, limits, snapshot, kind))
    }
}
