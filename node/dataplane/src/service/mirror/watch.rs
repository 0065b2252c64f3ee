//! Watches: live readers of one stream, on a node that may gain or lose the replica meanwhile.

use std::{
    sync::Arc,
    task::{Context, Poll},
};

use node_model::ids::GroupId;
use node_model::stream::{StreamName, StreamPosition, StreamRow, group_of};
use node_raftstore::replication::ObservedRow;

use super::Mirrors;
use crate::service::{
    error::ReadFailure,
    waiters::{Event, EventPlace, Mirrored, StreamChange, Waiter},
};

/// A reader that waits for a stream, until it is dropped.
pub struct Watch {
    waiter: Waiter,
    group: GroupId,
    mirrors: Arc<Mirrors>,
}

/// What a reader knows of its stream. It may have that from another replica than the mirror's, and so be ahead of the mirror.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Known {
    /// An observed row with fewer applied entries may show an earlier incarnation, or none.
    minimum: u64,
    position: Option<StreamPosition>,
}

impl Known {
    /// The reader has seen this row.
    pub(crate) fn row(row: &StreamRow) -> Self {
        Self {
            // An incarnation is the index of the entry that created the stream.
            minimum: row.incarnation + 1,
            position: Some(row.position()),
        }
    }

    /// The reader has no row, and must not see a state with fewer applied entries.
    pub(crate) fn as_of(applied_next: u64) -> Self {
        Self {
            minimum: applied_next,
            position: None,
        }
    }

    /// The same for a reader that must not see a state with fewer applied entries.
    pub(crate) fn not_before(self, applied_next: u64) -> Self {
        Self {
            minimum: self.minimum.max(applied_next),
            ..self
        }
    }

    fn is_ahead_of(self, observed_row: &ObservedRow) -> bool {
        let positions = observed_row.position().zip(self.position);
        positions.is_some_and(|(mirrored, known)| mirrored.is_behind(known))
    }
}

impl Mirrors {
    /// Adds a reader of a stream. It calls [`Watch::look`] after this, or it could wait for a change that has happened already.
    pub fn watch(self: &Arc<Self>, stream: &StreamName) -> Watch {
        let group = group_of(stream, self.leaders.groups.count());
        Watch {
            waiter: self.waiters.wait(group, stream),
            group,
            mirrors: self.clone(),
        }
    }
}

impl Watch {
    pub fn stream(&self) -> &StreamName {
        self.waiter.stream()
    }

    pub(crate) fn group(&self) -> GroupId {
        self.group
    }

    /// The stream, unless this node has no state of it yet that is as new as what the reader knows. A change then ends the next wait.
    ///
    /// # Errors
    /// If the index fails.
    pub(crate) fn look(&self, known: Known) -> Result<Option<ObservedRow>, ReadFailure> {
        loop {
            match self.waiter.mirrored(known.minimum) {
                Mirrored::Current(observed_row) => {
                    return Ok((!known.is_ahead_of(&observed_row)).then_some(observed_row));
                }
                Mirrored::Pending => return Ok(None),
                Mirrored::No => {}
            }
            let floor = self.mirrors.leaders.groups.read_floor(self.group);
            let local = self.mirrors.local_row(self.group, self.stream(), floor);
            if let Some(observed_row) = local.map_err(ReadFailure::of)? {
                return Ok(Some(observed_row));
            }
            if self.mirrors.mirror_stream(&self.waiter, self.group) {
                // The first observed row wakes every reader.
                return Ok(None);
            }
        }
    }

    /// See [`Waiter::last_change`]. The change may be older than what the reader knows.
    pub fn last_change(&mut self) -> StreamChange {
        self.waiter.last_change()
    }

    /// The last change, if it continues the stream from `known`. Otherwise it is unknown, and the reader must [look](Self::look).
    pub fn change_after(&mut self, known: StreamPosition) -> StreamChange {
        match self.waiter.last_change() {
            StreamChange::Shutdown => StreamChange::Shutdown,
            StreamChange::At(position)
                if position.incarnation == known.incarnation && !position.is_behind(known) && self.has_source() =>
            {
                StreamChange::At(position)
            }
            _ => StreamChange::Unknown,
        }
    }

    /// Whether further changes will arrive. The last change of a replica may have hidden the notification that it was released.
    fn has_source(&self) -> bool {
        self.mirrors.leaders.groups.is_local(self.group) || self.waiter.is_mirrored()
    }

    /// See [`Waiter::poll_change`].
    pub fn poll_change(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.waiter.poll_change(cx)
    }

    /// See [`Waiter::change`].
    pub async fn change(&mut self) {
        self.waiter.change().await;
    }

    /// See [`Waiter::shared`].
    pub fn shared(&self, place: EventPlace, make: impl FnOnce() -> Option<Event>) -> Option<Event> {
        self.waiter.shared(place, make)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_model::stream::Offset;

    fn row(incarnation: u64, tail: u64) -> StreamRow {
        StreamRow {
            tail: Offset(tail),
            ..StreamRow::new(incarnation, "text/plain".into(), 0)
        }
    }

    #[test]
    fn a_mirror_is_news_unless_the_reader_has_seen_a_later_state() {
        let known = Known::row(&row(7, 50));
        let tombstone = StreamRow {
            is_tombstone: true,
            ..row(7, 0)
        };
        let table = [
            ("before the creation", 7, None, false),
            ("an earlier incarnation", 7, Some(row(3, 90)), false),
            ("fewer bytes", 9, Some(row(7, 49)), false),
            ("the same", 9, Some(row(7, 50)), true),
            ("more bytes", 9, Some(row(7, 51)), true),
            ("deleted", 9, None, true),
            ("deleted, with forks", 9, Some(tombstone), true),
            ("created again", 12, Some(row(11, 0)), true),
        ];
        for (name, applied_next, row, is_news) in table {
            let observed_row = ObservedRow {
                row: row.map(Arc::new),
                applied_next,
                now_ms: 0,
            };
            let counts = applied_next >= known.minimum && !known.is_ahead_of(&observed_row);
            assert_eq!(counts, is_news, "{name}");
        }
    }
}
