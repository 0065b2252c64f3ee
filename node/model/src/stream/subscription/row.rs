//! What is stored for subscriptions: rows of the index and of Raft snapshots.
//!
//! Each row contains the fields of its key. All times are Unix milliseconds of the group's time.

use serde::{Deserialize, Serialize};

use super::config::Config;
use super::extension::{End, extended};
use super::id::{SubscriptionId, SubscriptionRef};
use super::limits::Limit;
use super::pattern::Pattern;
use super::pool_row::{Control, Pool, PoolLimits, Progress, Provisional, Queue};
use super::token::{Secret, WakeClaims, WakeId};
use super::triggers::Triggers;
use crate::stream::name::StreamName;
use crate::stream::offset::Offset;
use crate::stream::versioned::{self, BadFormat};

/// Version byte of a row.
const VERSION: u8 = 4;

/// Any row of this module. It is stored under [`SubscriptionRow::key`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SubscriptionRow {
    /// A subscription.
    Subscription(Box<Subscription>),
    /// A watch that a subscription needs, or has yet to remove.
    Registration(Registration),
    /// A cursor.
    Link(Link),
    /// A place in [`Queue::Ready`].
    Pending {
        /// The subscription.
        id: SubscriptionId,
        /// [`Link::queued`].
        index: u64,
        /// The link's stream.
        stream: StreamName,
    },
    /// The snapshot of the wake of a subscription that is not upgraded.
    Snapshot {
        /// The subscription.
        id: SubscriptionId,
        /// The links as they were when it was taken.
        entries: Vec<SnapshotEntry>,
    },
    /// A watch, in a stream's group.
    Watch(Watch),
    /// An entry of the outbox, in a stream's group.
    Change(Change),
    /// A wake in flight of an upgraded subscription.
    Lease(Box<Lease>),
    /// The snapshot of a [`Lease`].
    Listing {
        /// The subscription.
        id: SubscriptionId,
        /// The wake.
        generation: u64,
        /// The links as they were when it was taken.
        entries: Vec<SnapshotEntry>,
    },
    /// Keeps a stream out of other wakes, even if it is recreated or linked again.
    Hold {
        /// The subscription.
        id: SubscriptionId,
        /// The stream.
        stream: StreamName,
        /// The wake that lists it.
        generation: u64,
    },
    /// A place in another queue than [`Queue::Ready`].
    Place {
        /// The subscription.
        id: SubscriptionId,
        /// The queue.
        queue: Queue,
        /// [`Link::rank`].
        rank: u64,
        /// The link's stream.
        stream: StreamName,
    },
    /// Replaces a [`SubscriptionRow::Change`] when the stream is closed, if the watch reports closes.
    Closure(Change),
}

impl SubscriptionRow {
    /// The subscription that it belongs to.
    #[must_use]
    pub fn owner(&self) -> &SubscriptionId {
        match self {
            Self::Subscription(row) => &row.id,
            Self::Registration(row) => &row.id,
            Self::Link(row) => &row.id,
            Self::Lease(row) => &row.id,
            Self::Watch(row) => &row.subscription.id,
            Self::Change(row) | Self::Closure(row) => &row.subscription.id,
            Self::Pending { id, .. }
            | Self::Snapshot { id, .. }
            | Self::Listing { id, .. }
            | Self::Hold { id, .. }
            | Self::Place { id, .. } => id,
        }
    }

    /// The stored form.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        versioned::encode(VERSION, self)
    }

    /// Reads the stored form.
    ///
    /// # Errors
    /// When the bytes are damaged or of an unknown version.
    pub fn decode(bytes: &[u8]) -> Result<Self, BadFormat> {
        // Earlier versions have the same layout, and only lack some variants.
        let version = bytes.first().map_or(VERSION, |found| (*found).clamp(1, VERSION));
        versioned::decode("subscription row", version, bytes)
    }
}

/// The phase of a subscription. It only advances.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// Its first watches are being installed. It issues no wakes yet.
    Installing,
    /// It issues wakes.
    Active,
    /// It does not exist for clients. Its watches and links are being removed.
    Deleting,
}

