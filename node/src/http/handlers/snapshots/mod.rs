//! Snapshots of streams: published, read and trimmed over HTTP.
//!
//! | file | contents |
//! |---|---|
//! | `upload` | publishing of a blob, part by part |
//! | `multipart` | the body of a bootstrap: a snapshot and the appends after it |
//!
//! Publishing keeps the stream's bytes unless `http.on_snapshot` says otherwise: a reader that knows nothing of snapshots
//! must not lose bytes because another client made one. `PUT …/retention/{offset}` deletes the bytes before a snapshot.

mod multipart;
mod upload;

use std::sync::PoisonError;

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header, request::Parts};
use http_body::Body;

use super::{context::Context, read::check_boundary, write::write};
use crate::{
    http::{
        errors::{ApiError, ErrorCode},
        headers::{
            NO_STORE, STREAM_CLOSED, STREAM_EARLIEST_OFFSET, STREAM_NEXT_OFFSET, STREAM_SNAPSHOT_OFFSET,
            STREAM_UP_TO_DATE, TRUE, in_ascii, value,
        },
        refusal,
        request::SnapshotRequest,
        response::{self, HttpResult},
        response_body::ResponseBody,
    },
    stream::{Offset, Op, SnapshotOp, StreamName, StreamRow},
};

/// `Stream-Snapshot-Offset` of a bootstrap without a snapshot.
const NONE: HeaderValue = HeaderValue::from_static("none");

/// Answers a request about the snapshots of a stream.
pub(super) async fn snapshots(
    cx: &Context,
    head: &Parts,
    stream: StreamName,
    request: SnapshotRequest,
    body: impl Body<Data = Bytes>,
) -> HttpResult {
    match request {
        SnapshotRequest::Publish {
            offset,
            content_type,
            if_match,
        } => {
            let begin = SnapshotOp::Begin { offset, if_match };
            upload::publish(cx, head, stream, offset, begin, content_type, body).await
        }
        SnapshotRequest::Newest { local } => newest(cx, head, &stream, local).await,
        SnapshotRequest::Fetch { offset, local } => fetch(cx, &stream, offset, local).await,
        SnapshotRequest::Remove { offset } => remove(cx, &stream, offset).await,
        SnapshotRequest::Trim { offset } => trim(cx, head, stream, offset).await,
        SnapshotRequest::Bootstrap { local } => bootstrap(cx, stream, local).await,
    }
}

/// 307 to the newest snapshot.
async fn newest(cx: &Context, head: &Parts, stream: &StreamName, local: bool) -> HttpResult {
    let row = cx.row(stream, local).await?;
    let newest = row.snapshot.as_deref().ok_or_else(no_snapshot)?;
    let query = head.uri.query().map_or(String::new(), |query| format!("?{query}"));
    // Relative to the requested path: a proxy may have removed a prefix, and clients may not reach this node's own host.
    let folder = if head.uri.path().ends_with('/') {
        ""
    } else {
        "snapshot/"
    };
    let location = format!("{folder}{}{query}", newest.offset);
    let mut response = response::empty(StatusCode::TEMPORARY_REDIRECT);
    let headers = response.headers_mut();
    headers.insert(header::LOCATION, value(in_ascii(&location)));
    headers.insert(header::CACHE_CONTROL, NO_STORE);
    headers.insert(STREAM_SNAPSHOT_OFFSET, value(newest.offset));
    Ok(response)
}

