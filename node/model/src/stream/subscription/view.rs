//! Reading the rows of one group.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::id::{SubscriptionId, SubscriptionRef};
use super::key::Key;
use super::op::Notification;
use super::operands::{Observation, StreamTail};
use super::row::{
    Change, Link, Registration, RegistrationState, SnapshotEntry, Subscription, SubscriptionRow, Target, Watch,
};
use crate::stream::name::StreamName;
use crate::stream::offset::Offset;
use crate::stream::versioned::BadFormat;

/// The stored rows of one group: an ordered map from [`SubscriptionRow::key`] to [`SubscriptionRow::encode`].
pub trait RowSource {
    /// A failure of the storage.
    type Error: From<BadFormat>;

    /// The value of a key.
    ///
    /// # Errors
    /// When the storage fails.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Self::Error>;

    /// The values of the first `limit` keys in `from..to`, in order. Fewer only if there are no more.
    ///
    /// # Errors
    /// When the storage fails.
    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Bytes>, Self::Error>;

    /// [`StreamTail::of`] a stream of the group.
    ///
    /// # Errors
    /// When the storage fails.
    fn stream(&self, stream: &StreamName) -> Result<Option<StreamTail>, Self::Error>;

    /// Whether a stream of the group exists and is closed.
    ///
    /// # Errors
    /// When the storage fails.
    fn is_closed(&self, stream: &StreamName) -> Result<bool, Self::Error>;

    /// [`StreamRow::inherited`](crate::stream::StreamRow::inherited) of a stream of the group; 0 if it is missing.
    ///
    /// # Errors
    /// When the storage fails.
    fn inherited(&self, stream: &StreamName) -> Result<Offset, Self::Error>;
}

/// Writes that are not stored yet. Later commands of the same batch see them.
#[derive(Debug, Default)]
pub struct RowWrites(pub(super) BTreeMap<Key, Option<SubscriptionRow>>);

impl RowWrites {
    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Each key, with its new value; `None`: it is deleted.
    pub fn into_encoded(self) -> impl Iterator<Item = (Vec<u8>, Option<Vec<u8>>)> {
        let writes = self.0.into_iter();
        writes.map(|(key, row)| (key.into_bytes(), row.as_ref().map(SubscriptionRow::encode)))
    }
}

/// Typed reads of the rows of a group. Every method fails when the storage does, or a row is corrupt.
#[derive(Debug)]
pub struct View<'a, S> {
    source: &'a S,
    /// Writes that hide the source's rows, newest first.
    layers: [Option<&'a RowWrites>; 2],
}

/// The content of a row of one variant.
macro_rules! only {
    ($variant:ident) => {
        |row| match row {
            SubscriptionRow::$variant(content) => Some(content),
            _ => None,
        }
    };
}
pub(super) use only;

/// An entry of the outbox, and whether it reports a close.
fn outbox_entry(row: SubscriptionRow) -> Option<(Change, bool)> {
    match row {
        SubscriptionRow::Change(change) => Some((change, false)),
        SubscriptionRow::Closure(change) => Some((change, true)),
        _ => None,
    }
}

impl<'a, S: RowSource> View<'a, S> {
    /// A view of stored rows.
    #[must_use]
    pub fn new(source: &'a S) -> Self {
        Self::layered(source, [None, None])
    }

