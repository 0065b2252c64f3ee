//! Why a request has no result.

use std::{fmt, io};

use node_model::stream::{IncarnationToken, ReadRefusal, StreamRow};
use node_raftstore::objects::ColdReadError;
use node_raftstore::replication;
use serde::{Deserialize, Serialize};

/// Why a write has no outcome.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// Certainly not stored: no leader took it before the deadline.
    #[error("not stored: no leader accepted the write: {because}")]
    NoLeader {
        /// What the last attempt met.
        because: String,
    },
    /// Certainly not stored: the group has as many writes under way as it may.
    #[error("not stored: too many writes in flight")]
    Overloaded,
    /// Certainly not stored: the journal is full of old bytes that the object store does not take.
    #[error("not stored: the journal is full of data that could not be uploaded to the object store")]
    ColdBehind,
    /// Certainly not stored: the disks of the leader, or of too many voters, are nearly full.
    #[error("not stored: disk nearly full")]
    DiskFull,
    /// Certainly not stored: this node is shutting down.
    #[error("not stored: this node is shutting down")]
    Stopping,
    /// Certainly not stored: this node redirects to the leader.
    #[error("not stored: the leader is {leader}")]
    Redirect {
        /// `host:port`.
        leader: String,
    },
    /// It may be stored, or may yet be.
    #[error("write outcome unknown: {because}")]
    Unknown {
        /// What happened.
        because: String,
    },
}

/// Matches the outcome of a command against those that the command can have. Any other is a [`WriteError::Unknown`], whose message omits
/// it, because it may contain a wake token.
#[macro_export]
macro_rules! expect_outcome {
    ($outcome:expr, $($pattern:pat $(if $guard:expr)? => $value:expr),+ $(,)?) => {
        match $outcome {
            $($pattern $(if $guard)? => Ok($value),)+
            _ => Err($crate::service::WriteError::Unknown {
                because: concat!("unexpected outcome; expected ", stringify!($($pattern)|+)).into(),
            }),
        }
    };
}

/// Why there is nothing to read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// There is no such stream.
    #[error("stream not found")]
    NotFound,
    /// The stream was deleted, and is kept for its forks only.
    #[error("stream is deleted, and retained only for its forks")]
    Gone,
    /// The stream has no bytes at that offset.
    #[error("{bound} out of range: {refusal:?}")]
    Refused {
        /// On which side of the stream the offset lies.
        refusal: ReadRefusal,
        /// Which offset of the query it is.
        bound: Bound,
        /// The stream's token.
        token: IncarnationToken,
    },
    /// An offset is inside a message of a JSON stream.
    #[error("{bound} is inside a JSON message")]
    InsideMessage {
        /// Which offset of the query it is.
        bound: Bound,
        /// The stream's token.
        token: IncarnationToken,
    },
    /// The read would end before it starts.
    #[error("before is below offset")]
    BeforeBelowOffset {
        /// The stream's token.
        token: IncarnationToken,
    },
    /// The query has the token of another incarnation.
    #[error("incarnation mismatch: the current token is {current}")]
    IncarnationMismatch {
        /// The stream's token.
        current: IncarnationToken,
    },
    /// No majority confirmed the newest state, or no replica responded, before the deadline.
    #[error("linearizable read failed: {because}")]
    Unavailable {
        /// What the last attempt met.
        because: String,
    },
    /// The replica cannot be read.
    #[error(transparent)]
    Failed(ReadFailure),
}

/// One of the two offsets that delimit a read. Displays as the name of its parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bound {
    /// The start.
    Offset,
    /// The exclusive end.
    Before,
}

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Offset => "offset",
            Self::Before => "before",
        })
    }
}

impl ReadError {
    /// The token of the stream, if the error is about one that exists.
    #[must_use]
    pub fn token(&self) -> Option<IncarnationToken> {
        match self {
            Self::Refused { token, .. }
            | Self::InsideMessage { token, .. }
            | Self::BeforeBelowOffset { token }
            | Self::IncarnationMismatch { current: token } => Some(*token),
            Self::NotFound | Self::Gone | Self::Unavailable { .. } | Self::Failed(_) => None,
        }
    }

    /// For a read that starts outside its stream.
    pub(super) fn of_offset(refusal: ReadRefusal, token: IncarnationToken) -> Self {
        let bound = Bound::Offset;
        Self::Refused { refusal, bound, token }
    }

    /// For a stream whose time is over, though that isn't in the log yet.
    pub(super) fn of_expired(row: &StreamRow) -> Self {
        if row.refs > 0 { Self::Gone } else { Self::NotFound }
    }
}

/// Bytes that exist and cannot be read. Responses to queries contain it: the order of its fields is a format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{because}")]
pub struct ReadFailure {
    /// What stands in the way.
    pub because: String,
    /// Whether that may pass by itself: the object store, or every replica, does not answer.
    pub may_pass: bool,
    /// Whether no node can read them: an object is missing or damaged.
    pub everywhere: bool,
    /// Whether the stream was deleted or trimmed since it was looked up: another look tells which.
    pub(crate) gone: bool,
    /// Whether the group is not local, and none of its replicas responded.
    #[serde(skip)]
    is_unreachable: bool,
}

impl ReadFailure {
    /// For good, as far as this node knows.
    pub fn of(because: impl ToString) -> Self {
        Self {
            because: because.to_string(),
            may_pass: false,
            everywhere: false,
            gone: false,
            is_unreachable: false,
        }
    }

    /// No replica responded.
    pub(super) fn unreachable(because: String) -> Self {
        Self {
            may_pass: true,
            is_unreachable: true,
            ..Self::of(because)
        }
    }

    /// Whether another replica may be intact.
    pub(super) fn is_of_one_replica(&self) -> bool {
        !(self.may_pass || self.everywhere || self.gone)
    }
}

impl From<ReadFailure> for ReadError {
    fn from(failure: ReadFailure) -> Self {
        match failure.is_unreachable {
            true => Self::Unavailable {
                because: failure.because,
            },
            false => Self::Failed(failure),
        }
    }
}

impl From<io::Error> for ReadFailure {
    fn from(error: io::Error) -> Self {
        Self::of(error)
    }
}

impl From<replication::ReadError> for ReadFailure {
    fn from(error: replication::ReadError) -> Self {
        Self {
            may_pass: matches!(error, replication::ReadError::Cold(ColdReadError::Unreachable { .. })),
            everywhere: matches!(&error, replication::ReadError::Cold(cold) if cold.is_for_good()),
            gone: matches!(error, replication::ReadError::Gone),
            ..Self::of(error)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unexpected_outcome_is_unknown_and_is_not_shown() {
        let results =
            [Some(7), None, Some(1234)].map(|outcome| expect_outcome!(outcome, Some(n) if n < 10 => n, None => 0));
        let because = "unexpected outcome; expected Some(n) | None".into();
        assert_eq!(results, [Ok(7), Ok(0), Err(WriteError::Unknown { because })]);
    }
}
