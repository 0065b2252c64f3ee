//! The position of a stream, as outcomes and responses report it.

use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use super::{close_reason::CloseReason, incarnation::IncarnationToken, offset::Offset};

/// The position of a stream after a command, or when the command was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamPosition {
    /// The stream's incarnation.
    pub incarnation: u64,
    /// The first byte that is still kept.
    pub earliest: Offset,
    /// One past the last byte: `Stream-Next-Offset`.
    pub tail: Offset,
    /// Whether the stream is closed: `Stream-Closed`.
    pub closed: bool,
    /// `Stream-Incarnation`, in the outcome of a command. It is not part of the encoded outcome, which enters the
    /// digest and must be the same on nodes of all versions; the forwarding protocol sends it separately.
    #[serde(skip)]
    pub token: Option<IncarnationToken>,
    /// `Stream-Close-Reason`. Like the token, it is not encoded.
    #[serde(skip)]
    pub close_reason: Option<CloseReason>,
    /// `Stream-Idle-Timeout`, in seconds. Not encoded either.
    #[serde(skip)]
    pub idle_timeout_s: Option<NonZeroU32>,
}

impl StreamPosition {
    /// The position after an earlier write that ended at `tail`, and left the stream open.
    pub(super) fn rewound_to(self, tail: Offset) -> Self {
        Self {
            earliest: self.earliest.min(tail),
            tail,
            closed: false,
            close_reason: None,
            ..self
        }
    }

    /// Whether this is of the same incarnation as `other`, and lacks an append, a trim or the close that `other` has.
    pub fn is_behind(self, other: Self) -> bool {
        self.incarnation == other.incarnation
            && (self.tail < other.tail || self.earliest < other.earliest || other.closed && !self.closed)
    }
}
