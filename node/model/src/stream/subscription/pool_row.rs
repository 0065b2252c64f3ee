//! The parts of rows that [`pool`](super::pool) maintains. All times are Unix milliseconds of the group's time.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{
    config::Config,
    extension::{End, extended},
    limits::{BATCH_MAX, HELD_MAX},
    triggers::Triggers,
};
use crate::stream::{name::StreamName, offset::Offset};

/// The [`Progress::retry_ms`] of a parked link.
pub const PARKED: u64 = u64::MAX;

/// The limits that a client sets on the wakes of a subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolLimits {
    /// The most wakes in flight.
    pub concurrency: u32,
    /// The most streams in a wake; `None` for the default.
    pub max_streams: Option<u32>,
    /// After so many consecutive failures a stream is parked; `None`: never.
    pub max_attempts: Option<u32>,
}

impl Default for PoolLimits {
    fn default() -> Self {
        Self {
            concurrency: 1,
            max_streams: None,
            max_attempts: None,
        }
    }
}

impl PoolLimits {
    /// The most streams in a wake. By default concurrent wakes have one each, so that a slow stream delays no other.
    #[must_use]
    pub fn streams_per_wake(&self) -> u32 {
        let default = if self.concurrency > 1 { 1 } else { BATCH_MAX as u32 };
        self.max_streams
            .unwrap_or(default)
            .min(HELD_MAX / self.concurrency.max(1))
    }
}

/// What is known of the request that created a subscription.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// Whether the base URL is the address of one node, as opposed to that of a proxy.
    pub is_direct: bool,
    /// Whose quotas its wake events count against.
    pub owner: Option<Owner>,
}

/// The creator of a subscription, as the access rules know it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Owner {
    /// A request without a token.
    Anonymous,
    /// A static token, by its name.
    Token(String),
    /// A JSON Web Token, by the scopes that it may write: bucket, prefix, and whether that is a whole name.
    Scopes(Vec<(String, String, bool)>),
}

/// A queue of the pending links of a subscription, ordered by rank and then by stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Queue {
    /// Those that the next wakes may list, by [`Link::queued`](crate::stream::subscription::Link::queued).
    Ready,
    /// Those that wait after a failure, by [`Progress::retry_ms`].
    Deferred,
    /// All that have a [`Progress`], by [`Progress::since_ms`].
    Backlog,
}

impl Queue {
    /// All queues.
    pub const ALL: [Self; 3] = [Self::Ready, Self::Deferred, Self::Backlog];
}

/// The summary of a [`Queue`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueState {
    /// How many links it has.
    pub len: u64,
    /// The rank and stream of the first. Scans begin here, and so skip the index's tombstones.
    pub head: Option<(u64, StreamName)>,
}

/// The state of the wakes of an upgraded subscription.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pool {
    /// Its limits.
    pub limits: PoolLimits,
    /// Where it comes from.
    pub origin: Origin,
    /// What it was created with, if an operator has changed that.
    pub original: Option<(Config, PoolLimits)>,
    /// When it was created or upgraded.
    pub since_ms: u64,
    /// How many [`Lease`](super::Lease)s it has.
    pub leases: u32,
    /// Whether its one lease [is exclusive](super::Lease::is_exclusive).
    pub is_exclusive: bool,
    /// The most streams in the next wake. It is halved after a failure, and grows after a success.
    pub wake_size: u32,
    /// Consecutive wakes that moved no cursor.
    pub failed_wakes: u32,
    /// How many of them no single stream explains.
    pub unexplained: u32,
    /// How often the unclaimed pull-wake has been announced.
    pub announcements: u32,
    /// No wake is issued or claimed before this time.
    pub paused_until_ms: u64,
    /// By [`Queue`].
    pub queues: [QueueState; 3],
    /// How many links have failed [attempts](Progress::attempts).
    pub failing_links: u64,
    /// How many of them are parked.
    pub parked_links: u64,
}

