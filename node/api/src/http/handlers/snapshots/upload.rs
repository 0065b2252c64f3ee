//! Upload of a snapshot: its parts go into the log one after the other, and then it is published.
//!
//! While one part is being stored the next one is received, so an upload holds two parts, whatever its length; both count on the
//! budget. A part whose outcome is unknown is sent again, which is safe because the command names its offset. An upload that
//! breaks off is dropped by a command, or later by the leader because it makes no progress; the published snapshot stays.

use node_dataplane::service::{WriteError, expect_outcome};
use node_model::stream::{
    Command, IncarnationToken, Offset, Op, Outcome, Publish, SnapshotOp, SnapshotOutcome, StreamName,
    check_snapshot_offset, group_of,
};
use node_policy::config::OnSnapshot;

use bytes::Bytes;
use futures_util::future::join;
use http::{StatusCode, header::IF_NONE_MATCH, request::Parts};
use http_body::Body;
use net::rt;
use sha2::{Digest, Sha256};
use std::{pin::pin, sync::Arc, time::Duration};

use super::{
    super::{context::Context, read::check_boundary},
    target::{Target, refused},
};
use crate::http::{
    body::{self, BodyReader},
    errors::{ApiError, ErrorCode},
    headers::{STREAM_SNAPSHOT_OFFSET, condition, value},
    refusal,
    response::{self, HttpResult},
};

/// The pause before a command with an unknown outcome is sent again.
const PAUSE: Duration = Duration::from_millis(50);

/// How long a failed upload tries to drop its parts. Its client waits for the response meanwhile.
const DROP_TIMEOUT: Duration = Duration::from_secs(1);

/// An upload that has begun.
struct Upload<'a> {
    cx: &'a Context,
    head: &'a Parts,
    stream: StreamName,
    /// The stream's token when the upload began.
    token: Option<IncarnationToken>,
    blob: u64,
    /// Stored bytes.
    len: u64,
    digest: Sha256,
}

/// A command that failed.
enum Failed {
    /// It was certainly not executed.
    NotExecuted(ApiError),
    /// It may have been executed.
    Unknown(String),
}

/// `PUT snapshot/{offset}`.
pub(super) async fn publish(
    cx: &Context,
    head: &Parts,
    target: Target,
    offset: Offset,
    begin: SnapshotOp,
    content_type: String,
    body: impl Body<Data = Bytes>,
) -> HttpResult {
    let limits = body::Limits {
        max_bytes: cx.node.config.http.max_snapshot,
        remedy: "raise http.max_snapshot",
        ..cx.bodies.limits(&head.headers)
    };
    limits.check(&body)?;
    let (holder, group) = (Arc::default(), group_of(&target.stream, cx.node.groups.count()));
    let mut slot = cx.bodies.uploads[group.index()].claim(cx.client).held_by(&holder);
    // This only makes another upload give way. The state machine enforces the limit, across all nodes.
    let _has_slot = slot.resize(1).await;
    let mut upload = begin_upload(cx, head, target, offset, begin).await?;
    let mut body = pin!(body);
    let mut reader = BodyReader::new(body.as_mut(), limits).held_by(holder);
    let published = match upload.take(&mut reader).await {
        Ok(()) => upload.publish(offset, content_type).await,
        Err(error) => Err(error),
    };
    if published.is_err() {
        upload.give_up().await;
    }
    published
}

/// Begins an upload, or refuses it if that is possible before any byte arrives.
async fn begin_upload<'a>(
    cx: &'a Context,
    head: &'a Parts,
    target: Target,
    offset: Offset,
    begin: SnapshotOp,
) -> Result<Upload<'a>, ApiError> {
    let if_none_match = condition(&head.headers, &IF_NONE_MATCH)?;
    let (row, position) = target.look_up_for_write(cx).await?;
    let (expected, stream) = (target.token_for(&position), target.stream);
    let is_there = row.snapshot.as_ref().is_some_and(|newest| newest.offset == offset);
    if is_there && if_none_match.is_some_and(|condition| condition.has(&position.etag())) {
        return Err(refusal::none_match(&position));
    }
    check_snapshot_offset(&row, offset).map_err(|refusal| refusal::snapshot(&refusal).with_token(position.token))?;
    check_boundary(cx, &stream, &row, offset).await?;
    let mut upload = Upload {
        cx,
        head,
        stream,
        token: position.token,
        blob: 0,
        len: 0,
        digest: Sha256::new(),
    };
    let mut begin = upload.command(begin, Bytes::new());
    begin.options.incarnation = expected;
    let begun = upload.execute(begin).await.map_err(nothing_published)?;
    upload.blob = expect_outcome!(begun, SnapshotOutcome::Begun { blob } => blob).map_err(internal)?;
    Ok(upload)
}

