//! What log format 9 adds to the rows of subscriptions. All times are Unix milliseconds of the group's time.

use serde::{Deserialize, Serialize};

use super::blame::Failures;
use super::provisional::Provisional;
use crate::stream::name::StreamName;
use crate::stream::offset::Offset;
use crate::stream::subscription::extension::extended;
use crate::stream::subscription::{
    BATCH_MAX, BadRequest, CONCURRENCY_MAX, Config, HELD_MAX, SubscriptionId, Wake, WakeClaims, WakeId,
};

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
    /// # Errors
    /// If a limit is out of bounds.
    pub fn check(&self) -> Result<(), BadRequest> {
        if !(1..=CONCURRENCY_MAX).contains(&self.concurrency) {
            return Err(BadRequest::Concurrency);
        }
        if self
            .max_streams
            .is_some_and(|streams| !(1..=BATCH_MAX as u32).contains(&streams))
        {
            return Err(BadRequest::MaxStreams);
        }
        match self.max_attempts {
            Some(0) => Err(BadRequest::MaxAttempts),
            _ => Ok(()),
        }
    }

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
    /// How many [`Lease`]s it has.
    pub leases: u32,
    /// Whether its one lease [is exclusive](Lease::is_exclusive).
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
    pub(in crate::stream::subscription) fn new(limits: PoolLimits, origin: Origin, now_ms: u64) -> Self {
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
    /// Whether it began at a concurrency of 1. It may then acknowledge any stream, and no other wake begins before its end, so
    /// its links stay in their queue.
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
