//! POST of a stream.

use bytes::Bytes;
use http::request::Parts;
use http_body::Body;

use super::{conditions, context::Context, write::write};
use crate::{
    access::Quota,
    http::{
        body::Reservation,
        errors::{ApiError, ErrorCode},
        headers::{PRODUCER_TRANSIENT, TRUE},
        json, request,
        response::{self, HttpResult},
    },
    stream::{
        Append, Command, IncarnationToken, LifecycleOptions, Op, Outcome, Refusal, StreamName, has_json_suffix, is_json,
    },
};

/// The parts of a request that are the same in all attempts at its append.
#[derive(Clone, Copy)]
struct Post<'a> {
    cx: &'a Context,
    head: &'a Parts,
    quotas: &'a [Quota],
    incarnation: Option<IncarnationToken>,
    lifecycle: &'a LifecycleOptions,
}

pub(super) async fn append<B>(
    cx: &Context,
    head: &Parts,
    quotas: &[Quota],
    stream: StreamName,
    append: Append,
    body: B,
) -> HttpResult
where
    B: Body<Data = Bytes>,
{
    let is_keep_alive = request::is_keep_alive(&head.headers)?;
    let is_claim = request::is_claim(&head.headers)?;
    let post = Post {
        cx,
        head,
        quotas,
        lifecycle: &conditions::lifecycle(cx, head, false).await?,
        incarnation: conditions::incarnation(cx, head).await?,
    };
    let (body, mut held) = cx.collect(body, cx.bodies.limits(&head.headers)).await?;
    if is_keep_alive {
        return Box::pin(post.keep_alive(stream, &body)).await;
    }
    if is_claim {
        return Box::pin(post.claim(stream, append, &body, &mut held)).await;
    }
    let append = request::typed(append, &head.headers, body.len())?;
    if append.content_type.as_deref().is_some_and(has_json_suffix) {
        return Box::pin(post.append_in_any_mode(&stream, &append, &body)).await;
    }
    post.attempt(stream, append, false, body, &mut held).await
}

/// POST with `Stream-Create: true`. If there is no stream, creates an empty one and appends again.
pub(super) async fn append_or_create<B>(
    cx: &Context,
    head: &Parts,
    quotas: &[Quota],
    stream: StreamName,
    append: Append,
    body: B,
) -> HttpResult
where
    B: Body<Data = Bytes>,
{
    let post = Post {
        cx,
        head,
        quotas,
        incarnation: None,
        lifecycle: &conditions::lifecycle(cx, head, true).await?,
    };
    let create = request::implied_create(&head.headers)?;
    let json_mode = request::json_mode(&head.headers, &create.content_type)?;
    if json_mode {
        conditions::require_upgrade(cx).await?;
    }
    let (body, _held) = cx.collect(body, cx.bodies.limits(&head.headers)).await?;
    let append = request::typed(append, &head.headers, body.len())?;
    match post.append_in_any_mode(&stream, &append, &body).await {
        Err(error) if error.code == "stream_not_found" => {}
        result => return result,
    }
    let mut command = Command::new(stream.clone(), Op::Create(create), Bytes::new());
    command.options.json_mode = json_mode;
    command.options.lifecycle.idle_timeout_s = post.lifecycle.idle_timeout_s;
    match write(cx, head, quotas, command).await? {
        // If another request was first, the append decides whether its stream will do.
        Outcome::Created { .. }
        | Outcome::Exists { .. }
        | Outcome::Refused(Refusal::Conflict { .. } | Refusal::Gone) => {}
        other => return Err(response::unexpected_outcome("PUT", &other)),
    }
    post.append_in_any_mode(&stream, &append, &body).await
}

impl Post<'_> {
    async fn keep_alive(self, stream: StreamName, body: &Bytes) -> HttpResult {
        if !body.is_empty() {
            let message = "Stream-Keep-Alive cannot be combined with a body; every append restarts the idle timeout";
            return Err(ErrorCode::BadHeader.with_message(message));
        }
        conditions::require_lifecycle(self.cx).await?;
        let mut command = Command::new(stream, Op::KeepAlive, Bytes::new());
        command.options.incarnation = self.incarnation;
        response::appended(write(self.cx, self.head, &[], command).await?, false)
    }

    async fn claim(self, stream: StreamName, append: Append, body: &Bytes, held: &mut Reservation) -> HttpResult {
        if !body.is_empty() {
            let message = "Stream-Claim cannot be combined with a body; an append needs only Stream-Seq";
            return Err(ErrorCode::BadHeader.with_message(message));
        }
        debug_assert!(append.is_claim(0));
        conditions::require_attempts(self.cx).await?;
        self.attempt(stream, append, false, Bytes::new(), held).await
    }

    /// Appends a body that the caller keeps. A `+json` type is framed for the stream's mode as the local replica has it, which saves a
    /// linearizable read. The state machine rejects the wrong framing; the append is then repeated.
    async fn append_in_any_mode(self, stream: &StreamName, append: &Append, body: &Bytes) -> HttpResult {
        let attempt = |json_mode| async move {
            let mut held = self.cx.body_budget().reserve();
            self.attempt(stream.clone(), append.clone(), json_mode, body.clone(), &mut held)
                .await
        };
        if !append.content_type.as_deref().is_some_and(has_json_suffix) {
            return attempt(false).await;
        }
        let assumed = self.cx.row(stream, true).await.is_ok_and(|row| row.json_mode);
        let error = match attempt(assumed).await {
            // With JSON framing, the body may have been rejected before it reached the state machine.
            Err(error) if error.code == "content_type_mismatch" || assumed && error.status.is_client_error() => error,
            result => return result,
        };
        match self.cx.row(stream, false).await?.json_mode {
            json_mode if json_mode != assumed => attempt(json_mode).await,
            _ => Err(error),
        }
    }

    /// Frames the body and writes it. `held` counts the framed body.
    async fn attempt(
        self,
        stream: StreamName,
        append: Append,
        json_mode: bool,
        mut body: Bytes,
        held: &mut Reservation,
    ) -> HttpResult {
        if json_mode || append.content_type.as_deref().is_some_and(is_json) {
            body = match json::read(body, self.cx.json_limits, held).await {
                Ok(messages) if !messages.is_empty() => messages,
                invalid => {
                    let error = invalid.err().unwrap_or_else(request::no_messages);
                    return Err(Box::pin(self.invalid_body(&stream, &append, error)).await);
                }
            };
        }
        let stored = !body.is_empty();
        let mut command = Command::new(stream, Op::Append(append), body);
        command.options.incarnation = self.incarnation;
        command.options.json_mode = json_mode;
        command.options.lifecycle = *self.lifecycle;
        let result = response::appended(write(self.cx, self.head, self.quotas, command).await?, stored);
        if !self.lifecycle.is_transient {
            return result;
        }
        // Earlier versions ignore the header, so a client relies on its guarantees only if it is confirmed.
        let mut response = result.map_err(|error| error.with_header(PRODUCER_TRANSIENT, TRUE))?;
        response.headers_mut().insert(PRODUCER_TRANSIENT, TRUE);
        Ok(response)
    }

    /// The error for an invalid JSON body, unless the stream is missing, recreated, closed, or of another type: those errors come first.
    async fn invalid_body(self, stream: &StreamName, append: &Append, error: ApiError) -> ApiError {
        match conditions::row(self.cx, stream, self.incarnation).await {
            Ok((row, position)) => conditions::objection(&row, &position, append).unwrap_or(error),
            Err(lookup) if lookup.status.is_client_error() => lookup,
            Err(_) => error,
        }
    }
}
