//! Parser of PUT, GET, HEAD, PATCH and DELETE of `/{bucket}`.

use http::{HeaderMap, HeaderName, Method, Uri};
use node_model::stream::{Retention, RetentionChange};

use crate::http::{
    errors::{ApiError, ErrorCode, not_allowed},
    headers::{
        FORKED_FROM, PRODUCER_ID, STREAM_CLOSED, STREAM_IDLE_TIMEOUT, STREAM_INCARNATION, STREAM_MODE, STREAM_SEQ,
        STREAM_START_OFFSET,
    },
    lifetime::{self, STREAM_EXPIRES_AT, STREAM_TTL},
    query::{self, is_local},
    routes::check_bucket_name,
};

const METHODS: &str = "GET, HEAD, PUT, PATCH, DELETE, OPTIONS";

/// Request headers that show that a request was meant for a stream. `Content-Type` does not: HTTP libraries add it to
/// requests without a body.
const STREAM_HEADERS: [HeaderName; 10] = [
    STREAM_START_OFFSET,
    STREAM_CLOSED,
    STREAM_TTL,
    STREAM_IDLE_TIMEOUT,
    STREAM_EXPIRES_AT,
    STREAM_SEQ,
    PRODUCER_ID,
    FORKED_FROM,
    STREAM_MODE,
    STREAM_INCARNATION,
];

/// Query parameters that show the same. The reader would take the description of the bucket for stream data.
const STREAM_PARAMETERS: [&str; 6] = ["offset", "live", "cursor", "tail", "since", "before"];

/// A request to a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::http) enum BucketRequest {
    /// PUT.
    Create {
        /// For streams that are created without one.
        retention: Retention,
    },
    /// GET or HEAD.
    Get {
        /// `?consistency=local`.
        local: bool,
    },
    /// PATCH.
    SetRetention {
        /// Of the default for new streams.
        change: RetentionChange,
    },
    /// DELETE.
    Delete,
}

impl BucketRequest {
    pub(super) fn parse(bucket: &str, method: &Method, uri: &Uri, headers: &HeaderMap) -> Result<Self, ApiError> {
        match *method {
            Method::PUT => check_bucket_name(bucket)?,
            Method::POST => return Err(not_allowed(METHODS).with_remedy(&stream_remedy(bucket))),
            _ => {}
        }
        check_not_for_stream(bucket, uri, headers)?;
        Ok(match *method {
            Method::PUT => Self::Create {
                retention: lifetime::retention(headers)?,
            },
            Method::GET | Method::HEAD => Self::Get { local: is_local(uri)? },
            Method::PATCH => Self::SetRetention {
                change: lifetime::retention_change(headers)?,
            },
            Method::DELETE => Self::Delete,
            _ => return Err(not_allowed(METHODS)),
        })
    }
}

fn check_not_for_stream(bucket: &str, uri: &Uri, headers: &HeaderMap) -> Result<(), ApiError> {
    if let Some(name) = STREAM_HEADERS.into_iter().find(|name| headers.contains_key(name)) {
        return Err(not_a_stream(bucket, &format!("the header {name}")));
    }
    match query::pairs(uri).find(|(name, _)| STREAM_PARAMETERS.contains(name)) {
        Some((name, _)) => Err(not_a_stream(bucket, &format!("the query parameter {name}"))),
        None => Ok(()),
    }
}

/// 400 for a request to a bucket with something that only a stream can take.
pub(in crate::http) fn not_a_stream(bucket: &str, what: &str) -> ApiError {
    let message = format!("a bucket does not accept {what}; nothing changed");
    ErrorCode::NotAStream
        .with_message(message)
        .with_remedy(&stream_remedy(bucket))
}

/// For a client that may have meant a stream, because other servers have one at every path.
pub(in crate::http) fn stream_remedy(bucket: &str) -> String {
    format!(
        "/{bucket} names a bucket: for a stream, send the request to /v1/stream/{bucket}, or set http.streams_at_root"
    )
}
