//! Commands of subscriptions. Time and random values arrive in them.

use serde::{Deserialize, Serialize};

use super::id::{SubscriptionId, SubscriptionRef};
use super::operands::{Ack, CreateSubscription, Observation, StreamTail};
use super::outcome::WatchResult;
use super::pool_op::{Cause, ControlAction, PoolAction};
use super::row::{Registration, RegistrationState, Subscription, Target, Watch};
use super::token::{Secret, WakeClaims, WakeId};
use super::triggers::Triggers;
use crate::ids::GroupId;
use crate::stream::name::{StreamName, group_of};
use crate::stream::offset::Offset;

/// A command of this module. All items of a batch belong to one group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SubscriptionOp {
    /// Subscription's group: an action on one subscription.
    Act(SubscriptionId, Box<Action>),
    /// Subscriptions' group: streams have changed. Outcome: `Done`, also where a notification is obsolete.
    Notify(Vec<Notification>),
    /// Streams' group: these notifications are committed. Outcome: `Done`.
    Notified(Vec<Receipt>),
    /// Streams' group, or any group for a pattern: install, confirm or remove watches. Outcome: `Watched`.
    Watch(Vec<WatchStep>),
    /// Any group, only while a cluster is restored. Outcome: `Done`.
    Restore(Vec<RestoreStep>),
}

/// An action on one subscription. Each may also have the outcome `Refused`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// `PUT`. Outcome: `Created` or `Exists`.
    Create(CreateSubscription),
    /// `DELETE`: fence all workers, and begin to remove the watches. Outcome: `Done`, also if there is none.
    Delete,
    /// `POST …/streams`. Outcome: `Linked`.
    Link {
        /// The streams.
        streams: Vec<StreamName>,
    },
    /// `DELETE …/streams/{path}`. Outcome: `Done`.
    Unlink {
        /// The stream.
        stream: StreamName,
    },
    /// Watches were installed, rejected or removed. Outcome: `Settled`.
    Settle {
        /// The subscription's incarnation.
        incarnation: u64,
        /// The results.
        settlements: Vec<Settlement>,
    },
    /// Delete a page of the links of a deleted subscription; and its row, if it has no links and registrations left.
    /// Outcome: `Purged`.
    Purge,
    /// Issue a wake, if one is due. Outcome: `Wake`; or `NoPendingWork` if none is due.
    Issue {
        /// The generation that the sender read. The command is fenced if there has been a wake since.
        after_generation: u64,
        /// A random id.
        wake_id: WakeId,
        /// The streams of [`View::candidates`](super::View::candidates). May be incomplete or empty.
        observed: Vec<Observation>,
    },
    /// `POST …/claim`. Outcome: `Wake` or `NoPendingWork`. A retry of the same command gets the same wake.
    Claim {
        /// The worker's name.
        worker: String,
        /// A random id, which becomes that of the wake if none is in flight.
        wake_id: WakeId,
        /// As for `Issue`.
        observed: Vec<Observation>,
    },
    /// `POST …/ack` or `…/callback`. Outcome: `Acked`.
    Ack {
        /// The verified claims of the token.
        claims: WakeClaims,
        /// The new cursors.
        acks: Vec<Ack>,
        /// Whether the wake ends. Otherwise its lease is extended.
        done: bool,
    },
    /// `POST …/release`. Outcome: `Acked`.
    Release {
        /// The verified claims of the token.
        claims: WakeClaims,
    },
    /// The webhook answered with 2xx, or the wake event is appended. Outcome: `Acked`.
    Delivered {
        /// The wake.
        claims: WakeClaims,
        /// Whether the webhook answered `{"done":true}`: the tails of the snapshot are acknowledged, and the wake ends.
        done: bool,
    },
    /// A delivery failed: back off. A webhook's wake ends; a pull-wake stays in flight. Outcome: `Done`.
    Failed {
        /// The wake.
        claims: WakeClaims,
        /// Why, for operators.
        error: String,
        /// A random number, which spreads the backoff.
        jitter: u16,
    },
    /// End the wake if its lease has expired. Outcome: `Expired`; or `Done` if it has not.
    Expire {
        /// As for `Failed`: an expiry before the webhook's response is a failed delivery.
        jitter: u16,
    },
    /// The leader has waited out the lease or the backoff on its monotonic clock: it is due now. The group's time stands
    /// still after a leader whose clock was ahead, and would hold up all wakes. Outcome: `Done`.
    Elapse {
        /// The [`Subscription::timer_index`] that the leader has waited for. A later timer is left alone.
        timer_index: u64,
    },
    /// An action on concurrent wakes, or of an operator.
    Pool(PoolAction),
    /// An action that concerns triggers, pauses, transfers or the end of a wake.
    Control(ControlAction),
}

