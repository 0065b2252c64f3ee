//! Admission: the classes of requests that the listener distinguishes, and its responses to those that it does not admit.

use http::request::Parts;

use super::{
    errors::{ApiError, ErrorCode},
    routes::{AdminEndpoint, Route, route},
};

/// What a request is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestClass {
    /// `/healthz` and `/readyz/*`.
    Probe,
    /// `/metrics`, and the status and operations below `/cluster/`.
    Admin,
    /// Everything else.
    Data,
}

impl RequestClass {
    pub(crate) fn of(head: &Parts) -> Self {
        match route(head.uri.path()) {
            Ok(Route::Admin(
                AdminEndpoint::Health
                | AdminEndpoint::ReadyLocal
                | AdminEndpoint::ReadyCluster
                | AdminEndpoint::ReadyServing,
            )) => Self::Probe,
            Ok(
                Route::Admin(AdminEndpoint::Status | AdminEndpoint::TierSizes | AdminEndpoint::Metrics)
                | Route::Cluster(_)
                | Route::Subscriptions,
            ) => Self::Admin,
            _ => Self::Data,
        }
    }
}

/// Why the listener does not admit a request. Nothing of it is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NotAdmitted {
    /// `http.max_connections` is reached.
    ConnectionLimit,
    /// `tls.client_ca` requires a certificate, and the client presented none.
    NoClientCertificate,
    /// The memory for HTTP/2 request bodies that wait to be read is exhausted.
    UnreadBodies,
}

impl NotAdmitted {
    pub(super) fn error(self) -> ApiError {
        match self {
            Self::ConnectionLimit => {
                ErrorCode::Backpressure.with_message("too many connections (http.max_connections); retry later")
            }
            Self::NoClientCertificate => {
                ErrorCode::Unauthorized.with_message("this node requires a TLS client certificate (tls.client_ca)")
            }
            Self::UnreadBodies => ErrorCode::Backpressure
                .with_message("too many request bodies in flight (http.max_inflight); retry later"),
        }
    }
}
