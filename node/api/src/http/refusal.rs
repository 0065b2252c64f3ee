//! Errors for refusals of the state machine, and for writes and reads that failed.

use http::{HeaderValue, header, request::Parts};
use node_dataplane::service::{ReadError, WriteError, error::Bound};
use node_model::stream::{
    BucketRefusal, FORK_DEPTH_MAX, FORKS_MAX, Field, ForkRefusal, IncarnationToken, Offset, ReadRefusal, Refusal,
    SnapshotRefusal, StreamPosition, StreamRow,
};

use super::{
    connection::ConnectionInfo,
    errors::{ApiError, ErrorCode},
    headers::{
        PRODUCER_EPOCH, PRODUCER_EXPECTED_SEQ, PRODUCER_RECEIVED_SEQ, STREAM_EARLIEST_OFFSET, STREAM_INCARNATION,
        STREAM_NEXT_OFFSET, STREAM_SNAPSHOT_OFFSET, closed_headers, in_ascii, value,
    },
};

/// The error for a refusal of the state machine.
pub(super) fn refused(refusal: &Refusal) -> ApiError {
    match refusal {
        Refusal::NotFound => not_found(),
        Refusal::Conflict { position, content_type } => ErrorCode::StreamExists
            .with_message(
                "stream already exists with a different content type, mode, closed state, lifetime, idle timeout or \
                 retention; use it as it is, or delete it first",
            )
            .with_field("content_type", content_type.as_str())
            .with_field("closed", position.closed)
            .with_position(position),
        Refusal::Closed { position } => closed(position),
        Refusal::ContentType { expected } => content_type_mismatch(expected),
        Refusal::StreamSeq { position, last } => ErrorCode::StreamSeqConflict
            // Clients look for the first two words.
            .with_message(
                "sequence conflict: Stream-Seq must be lexicographically greater than that of the previous append",
            )
            .with_field("last", last.as_str())
            .with_position(position),
        Refusal::Fenced { epoch } => ErrorCode::ProducerFenced
            .with_message(
                "producer is fenced by a newer epoch; stop, or claim the producer id with a higher Producer-Epoch and \
                 Producer-Seq 0",
            )
            .with_field("epoch", *epoch)
            .with_header(PRODUCER_EPOCH, (*epoch).into()),
        Refusal::Gap { expected, received } => ErrorCode::ProducerSeqConflict
            .with_message(format!(
                "producer sequence gap: expected Producer-Seq {expected}, received {received}; send the missing \
                 appends first"
            ))
            .with_field("expected", *expected)
            // Ursula's name.
            .with_field("expected_seq", *expected)
            .with_field("received", *received)
            .with_header(PRODUCER_EXPECTED_SEQ, (*expected).into())
            .with_header(PRODUCER_RECEIVED_SEQ, (*received).into()),
        Refusal::MustStartAtZero { received } => ErrorCode::ProducerSeqNotZero
            .with_message("the first append of a producer epoch must have Producer-Seq 0")
            .with_field("received", *received),
        Refusal::ProducerEvicted { received } => ErrorCode::ProducerForgotten
            .with_message(
                "the stream has evicted this idle producer; check which of its appends are stored, then start a new \
                 epoch with Producer-Seq 0",
            )
            .with_field("received", *received),
        Refusal::TooManyProducers => ErrorCode::TooManyProducers.with_message(
            "too many producers on this stream, and none has been idle for http.producer_idle; reuse a producer id \
             with a higher epoch",
        ),
        Refusal::IfMatch { position } => ErrorCode::PreconditionFailed
            .with_message("If-Match precondition failed; the stream has changed, so read it again")
            .with_position(position),
        Refusal::EmptyAppend => ErrorCode::EmptyBody.with_message("an append must have a body, or close the stream"),
        Refusal::TooLong { field } => ErrorCode::TooLong.with_message(match field {
            Field::Name => "stream path is too long",
            Field::ContentType => "Content-Type is too long",
            Field::StreamSeq => "Stream-Seq is too long",
            Field::ProducerId => "Producer-Id is empty or too long",
            Field::ProducerNumber => "Producer-Epoch and Producer-Seq must not exceed 2^53-1",
            Field::Import => "the import exceeds a limit",
        }),
        Refusal::Full => {
            ErrorCode::StreamFull.with_message("stream has reached the maximum offset; continue in a new stream")
        }
        Refusal::Bucket(refusal) => bucket(*refusal),
        Refusal::Snapshot(refusal) => snapshot(refusal),
        Refusal::Gone => gone(),
        Refusal::Fork(refusal) => fork(*refusal),
        Refusal::IncarnationMismatch { current } => incarnation_mismatch(*current),
        Refusal::DeletedMeanwhile { .. } => ErrorCode::Backpressure
            .with_message("the stream was deleted during the request; nothing was stored, retry later"),
        Refusal::HasForks => ErrorCode::StreamHasForks
            .with_message("the stream has forks, so it could not be created again; delete them, or close the stream"),
        Refusal::StaleRetention => ErrorCode::Backpressure
            .with_message("concurrent requests keep changing this stream; its retention was not changed, retry later"),
    }
}

