//! Parser of PUT, GET, HEAD, PATCH and DELETE of `/{bucket}`.

use http::{HeaderMap, HeaderName, Method};
use node_model::stream::{Retention, RetentionChange};

use crate::http::{
    errors::{ApiError, ErrorCode, not_allowed},
    headers::{
        FORKED_FROM, PRODUCER_ID, STREAM_CLOSED, STREAM_IDLE_TIMEOUT, STREAM_MODE, STREAM_SEQ, STREAM_START_OFFSET,
    },
    lifetime::{self, STREAM_EXPIRES_AT, STREAM_TTL},
    query::is_local,
    routes::check_bucket_name,
};

/// Request headers that show that a PUT was meant to create a stream.
const STREAM_HEADERS: [HeaderName; 9] = [
    STREAM_START_OFFSET,
    STREAM_CLOSED,
    STREAM_TTL,
    STREAM_IDLE_TIMEOUT,
    STREAM_EXPIRES_AT,
    STREAM_SEQ,
    PRODUCER_ID,
    FORKED_FROM,
    STREAM_MODE,
];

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
    pub(super) fn parse(bucket: &str, method: &Method, uri: &http::Uri, headers: &HeaderMap) -> Result<Self, ApiError> {
        Ok(match *method {
            Method::PUT => {
                check_bucket_name(bucket)?;
                if let Some(name) = STREAM_HEADERS.into_iter().find(|name| headers.contains_key(name)) {
                    return Err(not_a_stream(bucket, &format!("the header {name}")));
                }
                let retention = lifetime::retention(headers)?;
                Self::Create { retention }
            }
            Method::GET | Method::HEAD => Self::Get { local: is_local(uri)? },
            Method::PATCH => Self::SetRetention {
                change: lifetime::retention_change(headers)?,
            },
            Method::DELETE => Self::Delete,
            _ => return Err(not_allowed("GET, HEAD, PUT, PATCH, DELETE, OPTIONS")),
        })
    }
}

/// 400 for a PUT of a bucket with something that only a stream can take.
pub(in crate::http) fn not_a_stream(bucket: &str, what: &str) -> ApiError {
    ErrorCode::NotAStream.with_message(format!(
        "/{bucket} is a bucket and does not accept {what}; nothing was created. To create a stream, send the request \
         to /v1/stream/{bucket}, or set http.streams_at_root"
    ))
}