    pub(super) fn layered(source: &'a S, layers: [Option<&'a RowWrites>; 2]) -> Self {
        Self { source, layers }
    }

    /// A subscription, in any phase.
    pub fn subscription(&self, id: &SubscriptionId) -> Result<Option<Subscription>, S::Error> {
        let row = self.get(&Key::subscription(id))?;
        Ok(row.and_then(only!(Subscription)).map(|row| *row))
    }

    /// A page of subscriptions in any phase, by id.
    pub fn subscriptions(&self, after: Option<&SubscriptionId>, limit: usize) -> Result<Vec<Subscription>, S::Error> {
        let rows = self.page(&Key::subscriptions(), after.map(Key::subscription), limit)?;
        Ok(rows.filter_map(only!(Subscription)).map(|row| *row).collect())
    }

    /// A link.
    pub fn link(&self, id: &SubscriptionId, stream: &StreamName) -> Result<Option<Link>, S::Error> {
        Ok(self.get(&Key::link(id, stream))?.and_then(only!(Link)))
    }

    /// A page of a subscription's links, in the order of [`StreamName`].
    pub fn links(&self, id: &SubscriptionId, after: Option<&StreamName>, limit: usize) -> Result<Vec<Link>, S::Error> {
        let rows = self.page(&Key::links(id), after.map(|stream| Key::link(id, stream)), limit)?;
        Ok(rows.filter_map(only!(Link)).collect())
    }

    /// The registration of a watch.
    pub fn registration(&self, id: &SubscriptionId, target: &Target) -> Result<Option<Registration>, S::Error> {
        let row = match self.get(&Key::registration(id, true, target))? {
            None => self.get(&Key::registration(id, false, target))?,
            installed => installed,
        };
        Ok(row.and_then(only!(Registration)))
    }

    /// All registrations of a subscription.
    pub fn registrations(&self, id: &SubscriptionId) -> Result<Vec<Registration>, S::Error> {
        let rows = self.page(&Key::registrations(id), None, usize::MAX)?;
        Ok(rows.filter_map(only!(Registration)).collect())
    }

    /// A page of the registrations of a subscription that are being installed or removed.
    pub fn unsettled(
        &self,
        id: &SubscriptionId,
        after: Option<&Target>,
        limit: usize,
    ) -> Result<Vec<Registration>, S::Error> {
        let after = after.map(|target| Key::registration(id, false, target));
        let rows = self.page(&Key::registrations_in(id, false), after, limit)?;
        Ok(rows.filter_map(only!(Registration)).collect())
    }

    /// Whether a subscription of this group wants a watch. The view must be linearizable, and begin after the watch was
    /// read. Once false, it stays false.
    pub fn wants(&self, watch: &Watch) -> Result<bool, S::Error> {
        let registration = self.registration(&watch.subscription.id, &watch.target)?;
        Ok(registration
            .is_some_and(|found| found.version == watch.version && found.state != RegistrationState::Removing))
    }

    /// A watch.
    pub fn watch(&self, subscription: &SubscriptionRef, target: &Target) -> Result<Option<Watch>, S::Error> {
        Ok(self.get(&Key::watch(subscription, target))?.and_then(only!(Watch)))
    }

    /// The watches of exactly this stream.
    pub(super) fn watches_of(&self, stream: &StreamName) -> Result<Vec<Watch>, S::Error> {
        let rows = self.page(&Key::watches_of(stream), None, usize::MAX)?;
        Ok(rows.filter_map(only!(Watch)).collect())
    }

    /// An entry of the outbox.
    pub fn change(&self, subscription: &SubscriptionRef, stream: &StreamName) -> Result<Option<Change>, S::Error> {
        Ok(self
            .get(&Key::change(subscription, stream))?
            .and_then(outbox_entry)
            .map(|(change, _)| change))
    }

    /// A page of the outbox, by subscription and stream: of one subscription, or of all.
    pub fn outbox(
        &self,
        of: Option<&SubscriptionRef>,
        after: Option<(&SubscriptionRef, &StreamName)>,
        limit: usize,
    ) -> Result<Vec<Notification>, S::Error> {
        let prefix = of.map_or_else(Key::changes, Key::changes_of);
        let after = after.map(|(subscription, stream)| Key::change(subscription, stream));
        let changes = self.page(&prefix, after, limit)?.filter_map(outbox_entry);
        let notification = |(change, is_closed): (Change, bool)| {
            let tail = self.tail(&change)?;
            Ok(Notification {
                subscription: change.subscription,
                observed: Observation {
                    stream: change.stream,
                    incarnation: change.incarnation,
                    tail,
                    is_closed,
                    inherited: None,
                },
                from: change.from,
                version: change.version,
                index: change.index,
                since_ms: change.since_ms,
            })
        };
        changes.map(notification).collect()
    }

    /// The tail of the incarnation that has changed; `None` if it is deleted.
    pub(super) fn tail(&self, change: &Change) -> Result<Option<Offset>, S::Error> {
        let current = self.source.stream(&change.stream)?;
        let current = current.filter(|current| current.incarnation == change.incarnation);
        Ok(current.map(|current| current.tail))
    }

    /// A page of all rows, by key.
    pub fn rows(&self, after: Option<&SubscriptionRow>, limit: usize) -> Result<Vec<SubscriptionRow>, S::Error> {
        Ok(self.page(&Key::all(), after.map(Key::of), limit)?.collect())
    }

    pub(super) fn get(&self, key: &Key) -> Result<Option<SubscriptionRow>, S::Error> {
        if let Some(written) = self.layers.iter().flatten().find_map(|layer| layer.0.get(key)) {
            return Ok(written.clone());
        }
        let value = self.source.get(key.as_bytes())?;
        Ok(value.map(|value| SubscriptionRow::decode(&value)).transpose()?)
    }

    /// The first `limit` rows whose keys begin with `prefix` and follow `after`.
    pub(super) fn page(
        &self,
        prefix: &Key,
        after: Option<Key>,
        limit: usize,
    ) -> Result<std::vec::IntoIter<SubscriptionRow>, S::Error> {
        let from = after.map_or_else(|| prefix.clone(), |after| after.successor().max(prefix.clone()));
        self.page_from(prefix, from, limit)
    }

    /// The first `limit` rows whose keys begin with `prefix` and are at least `from`.
    pub(super) fn page_from(
        &self,
        prefix: &Key,
        from: Key,
        limit: usize,
    ) -> Result<std::vec::IntoIter<SubscriptionRow>, S::Error> {
        let to = prefix.end_of_prefix();
        if limit == 0 || from >= to {
            return Ok(Vec::new().into_iter());
        }
        let mut written = std::collections::BTreeMap::new();
        for layer in self.layers.iter().rev().flatten() {
            written.extend(layer.0.range(&from..&to));
        }
        // Each deletion hides at most one stored row.
        let deletions = written.values().filter(|row| row.is_none()).count();
        let stored = self
            .source
            .scan(from.as_bytes(), to.as_bytes(), limit.saturating_add(deletions))?;
        let stored = stored.iter().map(|value| SubscriptionRow::decode(value));
        let mut rows = stored.collect::<Result<Vec<_>, _>>()?;
        if !written.is_empty() {
            rows.retain(|row| !written.contains_key(&Key::of(row)));
            rows.extend(written.into_values().flatten().take(limit).cloned());
            rows.sort_by_cached_key(Key::of);
            rows.truncate(limit);
        }
        Ok(rows.into_iter())
    }
}

impl From<Link> for SnapshotEntry {
    fn from(link: Link) -> Self {
        Self {
            is_explicit: link.explicit.is_some(),
            stream: link.stream,
            incarnation: link.incarnation,
            acked: link.acked,
            tail: link.tail,
            details: None,
        }
    }
}
