//! Buckets over HTTP: PUT, GET, HEAD, PATCH and DELETE of `/{bucket}`.

use bytes::Bytes;
use http::{Response, StatusCode, request::Parts};
use http_body::Body;
use node_model::stream::{BucketOutcome, BucketRefusal, Retention};

use super::context::Context;
use crate::http::{
    body,
    errors::{ApiError, ErrorCode},
    lifetime, refusal,
    request::{BucketRequest, not_a_stream, stream_remedy},
    response::{self, HttpResult},
    response_body::ResponseBody,
    routes::bucket_of,
};

/// Answers a request to a bucket.
pub(super) async fn bucket(
    cx: &Context,
    bucket: &str,
    request: BucketRequest,
    head: &Parts,
    body: impl Body<Data = Bytes>,
) -> HttpResult {
    let outcome = match request {
        BucketRequest::Get { local } => {
            let looked = cx.node.buckets.look(bucket, local, cx.deadline()).await;
            let Some((streams, retention)) = looked.map_err(refusal::read_failed)? else {
                return Err(with_stream_remedy(refusal::bucket_not_found(), bucket));
            };
            return Ok(bucket_response(StatusCode::OK, bucket, streams, retention));
        }
        BucketRequest::Create { retention } => {
            check_no_body(cx, bucket, head, body).await?;
            let made = cx.node.buckets.make(bucket, retention, cx.deadline()).await;
            if matches!(made, Ok(BucketOutcome::Created { .. })) {
                return Ok(bucket_response(StatusCode::CREATED, bucket, 0, retention));
            }
            made
        }
        BucketRequest::SetRetention { change } => {
            let set = cx.node.buckets.set_retention(bucket, change, cx.deadline()).await;
            if let Ok(BucketOutcome::Exists { retention, .. }) = set {
                let mut response = response::empty(StatusCode::NO_CONTENT);
                lifetime::put_retention(response.headers_mut(), retention);
                return Ok(response);
            }
            set
        }
        BucketRequest::Delete => cx.node.buckets.delete(bucket, cx.deadline()).await,
    };
    let outcome = outcome.map_err(|error| refusal::write_failed(error, head))?;
    outcome_response(outcome).map_err(|error| with_stream_remedy(error, bucket))
}

/// Explains the errors that a client gets if it takes `/{bucket}` for a stream, and nothing in its request shows that.
fn with_stream_remedy(error: ApiError, bucket: &str) -> ApiError {
    match error.code {
        "bucket_not_found" | "bucket_exists" | "bucket_not_empty" => error.with_remedy(&stream_remedy(bucket)),
        _ => error,
    }
}

/// The response to a deletion, or to another command that changed nothing.
fn outcome_response(outcome: BucketOutcome) -> HttpResult {
    match outcome {
        BucketOutcome::Deleted => Ok(response::empty(StatusCode::NO_CONTENT)),
        BucketOutcome::Exists { .. } => Err(ErrorCode::BucketExists.with_message("bucket already exists")),
        BucketOutcome::NotEmpty { streams } => Err(ErrorCode::BucketNotEmpty
            .with_message(
                "bucket is not empty; delete its streams first (expired streams, and deleted streams with forks, \
                 count until they are garbage-collected)",
            )
            .with_field("streams", streams)),
        BucketOutcome::NotFound => Err(refusal::bucket_not_found()),
        BucketOutcome::Busy => Err(refusal::bucket(BucketRefusal::Busy)),
        BucketOutcome::TooMany => Err(refusal::bucket(BucketRefusal::TooMany)),
        other => Err(response::internal("bucket", &other)),
    }
}

/// Rejects the creation of a bucket with a body, which would be lost. A chunked body is known to be empty only at its end.
async fn check_no_body(
    cx: &Context,
    bucket: &str,
    head: &Parts,
    body: impl Body<Data = Bytes>,
) -> Result<(), ApiError> {
    if body.is_end_stream() {
        return Ok(());
    }
    let limits = body::Limits {
        max_bytes: 0,
        ..cx.bodies.limits(&head.headers)
    };
    match cx.collect(body, limits).await {
        Err(error) if error.status == StatusCode::PAYLOAD_TOO_LARGE => Err(not_a_stream(bucket, "a body")),
        collected => collected.map(drop),
    }
}

/// Turns a missing stream into a missing bucket, if the request named a bucket that does not exist.
pub(in crate::http) async fn or_no_bucket(cx: &Context, not_found: ApiError, head: &Parts, local: bool) -> ApiError {
    let Some(bucket) = bucket_of(head, &cx.node.config) else {
        return not_found;
    };
    match cx.node.buckets.row(bucket, local, cx.deadline()).await {
        Ok(None) => refusal::bucket_not_found(),
        // Where the bucket is unknown, the missing stream is certain.
        Ok(Some(_)) | Err(_) => not_found,
    }
}

/// The response that describes a bucket.
fn bucket_response(status: StatusCode, bucket: &str, streams: u64, retention: Retention) -> Response<ResponseBody> {
    let mut response = response::json(status, &serde_json::json!({ "bucket_id": bucket, "streams": streams }));
    lifetime::put_retention(response.headers_mut(), retention);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rare_outcomes_have_their_error_codes() {
        let outcomes = [BucketOutcome::Busy, BucketOutcome::TooMany, BucketOutcome::Sealed];
        let codes = outcomes.map(|outcome| outcome_response(outcome).err().map(|error| error.code));
        assert_eq!(codes, ["bucket_busy", "too_many_buckets", "internal"].map(Some));
    }
}
