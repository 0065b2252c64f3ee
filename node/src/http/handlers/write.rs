//! PUT, POST and DELETE of a stream.

use bytes::Bytes;
use http::{HeaderName, HeaderValue, StatusCode, header, request::Parts, uri::Authority};
use http_body::Body;
use net::rt::Instant;

use super::{context::Context, quotas};
use crate::{
    access::Quota,
    http::{
        body,
        connection::ConnectionInfo,
        errors::ApiError,
        headers::{condition, in_ascii, value},
        json, lifetime, refusal, request,
        response::{self, HttpResult},
        routes::bucket_of,
    },
    service::{ReadError, buckets::Missing, quotas::Admission},
    stream::{
        Append, Command, Create, CreateKind, Delete, ForkOutcome, LastAccepted, Lifetime, Op, Outcome, ProducerTuple,
        Refusal, SequencedCreate, StreamName, StreamPosition, StreamRow, is_json, same_content_type,
    },
    traces::Recorder,
};

/// The protocol by which the client reached a proxy.
const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");

pub(super) async fn create<B>(
    cx: &Context,
    head: &Parts,
    quotas: &[Quota],
    stream: StreamName,
    create: Create,
    body: B,
) -> HttpResult
where
    B: Body<Data = Bytes>,
{
    let sequence = request::sequence(&head.headers)?;
    let (mut body, mut held) = body::collect(body, cx.bodies.limits(&head.headers), &cx.bodies.budget).await?;
    if is_json(&create.content_type) && !body.is_empty() {
        body = json::read(body, cx.json_limits, &mut held).await?;
    }
    let (content_type, lifetime) = (create.content_type.clone(), create.lifetime);
    let sequence = cx
        .node
        .create_sequence(sequence, !body.is_empty() || create.closed)
        .await;
    let sequence = sequence.map_err(refusal::upgrade_unfinished)?;
    let tuple = sequence.producer.clone();
    let op = if sequence.is_empty() {
        Op::Create(create)
    } else {
        let kind = CreateKind::Stream(create);
        Op::SequencedCreate(Box::new(SequencedCreate { kind, sequence }))
    };
    let outcome = write(cx, head, quotas, stream, op, body).await?;
    created(cx, head, outcome, &content_type, lifetime, tuple.as_ref())
}

/// The response to a PUT. It names the producer if the first bytes are stored, by this request or an earlier one.
pub(super) fn created(
    cx: &Context,
    head: &Parts,
    outcome: Outcome,
    content_type: &str,
    lifetime: Lifetime,
    tuple: Option<&ProducerTuple>,
) -> HttpResult {
    let accepted = tuple.map(|tuple| LastAccepted {
        epoch: tuple.epoch,
        seq: tuple.seq,
    });
    let (status, position, content_type, producer) = match &outcome {
        Outcome::Created { position } => (StatusCode::CREATED, position, content_type, accepted),
        Outcome::Duplicate { position, producer } => (StatusCode::OK, position, content_type, Some(*producer)),
        Outcome::Exists { position, .. } if forbids(head, position)? => return Err(refusal::none_match(position)),
        Outcome::Exists { position, content_type } => (StatusCode::OK, position, &content_type[..], None),
        Outcome::Refused(Refusal::Gone) => return Err(refusal::name_taken()),
        other => return Err(response::unexpected_outcome("PUT", other)),
    };
    let mut response = response::at_position(status, position);
    let headers = response.headers_mut();
    if status == StatusCode::CREATED {
        headers.insert(header::LOCATION, location(cx, head));
    }
    headers.insert(header::CONTENT_TYPE, value(content_type));
    response::put_producer(headers, producer);
    lifetime::put_lifetime(headers, lifetime);
    Ok(response)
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
    let (mut body, mut held) = body::collect(body, cx.bodies.limits(&head.headers), &cx.bodies.budget).await?;
    let append = request::typed(append, &head.headers, body.len())?;
    if append.content_type.as_deref().is_some_and(is_json) {
        body = match json::read(body, cx.json_limits, &mut held).await {
            Ok(messages) if messages.is_empty() => {
                return Err(invalid_body(cx, &stream, &append, request::no_messages()).await);
            }
            Ok(messages) => messages,
            Err(error) => return Err(invalid_body(cx, &stream, &append, error).await),
        };
    }
    let stored = !body.is_empty();
    response::appended(write(cx, head, quotas, stream, Op::Append(append), body).await?, stored)
}

