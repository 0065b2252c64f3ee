//! The commands that [`pool`](super::pool) applies, since log format 9.

use serde::{Deserialize, Serialize};

use super::{
    operands::{Ack, CreateSubscription, Observation, StreamTail},
    pool_row::{Backfill, Confirmation, Origin, PoolLimits, StreamFailure, Transfers},
    row::Close,
    token::{WakeClaims, WakeId},
    triggers::Triggers,
};
use crate::stream::{name::StreamName, offset::Offset};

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

/// An action that needs log format 10. Each first upgrades a subscription of an earlier format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ControlAction {
    /// `PUT`. Outcome: `Created` or `Exists`.
    Create {
        /// The fields of the protocol.
        create: CreateSubscription,
        /// The limits of its wakes.
        limits: PoolLimits,
        /// Where the request comes from.
        origin: Origin,
        /// What else causes wakes.
        triggers: Triggers,
    },
    /// Only the upgrade. Outcome: `Done`.
    Upgrade,
    /// `POST …/pause` or `…/resume`. Outcome: `Done`.
    Pause {
        /// The incarnation for which the permissions were checked.
        incarnation: u64,
        /// False to resume.
        is_paused: bool,
    },
    /// Link a page of existing streams. Outcome: `Done`, also if the page is obsolete.
    Backfill {
        /// The incarnation whose pattern they match.
        incarnation: u64,
        /// Where the page begins.
        from: Backfill,
        /// Its streams that have pending work.
        observed: Vec<Observation>,
        /// Where the next page begins; `None` after the last one.
        next: Option<Backfill>,
    },
    /// `POST …/release`. Unlike `done`, it acknowledges no close. Outcome: `Acked`.
    Release {
        /// The verified claims of the token.
        claims: WakeClaims,
        /// The streams that have failed.
        failures: Vec<StreamFailure>,
    },
    /// The access token of a worker was rejected. Outcome: `Done`.
    Deny {
        /// The verified claims of its wake token.
        claims: WakeClaims,
        /// Whether the wake ends. Otherwise the worker may present another access token while its lease lasts.
        is_final: bool,
    },
    /// The leader has waited out a lease. Outcome: `Expired`; or `Done` if it was renewed or has ended.
    Lapse {
        /// The generation of its wake.
        generation: u64,
        /// The [`Lease::timer_index`](super::Lease::timer_index) that the leader has waited for.
        timer_index: u64,
        /// Whether a failover or an outage of the cluster may be the cause.
        is_interrupted: bool,
    },
    /// Since log format 11: `Lapse` for a webhook that got no response although the cluster was available.
    TimeOut {
        /// The generation of its wake.
        generation: u64,
        /// As for `Lapse`.
        timer_index: u64,
    },
    /// Since log format 12: `POST …/positions`. Outcome: `Done`.
    Transfer {
        /// The incarnation for which the permissions were checked.
        incarnation: u64,
        /// The round that the sender read, and the least offset of fences.
        wanted: Transfers,
        /// What to do with the link of each stream.
        steps: Vec<(StreamName, LinkStep)>,
    },
    /// Since log format 12: `Create` with its fields, for a subscription that begins paused.
    CreatePaused(CreateSubscription, PoolLimits, Origin, Triggers),
    /// Since log format 12: `POST …/callback` with a provisional result. Outcome: `Acked`.
    Prepare {
        /// The verified claims of the token.
        claims: WakeClaims,
        /// The progress in the failed streams.
        acks: Vec<Ack>,
        /// The streams that are not finished.
        failures: Vec<StreamFailure>,
        /// When the result takes effect.
        confirmation: Confirmation,
    },
}

/// What a transfer does with a link. A stream that the subscription does not cover is ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkStep {
    /// Keep it out of wakes. The stream need not exist, and may be replaced meanwhile.
    Suspend,
    /// End its suspension, unless it is pending: the copy has failed, and part of it may have arrived.
    Cancel,
    /// If it is suspended: end that, and advance its cursor.
    Release(Option<CopiedCursor>),
    /// Set its cursor, in either direction.
    Set(CopiedCursor),
}

/// The cursor that a stream had at the source of a transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiedCursor {
    /// The copy, read linearizably after the request arrived.
    pub current: StreamTail,
    /// An offset past the tail means the tail.
    pub acked: Offset,
    /// `Some` if the copy is closed.
    pub close: Option<Close>,
}
