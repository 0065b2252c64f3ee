//! Every offset in a response names its incarnation: `OFFSET~TOKEN`.
//!
//! Handlers return plain offsets and `Stream-Incarnation`, which [`qualify`] combines. Only bodies that contain offsets need
//! [`PrintedOffset`](node_model::stream::PrintedOffset).

use http::{HeaderName, HeaderValue, Response};
use serde_json::Value;

use super::{
    errors::ApiError,
    headers::{
        STREAM_EARLIEST_OFFSET, STREAM_INCARNATION, STREAM_NEXT_OFFSET, STREAM_OFFSET, STREAM_SNAPSHOT_OFFSET, value,
    },
};

/// The response headers that hold an offset.
const HEADERS: [HeaderName; 4] = [
    STREAM_NEXT_OFFSET,
    STREAM_OFFSET,
    STREAM_EARLIEST_OFFSET,
    STREAM_SNAPSHOT_OFFSET,
];

/// The `Stream-Snapshot-Offset` of a bootstrap response without a snapshot.
const NO_SNAPSHOT: &str = "none";

/// The fields of errors that hold an offset.
const FIELDS: [&str; 3] = ["tail", "earliest", "snapshot"];

/// Qualifies the offsets in the headers of a response, and in the fields of an error, with its `Stream-Incarnation`.
pub(super) fn qualify<B>(result: &mut Result<Response<B>, ApiError>) {
    match result {
        Ok(response) => qualify_headers(response.headers_mut().iter_mut()),
        Err(error) => qualify_error(error),
    }
}

/// The same for an error.
pub(super) fn qualify_error(error: &mut ApiError) {
    let token = error.headers.iter().find(|(name, _)| name == STREAM_INCARNATION);
    let Some(token) = token.map(|(_, token)| text(token).to_owned()) else {
        return;
    };
    for name in FIELDS {
        if let Some(Value::String(offset)) = error.field_mut(name) {
            *offset = format!("{offset}~{token}");
        }
    }
    qualify_headers(error.headers.iter_mut().map(|(name, value)| (&*name, value)));
}

fn qualify_headers<'a>(headers: impl Iterator<Item = (&'a HeaderName, &'a mut HeaderValue)>) {
    let (mut token, mut offsets) = (None, HEADERS.map(|_| None));
    for (name, value) in headers {
        if name == STREAM_INCARNATION {
            token = Some(value);
        } else if let Some(at) = HEADERS
            .iter()
            .position(|it| it == name)
            .filter(|_| value != NO_SNAPSHOT)
        {
            offsets[at] = Some(value);
        }
    }
    let Some(token) = token else { return };
    for offset in offsets.into_iter().flatten() {
        *offset = value(format_args!("{}~{}", text(offset), text(token)));
    }
}

fn text(value: &HeaderValue) -> &str {
    value.to_str().unwrap_or_default()
}
