//! The result of a delivery attempt: the response of the receiver, or an error.

use std::{
    io::{self, Read},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use flate2::read::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};
use http::{HeaderMap, Response, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::Value;

use super::url::UrlRejected;

/// For the head of a response, and for its body before and after decoding.
pub(super) const RESPONSE_BYTES_MAX: usize = 64 * 1024;

/// For the connection to each address, and for the TLS handshake.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A 2xx response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// Its body is a JSON object with `"done": true`.
    Done,
    /// It also has `failed` or `acks`.
    DoneExcept {
        /// The streams that have failed, or null.
        failed: Value,
        /// The streams that were processed only in part, or null.
        acks: Value,
    },
    /// It has any other body: the receiver will call back.
    Accepted,
}

/// The value of `Retry-After`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetryAfter {
    /// A delay in milliseconds.
    Delay(u64),
    /// A time in Unix milliseconds.
    At(u64),
}

impl RetryAfter {
    /// A time is taken relative to the `Date` of the response, because the receiver's clock may differ from this node's.
    fn of(headers: &HeaderMap) -> Option<Self> {
        let text = |name| Some(headers.get(name)?.to_str().ok()?.trim());
        let unix_ms = |time: SystemTime| u64::try_from(time.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok();
        let time_ms = |name| unix_ms(httpdate::parse_http_date(text(name)?).ok()?);
        // The cast saturates.
        if let Some(seconds) = text(header::RETRY_AFTER)?
            .parse::<f64>()
            .ok()
            .filter(|seconds| *seconds >= 0.0)
        {
            return Some(Self::Delay((seconds * 1000.0) as u64));
        }
        let at_ms = time_ms(header::RETRY_AFTER)?;
        Some(time_ms(header::DATE).map_or(Self::At(at_ms), |date_ms| Self::Delay(at_ms.saturating_sub(date_ms))))
    }

    /// The delay in milliseconds.
    #[must_use]
    pub fn delay_ms(self, now_ms: u64) -> u64 {
        match self {
            Self::Delay(delay_ms) => delay_ms,
            Self::At(at_ms) => at_ms.saturating_sub(now_ms),
        }
    }
}

/// Why an attempt failed. Messages are shown to clients, so they contain nothing that the receiver sent except its
/// status code.
#[derive(Debug, thiserror::Error)]
pub enum DeliveryError {
    /// The address policy does not allow the host.
    #[error(transparent)]
    Rejected(#[from] UrlRejected),
    /// The host has no address.
    #[error("cannot resolve the webhook host: {0}")]
    Resolve(io::Error),
    /// No address accepted the connection.
    #[error("cannot connect to the receiver: {}", .0.kind())]
    Connect(io::Error),
    /// The TLS handshake failed.
    #[error("TLS handshake with the receiver failed: {0}")]
    Tls(io::Error),
    /// The connection or the TLS handshake took too long.
    #[error("no connection to the receiver within {} s", CONNECT_TIMEOUT.as_secs())]
    ConnectTimeout,
    /// The connection was closed, or the response is not HTTP.
    #[error("no valid response from the receiver: {0}")]
    Http(#[from] hyper::Error),
    /// The request cannot be encoded.
    #[error("invalid webhook request: {0}")]
    Request(#[from] http::Error),
    /// The status is not 2xx.
    #[error("receiver responded with status {status}")]
    Status {
        /// The status code.
        status: u16,
        /// When the receiver wants the next request.
        retry_after: Option<RetryAfter>,
    },
    /// The body of the response cannot be decoded.
    #[error("response of the receiver is corrupt, or has another Content-Encoding than gzip or deflate")]
    Encoding,
    /// The body of the response is too large.
    #[error("response of the receiver exceeds {} KiB", RESPONSE_BYTES_MAX / 1024)]
    ResponseTooLarge,
}

impl DeliveryError {
    /// Whether the receiver takes no requests now, whatever their content.
    #[must_use]
    pub fn is_unavailable(&self) -> bool {
        match self {
            Self::Rejected(_)
            | Self::Resolve(_)
            | Self::Connect(_)
            | Self::Tls(_)
            | Self::ConnectTimeout
            | Self::Request(_) => true,
            Self::Status { status, retry_after } => *status == 429 || retry_after.is_some(),
            Self::Http(_) | Self::Encoding | Self::ResponseTooLarge => false,
        }
    }

    /// Whether it is typical of a receiver that has crashed, or of a proxy or platform whose application is down.
    #[must_use]
    pub fn may_be_outage(&self) -> bool {
        match self {
            Self::Status { status, .. } => matches!(status, 300..=399 | 401 | 403..=405 | 408 | 502..),
            _ => matches!(self, Self::Http(_)),
        }
    }

    /// Whether the receiver has rejected the request for its size.
    #[must_use]
    pub fn is_too_large(&self) -> bool {
        matches!(self, Self::Status { status: 413, .. })
    }
}

pub(super) async fn read(response: Response<Incoming>) -> Result<Reply, DeliveryError> {
    let (head, mut body) = response.into_parts();
    if !head.status.is_success() {
        return Err(DeliveryError::Status {
            status: head.status.as_u16(),
            retry_after: RetryAfter::of(&head.headers),
        });
    }
    let has_length = head.headers.contains_key(header::CONTENT_LENGTH);
    let is_delimited = has_length || head.headers.contains_key(header::TRANSFER_ENCODING);
    let mut received = Vec::new();
    while let Some(frame) = body.frame().await {
        let data = match frame {
            Ok(frame) => frame.into_data().unwrap_or_default(),
            Err(error) if is_delimited => return Err(error.into()),
            // Servers that end a body by closing the connection often omit TLS's `close_notify`.
            Err(_) => break,
        };
        if received.len() + data.len() > RESPONSE_BYTES_MAX {
            return Err(DeliveryError::ResponseTooLarge);
        }
        received.extend_from_slice(&data);
    }
    let decoded = decode(&head.headers, received)?;
    let json = decoded.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&decoded);
    let body: Value = serde_json::from_slice(json).unwrap_or_default();
    Ok(match (&body["failed"], &body["acks"]) {
        _ if body["done"] != true => Reply::Accepted,
        (Value::Null, Value::Null) => Reply::Done,
        (failed, acks) => Reply::DoneExcept {
            failed: failed.clone(),
            acks: acks.clone(),
        },
    })
}

/// Undoes the content codings. The request asks for none, but some servers compress every response.
fn decode(headers: &HeaderMap, mut body: Vec<u8>) -> Result<Vec<u8>, DeliveryError> {
    let values = headers.get_all(header::CONTENT_ENCODING).iter();
    let codings = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    for coding in codings.rev() {
        body = match coding.trim_ascii().to_ascii_lowercase().as_slice() {
            _ if body.is_empty() => break,
            b"" | b"identity" => continue,
            b"gzip" | b"x-gzip" => inflate(MultiGzDecoder::new(&body[..]))?,
            // Some servers omit the zlib wrapper (RFC 9110, section 8.4.1.2).
            b"deflate" => inflate(ZlibDecoder::new(&body[..])).or_else(|_| inflate(DeflateDecoder::new(&body[..])))?,
            _ => return Err(DeliveryError::Encoding),
        };
    }
    Ok(body)
}

fn inflate(decoder: impl Read) -> Result<Vec<u8>, DeliveryError> {
    let mut decoded = Vec::new();
    match decoder.take(RESPONSE_BYTES_MAX as u64 + 1).read_to_end(&mut decoded) {
        Ok(0..=RESPONSE_BYTES_MAX) => Ok(decoded),
        Ok(_) => Err(DeliveryError::ResponseTooLarge),
        Err(_) => Err(DeliveryError::Encoding),
    }
}

#[cfg(test)]
mod tests {
    use flate2::{
        Compression,
        read::{DeflateEncoder, GzEncoder, ZlibEncoder},
    };

    use super::*;

    fn headers(fields: &[(&'static str, &str)]) -> HeaderMap {
        fields
            .iter()
            .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
            .collect()
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        inflate(GzEncoder::new(bytes, Compression::fast())).unwrap()
    }

    #[test]
    fn content_codings_are_undone_within_the_limit() {
        let plain = &b"{\"done\":true}"[..];
        let zlib = inflate(ZlibEncoder::new(plain, Compression::fast())).unwrap();
        let raw = inflate(DeflateEncoder::new(plain, Compression::fast())).unwrap();
        for (coding, body, expected) in [
            ("identity", plain.to_vec(), Ok(plain)),
            ("GZip", gzip(plain), Ok(plain)),
            ("deflate, gzip", gzip(&zlib), Ok(plain)),
            ("deflate", raw, Ok(plain)),
            ("br", Vec::new(), Ok(&[][..])),
            ("br", plain.to_vec(), Err("Content-Encoding")),
            ("gzip", plain.to_vec(), Err("corrupt")),
            ("gzip", gzip(&[b' '; RESPONSE_BYTES_MAX + 1]), Err("exceeds 64 KiB")),
        ] {
            match (decode(&headers(&[("content-encoding", coding)]), body), expected) {
                (Ok(decoded), Ok(expected)) => assert_eq!(decoded, expected, "{coding}"),
                (Err(error), Err(part)) => assert!(error.to_string().contains(part), "{coding}: {error}"),
                (result, _) => panic!("{coding}: {result:?}"),
            }
        }
    }

    #[test]
    fn retry_after_is_a_delay_or_a_time() {
        let minute = "Thu, 01 Jan 1970 00:01:00 GMT";
        for (value, date, expected) in [
            ("7", "", Some(7000)),
            ("0.5", "", Some(500)),
            ("99999999999999999999999", "", Some(u64::MAX)),
            (minute, "", Some(59_000)),
            (minute, "Thu, 01 Jan 1970 00:00:40 GMT", Some(20_000)),
            ("-1", "", None),
            ("soon", "", None),
        ] {
            let found = RetryAfter::of(&headers(&[("retry-after", value), ("date", date)]));
            assert_eq!(found.map(|found| found.delay_ms(1000)), expected, "{value}");
        }
    }
}
