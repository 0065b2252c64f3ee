//! PUT of a stream.

use bytes::Bytes;
use http::{HeaderMap, StatusCode, header};
use node_model::stream::{
    BucketRefusal, Command, CreateKind, LastAccepted, Lifetime, Op, Outcome, ProducerTuple, Refusal, SequencedCreate,
    StreamName, WriteOptions, is_json,
};

use super::{
    conditions,
    submit::{Scope, submit},
};
use crate::http::{
    body::Reservation,
    headers::{JSON_MODE, STREAM_MODE, value},
    json, lifetime, refusal,
    request::Creation,
    response,
    routes::bucket_of,
    written::{WriteResult, Written},
};

pub(super) async fn create(
    scope: &Scope<'_>,
    stream: StreamName,
    creation: Creation,
    mut body: Bytes,
    held: &mut Reservation,
) -> WriteResult {
    let Scope {
        cx,
        head,
        quotas,
        options,
    } = *scope;
    let Creation {
        create,
        sequence,
        json_mode,
        start,
    } = creation;
    if (json_mode || is_json(&create.content_type)) && !body.is_empty() {
        body = json::read(body, cx.json_limits, held).await?;
    }
    let (content_type, lifetime) = (create.content_type.clone(), create.lifetime);
    let sequence = sequence.of_create(!body.is_empty() || create.closed);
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
    let mut command = Command {
        options: WriteOptions {
            incarnation: options.incarnation,
            json_mode,
            lifecycle: options.lifecycle,
        },
        ..Command::new(stream, op, body)
    };
    let outcome = submit(cx, head, quotas, &mut command).await?;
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
    created(scope, outcome, settings, tuple.as_ref())
}

/// What the response to a PUT says about the stream, besides its outcome.
#[derive(Clone, Copy)]
pub(super) struct Settings<'a> {
    pub(super) content_type: &'a str,
    pub(super) json_mode: bool,
    pub(super) lifetime: Lifetime,
}

/// The result of a PUT. It names the producer if the first bytes are stored, by this request or an earlier one.
pub(super) fn created(
    scope: &Scope<'_>,
    outcome: Outcome,
    settings: Settings<'_>,
    tuple: Option<&ProducerTuple>,
) -> WriteResult {
    let content_type = settings.content_type;
    let accepted = tuple.map(|tuple| LastAccepted {
        epoch: tuple.epoch,
        seq: tuple.seq,
    });
    let (status, position, content_type, producer) = match &outcome {
        Outcome::Created { position } => (StatusCode::CREATED, position, content_type, accepted),
        Outcome::Duplicate { position, producer } => (StatusCode::OK, position, content_type, Some(*producer)),
        Outcome::Exists { position, .. } if conditions::forbids(scope.options.if_none_match.as_ref(), position) => {
            return Err(refusal::none_match(position));
        }
        Outcome::Exists { position, content_type } => (StatusCode::OK, position, &content_type[..], None),
        Outcome::Refused(Refusal::Gone) => return Err(refusal::name_taken()),
        other => return Err(response::unexpected_outcome("PUT", other)),
    };
    let mut headers = HeaderMap::new();
    headers.insert(header::CONTENT_TYPE, value(content_type));
    lifetime::put_lifetime(&mut headers, settings.lifetime);
    if settings.json_mode {
        headers.insert(STREAM_MODE, JSON_MODE);
    }
    Ok(Written {
        settings: Some(Box::new(headers)),
        ..Written::new(status, Some(*position), producer)
    })
}