/// A subscription.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Subscription {
    /// Its id.
    pub id: SubscriptionId,
    /// Log index of the entry that created it.
    pub incarnation: u64,
    /// Its configuration.
    pub config: Config,
    /// SHA-256 of the configuration and the explicit streams with which it was created.
    pub config_hash: [u8; 32],
    /// The beginning of its callback URL.
    pub base_url: String,
    /// The key of its tokens.
    pub secret: Secret,
    /// When it was created.
    pub created_ms: u64,
    /// Its phase.
    pub phase: Phase,
    /// The limit that its creation exceeded, if that is why it is being deleted.
    pub exceeded: Option<Limit>,
    /// The generation of its latest wake; 0 before the first.
    pub generation: u64,
    /// The unclaimed pull-wake; before the upgrade, any wake in flight.
    pub wake: Option<Wake>,
    /// Failed deliveries since the last successful one.
    pub attempts: u32,
    /// No delivery is attempted before this time.
    pub next_attempt_ms: u64,
    /// Log index of the entry that last set `next_attempt_ms`, the pause of the pool, or the deadline of `wake`.
    pub timer_index: u64,
    /// Why the last delivery or wake failed, while it [is failing](Subscription::is_failing).
    pub last_error: Option<String>,
    /// How many links it has.
    pub links: u64,
    /// How many of them are explicit.
    pub explicit_links: u32,
    /// How many of them are pending.
    pub pending_links: u64,
    /// The sum of `tail - acked` over its links.
    pub pending_bytes: u64,
    /// How many of its registrations are being installed or removed.
    pub unsettled: u32,
    /// Before the upgrade: no link has a lower [`Link::queued`]. Scans begin here, and so skip the index's tombstones.
    pub queue_head: u64,
    /// While it is being deleted: the last link that is purged. The next page begins after it, for the same reason.
    #[serde(skip)]
    pub purged: Option<StreamName>,
    /// `None` until it is upgraded to log format 9.
    #[serde(skip)]
    pub pool: Option<Box<Pool>>,
    /// `None` until it is upgraded to log format 10.
    #[serde(skip)]
    pub control: Option<Box<Control>>,
}

extended!(Subscription, purged, pool, control);

/// A wake in flight. Outside a [`Lease`], its generation is the subscription's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wake {
    /// Its id.
    pub id: WakeId,
    /// When it was issued.
    pub issued_ms: u64,
    /// Whether the webhook has answered, the wake event is appended, or a worker has claimed it.
    pub is_delivered: bool,
    /// The worker that has claimed it.
    pub holder: Option<Holder>,
    /// When its lease expires; `None` while a pull-wake is unclaimed.
    pub lease_deadline_ms: Option<u64>,
    /// Log index of the entry that took its snapshot; 0 while a pull-wake is unclaimed.
    pub snapshot_index: u64,
}

/// The worker that holds the lease of a pull-wake.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    /// The name that it gave.
    pub worker: String,
    /// The random id in its claim, by which a retry of that command is recognized.
    pub claim: WakeId,
}

/// What the leader has to do for a subscription's wakes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WakeStep {
    /// Propose [`Action::Issue`](super::Action::Issue).
    Issue,
    /// Deliver the wake in flight, unless it is doing so already.
    Deliver,
    /// Propose [`Action::Expire`](super::Action::Expire).
    Expire,
}

impl Wake {
    /// Whether its lease has expired at this time.
    #[must_use]
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.lease_deadline_ms.is_some_and(|deadline| deadline <= now_ms)
    }
}

impl Subscription {
    /// Its id and incarnation.
    #[must_use]
    pub fn reference(&self) -> SubscriptionRef {
        SubscriptionRef {
            id: self.id.clone(),
            incarnation: self.incarnation,
        }
    }

    /// Its limits.
    #[must_use]
    pub fn limits(&self) -> PoolLimits {
        self.pool.as_ref().map(|pool| pool.limits).unwrap_or_default()
    }

    /// Its failed deliveries and wakes since the last successful one.
    #[must_use]
    pub fn failures(&self) -> u32 {
        self.attempts
            .saturating_add(self.pool.as_ref().map_or(0, |pool| pool.failed_wakes))
    }

    /// Whether its last delivery or wake has failed, or that of one of its streams. Its status is `failed` then.
    #[must_use]
    pub fn is_failing(&self) -> bool {
        self.failures() > 0 || self.pool.as_ref().is_some_and(|pool| pool.failing_links > 0)
    }

    /// A time before which none of its pending data was notified; `None` without any, or before the upgrade.
    #[must_use]
    pub fn backlog_since_ms(&self) -> Option<u64> {
        let pool = self.pool.as_ref()?;
        let tracked = pool.queue(Queue::Backlog);
        let untracked = (tracked.len < self.pending_links).then_some(pool.since_ms);
        untracked.or(tracked.head.as_ref().map(|(since_ms, _)| *since_ms))
    }

    /// The claims of [`Subscription::wake`].
    #[must_use]
    pub fn claims(&self) -> Option<WakeClaims> {
        self.wake.as_ref().map(|wake| WakeClaims {
            incarnation: self.incarnation,
            generation: self.generation,
            wake_id: wake.id,
        })
    }

