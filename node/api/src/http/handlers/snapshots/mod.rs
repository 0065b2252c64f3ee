//! Snapshots of streams: published, read and trimmed over HTTP.
//!
//! | file | contents |
//! |---|---|
//! | `target` | the lookup of the stream, and the check of its incarnation |
//! | `upload` | publishing of a blob, part by part |
//! | `multipart` | the body of a bootstrap: a snapshot and the appends after it |
//!
//! Publishing keeps the stream's bytes unless `http.on_snapshot` says otherwise: a reader that knows nothing of snapshots
//! must not lose bytes because another client made one. `PUT …/retention/{offset}` deletes the bytes before a snapshot.

mod multipart;
mod target;
mod upload;

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header, request::Parts};
use http_body::Body;
use net::rt::Instant;
use node_dataplane::service::Expected;
use node_dataplane::service::read::Reading;
use node_model::stream::{
    Command, Condition, Offset, Op, PrintedOffset, Refusal, SnapshotOp, StreamName, StreamPosition,
};

use super::{
    conditions,
    context::Context,
    memory,
    read::{catch_up, check_boundary, put_cursor},
    submit::submit,
};
use crate::http::{
    errors::{ApiError, ErrorCode},
    headers::{
        NO_STORE, STREAM_EARLIEST_OFFSET, STREAM_INCARNATION, STREAM_NEXT_OFFSET, STREAM_OFFSET,
        STREAM_SNAPSHOT_OFFSET, STREAM_UP_TO_DATE, TRUE, closed_headers, condition, in_ascii, value,
    },
    lifetime, refusal,
    request::{ReadRequest, SnapshotRequest},
    response::{self, HttpResult},
    response_body::ResponseBody,
    rewrite::StateOffsets,
    routes::{Route, route},
};
use target::{Target, refused};

/// `Stream-Snapshot-Offset` of a bootstrap without a snapshot.
const NONE: HeaderValue = HeaderValue::from_static("none");

/// Answers a request about the snapshots of a stream.
pub(super) async fn snapshots(
    cx: &Context,
    head: &Parts,
    stream: StreamName,
    request: SnapshotRequest,
    expected: Expected,
    body: impl Body<Data = Bytes>,
) -> HttpResult {
    let target = Target { stream, expected };
    match request {
        SnapshotRequest::Publish {
            offset,
            content_type,
            if_match,
        } => {
            let begin = SnapshotOp::Begin { offset, if_match };
            upload::publish(cx, head, target, offset, begin, content_type, body).await
        }
        SnapshotRequest::Newest { local } => newest(cx, head, &target, local).await,
        SnapshotRequest::Fetch { offset, local } => {
            memory::repeatable(cx, head, || fetch(cx, &target, offset, local)).await
        }
        SnapshotRequest::Remove { offset } => remove(cx, &target, offset).await,
        SnapshotRequest::Trim { offset } => trim(cx, head, target, offset).await,
        SnapshotRequest::Bootstrap { local } => memory::repeatable(cx, head, || bootstrap(cx, &target, local)).await,
    }
}

/// A catch-up read with `offset=snapshot`: the newest snapshot, or else the stream from its beginning.
pub(super) async fn read(cx: &Context, stream: &StreamName, read: &ReadRequest) -> HttpResult {
    let target = Target {
        stream: stream.clone(),
        expected: read.expected,
    };
    loop {
        let (row, blob, _) = target.complete_state(cx, read.local).await?;
        let Some((blob, newest)) = blob.zip(row.snapshot.as_deref()) else {
            match catch_up(cx, stream, read).await {
                // A snapshot that was published meanwhile has allowed a trim.
                Err(error) if error.code == "offset_trimmed" && Instant::now() < cx.deadline() => continue,
                result => return result,
            }
        };
        let token = blob.token();
        // The response has no entity tag.
        if matches!(read.if_match, Some(Condition::Tags(_))) {
            return Err(refusal::refused(&Refusal::IfMatch { position: None }).with_token(Some(token)));
        }
        let identity = cx.cursor_identity(stream, token);
        // Without `Stream-Up-To-Date`, so that clients go on to read the stream.
        let mut response = blob_response(cx, blob, newest.offset);
        let headers = response.headers_mut();
        headers.insert(STREAM_OFFSET, value(newest.offset));
        headers.insert(STREAM_EARLIEST_OFFSET, value(row.earliest));
        lifetime::put_lifetime(headers, row.lifetime);
        put_cursor(headers, read.cursor, identity, newest.offset);
        return Ok(response);
    }
}

/// 307 to the newest snapshot.
async fn newest(cx: &Context, head: &Parts, target: &Target, local: bool) -> HttpResult {
    let (row, token) = target.look_up(cx, local).await?;
    let newest = row.snapshot.as_deref();
    let newest = newest.ok_or_else(|| no_snapshot().with_token(Some(token)))?;
    let offset = PrintedOffset(newest.offset, Some(token));
    let (path, query) = (head.uri.path(), head.uri.query());
    let query = |separator| query.map_or(String::new(), |query| format!("{separator}{query}"));
    // Relative to the requested path: a proxy may have removed a prefix, and clients may not reach this node's own host.
    let location = match route(path) {
        Ok(Route::Resource(..)) => format!("?offset={offset}{}", query('&')),
        _ if path.ends_with('/') => format!("{offset}{}", query('?')),
        _ => format!("snapshot/{offset}{}", query('?')),
    };
    let mut response = response::empty(StatusCode::TEMPORARY_REDIRECT);
    let headers = response.headers_mut();
    headers.insert(header::LOCATION, value(in_ascii(&location)));
    headers.insert(header::CACHE_CONTROL, NO_STORE);
    headers.insert(STREAM_SNAPSHOT_OFFSET, value(newest.offset));
    headers.insert(STREAM_INCARNATION, value(token));
    // As in the response with the snapshot.
    headers.insert(STREAM_NEXT_OFFSET, value(newest.offset));
    if newest.offset == row.tail && !cx.is_stale(&target.stream, local) {
        headers.insert(STREAM_UP_TO_DATE, TRUE);
    }
    Ok(response)
}

