//! `/v1/copy`: reads and writes a stream with its commit times and the state of its writers.

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{HeaderValue, Response, StatusCode, header, request::Parts};
use http_body::Body;
use node_dataplane::copy_api::{self, Capabilities, HEAD_BYTES_MAX, Import};
use node_dataplane::service::{Expected, Query, ReadFailure, claim_order, copy::PageRequest, read::Reading};
use node_model::stream::{
    Command, LOG_FORMAT_REWIND, Op, Outcome, ReadPosition, Refusal, StreamName, copy::fingerprint,
};
use node_policy::access::{Account, Grant, Quota, Right, Target};
use serde_json::json;

use super::{conditions, context::Context, submit::submit};
use crate::http::{
    body::{Limits, Reservation},
    errors::{ApiError, ErrorCode},
    headers::{
        self, DEFAULT_CONTENT_TYPE, NO_STORE, STREAM_EARLIEST_OFFSET, STREAM_IF_UNMODIFIED, STREAM_INCARNATION, value,
    },
    json, refusal,
    response::{self, HttpResult},
    response_body::ResponseBody,
    restored_tags,
};

/// `grant` is `None` on a node without access rules.
pub(super) async fn capabilities(cx: &Context, grant: Option<&Grant>) -> HttpResult {
    let membership = &cx.node.membership;
    let Some(cluster) = membership.status().cluster.filter(|_| membership.is_member()) else {
        return Err(ErrorCode::NoLeader.with_message("this node has not joined its cluster yet; retry later"));
    };
    // Every import needs the permission to close, even for an open stream. A client without it copies with appends.
    let mut rights = [Right::Operate].into_iter().chain(cx.node.access.policy().close);
    // What an anonymous client may read is public.
    let is_protected = grant.is_some_and(|grant| grant.account != Account::Anonymous);
    // Every client that can copy data must be able to pass these on. A digest is no secret, but a name is.
    let revoked = Box::pin(cx.node.revocations.all(cx.deadline())).await;
    let revoked =
        revoked.map_err(|error| ErrorCode::NoLeader.with_message(format!("cannot read the revocations: {error}")))?;
    let mut revoked = cx.node.access.rules().names_of(&revoked);
    if grant.is_some_and(|grant| !grant.allows(Right::Metrics, Target::Any)) {
        revoked.values_mut().for_each(String::clear);
    }
    let capabilities = Capabilities {
        // The id itself requires the permission `metrics`.
        cluster: fingerprint(&cluster.0),
        is_upgraded: true,
        is_permitted: grant.is_none_or(|grant| rights.all(|right| grant.check(right, Target::Any).is_ok())),
        is_protected: Some(is_protected),
        revoked_tokens: Some(revoked),
    };
    Ok(response::json(StatusCode::OK, &json!(capabilities)))
}

pub(super) async fn page(cx: &Context, head: &Parts, name: &StreamName, request: &PageRequest) -> HttpResult {
    let query = Query {
        expected: Expected::of(headers::incarnation(&head.headers)?),
        ..Query::new(name.clone(), ReadPosition::Start, false, cx.deadline())
    };
    let found = cx.node.reader.page(&query, request).await;
    let (mut page, readings) = found.map_err(refusal::read_failed)?;
    let restore = cx.node.membership.last_restore();
    if let Some(tag) = restore.and_then(|restore| restored_tags::qualified(&page.stream.etag, restore)) {
        page.stream.etag = tag;
    }
    let mut response = Response::new(frame(copy_api::encode(&page, &[]), readings));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(DEFAULT_CONTENT_TYPE));
    headers.insert(header::CACHE_CONTROL, NO_STORE);
    headers.insert(STREAM_INCARNATION, value(page.stream.version.incarnation));
    Ok(response)
}

