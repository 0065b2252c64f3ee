//! Errors for refusals of the state machine, and for writes and reads that failed.

use http::{HeaderValue, header, request::Parts};

use super::{
    connection::ConnectionInfo,
    errors::{ApiError, ErrorCode},
    headers::{
        PRODUCER_EPOCH, PRODUCER_EXPECTED_SEQ, PRODUCER_RECEIVED_SEQ, STREAM_CLOSED, STREAM_EARLIEST_OFFSET,
        STREAM_NEXT_OFFSET, STREAM_SNAPSHOT_OFFSET, TRUE, value,
    },
};
use crate::{
    service::{ReadError, WriteError, log_format::UpgradeUnfinished},
    stream::{
        BucketRefusal, FORK_DEPTH_MAX, FORKS_MAX, Field, ForkRefusal, Offset, ReadRefusal, Refusal, SnapshotRefusal,
        StreamPosition,
    },
};

/// The error for a refusal of the state machine.
pub(super) fn refused(refusal: &Refusal) -> ApiError {
    match refusal {
        Refusal::NotFound => not_found(),
        Refusal::Conflict { position, content_type } => ErrorCode::StreamExists
            .with_message(
                "a stream of this name exists with another content type, closed state, lifetime or retention: use it as \
                 it is, or delete it",
            )
            .with_field("content_type", content_type.as_str())
            .with_field("closed", position.closed)
            .with_position(position),
        Refusal::Closed { position } => closed(position),
        Refusal::ContentType { expected } => content_type_mismatch(expected),
        Refusal::StreamSeq { position, last } => ErrorCode::StreamSeqConflict
            // Clients look for the first two words.
            .with_message("sequence conflict: Stream-Seq must be greater, byte by byte, than the last one appended")
            .with_field("last", last.as_str())
            .with_position(position),
        Refusal::Fenced { epoch } => ErrorCode::ProducerFenced
            .with_message(
                "a newer epoch of this producer has written: stop, or claim the id with a higher Producer-Epoch and seq 0",
            )
            .with_field("epoch", *epoch)
            .with_header(PRODUCER_EPOCH, (*epoch).into()),
        Refusal::Gap { expected, received } => ErrorCode::ProducerSeqConflict
            .with_message("appends of this producer are missing in between: send the expected Producer-Seq first")
            .with_field("expected", *expected)
            .with_field("received", *received)
            .with_header(PRODUCER_EXPECTED_SEQ, (*expected).into())
            .with_header(PRODUCER_RECEIVED_SEQ, (*received).into()),
        Refusal::MustStartAtZero { received } => ErrorCode::ProducerSeqNotZero
            .with_message("the first append of a producer's epoch has Producer-Seq 0")
            .with_field("received", *received),
        Refusal::ProducerEvicted { received } => ErrorCode::ProducerForgotten
            .with_message(
                "this producer was idle for so long that the stream has forgotten it: look which of its appends are \
                 there, then begin a new epoch with seq 0",
            )
            .with_field("received", *received),
        Refusal::TooManyProducers => ErrorCode::TooManyProducers.with_message(
            "this stream remembers as many producers as it may, and none was idle for http.producer_idle: keep a \
             producer's id and raise its epoch instead",
        ),
        Refusal::IfMatch { position } => ErrorCode::PreconditionFailed
            .with_message("If-Match does not hold: look at the stream again (HEAD), then decide")
            .with_position(position),
        Refusal::EmptyAppend => ErrorCode::EmptyBody.with_message("an append has a body, or closes the stream"),
        Refusal::TooLong { field } => ErrorCode::TooLong.with_message(match field {
            Field::Name => "the stream path is too long",
            Field::ContentType => "Content-Type is too long",
            Field::StreamSeq => "Stream-Seq is too long",
            Field::ProducerId => "Producer-Id is empty or too long",
            Field::ProducerNumber => "Producer-Epoch and Producer-Seq are at most 2^53-1",
        }),
        Refusal::Full => ErrorCode::StreamFull.with_message("the stream has reached the last offset there is"),
        Refusal::Bucket(refusal) => bucket(*refusal),
        Refusal::Snapshot(refusal) => snapshot(refusal),
        Refusal::Gone => gone(),
        Refusal::Fork(refusal) => fork(*refusal),
    }
}

/// 412 for a write whose `If-None-Match` names the present state of the stream.
pub(super) fn none_match(position: &StreamPosition) -> ApiError {
    ErrorCode::PreconditionFailed
        .with_message("If-None-Match names the stream as it is: nothing was changed")
        .with_position(position)
}

/// 503 for a write that some members of the cluster cannot read yet.
pub(super) fn upgrade_unfinished(_: UpgradeUnfinished) -> ApiError {
    ErrorCode::UpgradeUnfinished.with_message(
        "nothing was stored: until all nodes are upgraded, PUT takes no Producer headers and no Stream-Seq with a body. \
         Create the stream without a body, then send it with POST",
    )
}

