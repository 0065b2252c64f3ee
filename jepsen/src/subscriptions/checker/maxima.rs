//! Prefix maxima: the greatest value that any event established before a position or a generation, in logarithmic time.

use crate::subscriptions::history::Event;

/// A key, a value, and the event that establishes the value.
pub(super) type Entry<'a> = (u64, u64, &'a Event);

/// Entries in which both keys and values increase.
pub(super) struct Maxima<'a>(Vec<Entry<'a>>);

impl<'a> Maxima<'a> {
    pub(super) fn new(entries: impl IntoIterator<Item = Entry<'a>>) -> Self {
        let mut entries: Vec<Entry<'a>> = entries.into_iter().collect();
        entries.sort_by_key(|(key, ..)| *key);
        let mut greatest = None;
        entries.retain(|(_, value, _)| {
            let is_greater = Some(*value) > greatest;
            greatest = greatest.max(Some(*value));
            is_greater
        });
        Self(entries)
    }

    /// The greatest value with a key below this one, and its event.
    pub(super) fn before(&self, key: u64) -> Option<(u64, &'a Event)> {
        let count = self.0.partition_point(|(other, ..)| *other < key);
        self.0[..count].last().map(|(_, value, event)| (*value, *event))
    }
}