/// The blob of the snapshot at this offset.
async fn fetch(cx: &Context, stream: &StreamName, offset: Offset, local: bool) -> HttpResult {
    let begun = cx.node.reader.bootstrap(stream, local, cx.deadline()).await;
    let (row, reading, _) = begun.map_err(refusal::read_failed)?;
    let at = |row: &StreamRow| row.snapshot.as_ref().map(|newest| newest.offset);
    let Some(reading) = reading.filter(|_| at(&row) == Some(offset)) else {
        return Err(no_snapshot().with_newest_snapshot(at(&row)));
    };
    let content_type = value(reading.content_type());
    let mut response = Response::new(ResponseBody::read(reading, false));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, content_type);
    // After the stream is deleted and created again, the same path may name another snapshot.
    headers.insert(header::CACHE_CONTROL, NO_STORE);
    headers.insert(STREAM_SNAPSHOT_OFFSET, value(offset));
    // A reader that has the snapshot goes on here.
    headers.insert(STREAM_NEXT_OFFSET, value(offset));
    headers.insert(header::ETAG, value(row.position().etag()));
    if offset == row.tail {
        headers.insert(STREAM_UP_TO_DATE, TRUE);
        if row.closed.is_some() {
            headers.insert(STREAM_CLOSED, TRUE);
        }
    }
    if cx.is_stale(stream, local) {
        response::withhold_up_to_date(headers);
    }
    Ok(response)
}

/// Always an error: the newest snapshot stays, because readers begin with it, and older ones are gone already.
async fn remove(cx: &Context, stream: &StreamName, offset: Offset) -> HttpResult {
    let row = cx.row(stream, false).await?;
    let newest = row.snapshot.as_ref().map(|newest| newest.offset);
    let error = if newest == Some(offset) {
        ErrorCode::SnapshotIsNewest.with_message(
            "the newest snapshot cannot be deleted; publish a newer one to replace it, or delete the stream",
        )
    } else {
        no_snapshot()
    };
    Err(error.with_newest_snapshot(newest))
}

async fn trim(cx: &Context, head: &Parts, stream: StreamName, offset: Offset) -> HttpResult {
    let row = cx.row(&stream, false).await?;
    check_boundary(cx, &stream, &row, offset).await?;
    let op = Op::Snapshot(SnapshotOp::Trim { offset });
    let outcome = write(cx, head, &[], stream, op, Bytes::new()).await?;
    let position = outcome.position().copied();
    let position = position.ok_or_else(|| response::unexpected_outcome("PUT", &outcome))?;
    let mut response = response::at_position(StatusCode::NO_CONTENT, &position);
    let earliest = value(position.earliest);
    response.headers_mut().insert(STREAM_EARLIEST_OFFSET, earliest);
    Ok(response)
}

/// The newest snapshot and everything after it, as of one moment.
async fn bootstrap(cx: &Context, stream: StreamName, local: bool) -> HttpResult {
    let begun = cx.node.reader.bootstrap(&stream, local, cx.deadline()).await;
    let (row, snapshot, rest) = begun.map_err(refusal::read_failed)?;
    let boundary = boundary(cx);
    let newest = row.snapshot.as_deref();
    let mut response = response::at_position(StatusCode::OK, &row.position());
    *response.body_mut() = multipart::body(snapshot, rest, &boundary);
    let headers = response.headers_mut();
    let content_type = value(format!("multipart/mixed; boundary={boundary}"));
    headers.insert(header::CONTENT_TYPE, content_type);
    headers.insert(header::CACHE_CONTROL, NO_STORE);
    let newest = newest.map_or(NONE, |newest| value(newest.offset));
    headers.insert(STREAM_SNAPSHOT_OFFSET, newest);
    headers.insert(STREAM_UP_TO_DATE, TRUE);
    if cx.is_stale(&stream, local) {
        response::withhold_up_to_date(headers);
    }
    Ok(response)
}

/// The boundary of a multipart response. It is random, so that no stream can contain it.
fn boundary(cx: &Context) -> String {
    use rand::RngExt;
    let mut rng = cx.boundaries.lock().unwrap_or_else(PoisonError::into_inner);
    format!("holdfast-{:032x}", rng.random::<u128>())
}

fn no_snapshot() -> ApiError {
    ErrorCode::SnapshotNotFound
        .with_message("snapshot not found; if the stream has a snapshot, its offset is in Stream-Snapshot-Offset")
}