/// The error of a create that its bucket refused.
pub(super) fn bucket(refusal: BucketRefusal) -> ApiError {
    match refusal {
        BucketRefusal::NotFound => bucket_not_found(),
        BucketRefusal::Busy | BucketRefusal::Sealed { .. } => {
            ErrorCode::BucketBusy.with_message("the bucket is being deleted, nothing was stored: send it again soon")
        }
        BucketRefusal::TooMany => ErrorCode::TooManyBuckets
            .with_message("there are as many buckets as there may be: use one of them, or delete empty ones"),
    }
}

/// 404 for a bucket.
pub(super) fn bucket_not_found() -> ApiError {
    ErrorCode::BucketNotFound.with_message("there is no such bucket: create it with PUT /{bucket}")
}

/// The error for a refused fork.
pub(super) fn fork(refusal: ForkRefusal) -> ApiError {
    match refusal {
        ForkRefusal::NoSource => {
            ErrorCode::ForkSourceNotFound.with_message("there is no stream to fork: look at Stream-Forked-From")
        }
        ForkRefusal::SourceGone => ErrorCode::ForkSourceGone
            .with_message("the source was deleted, and is kept for the forks it has: fork one of these"),
        ForkRefusal::IncarnationChanged | ForkRefusal::IntentGone => ErrorCode::ForkSourceChanged.with_message(
            "the source was deleted and created again meanwhile, or this took too long: no fork was made, try again",
        ),
        ForkRefusal::BeyondTail { tail } => read_failed(ReadError::Refused(ReadRefusal::BeyondTail { tail })),
        ForkRefusal::Trimmed { earliest } => read_failed(ReadError::Refused(ReadRefusal::Trimmed { earliest })),
        ForkRefusal::TooMany => ErrorCode::TooManyForks.with_message(format!(
            "a stream has at most {FORKS_MAX} forks, and a fork is based on at most {FORK_DEPTH_MAX} streams, one \
                 on the other: fork another one, or copy it"
        )),
    }
}