/// 412 for a request that names another incarnation than the `current` one. `None`: a PUT found no stream.
pub(super) fn incarnation_mismatch(current: impl Into<Option<IncarnationToken>>) -> ApiError {
    let Some(current) = current.into() else {
        return ErrorCode::IncarnationMismatch.with_message(
            "stream does not exist, and a PUT with Stream-Incarnation never creates one; omit the header to create it",
        );
    };
    ErrorCode::IncarnationMismatch
        .with_message(
            "incarnation mismatch: the stream was recreated or restored, so earlier offsets are invalid; start over \
             with the current Stream-Incarnation",
        )
        .with_field("incarnation", current.to_string())
        .with_header(STREAM_INCARNATION, u64::from(current).into())
}

/// 412 for a write whose `If-None-Match` names the present state of the stream.
pub(super) fn none_match(position: &StreamPosition) -> ApiError {
    ErrorCode::PreconditionFailed
        .with_message(
            "If-None-Match precondition failed: it matches the current state of the stream; nothing was changed",
        )
        .with_position(position)
}

/// The error of a create that its bucket refused.
pub(super) fn bucket(refusal: BucketRefusal) -> ApiError {
    match refusal {
        BucketRefusal::NotFound => bucket_not_found(),
        BucketRefusal::Busy | BucketRefusal::Sealed { .. } => {
            ErrorCode::BucketBusy.with_message("bucket is being deleted; nothing was stored, retry later")
        }
        BucketRefusal::TooMany => {
            ErrorCode::TooManyBuckets.with_message("too many buckets; use an existing bucket, or delete empty ones")
        }
    }
}

/// 404 for a bucket.
pub(super) fn bucket_not_found() -> ApiError {
    ErrorCode::BucketNotFound.with_message("bucket not found; create it with PUT /{bucket}")
}

/// The error for a refused fork.
pub(super) fn fork(refusal: ForkRefusal) -> ApiError {
    match refusal {
        ForkRefusal::NoSource => {
            ErrorCode::ForkSourceNotFound.with_message("source stream not found; check Stream-Forked-From")
        }
        ForkRefusal::SourceGone => ErrorCode::ForkSourceGone
            .with_message("source stream is deleted, and retained only for its forks; fork one of those instead"),
        ForkRefusal::IncarnationChanged | ForkRefusal::IntentGone => ErrorCode::ForkSourceChanged.with_message(
            "source stream was recreated during the request, or the request timed out; no fork was created, retry",
        ),
        ForkRefusal::BeyondTail { tail } => beyond_tail(Bound::Offset, tail),
        ForkRefusal::Trimmed { earliest } => trimmed(earliest),
        ForkRefusal::TooMany => ErrorCode::TooManyForks.with_message(format!(
            "fork limit reached ({FORKS_MAX} forks per stream, {FORK_DEPTH_MAX} levels of nesting); fork another \
             stream, or copy this one"
        )),
    }
}

/// The error for a refusal of a snapshot command.
pub(super) fn snapshot(refusal: &SnapshotRefusal) -> ApiError {
    match refusal {
        SnapshotRefusal::BeyondTail { position } => ErrorCode::SnapshotBeyondTail
            .with_message("snapshot offset is beyond the tail of the stream; use an offset up to Stream-Next-Offset")
            .with_position(position),
        SnapshotRefusal::Trimmed { position } => trimmed(position.earliest).with_token(position.token),
        SnapshotRefusal::Older { newest } => ErrorCode::SnapshotOlder
            .with_message("a newer snapshot already exists; see Stream-Snapshot-Offset")
            .with_newest_snapshot(*newest),
        SnapshotRefusal::Differs { newest } => ErrorCode::SnapshotExists
            .with_message(
                "a different snapshot already exists at this offset, and snapshots are immutable; publish at a later \
                 offset",
            )
            .with_newest_snapshot(*newest),
        SnapshotRefusal::IncarnationChanged => ErrorCode::StreamRecreated
            .with_message("stream was deleted and recreated during the upload; check its state before you retry"),
        SnapshotRefusal::UploadGone | SnapshotRefusal::PartsMissing { .. } => ErrorCode::UploadLost
            .with_message("snapshot upload stalled and was aborted; nothing was published, upload it again"),
        SnapshotRefusal::TooLarge => {
            ErrorCode::BodyTooLarge.with_message("snapshot exceeds the maximum supported size")
        }
        SnapshotRefusal::TooManyUploads => ErrorCode::Backpressure
            .with_message("too many snapshot uploads in flight; nothing was published, retry later"),
        SnapshotRefusal::NotCovered { newest } => ErrorCode::NoSnapshot
            .with_message(
                "only data covered by a snapshot can be trimmed; publish a snapshot at this offset or later first",
            )
            .with_newest_snapshot(*newest),
    }
}

