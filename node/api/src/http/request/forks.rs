//! Parser of PUT with `Stream-Forked-From`.

use http::{HeaderValue, Uri};
use node_dataplane::service::Expected;
use node_model::stream::{ForkRequest, IncarnationToken, Lifetime, Offset, ReadPosition, Retention, StreamName};
use node_policy::config;

use super::write_headers::closed;
use crate::http::{
    errors::{ApiError, ErrorCode},
    headers::{FORK_OFFSET, FORK_SUB_OFFSET, FORKED_FROM, Headers, content_type, if_match, plain_integer, single},
    lifetime,
    routes::{Route, route_with_roots, stream_at, stream_in},
};

/// The options of a PUT that creates a fork; none for any other.
///
/// # Errors
/// 400 if a header is invalid, or lacks another one that it needs.
pub(super) fn request(headers: &impl Headers, http: &config::Http) -> Result<Option<ForkRequest>, ApiError> {
    let source = single(headers, &FORKED_FROM)?;
    let offset = single(headers, &FORK_OFFSET)?;
    let sub = single(headers, &FORK_SUB_OFFSET)?;
    let Some(source) = source else {
        return match (offset, sub) {
            (None, None) => Ok(None),
            _ => Err(ErrorCode::BadFork
                .with_message("Stream-Fork-Offset and Stream-Fork-Sub-Offset require Stream-Forked-From")),
        };
    };
    Ok(Some(ForkRequest {
        content_type: content_type(headers)?,
        closed: closed(headers)?,
        if_match: if_match(headers)?,
        lifetime: Some(lifetime::lifetime(headers)?).filter(|lifetime| *lifetime != Lifetime::Forever),
        retention: lifetime::retention(headers)?,
        retention_default: Retention::default(),
        sub: match sub.map(sub_offset).transpose()? {
            Some(1..) if offset.is_none() => {
                return Err(ErrorCode::BadFork
                    .with_message("a Stream-Fork-Sub-Offset greater than 0 requires Stream-Fork-Offset"));
            }
            sub => sub.unwrap_or(0),
        },
        source: source_name(source, http)?,
        offset: offset.map(fork_offset).transpose()?.map(|(offset, _)| offset),
    }))
}

/// The stream that a path or a URL of this server names.
fn source_name(value: &HeaderValue, http: &config::Http) -> Result<StreamName, ApiError> {
    let bad = || {
        ErrorCode::BadFork
            .with_message("Stream-Forked-From must be the path of a stream on this server, such as /v1/stream/mystream")
    };
    let uri: Uri = value.to_str().ok().and_then(|text| text.parse().ok()).ok_or_else(bad)?;
    match route_with_roots(&uri, http) {
        Ok(Route::Stream(path)) => stream_at(&path),
        Ok(Route::InBucket(bucket, name)) => stream_in(bucket, &name),
        _ => Err(bad()),
    }
}

/// What `Stream-Fork-Offset` says about the incarnation of the source.
pub(super) fn expected_source(headers: &impl Headers) -> Result<Expected, ApiError> {
    let offset = single(headers, &FORK_OFFSET)?.map(fork_offset).transpose()?;
    let expected = |(offset, token)| Expected::default().at(ReadPosition::At(offset), token);
    Ok(offset.map(expected).unwrap_or_default())
}

fn fork_offset(value: &HeaderValue) -> Result<(Offset, Option<IncarnationToken>), ApiError> {
    let parsed = value.to_str().ok().and_then(|text| Offset::parse_qualified(text).ok());
    match parsed {
        Some((ReadPosition::At(offset), token)) => Ok((offset, token)),
        _ => Err(ErrorCode::BadOffset.with_message("Stream-Fork-Offset must be an offset returned by this server")),
    }
}

fn sub_offset(value: &HeaderValue) -> Result<u64, ApiError> {
    plain_integer(value).ok_or_else(|| {
        ErrorCode::BadFork.with_message(
            "Stream-Fork-Sub-Offset must be a non-negative decimal integer: a number of bytes, or of JSON messages",
        )
    })
}
