//! What a replica keeps in memory of the rows of its group: counts, timers and patterns. It is a function of the rows.

use std::collections::{BTreeMap, BTreeSet};

use super::id::{SubscriptionId, SubscriptionRef};
use super::key::Key;
use super::row::{Lease, Phase, Subscription, SubscriptionRow, Target, Watch};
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
    parked_links: u64,
    /// The subscriptions with pending links, by [`Subscription::backlog_since_ms`].
    backlogs: BTreeSet<(u64, SubscriptionId)>,
    timers: BTreeSet<(u64, SubscriptionId, Timer)>,
    leases: BTreeMap<(SubscriptionId, u64), Lease>,
    outdated: BTreeSet<SubscriptionId>,
    unsettled: BTreeSet<SubscriptionId>,
    pub(super) stream_watches: u64,
    pub(super) pattern_watches: u64,
    pub(super) patterns: Trie,
    unconfirmed: BTreeMap<(SubscriptionRef, Target), Watch>,
    outbox_rows: u64,
}

/// What the leader has to do for a subscription at some time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// Take its [`Subscription::wake_step`].
    Wake,
    /// Deliver or expire the lease of this generation.
    Lease(u64),
    /// Make its deferred links ready.
    Retry,
}

impl Timer {
    /// For how many milliseconds such a timer is set at most.
    #[must_use]
    pub fn longest_ms(self) -> u64 {
        match self {
            Self::Wake | Self::Lease(_) => *super::limits::LEASE_TTL_MS.end(),
            Self::Retry => super::limits::DELAY_MS_MAX,
        }
    }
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
        for table in [Key::subscriptions(), Key::watches(), Key::changes(), Key::leases()] {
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

    /// All timers, by their time.
    pub fn timers(&self) -> impl DoubleEndedIterator<Item = (u64, &SubscriptionId, Timer)> {
        self.timers.iter().map(|(due_ms, id, timer)| (*due_ms, id, *timer))
    }

    /// The first time after this one at which a timer is due.
    #[must_use]
    pub fn next_due_ms(&self, after_ms: u64) -> Option<u64> {
        self.timers()
            .map(|(due_ms, ..)| due_ms)
            .find(|due_ms| *due_ms > after_ms)
    }

    /// The leases of an upgraded subscription, oldest first.
    pub fn leases<'a>(&'a self, id: &SubscriptionId) -> impl Iterator<Item = &'a Lease> + use<'a> {
        self.leases
            .range((id.clone(), 0)..=(id.clone(), u64::MAX))
            .map(|(_, lease)| lease)
    }

    pub(super) fn has_lease(&self, lease: &Lease) -> bool {
        self.leases.contains_key(&(lease.id.clone(), lease.generation))
    }

    /// The number of leases.
    #[must_use]
    pub fn lease_count(&self) -> u64 {
        self.leases.len() as u64
    }

    /// The subscriptions that an earlier release has stored without a pool or a control.
    pub fn outdated(&self) -> impl Iterator<Item = &SubscriptionId> {
        self.outdated.iter()
    }

    /// The earliest [`Subscription::backlog_since_ms`].
    #[must_use]
    pub fn backlog_since_ms(&self) -> Option<u64> {
        self.backlogs.first().map(|(since_ms, _)| *since_ms)
    }

    /// The number of parked links.
    #[must_use]
    pub fn parked_links(&self) -> u64 {
        self.parked_links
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

    /// The number of subscriptions that [are failing](Subscription::is_failing).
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
            SubscriptionRow::Change(_) | SubscriptionRow::Closure(_) => direction.count(&mut self.outbox_rows, 1),
            SubscriptionRow::Lease(lease) => {
                let key = (lease.id.clone(), lease.generation);
                direction.update(
                    &mut self.timers,
                    (lease.due_ms(), lease.id.clone(), Timer::Lease(lease.generation)),
                );
                match direction {
                    Direction::Add => self.leases.insert(key, (**lease).clone()),
                    Direction::Remove => self.leases.remove(&key),
                };
            }
            SubscriptionRow::Registration(_)
            | SubscriptionRow::Listing { .. }
            | SubscriptionRow::Hold { .. }
            | SubscriptionRow::Place { .. }
            | SubscriptionRow::Link(_)
            | SubscriptionRow::Pending { .. }
            | SubscriptionRow::Snapshot { .. } => {}
        }
    }

    fn record_subscription(&mut self, subscription: &Subscription, direction: Direction) {
        direction.count(&mut self.subscriptions, 1);
        direction.count(&mut self.failing, u64::from(subscription.is_failing()));
        direction.count(&mut self.pending_links, subscription.pending_links);
        direction.count(&mut self.pending_bytes, subscription.pending_bytes);
        if let Some(due_ms) = subscription.due_ms() {
            direction.update(&mut self.timers, (due_ms, subscription.id.clone(), Timer::Wake));
        }
        if let Some(since_ms) = subscription.backlog_since_ms() {
            direction.update(&mut self.backlogs, (since_ms, subscription.id.clone()));
        }
        match &subscription.pool {
            _ if subscription.phase == Phase::Deleting => {}
            None => direction.update(&mut self.outdated, subscription.id.clone()),
            Some(pool) => {
                if subscription.control.is_none() {
                    direction.update(&mut self.outdated, subscription.id.clone());
                }
                direction.count(&mut self.parked_links, pool.parked_links);
                if let Some(retry_ms) = pool.retry_ms() {
                    direction.update(&mut self.timers, (retry_ms, subscription.id.clone(), Timer::Retry));
                }
            }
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
