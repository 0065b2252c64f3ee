//! PUT with `Stream-Forked-From`: creates a fork of a stream.

use bytes::Bytes;
use node_dataplane::service::{ReadError, buckets::Missing, forks::NoOrigin};
use node_model::stream::{ForkRefusal, Outcome, Refusal, StreamName, StreamRow, find_duplicate};

use super::{
    conditions,
    create::{Settings, created},
    quotas::reserve_fork,
    submit::Scope,
};
use crate::http::{
    body::Reservation,
    errors::{ApiError, ErrorCode},
    json, refusal,
    request::ForkCreation,
    routes::bucket_of,
    written::WriteResult,
};

/// How often a fork is tried if its source is replaced meanwhile.
const ATTEMPTS: usize = 3;

/// PUT of a fork.
pub(super) async fn fork(
    scope: &Scope<'_>,
    stream: StreamName,
    fork: ForkCreation,
    body: Bytes,
    held: &mut Reservation,
) -> WriteResult {
    let Scope {
        cx,
        head,
        quotas,
        options,
    } = *scope;
    let ForkCreation {
        mut request,
        sequence,
        source,
        needs_json,
    } = fork;
    let (expected, lifecycle) = (options.incarnation, options.lifecycle);
    let missing = match bucket_of(head, &cx.node.config) {
        Some(_) => Missing::Refused,
        None => Missing::Made,
    };
    let deadline = cx.deadline();
    for _ in 0..ATTEMPTS {
        // A fork that exists already is returned, even if its source is gone.
        match cx.node.reader.row(&stream, false, deadline).await {
            Ok((view, row, _)) => {
                let position = conditions::identified(&stream, &row, view.restores(), expected)?;
                let known = match &sequence.producer {
                    Some(tuple) => view.until(deadline).producer(&stream, &tuple.id).await,
                    None => Ok(None),
                };
                let known = known.map_err(|failure| refusal::read_failed(failure.into()))?;
                let producer_state = known
                    .and_then(|(now, producer_state)| producer_state.filter(|_| now.incarnation == row.incarnation));
                // As in `SequenceHeaders::of_create`: a request without bytes appends nothing.
                let appends = !body.is_empty() || request.closed;
                let tuple = sequence.producer.as_ref().filter(|_| appends);
                let producer = tuple.and_then(|tuple| find_duplicate(producer_state.as_ref(), tuple));
                // It may have been closed since it was created.
                request.closed |= producer.is_some() && row.closed.is_some();
                let mut outcome = match (row.match_fork_request(&request, &lifecycle), producer) {
                    _ if needs_json && !row.is_json() => Outcome::Refused(Refusal::Conflict {
                        position,
                        content_type: row.content_type.clone(),
                    }),
                    (Ok(_), Some(producer)) => {
                        let known = producer_state.as_ref().zip(tuple);
                        let position = known.map_or(position, |(state, tuple)| {
                            state.position_of_duplicate(tuple.seq, position)
                        });
                        Outcome::Duplicate { position, producer }
                    }
                    (outcome, _) => outcome.unwrap_or_else(Outcome::Refused),
                };
                outcome.set_token(position.token);
                // A source cannot be recreated while it has forks, so a live one is this fork's own.
                if source.is_set()
                    && !matches!(outcome, Outcome::Refused(_))
                    && let Err(error) = conditions::look_up(cx, &request.source, source, false).await
                    && !matches!(error.code, "stream_gone" | "stream_not_found")
                {
                    return Err(error);
                }
                return created(scope, outcome, settings(&row), None);
            }
            Err(ReadError::NotFound) if expected.is_some() => return Err(refusal::incarnation_mismatch(None)),
            Err(ReadError::NotFound) if request.if_match.is_none() => {}
            Err(ReadError::NotFound) => return Err(refusal::refused(&Refusal::IfMatch { position: None })),
            Err(ReadError::Gone) => return Err(refusal::name_taken()),
            Err(error) => return Err(refusal::read_failed(error)),
        }
        let _reservation = reserve_fork(cx, quotas, &body).await?;
        let forks = &cx.node.forks;
        let origin = forks.origin(&request, source, json::END, deadline).await;
        let origin = origin.map_err(no_origin)?;
        if needs_json && !origin.row.is_json() {
            return Err(ErrorCode::ContentTypeMismatch
                .with_message("the source stream is not in JSON mode, and a fork inherits its mode; omit Stream-Mode")
                .with_field("expected", origin.row.content_type.as_str()));
        }
        let settings = Settings {
            lifetime: request.lifetime.unwrap_or(origin.row.lifetime),
            ..settings(&origin.row)
        };
        let first = if origin.row.is_json() && !body.is_empty() {
            json::read(body.clone(), cx.json_limits, held).await?
        } else {
            body.clone()
        };
        let sequence = sequence.clone().of_create(!first.is_empty() || request.closed);
        sequence.may_begin().map_err(|refusal| refusal::refused(&refusal))?;
        let tuple = sequence.producer.clone();
        let first = (first, sequence, lifecycle);
        let forked = forks.fork(&stream, request.clone(), &origin, first, missing, deadline);
        match forked.await.map_err(|error| refusal::write_failed(error, head))? {
            Outcome::Refused(Refusal::Fork(ForkRefusal::IncarnationChanged | ForkRefusal::IntentGone)) => {}
            // A concurrent request created it. The next round compares the idle timeout.
            Outcome::Exists { .. } if lifecycle.idle_timeout_s.is_some() => {}
            outcome => return created(scope, outcome, settings, tuple.as_ref()),
        }
    }
    Err(refusal::fork(ForkRefusal::IncarnationChanged))
}

fn settings(row: &StreamRow) -> Settings<'_> {
    Settings {
        content_type: &row.content_type,
        json_mode: row.json_mode,
        lifetime: row.lifetime,
    }
}

fn no_origin(error: NoOrigin) -> ApiError {
    match error {
        NoOrigin::Refused(refusal) => refusal::fork(refusal),
        NoOrigin::ContentType { expected } => ErrorCode::ContentTypeMismatch
            .with_message(format!(
                "content type mismatch: the source stream has {expected}; send that Content-Type, or omit it"
            ))
            .with_field("expected", expected),
        NoOrigin::NoBoundary => refusal::not_a_boundary(),
        NoOrigin::PastAppend => ErrorCode::ForkSubOffsetBeyondAppend.with_message(
            "Stream-Fork-Sub-Offset is beyond the end of the append at Stream-Fork-Offset; use a later \
             Stream-Fork-Offset",
        ),
        NoOrigin::Read(ReadError::NotFound) => refusal::fork(ForkRefusal::NoSource),
        NoOrigin::Read(ReadError::Gone) => refusal::fork(ForkRefusal::SourceGone),
        NoOrigin::Read(error) => refusal::read_failed(error),
    }
}
