//! Parser of `POST /v1/append`, whose items are writes to streams.
//!
//! A body of the wrong shape is rejected as a whole. An invalid value fails only its item, because items often belong to
//! different users of one application.

use std::{borrow::Cow, fmt, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{
    Deserialize, Deserializer,
    de::{self, MapAccess, SeqAccess, Visitor},
};

use crate::{
    http::{
        errors::{ApiError, ErrorCode},
        query,
        routes::stream_at,
    },
    stream::StreamName,
};

/// The most items of a request.
const ITEMS_MAX: usize = 1024;

/// The most headers of an item, and the most defaults. No write has a use for more.
const HEADERS_MAX: usize = 24;

/// The longest header value: room for the percent-encoded source of a fork. Every item checks each default again.
const VALUE_BYTES_MAX: usize = 4096;

const ENCODED_IN_PATH: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.');

/// The query of the request.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::http) struct BatchOptions {
    qualified: bool,
    /// `wait_ms`
    pub(in crate::http) wait: Option<Duration>,
}

impl BatchOptions {
    pub(super) fn parse(uri: &Uri) -> Result<Self, ApiError> {
        let [wait_ms] = query::parameters(uri, ["wait_ms"])?;
        let wait = wait_ms.map(|text| {
            let wait = query::number(&text).filter(|ms| *ms > 0).map(Duration::from_millis);
            wait.ok_or_else(|| ErrorCode::BadQuery.with_message("wait_ms must be a positive integer"))
        });
        Ok(Self {
            qualified: query::is_qualified(uri)?,
            wait: wait.transpose()?,
        })
    }
}

/// An item, as the single request that it stands for.
#[derive(Debug)]
pub(in crate::http) struct Item {
    pub(in crate::http) stream: StreamName,
    pub(in crate::http) method: Method,
    pub(in crate::http) uri: Uri,
    pub(in crate::http) headers: HeaderMap,
    pub(in crate::http) body: Bytes,
}

/// A request body of the right shape. Its strings are borrowed from the body, unless they have escapes.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with items")]
pub(in crate::http) struct Batch<'a> {
    #[serde(borrow, default)]
    headers: SentHeaders<'a>,
    #[serde(borrow, deserialize_with = "bounded_items")]
    items: Vec<SentItem<'a>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with stream")]
struct SentItem<'a> {
    #[serde(borrow)]
    stream: Text<'a>,
    method: Option<Text<'a>>,
    #[serde(default)]
    headers: SentHeaders<'a>,
    body: Option<Text<'a>>,
    base64: Option<Text<'a>>,
}

/// The bytes of a JSON string. Unlike a `str`, it accepts an unpaired surrogate, which must fail only its own item.
struct Text<'a>(Cow<'a, [u8]>);

/// Names and values. `None` removes a default.
#[derive(Default)]
struct SentHeaders<'a>(Vec<(Text<'a>, Option<Text<'a>>)>);

impl<'a> Batch<'a> {
    /// # Errors
    /// 400 for a body of another shape, or beyond the limits on items and headers.
    pub(in crate::http) fn parse(body: &'a [u8]) -> Result<Self, ApiError> {
        let text = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
        serde_json::from_slice(text).map_err(|error| invalid(format!("invalid request body: {error}")))
    }

    pub(in crate::http) fn item_count(&self) -> usize {
        self.items.len()
    }

    /// Each item, or why it is invalid.
    ///
    /// # Errors
    /// 400 for an invalid default header.
    pub(in crate::http) fn into_items(self, options: BatchOptions) -> Result<Vec<Result<Item, ApiError>>, ApiError> {
        // Room for the headers of a producer's append, so that the copy for an item need not grow.
        let defaults = self.headers.apply(HeaderMap::with_capacity(8))?;
        let items = self.items.into_iter();
        Ok(items.map(|item| item.validate(&defaults, options)).collect())
    }
}

impl SentItem<'_> {
    fn validate(self, defaults: &HeaderMap, options: BatchOptions) -> Result<Item, ApiError> {
        let path = self.stream.unicode("stream")?;
        let stream = stream_at(path)?;
        debug_assert!(
            !stream.is_reserved(),
            "an item must not reach the routes of subscriptions"
        );
        let mut target = String::with_capacity(path.len() + 32);
        target.push_str("/v1/stream/");
        target.extend(utf8_percent_encode(path, ENCODED_IN_PATH));
        if options.qualified {
            target.push_str("?offsets=qualified");
        }
        let method = match self.method.as_ref().map(|method| &*method.0) {
            None | Some(b"POST") => Method::POST,
            Some(b"PUT") => Method::PUT,
            Some(b"DELETE") => Method::DELETE,
            Some(_) => return Err(invalid("method must be POST, PUT or DELETE")),
        };
        let body = match (self.body, self.base64) {
            (None, None) => Vec::new(),
            (Some(text), None) => text.unicode("body")?.into(),
            (None, Some(encoded)) => STANDARD
                .decode(encoded.0)
                .map_err(|error| invalid(format!("invalid base64: {error}")))?,
            (Some(_), Some(_)) => return Err(invalid("an item cannot have both body and base64")),
        };
        Ok(Item {
            stream,
            method,
            uri: Uri::try_from(target).map_err(|error| ErrorCode::BadPath.with_message(error.to_string()))?,
            headers: self.headers.apply(defaults.clone())?,
            body: body.into(),
        })
    }
}