impl Pool {
    pub(super) fn new(limits: PoolLimits, origin: Origin, now_ms: u64) -> Self {
        Self {
            limits,
            origin,
            original: None,
            since_ms: now_ms,
            leases: 0,
            is_exclusive: false,
            wake_size: BATCH_MAX as u32,
            failed_wakes: 0,
            unexplained: 0,
            announcements: 0,
            paused_until_ms: 0,
            queues: Default::default(),
            failing_links: 0,
            parked_links: 0,
        }
    }

    /// One of its queues.
    #[must_use]
    pub fn queue(&self, queue: Queue) -> &QueueState {
        &self.queues[queue as usize]
    }

    /// How many more wakes may be in flight.
    #[must_use]
    pub fn vacancies(&self) -> u32 {
        match self.is_exclusive {
            true => 0,
            false => self.limits.concurrency.saturating_sub(self.leases),
        }
    }

    /// How many wakes can begin, unless it is paused.
    #[must_use]
    pub fn possible_wakes(&self) -> u64 {
        self.queue(Queue::Ready).len.min(self.vacancies().into())
    }

    /// The most streams in the next wake. The ready links are divided among the vacancies.
    #[must_use]
    pub fn next_wake_size(&self) -> usize {
        let size = self.wake_size.min(self.limits.streams_per_wake()).into();
        let share = self.queue(Queue::Ready).len.div_ceil(self.vacancies().max(1).into());
        (if self.limits.concurrency > 1 {
            share.min(size)
        } else {
            size
        }) as usize
    }

    /// When the first deferred link is ready again.
    #[must_use]
    pub fn retry_ms(&self) -> Option<u64> {
        let (retry_ms, _) = self.queue(Queue::Deferred).head.as_ref()?;
        Some(*retry_ms).filter(|retry_ms| *retry_ms != PARKED)
    }

    /// Whether a pull-wake had to be announced again, while no worker is busy.
    #[must_use]
    pub fn lacks_workers(&self) -> bool {
        self.announcements > 1 && self.leases == 0
    }
}

/// The history of a pending link of an upgraded subscription.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Progress {
    /// None of its pending data was notified before this time.
    pub since_ms: u64,
    /// A tail, and when it was the latest known. Once the cursor reaches it, that time becomes `since_ms`.
    pub mark: (Offset, u64),
    /// The most streams in a wake that lists it. Each failed wake halves it, until the stream that fails is alone.
    pub wake_size: u32,
    /// Its failures since the cursor last moved, whatever their cause.
    pub attempts: u32,
    /// Why the last attempt failed.
    pub last_error: Option<String>,
    /// While it is deferred: when it is ready again, or [`PARKED`].
    #[serde(skip)]
    pub retry_ms: Option<u64>,
    /// `None` unless it has failed since the upgrade to log format 10.
    #[serde(skip)]
    pub failures: Option<Failures>,
}

extended!(Progress, retry_ms, failures);

impl Progress {
    pub(super) fn new(since_ms: u64, mark: (Offset, u64)) -> Self {
        Self {
            since_ms,
            mark,
            wake_size: BATCH_MAX as u32,
            attempts: 0,
            last_error: None,
            retry_ms: None,
            failures: None,
        }
    }

    /// Whether only an operator can make the link ready again.
    #[must_use]
    pub fn is_parked(&self) -> bool {
        self.retry_ms == Some(PARKED)
    }
}

/// Why a wake has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EndReason {
    /// Its consumer ended it without a failure.
    Done,
    /// Its consumer reported a failure, or acknowledged nothing.
    Failed,
    /// Its lease expired.
    Expired,
    /// The handler of the webhook responded with an error.
    Rejected,
    /// The receiver of the webhook was unavailable.
    Unavailable,
    /// The cluster was disrupted, or the consumer reported a cause outside the stream.
    Interrupted,
    /// The access token of its worker was rejected.
    Revoked,
    /// An operator or a restore ended it.
    Cancelled,
}

/// The causes of the [attempts](Progress::attempts) of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failures {
    /// How many do not count towards parking it.
    pub excused: u32,
    /// How many of those it may have caused.
    pub ambiguous: u32,
    /// Log index of the last one.
    pub last_index: u64,
    /// The reason for the last one.
    pub last_ending: EndReason,
}

