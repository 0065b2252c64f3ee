//! Translates between single writes and the items of `POST /v1/append`, so that any client can use that route unchanged.

use std::collections::BTreeMap;

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::{Method, Request, Response};
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde_json::{Map, Value, json};

/// The documented limit on a header of an item.
const VALUE_BYTES_MAX: usize = 4096;

/// A line of the response.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    index: usize,
    status: u16,
    headers: BTreeMap<String, String>,
    error: Option<Value>,
}

/// The item that stands for a request, if there is one.
#[must_use]
pub fn item(request: &Request<Bytes>) -> Option<Value> {
    let path = request.uri().path().strip_prefix("/v1/stream/")?;
    let is_write = [Method::POST, Method::PUT, Method::DELETE].contains(request.method());
    if !is_write || request.uri().query().is_some() || path.starts_with("__ds/") {
        return None;
    }
    let mut headers = Map::new();
    for (name, value) in request.headers() {
        let allowed = ["stream-", "producer-", "content-type", "if-match", "if-none-match"];
        let is_allowed = allowed.iter().any(|prefix| name.as_str().starts_with(prefix));
        let is_repeated = headers.insert(name.to_string(), value.to_str().ok()?.into()).is_some();
        if !is_allowed || is_repeated || value.len() > VALUE_BYTES_MAX {
            return None;
        }
    }
    let (field, body) = match str::from_utf8(request.body()) {
        Ok(text) => ("body", text.to_owned()),
        Err(_) => ("base64", STANDARD.encode(request.body())),
    };
    let stream = percent_decode_str(path).decode_utf8().ok()?;
    Some(json!({ "stream": stream, "method": request.method().as_str(), "headers": headers, field: body }))
}

/// The index of a line's item, and the response that its single request would have had. `None` if the line is malformed.
#[must_use]
pub fn result(line: &[u8]) -> Option<(usize, Response<Bytes>)> {
    let line: Line = serde_json::from_slice(line).ok()?;
    // Only the enclosing response has this header.
    let mut response = Response::builder()
        .status(line.status)
        .header("cache-control", "no-store");
    for (name, value) in line.headers {
        response = response.header(name, value);
    }
    let body = match line.error {
        Some(error) if line.status >= 400 => json!({ "error": error }).to_string(),
        None if line.status < 300 => String::new(),
        _ => return None,
    };
    Some((line.index, response.body(body.into()).ok()?))
}
