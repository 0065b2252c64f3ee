//! What a replica keeps in memory of the rows of its group: counts, timers and patterns. It is a function of the rows.

use std::collections::{BTreeMap, BTreeSet};

use super::id::{SubscriptionId, SubscriptionRef};
use super::key::Key;
use super::row::{Subscription, SubscriptionRow, Target, Watch};
use super::trie::Trie;
use super::view::{RowSource, View};

/// Rows that are read at once while a catalog is loaded.
const PAGE_ROWS: usize = 1024;

/// A summary of the subscription rows of a group, so that neither appends nor the leader's tasks scan them.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SubscriptionCatalog {
    subscriptions: u64,
    failing: u64,
    pending_links: u64,
    pending_bytes: u64,
    timers: BTreeSet<(u64, SubscriptionId)>,
    unsettled: BTreeSet<SubscriptionId>,
    pub(super) stream_watches: u64,
    pub(super) pattern_watches: u64,
    pub(super) patterns: Trie,
    unconfirmed: BTreeMap<(SubscriptionRef, Target), Watch>,
    outbox_rows: u64,
}

/// Whether a row enters or leaves the catalog.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Add,
    Remove,
}

impl Direction {
    /// Wraps, so that a removal always undoes its addition.
    pub(super) fn count(self, total: &mut u64, amount: u64) {
        *total = match self {
            Self::Add => total.wrapping_add(amount),
            Self::Remove => total.wrapping_sub(amount),
        };
    }

    fn update<T: Ord>(self, set: &mut BTreeSet<T>, member: T) {
        match self {
            Self::Add => set.insert(member),
            Self::Remove => set.remove(&member),
        };
    }
}

impl SubscriptionCatalog {
    /// The catalog of stored rows. Links are not read.
    ///
    /// # Errors
    /// When the storage fails, or a row is corrupt.
    pub fn load<S: RowSource>(source: &S) -> Result<Self, S::Error> {
        let view = View::new(source);
        let mut catalog = Self::default();
        for table in [Key::subscriptions(), Key::watches(), Key::changes()] {
            let mut after = None;
            loop {
                let rows = view.page(&table, after, PAGE_ROWS)?;
                after = rows.as_slice().last().map(Key::of);
                rows.for_each(|row| catalog.record(&row, Direction::Add));
                if after.is_none() {
                    break;
                }
            }
        }
        Ok(catalog)
    }

    /// Whether changes of streams need [`Transaction::stream_changed`](super::Transaction::stream_changed).
    #[must_use]
    pub fn has_watches(&self) -> bool {
        self.watches() > 0
    }

    /// Whether the leader has nothing to do until another entry is applied.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.timers.is_empty() && self.unsettled.is_empty() && self.unconfirmed.is_empty() && self.outbox_rows == 0
    }

    /// The subscriptions that have a [`Subscription::due_ms`], by that time.
    pub fn timers(&self) -> impl Iterator<Item = (u64, &SubscriptionId)> {
        self.timers.iter().map(|(due_ms, id)| (*due_ms, id))
    }

    /// The subscriptions that have a [`Subscription::wake_step`] at this time.
    pub fn due(&self, now_ms: u64) -> impl Iterator<Item = &SubscriptionId> {
        let due = self.timers().take_while(move |(due_ms, _)| *due_ms <= now_ms);
        due.map(|(_, id)| id)
    }

    /// The first time after this one at which a subscription becomes due.
    #[must_use]
    pub fn next_due_ms(&self, after_ms: u64) -> Option<u64> {
        self.timers()
            .map(|(due_ms, _)| due_ms)
            .find(|due_ms| *due_ms > after_ms)
    }

    /// The subscriptions for which [`Subscription::is_unsettled`] holds.
    pub fn unsettled(&self) -> impl Iterator<Item = &SubscriptionId> {
        self.unsettled.iter()
    }

    /// The watches that are not confirmed.
    pub fn unconfirmed(&self) -> impl Iterator<Item = &Watch> {
        self.unconfirmed.values()
    }

    /// The number of subscriptions, in any phase.
    #[must_use]
    pub fn subscriptions(&self) -> u64 {
        self.subscriptions
    }

    /// The number of subscriptions whose last delivery failed.
    #[must_use]
    pub fn failing(&self) -> u64 {
        self.failing
    }

    /// The number of pending links.
    #[must_use]
    pub fn pending_links(&self) -> u64 {
        self.pending_links
    }

    /// The bytes that the links know of, and that are not acknowledged.
    #[must_use]
    pub fn pending_bytes(&self) -> u64 {
        self.pending_bytes
    }

    /// The number of watches.
    #[must_use]
    pub fn watches(&self) -> u64 {
        self.stream_watches + self.pattern_watches
    }

    /// The number of entries of the outbox.
    #[must_use]
    pub fn outbox_rows(&self) -> u64 {
        self.outbox_rows
    }

    pub(super) fn record(&mut self, row: &SubscriptionRow, direction: Direction) {
        match row {
            SubscriptionRow::Subscription(subscription) => self.record_subscription(subscription, direction),
            SubscriptionRow::Watch(watch) => self.record_watch(watch, direction),
            SubscriptionRow::Change(_) => direction.count(&mut self.outbox_rows, 1),
            SubscriptionRow::Registration(_)
            | SubscriptionRow::Link(_)
            | SubscriptionRow::Pending { .. }
            | SubscriptionRow::Snapshot { .. } => {}
        }
    }

    fn record_subscription(&mut self, subscription: &Subscription, direction: Direction) {
        direction.count(&mut self.subscriptions, 1);
        direction.count(&mut self.failing, u64::from(subscription.attempts > 0));
        direction.count(&mut self.pending_links, subscription.pending_links);
        direction.count(&mut self.pending_bytes, subscription.pending_bytes);
        if let Some(due_ms) = subscription.due_ms() {
            direction.update(&mut self.timers, (due_ms, subscription.id.clone()));
        }
        if subscription.is_unsettled() {
            direction.update(&mut self.unsettled, subscription.id.clone());
        }
    }

    fn record_watch(&mut self, watch: &Watch, direction: Direction) {
        match &watch.target {
            Target::Stream(_) => direction.count(&mut self.stream_watches, 1),
            Target::Pattern(pattern) => {
                direction.count(&mut self.pattern_watches, 1);
                match direction {
                    Direction::Add => self.patterns.insert(pattern, watch),
                    Direction::Remove => self.patterns.remove(pattern, &watch.subscription),
                }
            }
        }
        if !watch.is_confirmed {
            let key = (watch.subscription.clone(), watch.target.clone());
            match direction {
                Direction::Add => self.unconfirmed.insert(key, watch.clone()),
                Direction::Remove => self.unconfirmed.remove(&key),
            };
        }
    }
}
