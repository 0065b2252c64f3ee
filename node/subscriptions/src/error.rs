//! Why a request or a step of a subscription fails.

use std::fmt;

use node_dataplane::service::{ReadError, WriteError};
use node_model::stream::subscription::{BadRequest, SubscriptionRefusal};
use node_policy::webhook::UrlRejected;

use super::keys::KeysError;

/// Why a request on a subscription fails. It changed nothing, unless the error says that its outcome is unknown.
#[derive(Debug, thiserror::Error)]
pub enum SubscriptionError {
    #[error(transparent)]
    Refused(#[from] SubscriptionRefusal),
    #[error("no stream of the subscription has unacknowledged data")]
    NoPendingWork,
    #[error("no stream is ready: {}", match .is_paused {
        true => "the subscription is paused",
        false => "those with unacknowledged data are in other wakes, wait after a failure, or are parked",
    })]
    NoReadyWork { pending: u64, parked: u64, is_paused: bool },
    #[error(
        "the quota of {limit} {key} is full; nothing was changed: delete some, or raise `{key}` in the access rules"
    )]
    QuotaFull { key: &'static str, limit: u64 },
    #[error("the token is not a wake token of this subscription")]
    TokenInvalid,
    #[error("after is not a cursor of this subscription; start again at the first page")]
    CursorInvalid,
    #[error(transparent)]
    UrlRejected(#[from] UrlRejected),
    #[error(transparent)]
    Keys(#[from] KeysError),
    #[error(transparent)]
    Write(#[from] WriteError),
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl SubscriptionError {
    /// The request may have taken effect.
    pub(super) fn unknown(because: impl fmt::Display) -> Self {
        let because = because.to_string();
        Self::Write(WriteError::Unknown { because })
    }

    /// A command has an outcome that belongs to another command.
    pub(super) fn unexpected() -> Self {
        Self::unknown("unexpected outcome of a subscription command")
    }
}

impl From<BadRequest> for SubscriptionError {
    fn from(bad: BadRequest) -> Self {
        Self::Refused(SubscriptionRefusal::Invalid(bad))
    }
}
