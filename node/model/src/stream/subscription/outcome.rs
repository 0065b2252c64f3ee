//! Outcomes of the commands of subscriptions.

use serde::{Deserialize, Serialize};

use super::limits::{
    BATCH_MAX, CONCURRENCY_MAX, DELAY_MS_MAX, DESCRIPTION_BYTES_MAX, LEASE_TTL_MS, Limit, URL_BYTES_MAX,
    WORKER_BYTES_MAX,
};
use super::row::{Lease, SnapshotEntry};
use super::token::WakeClaims;
use crate::stream::name::StreamName;
use crate::stream::offset::Offset;

/// The outcome of a [`SubscriptionOp`](super::SubscriptionOp).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SubscriptionOutcome {
    /// The command is applied, or was obsolete.
    Done,
    /// Nothing changed.
    Refused(SubscriptionRefusal),
    /// The subscription is created. Its watches are yet to be installed.
    Created {
        /// Its incarnation.
        incarnation: u64,
    },
    /// The subscription exists with this configuration. Its watches may not be installed yet.
    Exists {
        /// Its incarnation.
        incarnation: u64,
    },
    /// The streams are linked. Their watches may not be installed yet.
    Linked {
        /// The subscription's incarnation.
        incarnation: u64,
    },
    /// The settlements are recorded.
    Settled {
        /// For each: whether the subscription wants that watch, which may then be confirmed.
        wanted: Vec<bool>,
    },
    /// A page of links is deleted.
    Purged {
        /// Whether nothing is left of a deleted subscription.
        is_finished: bool,
    },
    /// A wake is issued or claimed.
    Wake(Box<WakeView>),
    /// No wake is issued or claimed.
    NoPendingWork,
    /// The acknowledgement, release or delivery is recorded.
    Acked {
        /// Whether the wake has ended and links are pending, so that another follows.
        next_wake: bool,
    },
    /// The lease has expired, and the wake has ended.
    Expired,
    /// The result of each step for a watch.
    Watched(Vec<WatchResult>),
    /// Failing streams are ready again.
    Retried {
        /// How many.
        streams: u64,
    },
}

/// A wake, as a worker is given it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WakeView {
    /// Its generation and id.
    pub claims: WakeClaims,
    /// Its token.
    pub token: String,
    /// The subscription's `lease_ttl_ms`.
    pub lease_ttl_ms: u64,
    /// Its snapshot, pending links first. For an unclaimed pull-wake: the oldest pending link, which its event names.
    pub streams: Vec<SnapshotEntry>,
}

/// The result of a [`WatchStep`](super::WatchStep).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum WatchResult {
    /// The watch exists.
    Installed {
        /// [`Watch::index`](super::Watch::index).
        index: u64,
        /// [`Watch::start`](super::Watch::start).
        start: Option<(u64, Offset)>,
    },
    /// The watch would exceed a limit.
    Rejected(Limit),
    /// This version of the watch does not exist: it is removed or superseded.
    Removed,
}

/// Why a command changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum SubscriptionRefusal {
    /// `SUBSCRIPTION_NOT_FOUND`.
    #[error("subscription not found")]
    NotFound,
    /// `SUBSCRIPTION_ALREADY_EXISTS`.
    #[error("subscription exists with a different configuration; delete it first")]
    AlreadyExists,
    /// `PUT`: an earlier subscription with this id is not purged yet. The sender tries again.
    #[error("an earlier subscription with this id is still being deleted; retry later")]
    Deleting,
    /// `SUBSCRIPTION_LIMIT`.
    #[error("{0}")]
    Limit(Limit),
    /// `ALREADY_CLAIMED`.
    #[error("another worker holds the lease")]
    AlreadyClaimed {
        /// That worker.
        holder: String,
        /// The generation of its wake.
        generation: u64,
    },
    /// `FENCED`.
    #[error("the wake has ended, or its lease has expired")]
    Fenced,
    /// `INVALID_OFFSET`.
    #[error("invalid offset for {}: {reason}", .stream.path())]
    InvalidOffset {
        /// The stream.
        stream: StreamName,
        /// What is wrong.
        reason: BadAck,
    },
    /// `INVALID_REQUEST`.
    #[error("{0}")]
    Invalid(BadRequest),
    /// A claim has to wait until the leader has ended an expired lease, because only the leader knows why it expired.
    #[error("an expired lease has not been ended yet; retry later")]
    Expiring,
}

impl SubscriptionRefusal {
    pub(super) fn claimed_by(lease: &Lease) -> Self {
        let holder = lease.wake.holder.as_ref();
        Self::AlreadyClaimed {
            holder: holder.map(|holder| holder.worker.clone()).unwrap_or_default(),
            generation: lease.generation,
        }
    }
}

/// What is wrong with a request, whatever the state of its streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum BadRequest {
    /// It subscribes to nothing.
    #[error("a subscription needs a pattern or at least one stream")]
    NoStreams,
    /// Too many streams or acknowledgements.
    #[error("a request may list at most {BATCH_MAX} streams")]
    TooManyStreams,
    /// The lease is too short or too long.
    #[error("lease_ttl_ms must be an integer from {} to {}", LEASE_TTL_MS.start(), LEASE_TTL_MS.end())]
    LeaseTtl,
    /// The webhook URL or the base URL is too long.
    #[error("URL is longer than {URL_BYTES_MAX} bytes")]
    Url,
    /// The description is too long.
    #[error("description is longer than {DESCRIPTION_BYTES_MAX} bytes")]
    Description,
    /// The worker's name is empty or too long.
    #[error("worker must have 1 to {WORKER_BYTES_MAX} bytes")]
    Worker,
    /// It links the wake stream.
    #[error("a subscription cannot link its own wake_stream")]
    OwnWakeStream,
    /// It claims or releases a webhook's wake.
    #[error("this route is only for subscriptions of type pull-wake")]
    NotPullWake,
    /// It changes the URL of a pull-wake subscription.
    #[error("webhook.url is only for subscriptions of type webhook")]
    NotWebhook,
    /// The concurrency is out of bounds.
    #[error("concurrency must be an integer from 1 to {CONCURRENCY_MAX}")]
    Concurrency,
    /// The most streams in a wake are out of bounds.
    #[error("max_streams must be an integer from 1 to {BATCH_MAX}")]
    MaxStreams,
    /// The most attempts are out of bounds.
    #[error("max_attempts must be an integer from 1 to {}", u32::MAX)]
    MaxAttempts,
    /// The delay of a failed stream is out of bounds.
    #[error("delay_ms must be an integer from 0 to {DELAY_MS_MAX}")]
    Delay,
}

/// What is wrong with an acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum BadAck {
    /// The stream is neither linked nor matched by the pattern.
    #[error("the stream is not subscribed")]
    NotSubscribed,
    /// The offset is before the cursor.
    #[error("the offset is before the acknowledged offset")]
    Regression,
    /// The offset is past the tail.
    #[error("the offset is beyond the tail")]
    BeyondTail,
    /// The wake does not list the stream, which another wake may hold.
    #[error("the stream is not in this wake")]
    NotInWake,
    /// The stream was deleted while an operator moved its cursor.
    #[error("the stream has been deleted")]
    Deleted,
}