/// A worker's report that it could not process a stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct StreamFailure {
    /// `None`: every stream that the wake leaves unfinished.
    pub stream: Option<StreamName>,
    /// How long the stream waits; `None` for the usual backoff.
    pub delay_ms: Option<u64>,
    /// Why.
    #[serde(skip)]
    pub error: Option<String>,
    /// `None` for an ordinary failure. The others need log format 10.
    #[serde(skip)]
    pub disposition: Option<Disposition>,
}

extended!(StreamFailure, error, disposition);

/// What a worker asks for a failed stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Disposition {
    /// Park it now.
    Park,
    /// Do not count the attempt, because the cause lies elsewhere.
    Interrupted,
}

/// The responses that confirm a provisional result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Confirmation {
    /// 2xx with `done`.
    Done,
    /// Any 2xx, also one that precedes the result.
    Success,
}

/// A provisional result, as its lease stores it. The streams that have not failed are finished.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provisional {
    /// At most one for each stream of the wake.
    pub failures: Vec<StreamFailure>,
    /// How far the failed streams were processed.
    pub progress: BTreeMap<StreamName, Offset>,
    /// When it takes effect.
    pub confirmation: Confirmation,
}

impl Provisional {
    /// Whether it takes effect with a 2xx response, which has `done` if it has `failures`. A response that names
    /// failures of its own is the later statement, and replaces it.
    #[must_use]
    pub fn is_confirmed_by(&self, failures: Option<&[StreamFailure]>) -> bool {
        failures.map_or(self.confirmation == Confirmation::Success, <[_]>::is_empty)
    }
}

/// What transfers have left in a subscription.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfers {
    /// Counts the commands that ended suspensions. It fences a delayed suspension, which nothing would release.
    pub round: u64,
    /// Added to the restore counter in fences, so that they exceed those that copied streams have as `Stream-Seq`.
    pub fence_offset: u32,
}

/// The progress of linking the streams that matched a pattern before its watches were installed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backfill {
    /// The last name that was examined.
    pub after: Option<StreamName>,
}

/// The state of a subscription that is upgraded to log format 10.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredControl", into = "StoredControl")]
pub struct Control {
    /// As requested at its creation.
    pub triggers: Triggers,
    /// `Some` until the existing streams are linked.
    pub backfill: Option<Backfill>,
    /// Whether an operator has stopped new wakes.
    pub is_paused: bool,
    /// Why the last wake ended.
    pub last_ending: Option<EndReason>,
    /// Log index of the last response or acknowledgement of any consumer.
    pub answered_index: u64,
    /// Log index at which a wake last ended without a report from its consumer.
    pub lost_index: u64,
    /// The suspect that was made ready last. The others wait while it is tried.
    pub isolated: Option<StreamName>,
    /// The generations of the wakes whose last renewal was denied.
    pub denied: BTreeSet<u64>,
    /// `None` until a transfer changes it, which needs log format 12.
    pub transfers: Option<Transfers>,
}

/// The encoding of [`Control`], which extends `isolated`.
#[derive(Serialize, Deserialize)]
struct StoredControl {
    triggers: Triggers,
    backfill: Option<Backfill>,
    is_paused: bool,
    last_ending: Option<EndReason>,
    answered_index: u64,
    lost_index: u64,
    isolated: End<StreamName, Transfers, ()>,
    denied: BTreeSet<u64>,
}

impl From<Control> for StoredControl {
    fn from(control: Control) -> Self {
        Self {
            triggers: control.triggers,
            backfill: control.backfill,
            is_paused: control.is_paused,
            last_ending: control.last_ending,
            answered_index: control.answered_index,
            lost_index: control.lost_index,
            isolated: End::new(control.isolated, control.transfers, ()),
            denied: control.denied,
        }
    }
}

impl From<StoredControl> for Control {
    fn from(stored: StoredControl) -> Self {
        let (isolated, transfers, ()) = stored.isolated.into_fields();
        Self {
            triggers: stored.triggers,
            backfill: stored.backfill,
            is_paused: stored.is_paused,
            last_ending: stored.last_ending,
            answered_index: stored.answered_index,
            lost_index: stored.lost_index,
            isolated,
            denied: stored.denied,
            transfers,
        }
    }
}