/// The blob of the snapshot at this offset.
async fn fetch(cx: &Context, target: &Target, offset: Offset, local: bool) -> HttpResult {
    let (row, blob, rest) = target.bootstrap(cx, local).await?;
    let newest = row.snapshot.as_ref().map(|newest| newest.offset);
    let Some(blob) = blob.filter(|_| newest == Some(offset)) else {
        return Err(no_snapshot()
            .with_newest_snapshot(newest)
            .with_token(Some(rest.token())));
    };
    let mut response = blob_response(cx, blob, offset);
    let headers = response.headers_mut();
    headers.insert(header::ETAG, value(row.position().etag()));
    if offset == row.tail {
        headers.insert(STREAM_UP_TO_DATE, TRUE);
        if row.closed.is_some() {
            headers.extend(closed_headers(row.close_reason()));
        }
    }
    if cx.is_stale(&target.stream, local) {
        response::withhold_up_to_date(headers);
    }
    Ok(response)
}

/// A response with the blob of the snapshot at this offset.
fn blob_response(cx: &Context, blob: Reading, offset: Offset) -> Response<ResponseBody> {
    let (content_type, token) = (value(blob.content_type()), value(blob.token()));
    let mut response = Response::new(ResponseBody::read(blob.pipelined(&cx.node.reader.large_pieces), false));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, content_type);
    // After the stream is deleted and created again, the same path may name another snapshot.
    headers.insert(header::CACHE_CONTROL, NO_STORE);
    headers.insert(STREAM_SNAPSHOT_OFFSET, value(offset));
    // A reader that has the snapshot goes on here.
    headers.insert(STREAM_NEXT_OFFSET, value(offset));
    headers.insert(STREAM_INCARNATION, token);
    response
}

/// Always an error: the newest snapshot stays, because readers begin with it, and older ones are gone already.
async fn remove(cx: &Context, target: &Target, offset: Offset) -> HttpResult {
    let (row, token) = target.look_up(cx, false).await?;
    let newest = row.snapshot.as_ref().map(|newest| newest.offset);
    let error = if newest == Some(offset) {
        ErrorCode::SnapshotIsNewest.with_message(
            "the newest snapshot cannot be deleted; publish a newer one to replace it, or delete the stream",
        )
    } else {
        no_snapshot()
    };
    Err(error.with_newest_snapshot(newest).with_token(Some(token)))
}

async fn trim(cx: &Context, head: &Parts, target: Target, offset: Offset) -> HttpResult {
    let (row, before) = target.look_up_for_write(cx).await?;
    check_boundary(cx, &target.stream, &row, offset).await?;
    let token = target.token_for(&before);
    let mut command = Command::new(target.stream, Op::Snapshot(SnapshotOp::Trim { offset }), Bytes::new());
    command.options.incarnation = token;
    let if_none_match = condition(&head.headers, &http::header::IF_NONE_MATCH)?;
    conditions::check_command(cx, if_none_match.as_ref(), &command).await?;
    let outcome = submit(cx, head, &[], &mut command).await?;
    let position = outcome.position().copied();
    let position = position.ok_or_else(|| refused(&outcome, before.token))?;
    let mut response = response::at_position(StatusCode::NO_CONTENT, &position);
    let earliest = value(position.earliest);
    response.headers_mut().insert(STREAM_EARLIEST_OFFSET, earliest);
    Ok(response)
}

/// The newest snapshot and everything after it, as of one moment.
async fn bootstrap(cx: &Context, target: &Target, local: bool) -> HttpResult {
    let (row, snapshot, rest) = target.complete_state(cx, local).await?;
    let boundary = boundary(cx);
    let newest = row.snapshot.as_deref();
    let position = StreamPosition {
        token: Some(rest.token()),
        ..row.position()
    };
    let mut response = response::at_position(StatusCode::OK, &position);
    let identity = cx.cursor_identity(&target.stream, rest.token());
    put_cursor(response.headers_mut(), None, identity, row.tail);
    let has_offsets = cx.node.config.http.state_offsets && rest.is_json();
    let state_offsets = has_offsets.then(|| StateOffsets::new(rest.token()));
    *response.body_mut() = multipart::body(snapshot, rest, state_offsets, &boundary);
    let headers = response.headers_mut();
    let content_type = value(format!("multipart/mixed; boundary={boundary}"));
    headers.insert(header::CONTENT_TYPE, content_type);
    headers.insert(header::CACHE_CONTROL, NO_STORE);
    let newest = newest.map_or(NONE, |newest| value(newest.offset));
    headers.insert(STREAM_SNAPSHOT_OFFSET, newest);
    headers.insert(STREAM_UP_TO_DATE, TRUE);
    if cx.is_stale(&target.stream, local) {
        response::withhold_up_to_date(headers);
    }
    Ok(response)
}

/// The boundary of a multipart response. It is random, so that no stream can contain it.
fn boundary(cx: &Context) -> String {
    use rand::RngExt;
    let mut rng = cx.boundaries.acquire();
    format!("holdfast-{:032x}", rng.random::<u128>())
}

fn no_snapshot() -> ApiError {
    ErrorCode::SnapshotNotFound
        .with_message("snapshot not found; if the stream has a snapshot, its offset is in Stream-Snapshot-Offset")
}
