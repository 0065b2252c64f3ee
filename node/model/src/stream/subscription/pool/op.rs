//! The commands that log format 9 adds.

use serde::{Deserialize, Serialize};

use super::row::{Origin, PoolLimits};
use crate::stream::name::StreamName;
use crate::stream::offset::Offset;
use crate::stream::subscription::extension::extended;
use crate::stream::subscription::{Ack, CreateSubscription, Observation, StreamTail, WakeClaims, WakeId};

/// An action on one subscription. Each first upgrades a subscription of log format 7.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PoolAction {
    /// `PUT`. Outcome: `Created` or `Exists`.
    Create {
        /// The fields of the protocol.
        create: CreateSubscription,
        /// The others.
        limits: PoolLimits,
        /// Where the request comes from.
        origin: Origin,
    },
    /// Only the upgrade. Outcome: `Done`.
    Upgrade {
        /// [`Origin::is_direct`].
        is_direct: bool,
    },
    /// Issue as many wakes of a webhook subscription as are due. Outcome: `Done`; or `NoPendingWork` if none is due.
    Issue {
        /// The generation that the sender read. The command is fenced if there has been a wake since.
        after_generation: u64,
        /// Random ids, for consecutive generations.
        wake_ids: Vec<WakeId>,
        /// Streams that the wakes may list.
        observed: Vec<Observation>,
    },
    /// A worker ends its wake, and reports streams that have failed. Outcome: `Acked`.
    Finish {
        /// The verified claims of the token.
        claims: WakeClaims,
        /// The new cursors.
        acks: Vec<Ack>,
        /// The failures.
        failures: Vec<StreamFailure>,
    },
    /// A webhook responded with `done`: the tails of the snapshot are acknowledged, except those of failed streams.
    /// Outcome: `Acked`.
    Responded {
        /// The wake.
        claims: WakeClaims,
        /// The failures.
        failures: Vec<StreamFailure>,
    },
    /// The delivery of a webhook failed, and its wake ends. Outcome: `Done`.
    Rejected {
        /// The wake.
        claims: WakeClaims,
        /// Why, for operators.
        error: String,
        /// What is to blame.
        cause: Cause,
    },
    /// End a wake if its lease has expired. Outcome: `Expired`; or `Done` if it has not.
    Expire {
        /// The wake.
        generation: u64,
    },
    /// As [`Action::Elapse`](crate::stream::subscription::Action::Elapse), for a lease. Outcome: `Done`.
    Elapse {
        /// The wake.
        generation: u64,
        /// The [`Lease::timer_index`](super::Lease::timer_index) that the leader has waited for.
        timer_index: u64,
    },
    /// Make a page of the deferred links ready. Outcome: `Done`.
    Requeue {
        /// Those that are due by this time.
        until_ms: u64,
    },
    /// A request of an operator.
    Operate {
        /// The incarnation for which the permissions were checked.
        incarnation: u64,
        /// The request.
        operation: Operation,
    },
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

/// What is to blame for a failed delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// The receiver takes no requests now, whatever their streams.
    Unavailable {
        /// How long it asks to be left alone; 0 if it does not say.
        retry_after_ms: u64,
    },
    /// The body is too large.
    TooLarge,
    /// The handler has failed, perhaps because of one of the streams.
    Handler,
    /// Since log format 10: the request may not have reached a handler, or the receiver has crashed.
    Gateway,
    /// Since log format 10: the request has failed during a failover or an outage of the cluster.
    Cluster,
}

/// A request of an operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// `PATCH`. Outcome: `Done`.
    Change(Changes),
    /// `POST …/seek`: move a cursor in either direction. Outcome: `Done`.
    Seek {
        /// The stream.
        stream: StreamName,
        /// The new cursor.
        offset: Offset,
        /// The stream, read linearizably after the request arrived.
        current: StreamTail,
    },
    /// `POST …/retry`: end the backoff of the subscription, and forget the failures of these streams. Outcome: `Retried`.
    Retry(Vec<StreamName>),
    /// `DELETE …/wakes/{generation}`. Outcome: `Done`.
    EndWake(u64),
}

/// New values of a subscription's fields. `None` leaves one as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changes {
    /// The URL of the webhook.
    pub url: Option<String>,
    /// `lease_ttl_ms`.
    pub lease_ttl_ms: Option<u64>,
    /// `description`.
    pub description: Option<Option<String>>,
    /// [`PoolLimits::concurrency`].
    pub concurrency: Option<u32>,
    /// [`PoolLimits::max_streams`].
    pub max_streams: Option<Option<u32>>,
    /// [`PoolLimits::max_attempts`].
    pub max_attempts: Option<Option<u32>>,
}
