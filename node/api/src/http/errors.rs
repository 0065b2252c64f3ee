//! The form of errors, and the list of their codes.
//!
//! Every error body is JSON: `{"error":{"code":"stream_closed","message":"one sentence saying what to do",…fields}}`. The
//! codes are stable: clients switch on them, so a code is never renamed and never gets a second meaning.
//!
//! [`ErrorCode`] defines each once, with the text of `docs/reference/errors.md`, which `ci/xtask/tests/integration/documents.rs`
//! compares.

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
    /// `http.write_routing` is `redirect`, and another node is the leader: follow `Location`
    NotLeader = 307 "not_leader",
    /// the path is not a valid stream name
    BadPath = 400 "bad_path",
    /// the bucket name is not 4 to 64 characters of `a-z 0-9 _ -`, or is not a valid first path segment
    BadBucket = 400 "bad_bucket",
    /// a query parameter is repeated, is not UTF-8, or has an invalid value
    BadQuery = 400 "bad_query",
    /// a request for `/{bucket}` has a body, header or parameter that only a stream takes: use `/v1/stream/{path}`
    NotAStream = 400 "not_a_stream",
    /// the offset is malformed, or is inside a message of a JSON stream
    BadOffset = 400 "bad_offset",
    /// the offset is beyond the tail, which is in `Stream-Next-Offset`
    OffsetBeyondTail = 400 "offset_beyond_tail",
    /// a live read, or one with a `cursor` that carries no offset, has none of `offset`, `tail` and `since`
    MissingOffset = 400 "missing_offset",
    /// `live` is not `long-poll`, `sse` or `false`, or a live read is combined with `offset=snapshot`
    BadLive = 400 "bad_live",
    /// the request lists or matches more streams than `http.follow_streams`
    TooManyStreams = 400 "too_many_streams",
    /// a header is repeated, or has an invalid value
    BadHeader = 400 "bad_header",
    /// `If-Match` or `If-None-Match` is not a list of at most 16 entity tags
    BadCondition = 400 "bad_condition",
    /// `Content-Type` is not a media type, or is longer than 256 bytes
    BadContentType = 400 "bad_content_type",
    /// the request has a body but no `Content-Type`
    MissingContentType = 400 "missing_content_type",
    /// the append has no body, or no messages
    EmptyBody = 400 "empty_body",
    /// `Content-Encoding` is `gzip`, but the body is not valid gzip
    BadEncoding = 400 "bad_encoding",
    /// the body is truncated
    BodyIncomplete = 400 "body_incomplete",
    /// the body is not a single JSON text
    InvalidJson = 400 "invalid_json",
    /// arrays and objects are nested deeper than `max_depth`
    JsonTooDeep = 400 "json_too_deep",
    /// `Stream-Seq` is longer than 256 bytes, or is not UTF-8
    BadStreamSeq = 400 "bad_stream_seq",
    /// the producer headers are incomplete or out of range
    BadProducer = 400 "bad_producer",
    /// the first append of a known producer's new epoch must have `Producer-Seq: 0`
    ProducerSeqNotZero = 400 "producer_seq_not_zero",
    /// the body of an admin request is not JSON with a known `do`
    BadOrder = 400 "bad_order",
    /// the stream has evicted this idle producer: check which of its appends are stored, then start a new epoch at sequence 0
    ProducerForgotten = 400 "producer_forgotten",
    /// a name or header is too long to be stored
    TooLong = 400 "too_long",
    /// `Stream-TTL` is not a plain integer, or is combined with `Stream-Expires-At`
    BadTtl = 400 "bad_ttl",
    /// `Stream-Expires-At` is not an RFC 3339 timestamp
    BadExpiresAt = 400 "bad_expires_at",
    /// a retention header is not a positive integer
    BadRetention = 400 "bad_retention",
    /// the body of `POST /v1/follow` is invalid
    BadFollow = 400 "bad_follow",
    /// the body of `POST /v1/append`, or a field of an item, is invalid
    BadBatch = 400 "bad_batch",
    /// the body of `POST /v1/copy/{path}` is invalid
    BadImport = 400 "bad_import",
    /// a fork header is invalid, or requires another header that is missing
    BadFork = 400 "bad_fork",
    /// the sub-offset is beyond the end of its append: count from a later offset
    ForkSubOffsetBeyondAppend = 400 "fork_sub_offset_beyond_append",
    /// the id or the body of a subscription request is invalid, or the route belongs to the other type of subscription
    InvalidRequest = 400 "INVALID_REQUEST",
    /// the webhook URL is neither a public `https` URL nor in `subscriptions.webhook_networks`
    WebhookUrlRejected = 400 "WEBHOOK_URL_REJECTED",
    /// the token is missing, unknown, invalid, expired or revoked; or a required client certificate is missing
    Unauthorized = 401 "unauthorized",
    /// replaces `forbidden`, `origin_not_allowed` and `local_only` for a producer append, where clients take any 403 for a stale epoch; the field `cause` has that code
    InsufficientScope = 401 "insufficient_scope",
    /// `Authorization` does not hold a wake token of this subscription
    TokenInvalid = 401 "TOKEN_INVALID",
    /// the token lacks the permission in the field `permission`; the stream was not looked up
    Forbidden = 403 "forbidden",
    /// a newer epoch of this producer has written; it is in `Producer-Epoch`
    ProducerFenced = 403 "producer_fenced",
    /// the write comes from a page whose origin is not in `http.cors_origin`
    OriginNotAllowed = 403 "origin_not_allowed",
    /// the node has no access rules, and the request names another host, comes from a page of another site, or was forwarded
    LocalOnly = 403 "local_only",
    /// admin requests are accepted only at `server.second_listen` or, if that is not set, from the node's own machine
    OperatorOnly = 403 "operator_only",
    /// the stream does not exist, or has expired
    StreamNotFound = 404 "stream_not_found",
    /// the snapshot does not exist, or a newer one has replaced it
    SnapshotNotFound = 404 "snapshot_not_found",
    /// the bucket does not exist: create it with `PUT /{bucket}`
    BucketNotFound = 404 "bucket_not_found",
    /// the source of the fork does not exist
    ForkSourceNotFound = 404 "fork_source_not_found",
    /// the cluster has no operation with this number
    OperationNotFound = 404 "operation_not_found",
    /// the rule file of this node has no token with this name
    TokenNotFound = 404 "token_not_found",
    /// the subscription does not exist, or no route below `/v1/stream/__ds/` matches the path
    SubscriptionNotFound = 404 "SUBSCRIPTION_NOT_FOUND",
    /// no route matches the path
    RouteNotFound = 404 "route_not_found",
    /// the route supports only the methods in `Allow`
    MethodNotAllowed = 405 "method_not_allowed",
    /// no body data arrived for `http.stall_timeout`; nothing was stored
    BodyTimeout = 408 "body_timeout",
    /// the stream exists with a different content type, closed state, lifetime or retention
    StreamExists = 409 "stream_exists",
    /// the stream is closed; its final offset is in `Stream-Next-Offset`
    StreamClosed = 409 "stream_closed",
    /// `Stream-Discard` does not delete a stream that forks reference
    StreamHasForks = 409 "stream_has_forks",
    /// the content type differs from the stream's, which is in the field `expected`
    ContentTypeMismatch = 409 "content_type_mismatch",
    /// `Stream-Seq` is not greater than the field `last`
    StreamSeqConflict = 409 "stream_seq_conflict",
    /// earlier appends of the producer are missing: see `Producer-Expected-Seq` and `Producer-Received-Seq`
    ProducerSeqConflict = 409 "producer_seq_conflict",
    /// the stream tracks 65,536 producers, and none has been idle for `http.producer_idle`: reuse a producer id with a higher epoch
    TooManyProducers = 409 "too_many_producers",
    /// a newer snapshot exists
    SnapshotOlder = 409 "snapshot_older",
    /// a different snapshot exists at this offset
    SnapshotExists = 409 "snapshot_exists",
    /// the offset is beyond the tail of the stream
    SnapshotBeyondTail = 409 "snapshot_beyond_tail",
    /// the newest snapshot cannot be deleted: publish a newer one, which replaces it
    SnapshotIsNewest = 409 "snapshot_is_newest",
    /// the stream was deleted and recreated during the upload; nothing was stored
    StreamRecreated = 409 "stream_recreated",
    /// no snapshot covers the data to be trimmed: publish one first
    NoSnapshot = 409 "no_snapshot",
    /// the bucket already exists
    BucketExists = 409 "bucket_exists",
    /// the bucket contains streams: delete them first. The field `streams` counts them, including deleted streams that forks still reference
    BucketNotEmpty = 409 "bucket_not_empty",
    /// the limit of one million buckets is reached
    TooManyBuckets = 409 "too_many_buckets",
    /// the admin request is invalid or unsafe in the current state of the cluster; the message names the remedy
    AdminRequestRefused = 409 "order_refused",
    /// the name belongs to a deleted stream that forks still reference: use another name, or delete the forks
    StreamGoneOnCreate = 409 "stream_gone",
    /// the source is deleted, and retained only for its forks: fork one of those
    ForkSourceGone = 409 "fork_source_gone",
    /// the source has 1,048,576 forks, or is at the end of a chain of 1,000 forks: fork another stream, or copy this one
    TooManyForks = 409 "too_many_forks",
    /// the subscription exists with a different configuration: delete it first, or use another id
    SubscriptionExists = 409 "SUBSCRIPTION_ALREADY_EXISTS",
    /// a limit on subscriptions, patterns or explicit streams is reached; the message names it
    SubscriptionLimit = 409 "SUBSCRIPTION_LIMIT",
    /// as many wakes as `concurrency` permits are in flight; `current_holder` and `generation` name the oldest
    AlreadyClaimed = 409 "ALREADY_CLAIMED",
    /// no stream of the subscription is ready for a worker: wait for the next wake event
    NoPendingWork = 409 "NO_PENDING_WORK",
    /// the wake has ended, or its lease has expired; no cursor was moved: stop working on it
    Fenced = 409 "FENCED",
    /// an offset is malformed, inside a message, beyond the tail or acknowledged before the cursor, or its stream is not subscribed or not in the wake; no cursor was moved
    InvalidOffset = 409 "INVALID_OFFSET",
    /// the data at this offset was trimmed: read from `Stream-Earliest-Offset`
    OffsetTrimmed = 410 "offset_trimmed",
    /// the stream is deleted, and retained only for its forks
    StreamGone = 410 "stream_gone",
    /// `If-Match` failed, or `If-None-Match` failed on a write
    PreconditionFailed = 412 "precondition_failed",
    /// the stream was recreated or restored, so earlier offsets are invalid: read it again from the start. The current token is in `Stream-Incarnation`
    IncarnationMismatch = 412 "incarnation_mismatch",
    /// the body is larger than the field `max_bytes`: split it
    BodyTooLarge = 413 "body_too_large",
    /// the body has more messages than the field `max_messages`: split it
    JsonTooManyMessages = 413 "json_too_many_messages",
    /// a message is larger than the field `max_bytes`
    JsonMessageTooLarge = 413 "json_message_too_large",
    /// the stream has reached the largest possible offset
    StreamFull = 413 "stream_full",
    /// `Content-Encoding` names a coding other than `gzip`, or several codings
    UnsupportedEncoding = 415 "unsupported_encoding",
    /// the token or bucket has reached its `limit` of requests, bytes or live readers; the request was not executed: retry after `Retry-After`
    RateLimited = 429 "rate_limited",
    /// the `quota` (`streams`, `stored`, `subscriptions` or `links`) of the token or bucket has reached its `limit`; nothing was stored: delete data, or raise the quota
    QuotaExceeded = 429 "quota_exceeded",
    /// this node's replica is corrupt: use another node. If the message names an object in the object store, no node can read it: see docs/operations/cold.md
    ReadFailed = 500 "read_failed",
    /// a bug in the server: check whether the request was executed
    Internal = 500 "internal",
    /// the feature is known, but not implemented
    NotImplemented = 501 "not_implemented",
    /// no quorum is reachable, or this node lags far behind; nothing was stored
    NoLeader = 503 "no_leader",
    /// the cluster has access rules, but this node has none; nothing was stored
    AccessRulesMissing = 503 "access_rules_missing",
    /// the node is overloaded; nothing was stored
    Backpressure = 503 "backpressure",
    /// the data is in the object store, which is unreachable
    ColdUnreachable = 503 "cold_unreachable",
    /// the token cannot be verified, because the issuer's keys could not be loaded; the token may be valid
    KeysUnavailable = 503 "keys_unavailable",
    /// the bucket is being deleted
    BucketBusy = 503 "bucket_busy",
    /// the source was deleted and recreated during the request; no fork was created
    ForkSourceChanged = 503 "fork_source_changed",
    /// the request needs a feature that is available only when all nodes are upgraded; nothing was stored
    UpgradeUnfinished = 503 "upgrade_unfinished",
    /// the snapshot upload was abandoned; nothing was stored: repeat it
    UploadLost = 503 "upload_lost",
    /// the node is shutting down; nothing was stored: use another node
    ShuttingDown = 503 "shutting_down",
    /// the write may or may not be stored: retry it with the same producer headers, or read the stream to check
    OutcomeUnknown = 504 "outcome_unknown",
    /// the disks of too many voters are nearly full; nothing was stored: free disk space, or delete or trim streams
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

    /// Adds a remedy to the message.
    pub(super) fn with_remedy(mut self, remedy: &str) -> Self {
        self.message = format!("{}; {remedy}", self.message).into();
        self
    }

    /// The value of a field beside code and message.
    pub(super) fn field_mut(&mut self, name: &str) -> Option<&mut Value> {
        let field = self.fields.iter_mut().find(|(known, _)| *known == name);
        field.map(|(_, value)| value)
    }

    /// The same error with another status and code.
    pub(crate) fn with_code(self, code: ErrorCode) -> Self {
        let Self { status, code, .. } = code.with_message("");
        Self { status, code, ..self }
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

pub(super) fn not_allowed(allowed: &'static str) -> ApiError {
    let message = format!("method not allowed; this route supports {allowed}");
    ErrorCode::MethodNotAllowed
        .with_message(message)
        .with_header(header::ALLOW, HeaderValue::from_static(allowed))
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
