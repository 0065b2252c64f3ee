//! The keys of rows. They are a stored format.
//!
//! Keys sort like their fields: numbers are big-endian, and texts, which contain no NUL, end with one. So the rows that
//! are read together have a common prefix. Keys are never decoded, since each row contains the fields of its key.

use super::id::{SubscriptionId, SubscriptionRef};
use super::pool_row::Queue;
use super::row::{RegistrationState, SubscriptionRow, Target};
use crate::stream::name::StreamName;

/// The first byte of a key.
#[derive(Clone, Copy)]
enum Table {
    Subscription = 1,
    Registration = 2,
    Link = 3,
    Pending = 4,
    Snapshot = 5,
    Watch = 6,
    Change = 7,
    Lease = 8,
    Listing = 9,
    Hold = 10,
    Deferred = 11,
    Backlog = 12,
}

/// A key, or a prefix of keys.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key(Vec<u8>);

impl SubscriptionRow {
    /// The prefix of the keys of all [`Change`](super::Change) rows.
    pub const OUTBOX_PREFIX: &[u8] = &[Table::Change as u8];

    /// Whether `from..to` begins in a [`Queue`] of one subscription, and ends with it.
    #[must_use]
    pub fn is_queue_range(from: &[u8], to: &[u8]) -> bool {
        let tables = [Table::Pending, Table::Deferred, Table::Backlog].map(|table| table as u8);
        let prefix = from.split(|byte| *byte == 0).next().unwrap_or_default();
        prefix.first().is_some_and(|table| tables.contains(table)) && matches!(to.strip_prefix(prefix), Some([1]))
    }

    /// Its key among the subscription rows of its group. The first byte is below `0xff`.
    #[must_use]
    pub fn key(&self) -> Vec<u8> {
        Key::of(self).into_bytes()
    }
}

impl Key {
    pub(super) fn of(row: &SubscriptionRow) -> Self {
        match row {
            SubscriptionRow::Subscription(row) => Self::subscription(&row.id),
            SubscriptionRow::Registration(row) => {
                Self::registration(&row.id, row.state == RegistrationState::Installed, &row.target)
            }
            SubscriptionRow::Link(row) => Self::link(&row.id, &row.stream),
            SubscriptionRow::Pending { id, index, stream } => Self::place(id, Queue::Ready, *index, stream),
            SubscriptionRow::Snapshot { id, .. } => Self::snapshot(id),
            SubscriptionRow::Watch(row) => Self::watch(&row.subscription, &row.target),
            SubscriptionRow::Change(row) | SubscriptionRow::Closure(row) => {
                Self::change(&row.subscription, &row.stream)
            }
            SubscriptionRow::Lease(row) => Self::lease(&row.id, row.generation),
            SubscriptionRow::Listing { id, generation, .. } => Self::listing(id, *generation),
            SubscriptionRow::Hold { id, stream, .. } => Self::hold(id, stream),
            SubscriptionRow::Place {
                id,
                queue,
                rank,
                stream,
            } => Self::place(id, *queue, *rank, stream),
        }
    }

    pub(super) fn all() -> Self {
        Self(Vec::new())
    }

    pub(super) fn subscriptions() -> Self {
        Self::table(Table::Subscription)
    }

    pub(super) fn subscription(id: &SubscriptionId) -> Self {
        Self::subscriptions().text(id.as_str())
    }

    pub(super) fn registrations(id: &SubscriptionId) -> Self {
        Self::table(Table::Registration).text(id.as_str())
    }

    pub(super) fn registrations_in(id: &SubscriptionId, is_installed: bool) -> Self {
        Self::registrations(id).byte(is_installed.into())
    }

    pub(super) fn registration(id: &SubscriptionId, is_installed: bool, target: &Target) -> Self {
        Self::registrations_in(id, is_installed).target(target)
    }

    pub(super) fn links(id: &SubscriptionId) -> Self {
        Self::table(Table::Link).text(id.as_str())
    }

    pub(super) fn link(id: &SubscriptionId, stream: &StreamName) -> Self {
        Self::links(id).stream(stream)
    }

