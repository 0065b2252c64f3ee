//! Retention: a stream may delete bytes beyond an age or a size. Off unless asked for.
//!
//! Whole appends are deleted, so that a JSON stream still begins with a message. The row keeps a few marks: where a run
//! of appends ended, and when it arrived. The bytes of a run are deleted together, when the newest of them may be. So
//! up to an eighth more is kept than asked for, and one append.

use serde::{Deserialize, Serialize};

use super::offset::Offset;

/// One mark stands for such a part of the age or size.
pub(super) const MARK_PART: u64 = 8;

/// Most marks of a row. There are about [`MARK_PART`] for the age and as many for the size.
pub(super) const MARKS_MAX: usize = 32;

/// Which bytes of a stream are deleted: those for which either condition holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// Bytes that arrived so many milliseconds ago.
    pub age_ms: Option<u64>,
    /// All but so many of the newest bytes.
    pub bytes: Option<u64>,
}

/// The limits that a `PATCH` names. `None` keeps a limit, and `Some(None)` removes it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionChange {
    /// The new [`Retention::age_ms`].
    pub age_ms: Option<Option<u64>>,
    /// The new [`Retention::bytes`].
    pub bytes: Option<Option<u64>>,
}

/// A run of appends, which are deleted together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// One past its last byte.
    pub end: Offset,
    /// When its first append arrived, in Unix milliseconds of the group's time.
    pub first_ms: u64,
    /// When its last append arrived.
    pub last_ms: u64,
}

impl Retention {
    /// Whether nothing is ever deleted.
    #[must_use]
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }

    /// This policy, completed by another.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        Self {
            age_ms: self.age_ms.or(other.age_ms),
            bytes: self.bytes.or(other.bytes),
        }
    }

    /// This policy after a change.
    #[must_use]
    pub fn changed(self, change: RetentionChange) -> Self {
        Self {
            age_ms: change.age_ms.unwrap_or(self.age_ms),
            bytes: change.bytes.unwrap_or(self.bytes),
        }
    }

    /// The offset below which all bytes may be deleted now.
    pub(super) fn deletable_below(&self, marks: &[Mark], tail: Offset, now_ms: u64) -> Option<Offset> {
        let old = |mark: &&Mark| {
            self.age_ms
                .is_some_and(|age| mark.last_ms.saturating_add(age) <= now_ms)
        };
        let far = |mark: &&Mark| {
            self.bytes
                .is_some_and(|bytes| tail.0.saturating_sub(mark.end.0) >= bytes)
        };
        marks.iter().rfind(|mark| old(mark) || far(mark)).map(|mark| mark.end)
    }

    /// When the oldest bytes reach their age.
    pub(super) fn due_ms(&self, marks: &[Mark]) -> Option<u64> {
        let (age, oldest) = (self.age_ms?, marks.first()?);
        Some(oldest.last_ms.saturating_add(age))
    }
}
