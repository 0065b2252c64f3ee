//! Executes a [`Write`], whether it is a request of its own or an item of `POST /v1/append`.

use bytes::Bytes;
use http::{HeaderName, HeaderValue, StatusCode, header, request::Parts, uri::Authority};
use http_body::Body;
use node_model::stream::{Command, ForkOutcome, Op, Outcome, StreamName};
use node_policy::access::Quota;

use super::{
    append, conditions,
    context::Context,
    create, forks,
    submit::{Scope, submit},
};
use crate::http::{
    body::Reservation,
    connection::ConnectionInfo,
    headers::in_ascii,
    request::{Write, WriteAction},
    response::HttpResult,
    written::{WriteResult, Written},
};

/// The protocol by which the client reached a proxy.
const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");

/// A write that is a request of its own.
pub(super) async fn single(
    cx: &Context,
    head: &Parts,
    quotas: &[Quota],
    write: Box<Write>,
    body: impl Body<Data = Bytes>,
) -> HttpResult {
    write.require_valid()?;
    let (body, mut held) = match write.is_deletion() {
        true => (Bytes::new(), cx.body_budget().reserve()),
        false => cx.collect(body, cx.bodies.limits(&head.headers)).await?,
    };
    let written = execute(cx, head, quotas, write, body, &mut held).await?;
    let mut response = written.to_response();
    if written.status == StatusCode::CREATED {
        response.headers_mut().insert(header::LOCATION, location(cx, head));
    }
    Ok(response)
}

/// Executes a write that is authorized and [valid](Write::require_valid). `held` counts its body.
pub(super) async fn execute(
    cx: &Context,
    head: &Parts,
    quotas: &[Quota],
    mut write: Box<Write>,
    body: Bytes,
    held: &mut Reservation,
) -> WriteResult {
    debug_assert!(write.require_valid().is_ok(), "the write has an invalid header");
    write.check_body(!body.is_empty())?;
    if write.options.if_tail.is_some() {
        Box::pin(conditions::resolve_offset(cx, &mut write)).await?;
    }
    let Write {
        stream,
        action,
        options,
        ..
    } = *write;
    let scope = &Scope {
        cx,
        head,
        quotas,
        options: &options,
    };
    // All but the append are boxed, to keep its future small.
    match action {
        WriteAction::Append(append) => {
            let mut command = append::command(&options, stream, append.typed(body.len()), body);
            append::append(scope, &mut command, held).await
        }
        WriteAction::AppendOrCreate(append, creation) => {
            Box::pin(append::append_or_create(scope, stream, append, creation, body)).await
        }
        WriteAction::KeepAlive => Box::pin(append::keep_alive(scope, stream)).await,
        WriteAction::Claim(append) => Box::pin(append::claim(scope, stream, append, held)).await,
        WriteAction::Create(creation) => Box::pin(create::create(scope, stream, *creation, body, held)).await,
        WriteAction::Fork(fork) => Box::pin(forks::fork(scope, stream, *fork, body, held)).await,
        WriteAction::Delete(condition) => Box::pin(delete(scope, stream, Op::Delete(condition))).await,
        WriteAction::Discard => Box::pin(delete(scope, stream, Op::Discard)).await,
    }
}

async fn delete(scope: &Scope<'_>, stream: StreamName, op: Op) -> WriteResult {
    let Scope { cx, head, options, .. } = *scope;
    let mut command = Command::new(stream, op, Bytes::new());
    command.options.incarnation = options.incarnation;
    conditions::check_command(cx, options.if_none_match.as_ref(), &command).await?;
    match submit(cx, head, &[], &mut command).await? {
        // Releasing the source at once also deletes it, if it was retained only for this fork.
        Outcome::Fork(ForkOutcome::Deleted { pending_release }) => {
            Box::pin(cx.node.forks.release_now(*pending_release)).await;
            Written::of_deletion(&Outcome::Deleted)
        }
        outcome => Written::of_deletion(&outcome),
    }
}

/// The absolute URL of the request, as the client spelled it; with `https` if the connection is encrypted or a proxy says so.
fn location(cx: &Context, head: &Parts) -> HeaderValue {
    let sent = |name: HeaderName| head.headers.get(name).and_then(|value| value.to_str().ok());
    let authority = head.uri.authority().map(Authority::as_str);
    let host = authority.or_else(|| sent(header::HOST));
    let host = host
        .filter(|host| !host.is_empty())
        .unwrap_or_else(|| cx.node.config.advertised());
    // Each proxy adds its own value; the first is from the one that the client connected to.
    let protocol = sent(X_FORWARDED_PROTO).and_then(|protocols| protocols.split(',').next());
    let is_https = protocol.is_some_and(|protocol| protocol.trim().eq_ignore_ascii_case("https"));
    let is_https = is_https || ConnectionInfo::of(head).is_encrypted;
    let scheme = if is_https { "https" } else { "http" };
    let location = format!("{scheme}://{host}{}", in_ascii(head.uri.path()));
    HeaderValue::try_from(location).unwrap_or(HeaderValue::from_static("/"))
}
