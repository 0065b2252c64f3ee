//! PATCH of a stream: changes its retention.

use http::{StatusCode, header, request::Parts};
use node_dataplane::service::retention::{self, RetentionError, RetentionRequest};
use node_model::stream::{Outcome, StreamName};

use super::{conditions, context::Context};
use crate::http::{
    headers::{STREAM_EARLIEST_OFFSET, condition, incarnation, value},
    lifetime, refusal,
    response::{self, HttpResult},
};

pub(super) async fn set_retention(
    cx: &Context,
    head: &Parts,
    stream: StreamName,
    request: RetentionRequest,
) -> HttpResult {
    let token = incarnation(&head.headers)?;
    let if_none_match = condition(&head.headers, &header::IF_NONE_MATCH)?;
    conditions::check_if_none_match(cx, if_none_match.as_ref(), &stream, token, None).await?;
    let set = retention::set_retention(&cx.node.reader, &stream, &request, token, cx.deadline()).await;
    let (outcome, retention) = set.map_err(|error| match error {
        RetentionError::Read(error) => refusal::read_failed(error),
        RetentionError::Write(error) => refusal::write_failed(error, head),
    })?;
    let Outcome::Trimmed { position } = outcome else {
        return Err(response::unexpected_outcome("PATCH", &outcome));
    };
    let mut response = response::at_position(StatusCode::NO_CONTENT, &position);
    let headers = response.headers_mut();
    headers.insert(STREAM_EARLIEST_OFFSET, value(position.earliest));
    lifetime::put_retention(headers, retention);
    Ok(response)
}