impl ApiError {
    /// Adds the offset of the newest snapshot, if there is one.
    pub(super) fn with_newest_snapshot(self, newest: impl Into<Option<Offset>>) -> Self {
        match newest.into() {
            Some(newest) => self.with_header(STREAM_SNAPSHOT_OFFSET, value(newest)),
            None => self,
        }
    }

    /// Adds `Stream-Incarnation`, if it is known.
    pub(super) fn with_token(self, token: Option<IncarnationToken>) -> Self {
        match token {
            Some(token) => self.with_header(STREAM_INCARNATION, u64::from(token).into()),
            None => self,
        }
    }

    /// Adds the end of the stream, if there is one, so that a client can go on without another request.
    pub(super) fn with_position<'a>(self, position: impl Into<Option<&'a StreamPosition>>) -> Self {
        let Some(position) = position.into() else {
            return self;
        };
        let error = self
            .with_header(STREAM_NEXT_OFFSET, value(position.tail))
            .with_header(header::ETAG, value(position.etag()))
            .with_token(position.token);
        match position.closed {
            true => {
                closed_headers(position.close_reason).fold(error, |error, (name, value)| error.with_header(name, value))
            }
            false => error,
        }
    }
}

/// 400 for an offset that the stream has not reached.
fn beyond_tail(bound: Bound, tail: Offset) -> ApiError {
    ErrorCode::OffsetBeyondTail
        .with_message(format!(
            "{bound} is beyond the tail of the stream; read from an offset up to Stream-Next-Offset"
        ))
        .with_field("tail", tail.to_string())
        .with_header(STREAM_NEXT_OFFSET, value(tail))
}

/// 410 for bytes that are no longer kept.
fn trimmed(earliest: Offset) -> ApiError {
    trimmed_with(
        earliest,
        "data at this offset has been trimmed; read from Stream-Earliest-Offset",
    )
}

/// 410 for a read of the whole stream, whose rest would look complete.
pub(super) fn beginning_replaced(row: &StreamRow) -> ApiError {
    let message = match row.snapshot {
        Some(_) => "the beginning of this stream is only in its snapshot; read from offset=snapshot",
        None => {
            "the state is incomplete: retention has deleted the snapshot, or a fork has not inherited it; \
             publish a new one, or read the rest from Stream-Earliest-Offset"
        }
    };
    let error = trimmed_with(row.earliest, message);
    match row.snapshot.as_ref().map(|newest| newest.offset) {
        Some(offset) => error
            .with_field("snapshot", offset.to_string())
            .with_newest_snapshot(offset),
        None => error,
    }
}

fn trimmed_with(earliest: Offset, message: &'static str) -> ApiError {
    ErrorCode::OffsetTrimmed
        .with_message(message)
        .with_field("earliest", earliest.to_string())
        .with_header(STREAM_EARLIEST_OFFSET, value(earliest))
}

/// 404 for a stream.
pub(super) fn not_found() -> ApiError {
    ErrorCode::StreamNotFound.with_message("stream not found; create it with PUT")
}

/// 410 for a deleted stream that is kept for its forks.
pub(super) fn gone() -> ApiError {
    ErrorCode::StreamGone.with_message("stream is deleted; only its forks remain accessible")
}

/// 409 for a PUT with the name of such a stream.
pub(super) fn name_taken() -> ApiError {
    ErrorCode::StreamGoneOnCreate.with_message(
        "this name belongs to a deleted stream that is retained for its forks; delete the forks first, or use another \
         name",
    )
}

/// 409 for a closed stream.
pub(super) fn closed(position: &StreamPosition) -> ApiError {
    ErrorCode::StreamClosed
        .with_message("stream is closed and accepts no more appends")
        .with_position(position)
}

/// 409 for a body of another type than the stream's.
pub(super) fn content_type_mismatch(expected: &str) -> ApiError {
    ErrorCode::ContentTypeMismatch
        .with_message(format!(
            "content type mismatch: the stream has {expected}; send that Content-Type"
        ))
        .with_field("expected", expected)
}

/// The URL of a request at another node, which is encrypted if this one is.
fn url_at(node: &str, head: &Parts) -> String {
    let scheme = if ConnectionInfo::of(head).is_encrypted {
        "https"
    } else {
        "http"
    };
    let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
    format!("{scheme}://{node}{}", in_ascii(target))
}

