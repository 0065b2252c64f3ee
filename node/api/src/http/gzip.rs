//! Compression of JSON responses with gzip, for clients that ask for it.
//!
//! The encoding is a property of the response, not of the stream, so a compressed response has a weak `ETag`: it still
//! answers `If-None-Match`, and is refused as a precondition of a write, which needs strong ones (RFC 9110, 8.8.3 and
//! 13.1.1). Every response that could be compressed says `Vary: accept-encoding`. Events are never compressed: they would
//! wait in the encoder.
//!
//! The body is compressed piece by piece as the client drains it, which costs the encoder's window and one piece of memory.

use std::io::{self, Write};

use bytes::{Buf, Bytes};
use flate2::{Compression, write::GzEncoder};
use futures_util::stream;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use http_body::Body;
use http_body_util::BodyExt as _;
use net::rt::{self, Quantum};
use node_dataplane::service::ReadFailure;
use node_model::stream::is_json;

use super::{
    headers::{STREAM_MODE, vary},
    response_body::ResponseBody,
};

/// Shorter responses are not compressed: they fit in one packet anyhow.
const COMPRESS_FROM_BYTES: u64 = 1024;

/// Bytes compressed at once: a fraction of a millisecond, then other tasks run.
const STEP_BYTES: Quantum = Quantum::new(128..=64 * 1024);

/// About the memory of an encoder: its window, tables and buffers.
const ENCODER_BYTES: usize = 384 * 1024;

fn has_json(response: &HeaderMap) -> bool {
    let content_type = response.get(header::CONTENT_TYPE);
    content_type.is_some_and(|value| value.to_str().is_ok_and(is_json)) || response.contains_key(STREAM_MODE)
}

/// The memory that compression adds to a long response.
pub(super) fn encoder_bytes(request: &HeaderMap, response: &HeaderMap) -> usize {
    if has_json(response) && is_accepted(request) {
        ENCODER_BYTES
    } else {
        0
    }
}

/// Compresses the response to a GET if it is long JSON and the client `accepts` it.
pub(super) fn compress(accepts: bool, mut response: Response<ResponseBody>) -> Response<ResponseBody> {
    let status = response.status();
    let json = has_json(response.headers());
    if !(status == StatusCode::NOT_MODIFIED || status == StatusCode::OK && json) {
        return response;
    }
    let headers = response.headers_mut();
    vary(headers, HeaderValue::from_static("accept-encoding"));
    if !json || response.body().size_hint().lower() < COMPRESS_FROM_BYTES || !accepts {
        return response;
    }
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    headers.remove(header::CONTENT_LENGTH);
    if let Some(strong) = headers.get(header::ETAG) {
        let weak = [b"W/", strong.as_bytes()].concat();
        if let Ok(weak) = HeaderValue::try_from(weak) {
            headers.insert(header::ETAG, weak);
        }
    }
    response.map(|body| {
        let compressor = Compressor {
            body,
            rest: Bytes::new(),
            encoder: GzEncoder::new(Vec::new(), Compression::fast()),
            started: false,
        };
        ResponseBody::pieces(stream::try_unfold(Some(compressor), Compressor::next), None)
    })
}

/// Whether `Accept-Encoding` allows gzip, and prefers it no less than plain bytes (RFC 9110, 12.5.3).
pub(super) fn is_accepted(headers: &HeaderMap) -> bool {
    let (mut gzip, mut identity, mut any) = (None, None, None);
    for value in headers.get_all(header::ACCEPT_ENCODING) {
        let Ok(value) = value.to_str() else { return false };
        for item in value.split(',') {
            let mut parts = item.split(';').map(str::trim);
            let coding = parts.next().unwrap_or_default();
            // An invalid weight counts as 0.
            let weight = match parts.find_map(|part| part.strip_prefix("q=").or(part.strip_prefix("Q="))) {
                None => 1000,
                Some(text) => thousandths(text).unwrap_or(0),
            };
            match coding {
                "*" => any = Some(weight),
                coding if coding.eq_ignore_ascii_case("gzip") || coding.eq_ignore_ascii_case("x-gzip") => {
                    gzip = Some(weight);
                }
                coding if coding.eq_ignore_ascii_case("identity") => identity = Some(weight),
                _ => {}
            }
        }
    }
    let gzip = gzip.or(any).unwrap_or(0);
    gzip > 0 && gzip >= identity.unwrap_or(0)
}

/// `1`, `0.5`, `0.123`: in thousandths.
fn thousandths(text: &str) -> Option<u32> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if !matches!(whole, "0" | "1") || fraction.len() > 3 || !fraction.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    let sum = format!("{whole}{fraction:0<3}").parse().ok()?;
    (sum <= 1000).then_some(sum)
}

/// A body that is compressed on its way out.
struct Compressor {
    body: ResponseBody,
    /// Bytes of the body that are not compressed yet.
    rest: Bytes,
    encoder: GzEncoder<Vec<u8>>,
    /// Whether a step was done.
    started: bool,
}

impl Compressor {
    /// The next compressed piece, and what is left; nothing of it after the last one.
    async fn next(this: Option<Self>) -> Result<Option<(Bytes, Option<Self>)>, ReadFailure> {
        let Some(mut this) = this else { return Ok(None) };
        loop {
            while this.rest.is_empty() {
                match this.body.frame().await {
                    Some(frame) => this.rest = frame?.into_data().unwrap_or_default(),
                    None => return Ok(Some((in_memory(this.encoder.finish()).into(), None))),
                }
            }
            // The connection asks for more at once for as long as it can send: other tasks run between two steps.
            if std::mem::replace(&mut this.started, true) {
                rt::yield_now().await;
            }
            let step = this.rest.len().min(STEP_BYTES.get());
            in_memory(this.encoder.write_all(&this.rest[..step]));
            this.rest.advance(step);
            let compressed = std::mem::take(this.encoder.get_mut());
            if !compressed.is_empty() {
                return Ok(Some((compressed.into(), Some(this))));
            }
        }
    }
}

/// Writing to a `Vec` does not fail.
fn in_memory<T: Default>(written: io::Result<T>) -> T {
    debug_assert!(written.is_ok(), "a write to memory failed");
    written.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gzip_is_accepted_unless_plain_bytes_are_preferred() {
        let table = [
            (&["gzip"][..], true),
            (&["GZIP"], true),
            (&["x-gzip"], true),
            (&["deflate, gzip;q=1.0, *;q=0.5"], true),
            (&["deflate", "gzip"], true),
            (&["*"], true),
            (&["gzip;q=0.001"], true),
            (&["gzip;q=0.5, identity;q=0.5"], true),
            (&["gzip;q=0.5, identity"], false),
            (&["gzip;q=0"], false),
            (&["gzip; q=0, *"], false),
            (&["*;q=0"], false),
            (&["identity"], false),
            (&["br, deflate"], false),
            (&[""], false),
            (&[], false),
            (&["gzip;q=x"], false),
            (&["gzip;q=2"], false),
            (&["gzip;q=0.1234"], false),
        ];
        for (values, expected) in table {
            let mut headers = HeaderMap::new();
            for value in values {
                headers.append(header::ACCEPT_ENCODING, HeaderValue::from_static(value));
            }
            assert_eq!(is_accepted(&headers), expected, "{values:?}");
        }
    }
}