impl Action {
    /// Whether a subscription gets a pool before this is applied. Stored logs are replayed, so this must not change.
    pub(super) fn needs_pool(&self) -> bool {
        matches!(self, Self::Pool(_) | Self::Control(_))
    }

    /// The same for its [`Control`](super::Control).
    pub(super) fn needs_control(&self) -> bool {
        match self {
            Self::Pool(PoolAction::Finish { failures, .. } | PoolAction::Responded { failures, .. }) => {
                failures.iter().any(|failure| failure.disposition.is_some())
            }
            Self::Pool(PoolAction::Rejected { cause, .. }) => matches!(cause, Cause::Gateway | Cause::Cluster),
            _ => matches!(self, Self::Control(_)),
        }
    }
}

/// An entry of the outbox on its way to its subscription.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notification {
    /// The subscription.
    pub subscription: SubscriptionRef,
    /// The state of the stream.
    pub observed: Observation,
    /// [`Change::from`](super::Change::from): where a new link starts.
    pub from: Offset,
    /// [`Change::version`](super::Change::version).
    pub version: u64,
    /// [`Change::index`](super::Change::index).
    pub index: u64,
    /// [`Change::since_ms`](super::Change::since_ms).
    pub since_ms: u64,
}

impl Notification {
    /// What clears its entry, once it is committed in the subscription's group.
    #[must_use]
    pub fn receipt(&self) -> Receipt {
        Receipt {
            subscription: self.subscription.clone(),
            stream: self.observed.stream.clone(),
            index: self.index,
            tail: self.observed.tail,
        }
    }
}

/// Says that a [`Notification`] is committed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The subscription.
    pub subscription: SubscriptionRef,
    /// The stream.
    pub stream: StreamName,
    /// [`Change::index`](super::Change::index).
    pub index: u64,
    /// The tail that was reported; `None` for a deletion.
    pub tail: Option<Offset>,
}

/// A step for one watch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchStep {
    /// The subscription.
    pub subscription: SubscriptionRef,
    /// What is watched.
    pub target: Target,
    /// [`Registration::version`].
    pub version: u64,
    /// What to do.
    pub action: WatchAction,
}

/// What to do with a watch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WatchAction {
    /// Store it, unless this or a later version exists.
    Install {
        /// [`Watch::excluded`].
        excluded: Option<StreamName>,
    },
    /// The subscription wanted it after it was installed, so it need not be checked.
    Confirm {
        /// [`Watch::index`]. A late `Install` may have stored the same version again after its removal.
        index: u64,
    },
    /// Delete it, unless its version is later.
    Remove,
    /// As `Install`, for a watch that [reports closes](Watch::reports_closes).
    InstallWithCloses {
        /// [`Watch::excluded`].
        excluded: Option<StreamName>,
        /// Whether an earlier close of an explicit stream is reported, too.
        existing_data: bool,
    },
    /// As `Install`, for a watch with [`Watch::triggers`].
    InstallWithTriggers {
        /// [`Watch::excluded`].
        excluded: Option<StreamName>,
        /// Those of its subscription.
        triggers: Triggers,
    },
}

impl WatchAction {
    /// What an installation says about the triggers of its subscription.
    pub(super) fn triggers(&self) -> Triggers {
        match *self {
            Self::InstallWithTriggers { triggers, .. } => triggers,
            Self::InstallWithCloses { existing_data, .. } => Triggers {
                existing_data,
                closes: true,
                skips_inherited: false,
            },
            Self::Install { .. } | Self::Confirm { .. } | Self::Remove => Triggers::default(),
        }
    }
}

impl Registration {
    /// The step that settles it: an installation, or a removal.
    #[must_use]
    pub fn step(&self, subscription: &Subscription) -> WatchStep {
        let excluded = subscription.config.wake_stream().cloned();
        let triggers = subscription.triggers();
        let action = match self.state {
            RegistrationState::Removing => WatchAction::Remove,
            _ if triggers.skips_inherited => WatchAction::InstallWithTriggers { excluded, triggers },
            _ if triggers.closes => WatchAction::InstallWithCloses {
                excluded,
                existing_data: triggers.existing_data,
            },
            _ => WatchAction::Install { excluded },
        };
        WatchStep {
            subscription: subscription.reference(),
            target: self.target.clone(),
            version: self.version,
            action,
        }
    }
}