    /// The time from which there is a [`Subscription::wake_step`]; `None` if it waits for an append or a worker.
    #[must_use]
    pub fn due_ms(&self) -> Option<u64> {
        if let Some(pool) = &self.pool {
            let has_work = self.phase == Phase::Active && !self.is_paused() && pool.possible_wakes() > 0;
            return has_work.then_some(self.next_attempt_ms.max(pool.paused_until_ms));
        }
        match &self.wake {
            None => (self.phase == Phase::Active && self.pending_links > 0).then_some(self.next_attempt_ms),
            Some(wake) if wake.is_delivered => wake.lease_deadline_ms,
            Some(_) => Some(self.next_attempt_ms),
        }
    }

    /// What the leader has to do for its wakes at this time.
    #[must_use]
    pub fn wake_step(&self, now_ms: u64) -> Option<WakeStep> {
        self.due_ms().filter(|due_ms| *due_ms <= now_ms)?;
        Some(match &self.wake {
            None => WakeStep::Issue,
            Some(wake) if wake.is_expired(now_ms) => WakeStep::Expire,
            Some(_) => WakeStep::Deliver,
        })
    }

    /// Whether the leader has to install or remove watches for it, to link existing streams, or to purge it.
    #[must_use]
    pub fn is_unsettled(&self) -> bool {
        self.unsettled > 0 || self.backfill().is_some() || self.phase == Phase::Deleting
    }
}

/// A wake that a worker or a webhook receiver has been given. Its streams are in a row of their own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Lease {
    /// The subscription.
    pub id: SubscriptionId,
    /// The wake's generation.
    pub generation: u64,
    /// The wake.
    pub wake: Wake,
    /// Whether it began at a concurrency of 1. It may then acknowledge any stream, and no other wake begins before its
    /// end, so its links stay in their queue.
    pub is_exclusive: bool,
    /// Whether it has moved a cursor.
    pub has_progress: bool,
    /// Log index of the entry that last set its deadline.
    pub timer_index: u64,
    /// How many streams it lists.
    pub streams: u32,
    /// The first of them.
    #[serde(skip)]
    pub first: Option<StreamName>,
    /// The result that awaits the response to its webhook. It needs log format 12.
    #[serde(skip)]
    pub provisional: Option<Provisional>,
}

extended!(Lease, first, provisional);

impl Lease {
    /// The name of its worker; `None` for a webhook.
    #[must_use]
    pub fn worker(&self) -> Option<&str> {
        self.wake.holder.as_ref().map(|holder| holder.worker.as_str())
    }

    /// Whether this claim has obtained it.
    #[must_use]
    pub fn is_of_claim(&self, claim: WakeId) -> bool {
        self.wake.holder.as_ref().is_some_and(|holder| holder.claim == claim)
    }

    /// The claims of its token, in this incarnation of its subscription.
    #[must_use]
    pub fn claims(&self, incarnation: u64) -> WakeClaims {
        WakeClaims {
            incarnation,
            generation: self.generation,
            wake_id: self.wake.id,
        }
    }

    /// The time from which the leader has to deliver or expire it.
    #[must_use]
    pub fn due_ms(&self) -> u64 {
        self.wake
            .lease_deadline_ms
            .filter(|_| self.wake.is_delivered)
            .unwrap_or(0)
    }
}

/// What is watched.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Target {
    /// One stream, in its group.
    Stream(StreamName),
    /// The streams that match, in every group.
    Pattern(Pattern),
}

/// A subscription's record of one of its watches.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    /// The subscription.
    pub id: SubscriptionId,
    /// What is watched.
    pub target: Target,
    /// Log index of the entry that asked for the watch. A version that is being removed is never wanted again.
    pub version: u64,
    /// How far it is.
    pub state: RegistrationState,
}

/// The state of a [`Registration`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegistrationState {
    /// The watch may not exist yet.
    Installing,
    /// The watch exists.
    Installed,
    /// The watch may still exist.
    Removing,
}

/// A subscription's cursor in a stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Link {
    /// The subscription.
    pub id: SubscriptionId,
    /// The stream.
    pub stream: StreamName,
    /// The latest incarnation of the stream that the link knows of; 0 if it knows of none.
    pub incarnation: u64,
    /// Whether that incarnation is deleted, or the stream was missing. Only an explicit or a suspended link is kept
    /// then, at offset 0.
    pub is_missing: bool,
    /// Where the next read starts.
    pub acked: Offset,
    /// The highest known tail; at least `acked`.
    pub tail: Offset,
    /// For an explicit link: the version of its registration.
    pub explicit: Option<u64>,
    /// Log index of the entry that created it, or moved it to this incarnation; see also [`Link::is_suspended`].
    pub since_index: u64,
    /// While it is ready: log index of the entry that put it at the end of the queue.
    #[serde(skip)]
    pub queued: Option<u64>,
    /// While it is pending, if it has changed since the upgrade of its subscription.
    #[serde(skip)]
    pub progress: Option<Progress>,
    /// `Some` if the stream is closed at `tail`, and the subscription is woken by closes.
    #[serde(skip)]
    pub close: Option<Close>,
}