pub(super) async fn delete(
    cx: &Context,
    head: &Parts,
    quotas: &[Quota],
    stream: StreamName,
    delete: Delete,
) -> HttpResult {
    match write(cx, head, quotas, stream, Op::Delete(delete), Bytes::new()).await? {
        // Releasing the source at once also deletes it, if it was retained only for this fork.
        Outcome::Fork(ForkOutcome::Deleted { pending_release }) => {
            Box::pin(cx.node.forks.release_now(*pending_release)).await;
            response::deleted(Outcome::Deleted)
        }
        outcome => response::deleted(outcome),
    }
}

pub(super) async fn write(
    cx: &Context,
    head: &Parts,
    quotas: &[Quota],
    stream: StreamName,
    op: Op,
    body: Bytes,
) -> Result<Outcome, ApiError> {
    if !matches!(op, Op::Create(_) | Op::SequencedCreate(_)) && head.headers.contains_key(header::IF_NONE_MATCH) {
        check_if_none_match(cx, head, &stream, &op).await?;
    }
    let missing = bucket_of(head).map_or(Missing::Made, |_| Missing::Refused);
    let command = Command::new(stream, op, body);
    let _reservation = match quotas {
        [] => None,
        // Boxed to keep the future small: most writes have no quota.
        _ => match Box::pin(quotas::admit(cx, quotas, &command)).await? {
            Admission::Execute(reservation) => reservation,
            Admission::Fail(refusal) => return Ok(Outcome::Refused(refusal)),
        },
    };
    let began = Instant::now();
    let written = cx
        .node
        .write_routed(command, missing, cx.routing(head), cx.deadline())
        .await;
    if let Some(recorder) = head.extensions.get::<Recorder>() {
        trace_write(cx, recorder, began);
    }
    written.map_err(|error| refusal::write_failed(error, head))
}

/// Traces how long a majority took to store a command, and the sync of the journal here that came first after it began.
fn trace_write(cx: &Context, recorder: &Recorder, began: Instant) {
    let now = Instant::now();
    recorder.step("replicate", began, now);
    let within = now.saturating_duration_since(began);
    if let Some((ago, took)) = cx.node.groups.journal().first_sync(within) {
        recorder.step("sync the journal", now - ago, now - ago + took);
    }
}

/// Refuses a POST or DELETE whose `If-None-Match` names the present state of the stream. A stream never returns to an earlier
/// state, so this need not be one step with the write.
async fn check_if_none_match(cx: &Context, head: &Parts, stream: &StreamName, op: &Op) -> Result<(), ApiError> {
    let row = cx.row(stream, false).await?;
    if !forbids(head, &row.position())? {
        return Ok(());
    }
    // A condition counts only where the request would succeed without it (RFC 9110, 13.2.1).
    let objection = match op {
        Op::Append(append) => objection(&row, append),
        _ => None,
    };
    Err(objection.unwrap_or_else(|| refusal::none_match(&row.position())))
}

/// The error for an invalid JSON body, unless the stream is missing, closed, or of another type: those errors come first.
async fn invalid_body(cx: &Context, stream: &StreamName, append: &Append, error: ApiError) -> ApiError {
    match cx.node.reader.look(stream, false, cx.deadline()).await {
        Ok(row) => objection(&row, append).unwrap_or(error),
        Err(ReadError::NotFound) => refusal::not_found(),
        Err(ReadError::Gone) => refusal::gone(),
        _ => error,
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

/// Whether the request's `If-None-Match` names a stream in this state.
fn forbids(head: &Parts, position: &StreamPosition) -> Result<bool, ApiError> {
    let condition = condition(&head.headers, &header::IF_NONE_MATCH)?;
    Ok(condition.is_some_and(|condition| condition.forbids_write(position)))
}

/// The error for any append with a body, if the stream is closed or of another type.
fn objection(row: &StreamRow, append: &Append) -> Option<ApiError> {
    let sent = append.content_type.as_ref()?;
    if row.closed.is_some() {
        return Some(refusal::closed(&row.position()));
    }
    let is_same = same_content_type(sent, &row.content_type);
    (!is_same).then(|| refusal::content_type_mismatch(&row.content_type))
}
