//! Why the delivery of a wake has failed, which decides what is blamed for it.

use node_model::stream::subscription::Cause;
use node_policy::webhook::DeliveryError;

/// A failed delivery.
pub(super) struct Undelivered {
    /// For operators.
    pub(super) error: String,
    pub(super) cause: Cause,
}

impl Undelivered {
    /// The receiver was not asked.
    pub(super) fn unsent(error: impl ToString) -> Self {
        Self {
            error: error.to_string(),
            cause: Cause::Unavailable { retry_after_ms: 0 },
        }
    }

    /// The cluster could not process the receiver's response.
    pub(super) fn of_cluster(error: impl std::fmt::Display) -> Self {
        Self {
            error: format!("failed to check `acks` in the response: {error}"),
            cause: Cause::Cluster,
        }
    }

    pub(super) fn of_handler(error: &str) -> Self {
        Self {
            error: error.to_owned(),
            cause: Cause::Handler,
        }
    }

    pub(super) fn of_request(error: &DeliveryError, now_ms: u64) -> Self {
        let cause = match error {
            DeliveryError::Status {
                retry_after: Some(after),
                ..
            } => Cause::Unavailable {
                retry_after_ms: after.delay_ms(now_ms),
            },
            _ if error.is_unavailable() => Cause::Unavailable { retry_after_ms: 0 },
            _ if error.is_too_large() => Cause::TooLarge,
            _ if error.may_be_outage() => Cause::Gateway,
            _ => Cause::Handler,
        };
        Self {
            error: error.to_string(),
            cause,
        }
    }
}
