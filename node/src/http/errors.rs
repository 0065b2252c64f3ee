//! The form of errors, and the list of their codes.
//!
//! Every error body is JSON: `{"error":{"code":"stream_closed","message":"one sentence saying what to do",…fields}}`. The
//! codes are stable: clients switch on them, so a code is never renamed and never gets a second meaning.
//!
//! [`ErrorCode`] defines each once, with the text of `docs/api.md`, which `ci/tests/documents.rs` compares.

use std::borrow::Cow;

use bytes::Bytes;
use http::{HeaderName, HeaderValue, StatusCode, header};
use serde_json::{Map, Value};

/// Defines the error codes: cause, name, status, and what clients see.
macro_rules! error_codes {
    ($($(#[$cause:meta])* $name:ident = $status:literal $code:literal,)+) => {
        /// The codes of all errors.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum ErrorCode {
            $($(#[$cause])* $name,)+
        }

        impl ErrorCode {
            /// The status, and the code as clients see it.
            fn status_and_code(self) -> (u16, &'static str) {
                match self {
                    $(Self::$name => ($status, $code),)+
                }
            }
        }
    };
}

error_codes! {
    /// `http.write_routing = "redirect"` and another node leads: follow `Location`
    NotLeader = 307 "not_leader",
    /// the path is not a valid name of a stream
    BadPath = 400 "bad_path",
    /// the bucket's name is not 4 to 64 of `a-z 0-9 _ -`, or a path cannot begin with it
    BadBucket = 400 "bad_bucket",
    /// a parameter is given twice, is not UTF-8, or has an invalid value
    BadQuery = 400 "bad_query",
    /// not an offset, or one inside a message of a JSON stream
    BadOffset = 400 "bad_offset",
    /// the offset is past the end, which is at `Stream-Next-Offset`
    OffsetBeyondTail = 400 "offset_beyond_tail",
    /// a live read has no `offset`
    MissingOffset = 400 "missing_offset",
    /// `live` is neither `long-poll` nor `sse`
    BadLive = 400 "bad_live",
    /// a header is given twice, or has an invalid value
    BadHeader = 400 "bad_header",
    /// `If-Match` or `If-None-Match` is not a list of at most 16 entity tags
    BadCondition = 400 "bad_condition",
    /// not a media type, or longer than 256 bytes
    BadContentType = 400 "bad_content_type",
    /// a body without `Content-Type`
    MissingContentType = 400 "missing_content_type",
    /// an append without a body or messages
    EmptyBody = 400 "empty_body",
    /// `Content-Encoding` says gzip, and the body isn't, or is damaged
    BadEncoding = 400 "bad_encoding",
    /// the body broke off
    BodyIncomplete = 400 "body_incomplete",
    /// the body is not one JSON text
    InvalidJson = 400 "invalid_json",
    /// arrays and objects deeper than `max_depth`
    JsonTooDeep = 400 "json_too_deep",
    /// `Stream-Seq` is longer than 256 bytes, or not UTF-8
    BadStreamSeq = 400 "bad_stream_seq",
    /// the producer headers are incomplete or out of range
    BadProducer = 400 "bad_producer",
    /// the first append of a known producer's new epoch must have `Producer-Seq: 0`
    ProducerSeqNotZero = 400 "producer_seq_not_zero",
    /// an order to the cluster is not JSON with a known `do`
    BadOrder = 400 "bad_order",
    /// the stream has forgotten this producer because it was idle for long: check which of its appends are stored, then start a new epoch with seq 0
    ProducerForgotten = 400 "producer_forgotten",
    /// a name or header is too long to be stored
    TooLong = 400 "too_long",
    /// `Stream-TTL` is not a plain whole number, or is sent together with `Stream-Expires-At`
    BadTtl = 400 "bad_ttl",
    /// `Stream-Expires-At` is not an RFC 3339 timestamp
    BadExpiresAt = 400 "bad_expires_at",
    /// a retention header is not a whole number above 0
    BadRetention = 400 "bad_retention",
    /// a header of forks is invalid, or lacks another one that it needs
    BadFork = 400 "bad_fork",
    /// the sub-offset goes past the end of its append: count from a later offset
    ForkSubOffsetBeyondAppend = 400 "fork_sub_offset_beyond_append",
    /// no token, or one that is unknown, damaged or expired
    Unauthorized = 401 "unauthorized",
    /// the token lacks the right: it is refused before anything is looked up
    Forbidden = 403 "forbidden",
    /// a newer epoch of this producer has written: that in `Producer-Epoch`
    ProducerFenced = 403 "producer_fenced",
    /// a write from a page whose origin is not in `http.cors_origin`
    OriginNotAllowed = 403 "origin_not_allowed",
    /// orders to the cluster are taken at `server.second_listen`, or, where that is not set, from the node's own machine
    OperatorOnly = 403 "operator_only",
    /// there is no such stream, or it has expired
    StreamNotFound = 404 "stream_not_found",
    /// there is no such snapshot, or a newer one has replaced it
    SnapshotNotFound = 404 "snapshot_not_found",
    /// there is no such bucket: `PUT /{bucket}`
    BucketNotFound = 404 "bucket_not_found",
    /// there is no stream to fork
    ForkSourceNotFound = 404 "fork_source_not_found",
    /// the cluster has no operation of this number
    OperationNotFound = 404 "operation_not_found",
    /// there is no such route
    RouteNotFound = 404 "route_not_found",
    /// the route has only the methods in `Allow`
    MethodNotAllowed = 405 "method_not_allowed",
    /// nothing of the body arrived for `http.stall_timeout`; nothing was stored
    BodyTimeout = 408 "body_timeout",
    /// PUT of an existing stream with another content type, closed state, lifetime or retention
    StreamExists = 409 "stream_exists",
    /// the stream takes no more appends; its end is in `Stream-Next-Offset`
    StreamClosed = 409 "stream_closed",
    /// the body's type is not the stream's (`expected`)
    ContentTypeMismatch = 409 "content_type_mismatch",
    /// `Stream-Seq` is not greater than `last`
    StreamSeqConflict = 409 "stream_seq_conflict",
    /// earlier appends are missing: see `Producer-Expected-Seq` and `Producer-Received-Seq`
    ProducerSeqConflict = 409 "producer_seq_conflict",
    /// the stream remembers 65,536 producers, and none was idle for `http.producer_idle`: raise an epoch instead of naming a new one
    TooManyProducers = 409 "too_many_producers",
    /// there is a newer snapshot
    SnapshotOlder = 409 "snapshot_older",
    /// there is another snapshot at this offset
    SnapshotExists = 409 "snapshot_exists",
    /// the offset is past the end of the stream
    SnapshotBeyondTail = 409 "snapshot_beyond_tail",
    /// publish a newer one, which replaces it
    SnapshotIsNewest = 409 "snapshot_is_newest",
    /// the stream was deleted and created again meanwhile; nothing was stored
    StreamRecreated = 409 "stream_recreated",
    /// no snapshot covers the bytes to be deleted: publish one first
    NoSnapshot = 409 "no_snapshot",
    /// use it as it is
    BucketExists = 409 "bucket_exists",
    /// delete its streams first (`streams` says how many, those kept for forks among them)
    BucketNotEmpty = 409 "bucket_not_empty",
    /// there are a million buckets, the limit
    TooManyBuckets = 409 "too_many_buckets",
    /// an order to the cluster makes no sense, or would do harm now: the sentence says what to do first
    OrderRefused = 409 "order_refused",
    /// PUT of a deleted stream that is kept for its forks: use another name, or delete the forks
    StreamGoneOnCreate = 409 "stream_gone",
    /// the source is deleted and kept for the forks it has: fork one of these
    ForkSourceGone = 409 "fork_source_gone",
    /// the source has 1,048,576 forks, or is itself based on 1,000 streams, one on the other: fork another one, or copy it
    TooManyForks = 409 "too_many_forks",
    /// these bytes were trimmed: read from `Stream-Earliest-Offset`
    OffsetTrimmed = 410 "offset_trimmed",
    /// the stream is deleted, and kept for its forks only
    StreamGone = 410 "stream_gone",
    /// `If-Match` or, on a write, `If-None-Match` does not hold
    PreconditionFailed = 412 "precondition_failed",
    /// more than `max_bytes`: split it
    BodyTooLarge = 413 "body_too_large",
    /// more than `max_messages` in one body: split it
    JsonTooManyMessages = 413 "json_too_many_messages",
    /// one message has more than `max_bytes`
    JsonMessageTooLarge = 413 "json_message_too_large",
    /// the stream has reached the last possible offset
    StreamFull = 413 "stream_full",
    /// `Content-Encoding` names another coding than gzip, or several
    UnsupportedEncoding = 415 "unsupported_encoding",
    /// a limit of the token or the bucket is reached, nothing was stored; with `Retry-After`
    RateLimited = 429 "rate_limited",
    /// this node's copy is damaged: ask another node. If the sentence names an object of the cold store, no node can read it: docs/cold.md
    ReadFailed = 500 "read_failed",
    /// a fault of the server: check whether the request was executed
    Internal = 500 "internal",
    /// a known feature that does not exist yet
    NotImplemented = 501 "not_implemented",
    /// no majority can be reached, or this node is far behind; nothing was stored; with `Retry-After`
    NoLeader = 503 "no_leader",
    /// the node is overloaded, nothing was stored; with `Retry-After`
    Backpressure = 503 "backpressure",
    /// the bytes are in the cold store, which does not answer; with `Retry-After`
    ColdUnreachable = 503 "cold_unreachable",
    /// the bucket is being deleted; with `Retry-After`
    BucketBusy = 503 "bucket_busy",
    /// the source was deleted and created again meanwhile: no fork was made; with `Retry-After`
    ForkSourceChanged = 503 "fork_source_changed",
    /// not all nodes of the cluster are upgraded yet, and a `PUT` has a body with producer headers or `Stream-Seq`: create the stream without a body, then append
    UpgradeUnfinished = 503 "upgrade_unfinished",
    /// the upload was given up and nothing was stored: send it again
    UploadLost = 503 "upload_lost",
    /// nothing was stored: use another node
    ShuttingDown = 503 "shutting_down",
    /// it may or may not be stored: retry with the same producer headers, or check
    OutcomeUnknown = 504 "outcome_unknown",
    /// nothing was stored, the disks of too many voters are nearly full: free space there, or delete or trim streams
    DiskFull = 507 "disk_full",
}

impl ErrorCode {
    /// An error without further fields. With 503 a retry may succeed soon, and `Retry-After` says so.
    pub(crate) fn with_message(self, message: impl Into<Cow<'static, str>>) -> ApiError {
        let (status, code) = self.status_and_code();
        let error = ApiError {
            status: StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
            code,
            message: message.into(),
            fields: Vec::new(),
            headers: Vec::new(),
        };
        match status {
            503 => error.with_header(header::RETRY_AFTER, HeaderValue::from_static("1")),
            _ => error,
        }
    }
}

/// An error response: status, stable code, one sentence, and further fields and headers.
#[derive(Debug, Clone)]
pub(crate) struct ApiError {
    pub(crate) status: StatusCode,
    pub(crate) code: &'static str,
    message: Cow<'static, str>,
    fields: Vec<(&'static str, Value)>,
    pub(crate) headers: Vec<(HeaderName, HeaderValue)>,
}

impl ApiError {
    /// Adds a field beside code and message.
    pub(crate) fn with_field(mut self, name: &'static str, value: impl Into<Value>) -> Self {
        self.fields.push((name, value.into()));
        self
    }

    /// Adds a response header.
    pub(crate) fn with_header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.push((name, value));
        self
    }

    /// The JSON body.
    pub(crate) fn body(&self) -> Bytes {
        let mut error = Map::with_capacity(2 + self.fields.len());
        error.insert("code".to_owned(), self.code.into());
        error.insert("message".to_owned(), self.message.as_ref().into());
        for (name, value) in &self.fields {
            error.insert((*name).to_owned(), value.clone());
        }
        let mut body = serde_json::json!({ "error": error }).to_string();
        body.push('\n');
        body.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_body_is_json_with_code_message_and_fields_in_that_order() {
        let error = ErrorCode::BadOffset
            .with_message("say it with 20 digits")
            .with_field("offset", "x\"y");
        assert_eq!(
            error.body(),
            "{\"error\":{\"code\":\"bad_offset\",\"message\":\"say it with 20 digits\",\"offset\":\"x\\\"y\"}}\n"
        );
    }

    #[test]
    fn an_error_that_may_pass_has_retry_after() {
        let error = ErrorCode::NoLeader.with_message("an election is under way");
        assert_eq!(error.status, 503);
        assert_eq!(error.headers, [(header::RETRY_AFTER, HeaderValue::from_static("1"))]);
    }
}
