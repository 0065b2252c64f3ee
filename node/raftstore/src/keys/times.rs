//! Commit times of the appends in a chunk.

use std::iter;

use serde::{Deserialize, Serialize};

/// The commit times of the parts of a chunk, which its cuts separate, in Unix milliseconds. Delta-encoded.
///
/// Appends from before the group's [`History`](node_model::stream::History) have no time. They precede all others, so the times belong to the
/// last parts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitTimes {
    /// The time of the first part that has one.
    pub(crate) first_ms: Option<u64>,
    /// The time from each part to the next.
    pub(crate) deltas: Vec<u64>,
}

impl CommitTimes {
    /// The times of a chunk without cuts. Does not allocate.
    #[must_use]
    pub fn single(time_ms: Option<u64>) -> Self {
        Self {
            first_ms: time_ms,
            deltas: Vec::new(),
        }
    }

    /// How many parts have a time.
    #[must_use]
    pub fn count(&self) -> usize {
        self.first_ms.map_or(0, |_| 1 + self.deltas.len())
    }

    /// The time of each part of a chunk with so many `parts`.
    pub(super) fn of_parts(&self, parts: usize) -> impl Iterator<Item = Option<u64>> + '_ {
        let timed = iter::once(&0).chain(&self.deltas).scan(self.first_ms, |time, delta| {
            *time = time.map(|time| time.wrapping_add(*delta));
            Some(*time)
        });
        iter::repeat_n(None, parts.saturating_sub(self.count()))
            .chain(timed)
            .take(parts)
    }
}

/// Collects the time of each part.
impl FromIterator<Option<u64>> for CommitTimes {
    fn from_iter<I: IntoIterator<Item = Option<u64>>>(parts: I) -> Self {
        let (mut times, mut previous) = (Self::default(), None);
        for time in parts {
            match (previous, time) {
                (Some(previous), Some(time)) => times.deltas.push(u64::wrapping_sub(time, previous)),
                _ => times = Self::single(time),
            }
            previous = time;
        }
        times
    }
}
