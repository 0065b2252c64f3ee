//! Error responses for failed requests to subscriptions.

use http::request::Parts;
use node_dataplane::service::{ReadError, WriteError};
use node_model::stream::subscription::SubscriptionRefusal;
use node_subscriptions::{SubscriptionError, keys::KeysError};

use crate::http::{
    authorization::invalid_wake_token,
    errors::{ApiError, ErrorCode},
    refusal,
};

pub(super) fn failed(error: SubscriptionError, head: &Parts) -> ApiError {
    match error {
        SubscriptionError::Refused(refusal) => refused(refusal),
        SubscriptionError::NoPendingWork => ErrorCode::NoPendingWork.with_message(error.to_string()),
        SubscriptionError::NoReadyWork { pending, parked, .. } => ErrorCode::NoPendingWork
            .with_message(error.to_string())
            .with_field("pending_streams", pending)
            .with_field("parked_streams", parked),
        SubscriptionError::QuotaFull { key, limit } => ErrorCode::QuotaExceeded
            .with_message(error.to_string())
            .with_field("quota", key)
            .with_field("limit", limit),
        SubscriptionError::TokenInvalid => invalid_wake_token(),
        SubscriptionError::CursorInvalid => ErrorCode::BadQuery.with_message(error.to_string()),
        SubscriptionError::UrlRejected(rejected) => ErrorCode::WebhookUrlRejected.with_message(rejected.to_string()),
        SubscriptionError::Keys(error) => keys_failed(&error),
        // For these two, the general messages suggest remedies that only streams have.
        SubscriptionError::Write(WriteError::Unknown { because }) => {
            ErrorCode::OutcomeUnknown.with_message(format!("request outcome unknown ({because}); it is safe to retry"))
        }
        SubscriptionError::Read(ReadError::Unavailable { because }) => ErrorCode::NoLeader.with_message(format!(
            "linearizable read failed ({because}); nothing was changed, retry later"
        )),
        SubscriptionError::Write(error) => refusal::write_failed(error, head),
        SubscriptionError::Read(error) => refusal::read_failed(error),
    }
}

fn refused(refusal: SubscriptionRefusal) -> ApiError {
    let message = refusal.to_string();
    let code = match refusal {
        SubscriptionRefusal::NotFound => ErrorCode::SubscriptionNotFound,
        SubscriptionRefusal::AlreadyExists => ErrorCode::SubscriptionExists,
        SubscriptionRefusal::Deleting | SubscriptionRefusal::Expiring => ErrorCode::Backpressure,
        SubscriptionRefusal::Limit(_) => ErrorCode::SubscriptionLimit,
        SubscriptionRefusal::Fenced => ErrorCode::Fenced,
        SubscriptionRefusal::InvalidOffset { .. } => ErrorCode::InvalidOffset,
        SubscriptionRefusal::Invalid(_) => ErrorCode::InvalidRequest,
        SubscriptionRefusal::AlreadyClaimed { holder, generation } => {
            return ErrorCode::AlreadyClaimed
                .with_message(message)
                .with_field("current_holder", holder)
                .with_field("generation", generation);
        }
    };
    code.with_message(message)
}

pub(super) fn keys_failed(error: &KeysError) -> ApiError {
    let code = match error {
        KeysError::Unavailable(_) => ErrorCode::NoLeader,
        KeysError::OutcomeUnknown(_) => ErrorCode::OutcomeUnknown,
        KeysError::Corrupt => ErrorCode::Internal,
    };
    code.with_message(error.to_string())
}