/// The bytes are fetched as the client drains them, because a single append or snapshot may be large.
fn frame(first_line: Bytes, readings: Vec<Reading>) -> ResponseBody {
    let len = first_line.len() as u64 + readings.iter().map(Reading::left).sum::<u64>();
    let rest = stream::try_unfold(readings, |mut readings| async move {
        readings.retain(|reading| reading.left() > 0);
        let Some(reading) = readings.first_mut() else {
            return Ok::<_, ReadFailure>(None);
        };
        let piece = reading.next().await?;
        Ok(Some((piece, readings)))
    });
    ResponseBody::pieces(stream::iter([Ok(first_line)]).chain(rest), Some(len))
}

pub(super) async fn import(
    cx: &Context,
    head: &Parts,
    quotas: &[Quota],
    name: StreamName,
    body: impl Body<Data = Bytes>,
) -> HttpResult {
    let expected = headers::incarnation(&head.headers)?;
    let is_conditional = headers::flag(&head.headers, &STREAM_IF_UNMODIFIED, "Stream-If-Unmodified")?;
    let (mut import, data, mut held) = receive(cx, head, body).await?;
    import.records_end = cx.node.membership.log_format() >= LOG_FORMAT_REWIND;
    let (row, position) = conditions::row(cx, &name, expected).await?;
    if row.is_json() {
        check_boundaries(&import, &data)?;
        json::check_stored(data.clone(), cx.json_limits, &mut held).await?;
    }
    let has_times = cx.node.reader.require_commit_times(&name, cx.deadline()).await;
    has_times.map_err(refusal::read_failed)?;

    let offset = import.offset;
    let mut command = Command::new(name, Op::Import(Box::new(import)), data);
    // The data was checked for this incarnation, and no repetition of the command may reach a later one.
    command.options.incarnation = position.token;
    let if_none_match = headers::condition(&head.headers, &http::header::IF_NONE_MATCH)?;
    conditions::check_command(cx, if_none_match.as_ref(), &command).await?;
    if is_conditional {
        claim_order::make_conditional(&mut command);
    }
    match submit(cx, head, quotas, &mut command).await? {
        Outcome::Appended { position, .. } => {
            let mut response = response::at_position(StatusCode::NO_CONTENT, &position);
            let earliest = value(position.earliest);
            response.headers_mut().insert(STREAM_EARLIEST_OFFSET, earliest);
            Ok(response)
        }
        Outcome::Refused(Refusal::IfMatch { ref position }) => Err(ErrorCode::PreconditionFailed
            .with_message(format!(
                "the stream does not end at offset {offset}{}; compare it with its source again",
                if is_conditional {
                    ", or a client has written to it"
                } else {
                    ""
                }
            ))
            .with_position(position)),
        other => Err(response::unexpected_outcome("POST", &other)),
    }
}

/// A valid import, its data, and the memory of both.
async fn receive(
    cx: &Context,
    head: &Parts,
    body: impl Body<Data = Bytes>,
) -> Result<(Import, Bytes, Reservation), ApiError> {
    // `http.max_body` limits only the data, so that every append of an equally configured source fits.
    let limits = cx.bodies.limits(&head.headers);
    let max_bytes = (limits.max_bytes + HEAD_BYTES_MAX as u64).min(cx.node.config.http.max_inflight);
    let (body, held) = cx.collect(body, Limits { max_bytes, ..limits }).await?;
    let (import, data) = copy_api::decode::<Import>(&body).map_err(invalid)?;
    // A JSON message is stored with one byte more than it was sent with.
    if data.strip_suffix(&[json::END]).unwrap_or(&data).len() as u64 > limits.max_bytes {
        return Err(limits.too_large());
    }
    import.check(data.len() as u64).map_err(invalid)?;
    Ok((import, data, held))
}

/// Readers and retention rely on a message ending wherever an append does.
fn check_boundaries(import: &Import, data: &[u8]) -> Result<(), ApiError> {
    let mut end = 0;
    for append in &import.appends {
        end += append.len as usize;
        if data[end - 1] != json::END {
            return Err(invalid(format!(
                "an append ends inside a JSON message, at byte {end} of the data"
            )));
        }
    }
    Ok(())
}

fn invalid(reason: impl std::fmt::Display) -> ApiError {
    ErrorCode::BadImport.with_message(format!("invalid import: {reason}"))
}
