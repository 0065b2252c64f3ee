//! POST of a stream.

use bytes::Bytes;
use node_model::stream::{Append, Command, Op, Outcome, Refusal, StreamName, has_json_suffix, is_json};

use super::{
    conditions::{self, content_type},
    submit::{Scope, submit},
};
use crate::http::{
    body::Reservation,
    errors::ApiError,
    headers::{PRODUCER_TRANSIENT, TRUE},
    json,
    request::{self, Creation, SharedOptions, UntypedAppend},
    response,
    written::{WriteResult, Written},
};

/// The command of an append, before its body is framed.
pub(super) fn command(options: &SharedOptions, stream: StreamName, append: Append, body: Bytes) -> Command {
    let mut command = Command::new(stream, Op::Append(append), body);
    command.options.incarnation = options.incarnation;
    command.options.lifecycle = options.lifecycle;
    command
}

/// Executes the [`command`] of an append. It is borrowed, because each `async fn` that took it would hold two copies.
pub(super) async fn append(scope: &Scope<'_>, command: &mut Command, held: &mut Reservation) -> WriteResult {
    if content_type(command).is_some_and(has_json_suffix) {
        return Box::pin(append_in_any_mode(scope, command)).await;
    }
    attempt(scope, command, held).await
}

/// POST with `Stream-Create: true`. If there is no stream, creates an empty one and appends again.
pub(super) async fn append_or_create(
    scope: &Scope<'_>,
    stream: StreamName,
    append: UntypedAppend,
    creation: Box<Creation>,
    body: Bytes,
) -> WriteResult {
    let append = command(scope.options, stream.clone(), append.typed(body.len()), body);
    match append_in_any_mode(scope, &append).await {
        Err(error) if error.code == "stream_not_found" => {}
        result => return result,
    }
    let mut command = Command::new(stream, Op::Create(creation.create), Bytes::new());
    command.options.json_mode = creation.json_mode;
    command.options.lifecycle.idle_timeout_s = scope.options.lifecycle.idle_timeout_s;
    match submit(scope.cx, scope.head, scope.quotas, &mut command).await? {
        // If another request was first, the append decides whether its stream will do.
        Outcome::Created { .. }
        | Outcome::Exists { .. }
        | Outcome::Refused(Refusal::Conflict { .. } | Refusal::Gone) => {}
        other => return Err(response::unexpected_outcome("PUT", &other)),
    }
    append_in_any_mode(scope, &append).await
}

pub(super) async fn keep_alive(scope: &Scope<'_>, stream: StreamName) -> WriteResult {
    let Scope { cx, head, options, .. } = *scope;
    let mut command = Command::new(stream, Op::KeepAlive, Bytes::new());
    command.options.incarnation = options.incarnation;
    conditions::check_command(cx, options.if_none_match.as_ref(), &command).await?;
    Written::of_append(submit(cx, head, &[], &mut command).await?, false)
}

pub(super) async fn claim(
    scope: &Scope<'_>,
    stream: StreamName,
    append: Append,
    held: &mut Reservation,
) -> WriteResult {
    debug_assert!(append.is_claim(0), "the parser has accepted a claim without Stream-Seq");
    attempt(scope, &mut command(scope.options, stream, append, Bytes::new()), held).await
}

/// Appends a body that the caller keeps. A `+json` type is framed for the stream's mode as the local replica has it,
/// which saves a linearizable read. The state machine rejects the wrong framing; the append is then repeated.
async fn append_in_any_mode(scope: &Scope<'_>, command: &Command) -> WriteResult {
    let (cx, stream) = (scope.cx, &command.stream);
    let attempt = |json_mode| async move {
        let mut held = cx.body_budget().reserve();
        let mut command = command.clone();
        command.options.json_mode = json_mode;
        attempt(scope, &mut command, &mut held).await
    };
    if !content_type(command).is_some_and(has_json_suffix) {
        return attempt(false).await;
    }
    let assumed = cx.row(stream, true).await.is_ok_and(|row| row.json_mode);
    let error = match attempt(assumed).await {
        // With JSON framing, the body may have been rejected before it reached the state machine.
        Err(error) if error.code == "content_type_mismatch" || assumed && error.status.is_client_error() => error,
        result => return result,
    };
    match cx.row(stream, false).await?.json_mode {
        json_mode if json_mode != assumed => attempt(json_mode).await,
        _ => Err(error),
    }
}

/// Frames the body and writes it. `held` counts the framed body.
async fn attempt(scope: &Scope<'_>, command: &mut Command, held: &mut Reservation) -> WriteResult {
    let (cx, options) = (scope.cx, scope.options);
    if command.options.json_mode || content_type(command).is_some_and(is_json) {
        command.body = match json::read(std::mem::take(&mut command.body), cx.json_limits, held).await {
            Ok(messages) if !messages.is_empty() => messages,
            invalid => {
                let error = invalid.err().unwrap_or_else(request::no_messages);
                return Err(Box::pin(invalid_body(scope, command, error)).await);
            }
        };
    }
    let stored = !command.body.is_empty();
    conditions::check_command(cx, options.if_none_match.as_ref(), command).await?;
    let outcome = submit(cx, scope.head, scope.quotas, command).await?;
    if stored && matches!(outcome, Outcome::Appended { .. }) {
        cx.counts.appended();
    }
    let result = Written::of_append(outcome, stored);
    if !options.lifecycle.is_transient {
        return result;
    }
    // Other servers ignore the header, so a client relies on its guarantees only if it is confirmed.
    let mut written = result.map_err(|error| error.with_header(PRODUCER_TRANSIENT, TRUE))?;
    written.is_transient = true;
    Ok(written)
}

/// The error for an invalid JSON body, unless the stream is missing, recreated, closed, or of another type: those
/// errors come first.
async fn invalid_body(scope: &Scope<'_>, command: &Command, error: ApiError) -> ApiError {
    match conditions::row(scope.cx, &command.stream, command.options.incarnation).await {
        Ok((row, position)) => conditions::objection(&row, &position, content_type(command)).unwrap_or(error),
        Err(lookup) if lookup.status.is_client_error() => lookup,
        Err(_) => error,
    }
}