    pub(super) fn queue(id: &SubscriptionId, queue: Queue) -> Self {
        let table = match queue {
            Queue::Ready => Table::Pending,
            Queue::Deferred => Table::Deferred,
            Queue::Backlog => Table::Backlog,
        };
        Self::table(table).text(id.as_str())
    }

    pub(super) fn queue_at(id: &SubscriptionId, queue: Queue, rank: u64) -> Self {
        Self::queue(id, queue).number(rank)
    }

    pub(super) fn place(id: &SubscriptionId, queue: Queue, rank: u64, stream: &StreamName) -> Self {
        Self::queue_at(id, queue, rank).stream(stream)
    }

    pub(super) fn leases() -> Self {
        Self::table(Table::Lease)
    }

    pub(super) fn leases_of(id: &SubscriptionId) -> Self {
        Self::leases().text(id.as_str())
    }

    pub(super) fn lease(id: &SubscriptionId, generation: u64) -> Self {
        Self::leases_of(id).number(generation)
    }

    pub(super) fn listing(id: &SubscriptionId, generation: u64) -> Self {
        Self::table(Table::Listing).text(id.as_str()).number(generation)
    }

    pub(super) fn hold(id: &SubscriptionId, stream: &StreamName) -> Self {
        Self::table(Table::Hold).text(id.as_str()).stream(stream)
    }

    pub(super) fn snapshot(id: &SubscriptionId) -> Self {
        Self::table(Table::Snapshot).text(id.as_str())
    }

    pub(super) fn watches() -> Self {
        Self::table(Table::Watch)
    }

    pub(super) fn watches_of(stream: &StreamName) -> Self {
        Self::watches().stream_target(stream)
    }

    pub(super) fn watch(subscription: &SubscriptionRef, target: &Target) -> Self {
        Self::watches().target(target).reference(subscription)
    }

    pub(super) fn changes() -> Self {
        Self::table(Table::Change)
    }

    pub(super) fn changes_of(subscription: &SubscriptionRef) -> Self {
        Self::changes().reference(subscription)
    }

    pub(super) fn change(subscription: &SubscriptionRef, stream: &StreamName) -> Self {
        Self::changes_of(subscription).stream(stream)
    }

    /// Whether the catalog summarizes the row with this key.
    pub(super) fn is_cataloged(&self) -> bool {
        let tables = [Table::Subscription, Table::Watch, Table::Change, Table::Lease];
        tables.into_iter().any(|table| self.0.first() == Some(&(table as u8)))
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.0
    }

    /// The first key after this one.
    pub(super) fn successor(self) -> Self {
        self.byte(0)
    }

    /// The first key after all that begin with this prefix.
    pub(super) fn end_of_prefix(&self) -> Self {
        match self.0.iter().rposition(|byte| *byte != 0xff) {
            Some(last) => Self(self.0[..last].to_vec()).byte(self.0[last] + 1),
            None => Self(vec![0xff]),
        }
    }

    fn table(table: Table) -> Self {
        Self(Vec::with_capacity(64)).byte(table as u8)
    }

    fn byte(mut self, byte: u8) -> Self {
        self.0.push(byte);
        self
    }

    fn number(mut self, number: u64) -> Self {
        self.0.extend(number.to_be_bytes());
        self
    }

    fn text(mut self, text: &str) -> Self {
        self.0.extend(text.as_bytes());
        self.byte(0)
    }

    fn stream(self, stream: &StreamName) -> Self {
        self.text(stream.bucket()).text(stream.name())
    }

    fn reference(self, subscription: &SubscriptionRef) -> Self {
        self.text(subscription.id.as_str()).number(subscription.incarnation)
    }

    fn stream_target(self, stream: &StreamName) -> Self {
        self.byte(0).stream(stream)
    }

    fn target(self, target: &Target) -> Self {
        match target {
            Target::Stream(stream) => self.stream_target(stream),
            Target::Pattern(pattern) => self.byte(1).text(pattern.as_str()),
        }
    }
}