impl Watch {
    /// The step after it was checked with [`View::wants`](super::View::wants): a confirmation, or a removal.
    #[must_use]
    pub fn verdict(&self, is_wanted: bool) -> WatchStep {
        WatchStep {
            subscription: self.subscription.clone(),
            target: self.target.clone(),
            version: self.version,
            action: match is_wanted {
                true => WatchAction::Confirm { index: self.index },
                false => WatchAction::Remove,
            },
        }
    }
}

/// The result of a [`Registration::step`]. For a pattern: a rejection by any group, or else the result of any group once
/// all have answered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settlement {
    /// What is watched.
    pub target: Target,
    /// [`Registration::version`].
    pub version: u64,
    /// The result.
    pub result: WatchResult,
}

/// Repairs a row after groups were restored from different moments. Each step is idempotent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreStep {
    /// Delete all watches and the outbox of the group: their versions may be from the lost end of another log.
    ClearWatches,
    /// Store a confirmed watch, whatever the limits.
    PutWatch {
        /// The subscription.
        subscription: SubscriptionRef,
        /// What is watched.
        target: Target,
        /// [`Registration::version`].
        version: u64,
        /// [`Watch::excluded`].
        excluded: Option<StreamName>,
    },
    /// End the subscription's wake, replace its secret, and raise its generation.
    Reset {
        /// The subscription.
        id: SubscriptionId,
        /// A new secret.
        secret: Secret,
        /// The lowest generation that it has afterwards.
        generation: u64,
    },
    /// Set a link, even backwards. It is created if the pattern matches.
    SetLink {
        /// The subscription.
        id: SubscriptionId,
        /// The stream.
        stream: StreamName,
        /// The restored stream. `None`: an explicit link returns to offset 0, and another is deleted.
        current: Option<StreamTail>,
        /// The cursor; an offset past the tail means the tail.
        acked: Offset,
    },
    /// After `PutWatch`: make that watch report closes.
    WatchCloses {
        /// The owner of the watch.
        subscription: SubscriptionRef,
        /// What is watched.
        target: Target,
    },
    /// After `SetLink`: make the close of that link pending.
    CloseLink {
        /// The owner of the link.
        id: SubscriptionId,
        /// The closed stream.
        stream: StreamName,
    },
    /// After `PutWatch`: set its [`Watch::triggers`].
    WatchTriggers {
        /// The owner of the watch.
        subscription: SubscriptionRef,
        /// What is watched.
        target: Target,
        /// Those of the subscription.
        triggers: Triggers,
    },
}

impl SubscriptionOp {
    /// Whether it may go into the log of this group, of so many.
    #[must_use]
    pub fn belongs_to(&self, group: GroupId, groups: u32) -> bool {
        group.0 < groups && self.names().all(|name| group_of(&name, groups) == group)
    }

    /// The names that determine its group.
    pub(in crate::stream) fn names(&self) -> Box<dyn Iterator<Item = StreamName> + '_> {
        let watched = |target: &Target| match target {
            Target::Stream(stream) => Some(stream.clone()),
            Target::Pattern(_) => None,
        };
        match self {
            Self::Act(id, _) => Box::new(std::iter::once(id.name())),
            Self::Notify(notifications) => Box::new(notifications.iter().map(|one| one.subscription.id.name())),
            Self::Notified(receipts) => Box::new(receipts.iter().map(|receipt| receipt.stream.clone())),
            Self::Watch(steps) => Box::new(steps.iter().filter_map(move |step| watched(&step.target))),
            Self::Restore(steps) => Box::new(steps.iter().filter_map(move |step| match step {
                RestoreStep::ClearWatches => None,
                RestoreStep::PutWatch { target, .. }
                | RestoreStep::WatchCloses { target, .. }
                | RestoreStep::WatchTriggers { target, .. } => watched(target),
                RestoreStep::Reset { id, .. } | RestoreStep::SetLink { id, .. } | RestoreStep::CloseLink { id, .. } => {
                    Some(id.name())
                }
            })),
        }
    }
}
