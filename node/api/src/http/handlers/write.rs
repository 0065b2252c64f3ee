//! PUT and DELETE of a stream, and the path of every client command to the service.

use bytes::Bytes;
use http::{HeaderName, HeaderValue, StatusCode, header, request::Parts, uri::Authority};
use http_body::Body;
use net::rt::Instant;

use super::{conditions, context::Context, quotas};
use crate::{
    access::Quota,
    http::{
        connection::ConnectionInfo,
        errors::ApiError,
        headers::{JSON_MODE, STREAM_MODE, in_ascii, value},
        json, lifetime, refusal, request,
        response::{self, HttpResult},
        routes::bucket_of,
    },
    service::{buckets::Missing, quotas::Admission},
    stream::{
        BucketRefusal, Command, Create, CreateKind, Delete, ForkOutcome, LastAccepted, Lifetime, Op, Outcome,
        ProducerTuple, Refusal, SequencedCreate, StreamName, WriteOptions, is_json,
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
    let json_mode = request::json_mode(&head.headers, &create.content_type)?;
    let lifecycle = conditions::lifecycle(cx, head, true).await?;
    let incarnation = conditions::incarnation(cx, head).await?;
    let start = conditions::start_offset(cx, head).await?;
    if json_mode {
        conditions::require_upgrade(cx).await?;
    }
    let (mut body, mut held) = cx.collect(body, cx.bodies.limits(&head.headers)).await?;
    if (json_mode || is_json(&create.content_type)) && !body.is_empty() {
        body = json::read(body, cx.json_limits, &mut held).await?;
    }
    let (content_type, lifetime) = (create.content_type.clone(), create.lifetime);
    let sequence = cx
        .node
        .create_sequence(sequence, !body.is_empty() || create.closed)
        .await;
    let sequence = sequence.map_err(refusal::sequence_unsupported)?;
    let tuple = sequence.producer.clone();
    let op = if sequence.is_empty() && start.is_none() {
        Op::Create(create)
    } else {
        let kind = match start {
            Some(start) => CreateKind::StreamAt(create, start),
            None => CreateKind::Stream(create),
        };
        Op::SequencedCreate(Box::new(SequencedCreate { kind, sequence }))
    };
    let command = Command {
        options: WriteOptions {
            incarnation,
            json_mode,
            lifecycle,
        },
        ..Command::new(stream, op, body)
    };
    let outcome = write(cx, head, quotas, command).await?;
    // On the flat route, the client has not named a bucket.
    if outcome == Outcome::Refused(Refusal::Bucket(BucketRefusal::NotFound))
        && bucket_of(head, &cx.node.config).is_none()
    {
        return Err(refusal::incarnation_mismatch(None));
    }
    let settings = Settings {
        content_type: &content_type,
        json_mode,
        lifetime,
    };
    created(cx, head, outcome, settings, tuple.as_ref())
}

/// What the response to a PUT says about the stream, besides its outcome.
#[derive(Clone, Copy)]
pub(super) struct Settings<'a> {
    pub(super) content_type: &'a str,
    pub(super) json_mode: bool,
    pub(super) lifetime: Lifetime,
}

/// The response to a PUT. It names the producer if the first bytes are stored, by this request or an earlier one.
pub(super) fn created(
    cx: &Context,
    head: &Parts,
    outcome: Outcome,
    settings: Settings<'_>,
    tuple: Option<&ProducerTuple>,
) -> HttpResult {
    let content_type = settings.content_type;
    let accepted = tuple.map(|tuple| LastAccepted {
        epoch: tuple.epoch,
        seq: tuple.seq,
    });
    let (status, position, content_type, producer) = match &outcome {
        Outcome::Created { position } => (StatusCode::CREATED, position, content_type, accepted),
        Outcome::Duplicate { position, producer } => (StatusCode::OK, position, content_type, Some(*producer)),
        Outcome::Exists { position, .. } if conditions::forbids(head, position)? => {
            return Err(refusal::none_match(position));
        }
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
    lifetime::put_lifetime(headers, settings.lifetime);
    if settings.json_mode {
        headers.insert(STREAM_MODE, JSON_MODE);
    }
    Ok(response)
}

pub(super) async fn delete(
    cx: &Context,
    head: &Parts,
    quotas: &[Quota],
    stream: StreamName,
    delete: Delete,
) -> HttpResult {
    let op = if request::is_discard(&head.headers)? {
        conditions::require_attempts(cx).await?;
        cx.audit("discard");
        Op::Discard
    } else {
        Op::Delete(delete)
    };
    let mut command = Command::new(stream, op, Bytes::new());
    command.options.incarnation = conditions::incarnation(cx, head).await?;
    match write(cx, head, quotas, command).await? {
        // Releasing the source at once also deletes it, if it was retained only for this fork.
        Outcome::Fork(ForkOutcome::Deleted { pending_release }) => {
            Box::pin(cx.node.forks.release_now(*pending_release)).await;
            response::deleted(Outcome::Deleted)
        }
        outcome => response::deleted(outcome),
    }
}

/// Checks `If-None-Match` and the quotas, and carries a client's command to the leader.
pub(super) async fn write(cx: &Context, head: &Parts, quotas: &[Quota], command: Command) -> Result<Outcome, ApiError> {
    let incarnation = command.options.incarnation;
    match &command.op {
        Op::Create(_) | Op::SequencedCreate(_) => {}
        Op::Append(append) => {
            conditions::check_if_none_match(cx, head, &command.stream, incarnation, Some(append)).await?;
        }
        _ => conditions::check_if_none_match(cx, head, &command.stream, incarnation, None).await?,
    }
    // A PUT with a token creates nothing, not even a bucket.
    let missing = match (&command.op, incarnation) {
        (Op::Create(_) | Op::SequencedCreate(_), None) if bucket_of(head, &cx.node.config).is_none() => Missing::Made,
        _ => Missing::Refused,
    };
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