/// The error for a write without an outcome.
pub(super) fn write_failed(error: WriteError, head: &Parts) -> ApiError {
    match error {
        WriteError::NoLeader { because } => ErrorCode::NoLeader.with_message(format!(
            "no leader available ({because}); nothing was stored, retry later"
        )),
        WriteError::Overloaded => {
            ErrorCode::Backpressure.with_message("node overloaded; nothing was stored, retry later")
        }
        WriteError::ColdBehind => ErrorCode::Backpressure.with_message(
            "the journal is full of data that could not be uploaded to the object store; nothing was stored, retry \
             later",
        ),
        WriteError::DiskFull => ErrorCode::DiskFull.with_message(
            "disk nearly full; nothing was stored. Free space on the nodes that `holdfast cluster status` reports, or \
             delete or trim streams",
        ),
        WriteError::Stopping => ErrorCode::ShuttingDown
            .with_message("this node is shutting down; nothing was stored, retry on another node"),
        WriteError::Unknown { because } => ErrorCode::OutcomeUnknown.with_message(format!(
            "write outcome unknown ({because}); retry with the same producer headers, or read the stream to check"
        )),
        WriteError::Redirect { leader } => match HeaderValue::try_from(url_at(&leader, head)) {
            Ok(location) => ErrorCode::NotLeader
                .with_message(format!("this node is not the leader; send the request to {leader}"))
                .with_header(header::LOCATION, location),
            Err(_) => ErrorCode::NoLeader
                .with_message("cannot redirect to the leader, because its address is not a valid URL; retry later"),
        },
    }
}

/// The error for a read that failed.
pub(super) fn read_failed(error: ReadError) -> ApiError {
    match error {
        ReadError::NotFound => not_found(),
        ReadError::Gone => gone(),
        ReadError::Refused { refusal, bound, token } => match refusal {
            ReadRefusal::BeyondTail { tail } => beyond_tail(bound, tail),
            ReadRefusal::Trimmed { earliest } => trimmed(earliest),
        }
        .with_token(Some(token)),
        ReadError::InsideMessage { bound, token } => inside_message(bound).with_token(Some(token)),
        ReadError::BeforeBelowOffset { token } => ErrorCode::BadQuery
            .with_message("before must not be below offset")
            .with_token(Some(token)),
        ReadError::IncarnationMismatch { current } => incarnation_mismatch(current),
        ReadError::Unavailable { because } => ErrorCode::NoLeader.with_message(format!(
            "read failed ({because}); retry later. With consistency=local, one reachable replica is enough, but its data may be stale"
        )),
        ReadError::Failed(failure) if failure.may_pass => {
            ErrorCode::ColdUnreachable.with_message(format!("object store unreachable ({failure}); retry later"))
        }
        ReadError::Failed(failure) if failure.everywhere => {
            ErrorCode::ReadFailed.with_message(format!("cannot read cold data from the object store: {failure}"))
        }
        ReadError::Failed(failure) => ErrorCode::ReadFailed.with_message(format!(
            "this node cannot read its replica ({failure}); retry on another node"
        )),
    }
}

/// 503 for a live read beyond `http.max_waiters`.
pub(super) fn too_many_wait() -> ApiError {
    ErrorCode::Backpressure.with_message("too many waiting readers (http.max_waiters); retry later, or on another node")
}

/// 503 for a read beyond `http.max_read_memory`.
pub(super) fn no_read_memory() -> ApiError {
    ErrorCode::Backpressure.with_message("too many large reads (http.max_read_memory); retry later, or on another node")
}

/// 400 for an offset inside a message of a JSON stream.
pub(super) fn not_a_boundary() -> ApiError {
    inside_message(Bound::Offset)
}

fn inside_message(bound: Bound) -> ApiError {
    ErrorCode::BadOffset.with_message(format!(
        "{bound} is inside a JSON message; use an offset returned by this server"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_is_encrypted_if_its_request_is() {
        let (mut head, ()) = http::Request::post("/a/b?c").body(()).unwrap().into_parts();
        assert_eq!(url_at("n2:4437", &head), "http://n2:4437/a/b?c");
        head.extensions.insert(ConnectionInfo { is_encrypted: true });
        assert_eq!(url_at("n2:4437", &head), "https://n2:4437/a/b?c");
    }

    #[test]
    fn a_redirect_encodes_a_target_that_was_sent_as_utf_8() {
        let (head, ()) = http::Request::post("/a/é%20?c=ü").body(()).unwrap().into_parts();
        let location = HeaderValue::try_from(url_at("n2:4437", &head)).unwrap();
        assert_eq!(location, "http://n2:4437/a/%C3%A9%20?c=%C3%BC");
    }
}
