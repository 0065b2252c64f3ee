//! Subscriptions: their commands, and the match of changed streams against watches.
//!
//! [`Transaction`] decides, and defines the keys below [`Key::Subscription`](crate::keys::Key::Subscription). Its writes join the batch of the
//! entry, so an append and its entry in the outbox are stored together or not at all.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use node_model::stream::subscription::{
    RowSource, RowWrites, StreamTail, SubscriptionCatalog, SubscriptionOp, SubscriptionRow, Transaction,
};
use node_model::stream::{Command, Offset, Op, Outcome, StreamName, StreamRow};
use storage::index::Batch;

use super::GroupState;
use super::backlog::Backlog;
use super::changes::{ChangedStream, Changes};
use super::rows::Rows;
use crate::keys::KeyRange;

/// The rows of subscriptions in the index of one group.
pub struct SubscriptionSource<'a> {
    rows: Rows<'a>,
    /// Serves the scans of the outbox and of the queues of links.
    backlog: Option<&'a Backlog>,
    /// Streams that the current batch has changed.
    changed: Option<&'a BTreeMap<StreamName, ChangedStream>>,
}

impl<'a> SubscriptionSource<'a> {
    /// The rows as of the last batch that was written.
    pub(crate) fn new(rows: Rows<'a>, backlog: Option<&'a Backlog>) -> Self {
        Self {
            rows,
            backlog,
            changed: None,
        }
    }

    fn read_stream<T>(&self, stream: &StreamName, read: fn(&StreamRow) -> Option<T>) -> io::Result<Option<T>> {
        if let Some(changed) = self.changed.and_then(|changed| changed.get(stream)) {
            return Ok(changed.row.as_deref().and_then(read));
        }
        let row = self.rows.get(&self.rows.stream_key(stream), StreamRow::decode)?;
        Ok(row.as_ref().and_then(read))
    }
}

impl RowSource for SubscriptionSource<'_> {
    type Error = io::Error;

    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        let key = self.rows.subscription_key(key);
        self.rows.index.get(&key)
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Vec<Bytes>> {
        let index = self.rows.index;
        let range = KeyRange {
            from: self.rows.subscription_key(from),
            to: self.rows.subscription_key(to),
        };
        if let Some(backlog) = self.backlog.filter(|_| SubscriptionRow::is_queue_range(from, to)) {
            return backlog.link_queues.scan(index, range, limit);
        }
        if let Some(backlog) = self.backlog.filter(|backlog| backlog.covers(&range)) {
            let keys = backlog.keys(range);
            return keys.filter_map(|key| index.get(key).transpose()).take(limit).collect();
        }
        let page = index.scan(&range.from, &range.to, limit)?;
        Ok(page.into_iter().map(|(_, value)| value).collect())
    }

    fn stream(&self, stream: &StreamName) -> io::Result<Option<StreamTail>> {
        self.read_stream(stream, StreamTail::of)
    }

    fn is_closed(&self, stream: &StreamName) -> io::Result<bool> {
        Ok(self.read_stream(stream, final_tail)?.is_some())
    }

    fn inherited(&self, stream: &StreamName) -> io::Result<Offset> {
        Ok(self
            .read_stream(stream, |row| Some(row.inherited()))?
            .unwrap_or_default())
    }
}

/// The tail of a stream that is closed.
fn final_tail(row: &StreamRow) -> Option<StreamTail> {
    StreamTail::of(row).filter(|_| row.closed.is_some())
}

impl Rows<'_> {
    /// Derives what is kept in memory about subscriptions.
    pub(crate) fn subscription_catalog(self) -> io::Result<SubscriptionCatalog> {
        SubscriptionCatalog::load(&SubscriptionSource::new(self, None))
    }

    /// Adds the writes of transactions to a batch.
    pub(super) fn put_subscription_rows(self, batch: &mut Batch, writes: RowWrites) {
        for (key, value) in writes.into_encoded() {
            let key = self.subscription_key(&key);
            match value {
                Some(value) => batch.put(key, value),
                None => batch.delete(key),
            }
        }
    }
}

impl Changes<'_> {
    /// Applies the command of the entry `index`, at the group's time.
    pub(super) fn apply_to_subscriptions(
        &mut self,
        state: &mut GroupState,
        index: u64,
        op: &SubscriptionOp,
    ) -> io::Result<Outcome> {
        let outcome = self.transact(state, index, |transaction| transaction.apply(op))?;
        Ok(Outcome::Subscription(outcome))
    }

    /// Writes the outbox entries for a stream whose row the entry `index` changes.
    pub(super) fn match_watches(
        &mut self,
        state: &mut GroupState,
        index: u64,
        command: &Command,
        old: Option<&StreamRow>,
        new: Option<&StreamRow>,
    ) -> io::Result<()> {
        if !state.subscriptions().has_watches() {
            return Ok(());
        }
        let before = old.and_then(StreamTail::of);
        let after = new.and_then(StreamTail::of);
        let inherited = new.map_or(Offset(0), StreamRow::inherited);
        let is_wake_event = matches!(command.op, Op::WakeEvent);
        self.transact(state, index, |transaction| {
            transaction.stream_changed(&command.stream, before, after, inherited, is_wake_event)
        })?;
        match new.and_then(final_tail) {
            Some(end) if old.and_then(final_tail) != Some(end) => self.transact(state, index, |transaction| {
                transaction.stream_closed(&command.stream, end, inherited)
            }),
            _ => Ok(()),
        }
    }

    fn transact<T>(
        &mut self,
        state: &mut GroupState,
        index: u64,
        run: impl FnOnce(Transaction<'_, SubscriptionSource<'_>>) -> T,
    ) -> T {
        let source = SubscriptionSource {
            rows: self.rows,
            backlog: Some(&state.resident.backlog),
            changed: Some(&self.streams),
        };
        let now_ms = state.position.last_now_ms;
        let (catalog, writes) = (&mut state.resident.subscriptions, &mut self.subscriptions);
        run(Transaction::new(&source, catalog, writes, index, now_ms))
    }
}