impl Upload<'_> {
    /// Stores the whole body.
    async fn take(&mut self, reader: &mut BodyReader<'_, impl Body<Data = Bytes>>) -> Result<(), ApiError> {
        let config = &self.cx.node.config.http;
        // A part that goes to the cold store at once is as large as such bodies are.
        let part = config
            .snapshot_part
            .max(self.cx.node.config.cold.external_body_min().unwrap_or(0));
        let part_bytes = usize::try_from(part.min(config.max_body)).unwrap_or(usize::MAX);
        let budget = self.cx.body_budget();
        let mut next = self.cx.receive(reader.part(part_bytes, budget)).await?;
        while let Some((part, held)) = next {
            self.digest.update(&part);
            let (stored, following) = join(self.store(part), self.cx.receive(reader.part(part_bytes, budget))).await;
            drop(held);
            self.len = stored?;
            next = following?;
            // The body is read only as fast as it is stored, so one deadline would limit its size.
            if next.is_some() {
                self.cx.restart_deadline();
            }
        }
        Ok(())
    }

    /// Stores one part, and returns the length of the blob with it.
    async fn store(&self, part: Bytes) -> Result<u64, ApiError> {
        let (blob, at) = (self.blob, self.len);
        let end = at + part.len() as u64;
        let part = self.command(SnapshotOp::Part { blob, at }, part);
        let stored = self.execute(part).await.map_err(nothing_published)?;
        expect_outcome!(stored, SnapshotOutcome::Stored { len } if len == end => len).map_err(internal)
    }

    /// Makes the stored blob the newest snapshot.
    async fn publish(&mut self, offset: Offset, content_type: String) -> HttpResult {
        let publish = Publish {
            blob: self.blob,
            offset,
            len: self.len,
            content_type,
            digest: std::mem::take(&mut self.digest).finalize().into(),
            // A trim is final, so the setting of one node does not suffice.
            trim: self.cx.node.config.http.on_snapshot == OnSnapshot::Trim
                && self.cx.node.membership.is_agreed("http.on_snapshot"),
        };
        let mut publish = self.command(SnapshotOp::Publish(publish), Bytes::new());
        publish.options.lifecycle.records_snapshot = true;
        match self.execute(publish).await {
            Ok(done) => {
                let position =
                    expect_outcome!(done, SnapshotOutcome::Published { position } => position).map_err(internal)?;
                let mut response = response::at_position(StatusCode::NO_CONTENT, &position);
                let offset = value(offset);
                response.headers_mut().insert(STREAM_SNAPSHOT_OFFSET, offset);
                Ok(response)
            }
            Err(Failed::NotExecuted(error)) => Err(error),
            Err(Failed::Unknown(because)) => Err(refusal::write_failed(WriteError::Unknown { because }, self.head)),
        }
    }

    /// Drops the stored parts. If that fails, the leader drops them because the upload makes no progress.
    async fn give_up(&self) {
        let (blob, len) = (self.blob, self.len);
        let command = self.command(SnapshotOp::Drop { blob, len }, Bytes::new());
        let writer = &self.cx.node.writer;
        let deadline = self.cx.deadline().min(rt::Instant::now() + DROP_TIMEOUT);
        if let Err(error) = writer.write(command, deadline).await {
            tracing::debug!(blob, %error, "failed to abort snapshot upload; the leader will time it out");
        }
    }

    fn command(&self, op: SnapshotOp, body: Bytes) -> Command {
        Command::new(self.stream.clone(), Op::Snapshot(op), body)
    }

    /// Sends a command to the leader until its outcome is known. All commands here are idempotent but `Begin`: if that is executed
    /// twice, the leader drops the upload that makes no progress.
    async fn execute(&self, command: Command) -> Result<SnapshotOutcome, Failed> {
        let deadline = self.cx.deadline();
        let writer = &self.cx.node.writer;
        let routing = self.cx.routing(self.head);
        let mut unknown = None;
        loop {
            let because = match writer.write_routed(&mut command.clone(), routing, deadline).await {
                Ok(Outcome::Snapshot(done)) => return Ok(done),
                Err(WriteError::Unknown { because }) => because,
                // It was done at first, perhaps, and something else since.
                Ok(Outcome::Refused(_)) | Err(_) if unknown.is_some() => {
                    return Err(Failed::Unknown(unknown.unwrap_or_default()));
                }
                Ok(other) => return Err(Failed::NotExecuted(refused(&other, self.token))),
                Err(error) => return Err(Failed::NotExecuted(refusal::write_failed(error, self.head))),
            };
            if rt::Instant::now() + PAUSE >= deadline {
                return Err(Failed::Unknown(because));
            }
            unknown = Some(because);
            rt::sleep(PAUSE).await;
        }
    }
}

/// The error of a command before the last one: even if it was executed, readers see no change.
fn nothing_published(failed: Failed) -> ApiError {
    match failed {
        Failed::NotExecuted(error) => error,
        Failed::Unknown(because) => ErrorCode::NoLeader.with_message(format!(
            "no leader available ({because}); nothing was published, retry later"
        )),
    }
}

fn internal(unexpected: WriteError) -> ApiError {
    response::internal("PUT", &unexpected)
}