extended!(Link, queued, progress, close);

/// The state of the close of a linked stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Close {
    /// It causes wakes.
    Pending,
    /// A wake that listed it has finished the stream.
    Acknowledged,
}

impl Link {
    /// Whether the stream has data or a close that is not acknowledged.
    #[must_use]
    pub fn is_pending(&self) -> bool {
        self.tail > self.acked || self.close == Some(Close::Pending)
    }

    /// Whether it has a cursor. A new explicit link gets one when its watch is installed.
    #[must_use]
    pub fn has_cursor(&self) -> bool {
        self.incarnation > 0 || self.is_missing
    }
}

/// A link in the snapshot of a wake.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredEntry", into = "StoredEntry")]
pub struct SnapshotEntry {
    /// The stream.
    pub stream: StreamName,
    /// [`Link::incarnation`].
    pub incarnation: u64,
    /// Whether the link is explicit.
    pub is_explicit: bool,
    /// [`Link::acked`].
    pub acked: Offset,
    /// [`Link::tail`].
    pub tail: Offset,
    /// `None` before log format 10.
    pub details: Option<EntryDetails>,
}

/// What log format 10 adds to a [`SnapshotEntry`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryDetails {
    /// [`Progress::own_failures`].
    pub failures: u32,
    /// Whether the close of the stream is pending.
    pub is_closed: bool,
}

impl SnapshotEntry {
    /// Whether it lists a pending close.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.details.is_some_and(|details| details.is_closed)
    }

    /// Whether it lists data or a close.
    #[must_use]
    pub fn is_pending(&self) -> bool {
        self.tail > self.acked || self.is_closed()
    }
}

/// The encoding of a [`SnapshotEntry`]. A `bool` is encoded like an `Option<()>`, so `is_explicit` can be extended.
#[derive(Serialize, Deserialize)]
struct StoredEntry(StreamName, u64, End<(), EntryDetails, ()>, Offset, Offset);

impl From<SnapshotEntry> for StoredEntry {
    fn from(entry: SnapshotEntry) -> Self {
        let extension = End::new(entry.is_explicit.then_some(()), entry.details, ());
        Self(entry.stream, entry.incarnation, extension, entry.acked, entry.tail)
    }
}

impl From<StoredEntry> for SnapshotEntry {
    fn from(StoredEntry(stream, incarnation, extension, acked, tail): StoredEntry) -> Self {
        let (explicit, details, ()) = extension.into_fields();
        Self {
            stream,
            incarnation,
            is_explicit: explicit.is_some(),
            acked,
            tail,
            details,
        }
    }
}

/// Makes a stream's group record changes for a subscription.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Watch {
    /// The subscription.
    pub subscription: SubscriptionRef,
    /// What is watched.
    pub target: Target,
    /// [`Registration::version`].
    pub version: u64,
    /// The subscription's wake stream, which a pattern does not match.
    pub excluded: Option<StreamName>,
    /// Log index of the entry that installed it, in this group.
    pub index: u64,
    /// When it was installed.
    pub installed_ms: u64,
    /// Whether the subscription is known to have wanted it after it was installed, and so will remove it.
    pub is_confirmed: bool,
    /// For a stream that existed at installation: its incarnation, and where the link starts.
    #[serde(skip)]
    pub start: Option<(u64, Offset)>,
    /// Whether the close of a stream is a change. That needs log format 10.
    #[serde(skip)]
    pub reports_closes: bool,
    /// Those of a subscription that [skips inherited data](Triggers::skips_inherited). The watch then decides where
    /// links start.
    #[serde(skip)]
    pub triggers: Option<Triggers>,
}

extended!(Watch, start, reports_closes, triggers);

/// An entry of the outbox: a stream has grown or was deleted, and the subscription may not know. The stream's row tells
/// which, so further appends leave this row alone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The subscription.
    pub subscription: SubscriptionRef,
    /// The stream.
    pub stream: StreamName,
    /// The stream's incarnation.
    pub incarnation: u64,
    /// Its tail before the first append that is not reported; or where [`Watch::triggers`] start a new link.
    pub from: Offset,
    /// The version of the watch that matched.
    pub version: u64,
    /// Log index of the entry that wrote the row.
    pub index: u64,
    /// Since when it waits to be reported.
    pub since_ms: u64,
}