/// The error for a refusal of a snapshot command.
pub(super) fn snapshot(refusal: &SnapshotRefusal) -> ApiError {
    match refusal {
        SnapshotRefusal::BeyondTail { position } => ErrorCode::SnapshotBeyondTail
            .with_message("the stream does not reach this offset: a snapshot is at Stream-Next-Offset or before")
            .with_position(position),
        SnapshotRefusal::Trimmed { position } => trimmed(position.earliest),
        SnapshotRefusal::Older { newest } => ErrorCode::SnapshotOlder
            .with_message("there is a newer snapshot: this one is not needed any more")
            .with_newest_snapshot(*newest),
        SnapshotRefusal::Differs { newest } => ErrorCode::SnapshotExists
            .with_message(
                "there is another snapshot at this offset, and snapshots never change: publish at a later one",
            )
            .with_newest_snapshot(*newest),
        SnapshotRefusal::IncarnationChanged => ErrorCode::StreamRecreated
            .with_message("the stream was deleted and created again during the upload: look at it again, then decide"),
        SnapshotRefusal::UploadGone | SnapshotRefusal::PartsMissing { .. } => ErrorCode::UploadLost
            .with_message("nothing was published, the upload was given up because it made no progress: send it again"),
        SnapshotRefusal::TooLarge => {
            ErrorCode::BodyTooLarge.with_message("the snapshot is larger than any server stores: make it smaller")
        }
        SnapshotRefusal::TooManyUploads => ErrorCode::Backpressure
            .with_message("nothing was published, too many snapshots are being uploaded: send it again soon"),
        SnapshotRefusal::NotCovered { newest } => ErrorCode::NoSnapshot
            .with_message(
                "only bytes that a snapshot covers can be deleted: publish one at this offset or a later one first",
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

    /// Adds the end of the stream, if there is one, so that a client can go on without another request.
    fn with_position<'a>(self, position: impl Into<Option<&'a StreamPosition>>) -> Self {
        let Some(position) = position.into() else {
            return self;
        };
        let error = self
            .with_header(STREAM_NEXT_OFFSET, value(position.tail))
            .with_header(header::ETAG, value(position.etag()));
        match position.closed {
            true => error.with_header(STREAM_CLOSED, TRUE),
            false => error,
        }
    }
}

/// 410 for bytes that are no longer kept.
fn trimmed(earliest: Offset) -> ApiError {
    ErrorCode::OffsetTrimmed
        .with_message("the bytes there are no longer kept: read from Stream-Earliest-Offset")
        .with_field("earliest", earliest.to_string())
        .with_header(STREAM_EARLIEST_OFFSET, value(earliest))
}

/// 404 for a stream.
pub(super) fn not_found() -> ApiError {
    ErrorCode::StreamNotFound.with_message("there is no such stream: create it with PUT")
}

/// 410 for a deleted stream that is kept for its forks.
pub(super) fn gone() -> ApiError {
    ErrorCode::StreamGone.with_message("the stream was deleted: only the forks it has can still be used")
}

/// 409 for a PUT with the name of such a stream.
pub(super) fn name_taken() -> ApiError {
    ErrorCode::StreamGoneOnCreate.with_message(
        "a stream of this name was deleted and is kept for its forks: delete these first, or use another name",
    )
}

/// 409 for a closed stream.
pub(super) fn closed(position: &StreamPosition) -> ApiError {
    ErrorCode::StreamClosed
        .with_message("the stream is closed: nothing can be appended any more")
        .with_position(position)
}

/// 409 for a body of another type than the stream's.
pub(super) fn content_type_mismatch(expected: &str) -> ApiError {
    ErrorCode::ContentTypeMismatch
        .with_message(format!("the stream's content type is {expected}: send that"))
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
    format!("{scheme}://{node}{target}")
}

/// The error for a write without an outcome.
pub(super) fn write_failed(error: WriteError, head: &Parts) -> ApiError {
    match error {
        WriteError::NoLeader { because } => ErrorCode::NoLeader.with_message(format!(
            "nothing was stored, no leader could take it ({because}): send it again soon"
        )),
        WriteError::Overloaded => {
            ErrorCode::Backpressure.with_message("nothing was stored, the node has too much to do: send it again soon")
        }
        WriteError::ColdBehind => ErrorCode::Backpressure.with_message(
            "nothing was stored, the journal is full because the cold store does not take the old bytes: send it again \
             later",
        ),
        WriteError::DiskFull => ErrorCode::DiskFull.with_message(
            "nothing was stored, the disk is nearly full: free space on the nodes that `holdfast cluster status` names, or \
             delete or trim streams",
        ),
        WriteError::Stopping => {
            ErrorCode::ShuttingDown.with_message("nothing was stored, this node is shutting down: use another one")
        }
        WriteError::Unknown { because } => ErrorCode::OutcomeUnknown.with_message(format!(
            "the write may or may not be stored ({because}): retry it with the same producer headers, or look first"
        )),
        WriteError::Redirect { leader } => match HeaderValue::try_from(url_at(&leader, head)) {
            Ok(location) => ErrorCode::NotLeader
                .with_message(format!("{leader} leads this stream: send it there"))
                .with_header(header::LOCATION, location),
            Err(_) => ErrorCode::NoLeader.with_message("the leader's address cannot be named here: send it again soon"),
        },
    }
}

/// The error for a read that failed.
pub(super) fn read_failed(error: ReadError) -> ApiError {
    match error {
        ReadError::NotFound => not_found(),
        ReadError::Gone => gone(),
        ReadError::Refused(ReadRefusal::BeyondTail { tail }) => ErrorCode::OffsetBeyondTail
            .with_message("the stream does not reach this offset: read from Stream-Next-Offset or before")
            .with_field("tail", tail.to_string())
            .with_header(STREAM_NEXT_OFFSET, value(tail)),
        ReadError::Refused(ReadRefusal::Trimmed { earliest }) => trimmed(earliest),
        ReadError::Unavailable { because } => ErrorCode::NoLeader.with_message(format!(
            "no majority could confirm what is newest ({because}): try again; consistency=local reads what this node has"
        )),
        ReadError::Broken(broken) if broken.may_pass => ErrorCode::ColdUnreachable.with_message(format!(
            "these bytes are old, and the store that holds them does not answer ({broken}): try again"
        )),
        ReadError::Broken(broken) if broken.everywhere => ErrorCode::ReadFailed.with_message(format!(
            "these bytes are old, and cannot be read from the store that holds them: {broken}"
        )),
        ReadError::Broken(broken) => ErrorCode::ReadFailed
            .with_message(format!("this node cannot read its copy ({broken}): ask another node")),
    }
}

/// 503 for a live read beyond `http.max_waiters`.
pub(super) fn too_many_wait() -> ApiError {
    ErrorCode::Backpressure.with_message(
        "as many readers wait at this node as may (http.max_waiters): try again soon, or ask another node",
    )
}

/// 400 for an offset inside a message of a JSON stream.
pub(super) fn not_a_boundary() -> ApiError {
    ErrorCode::BadOffset.with_message("the offset lies inside a message: use one that this server returned")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_is_encrypted_if_its_request_is() {
        let (mut head, ()) = http::Request::post("/a/b?c").body(()).unwrap().into_parts();
        assert_eq!(url_at("n2:4437", &head), "http://n2:4437/a/b?c");
        head.extensions.insert(ConnectionInfo {
            is_encrypted: true,
            ..ConnectionInfo::default()
        });
        assert_eq!(url_at("n2:4437", &head), "https://n2:4437/a/b?c");
    }
}