impl Text<'_> {
    fn unicode(&self, field: &str) -> Result<&str, ApiError> {
        str::from_utf8(&self.0).map_err(|_| invalid(format!("{field} has invalid UTF-8 or an unpaired surrogate")))
    }
}

impl SentHeaders<'_> {
    /// Replaces or removes each of these in `headers`.
    fn apply(&self, mut headers: HeaderMap) -> Result<HeaderMap, ApiError> {
        for (position, (Text(sent), value)) in self.0.iter().enumerate() {
            let bad = |problem: &str| {
                let name: String = String::from_utf8_lossy(sent).chars().take(64).collect();
                ErrorCode::BadHeader.with_message(format!("header {name:?} {problem}"))
            };
            let name = HeaderName::from_bytes(sent).ok().filter(is_item_header).ok_or_else(|| {
                bad("is not allowed in an item; only Content-Type, If-Match, If-None-Match, Stream-* and Producer-* are")
            })?;
            if self.0[..position]
                .iter()
                .any(|(earlier, _)| earlier.0.eq_ignore_ascii_case(sent))
            {
                return Err(bad("must not be repeated"));
            }
            match value {
                None => headers.remove(name),
                Some(Text(value)) if value.len() > VALUE_BYTES_MAX => {
                    return Err(bad(&format!("is longer than {VALUE_BYTES_MAX} bytes")));
                }
                // HTTP strips the same whitespace, so a producer keeps its id if it falls back to single requests.
                Some(Text(value)) => {
                    let value = HeaderValue::from_bytes(value.trim_ascii());
                    headers.insert(name, value.map_err(|_| bad("contains a control character"))?)
                }
            };
        }
        Ok(headers)
    }
}

/// Credentials, the origin and the content coding belong to the whole request.
fn is_item_header(name: &HeaderName) -> bool {
    let name = name.as_str();
    name.starts_with("producer-")
        || name.starts_with("stream-")
        || matches!(name, "content-type" | "if-match" | "if-none-match")
}

fn invalid(message: impl Into<Cow<'static, str>>) -> ApiError {
    ErrorCode::BadBatch.with_message(message)
}

impl<'de: 'a, 'a> Deserialize<'de> for Text<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_bytes(TextVisitor)
    }
}

struct TextVisitor;

impl<'de> Visitor<'de> for TextVisitor {
    type Value = Text<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_borrowed_bytes<E: de::Error>(self, bytes: &'de [u8]) -> Result<Self::Value, E> {
        Ok(Text(bytes.into()))
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<Self::Value, E> {
        Ok(Text(bytes.to_vec().into()))
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for SentHeaders<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(HeadersVisitor)
    }
}

struct HeadersVisitor;

impl<'de> Visitor<'de> for HeadersVisitor {
    type Value = SentHeaders<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object of headers")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut headers = Vec::new();
        while let Some(header) = map.next_entry()? {
            if headers.len() == HEADERS_MAX {
                return Err(de::Error::custom(format_args!("more than {HEADERS_MAX} headers")));
            }
            headers.push(header);
        }
        Ok(SentHeaders(headers))
    }
}

/// Stops at the limit, because a parsed item is many times as large as its shortest text.
fn bounded_items<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<SentItem<'de>>, D::Error> {
    deserializer.deserialize_seq(ItemsVisitor)
}

struct ItemsVisitor;

impl<'de> Visitor<'de> for ItemsVisitor {
    type Value = Vec<SentItem<'de>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an array of 1 to {ITEMS_MAX} items")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Self::Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = sequence.next_element()? {
            if items.len() == ITEMS_MAX {
                return Err(de::Error::custom(format_args!("more than {ITEMS_MAX} items")));
            }
            items.push(item);
        }
        if items.is_empty() {
            return Err(de::Error::invalid_length(0, &self));
        }
        Ok(items)
    }
}

#[cfg(test)]
mod tests;
