//! Parser of `POST /v1/append`, whose items are writes to streams.
//!
//! A body of the wrong shape is rejected as a whole. An invalid value fails only its item, because items often belong to
//! different users of one application.

use std::{borrow::Cow, fmt, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::{Method, Uri};
use node_membership::identity::Restore;
use node_model::stream::StreamName;
use node_policy::config;
use serde::{
    Deserialize, Deserializer,
    de::{self, MapAccess, SeqAccess, Visitor},
};

use super::{
    item_headers::{ItemHeaders, SentHeader, Text},
    write::Write,
};
use crate::http::{
    errors::{ApiError, ErrorCode},
    query, restored_tags,
    routes::stream_at,
};

/// The most items of a request.
const ITEMS_MAX: usize = 1024;

/// The most headers of an item, and the most defaults. No write has a use for more.
const HEADERS_MAX: usize = 24;

/// The query of the request.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::http) struct BatchOptions {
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
            wait: wait.transpose()?,
        })
    }
}

/// A valid item.
#[derive(Debug)]
pub(in crate::http) struct Item {
    pub(in crate::http) method: Method,
    pub(in crate::http) write: Box<Write>,
    pub(in crate::http) body: Bytes,
}

/// An invalid item, and the method under which it is counted.
pub(in crate::http) type InvalidItem = (Method, ApiError);

/// What the parser needs to know of the node.
#[derive(Clone, Copy)]
pub(in crate::http) struct ItemRules<'a> {
    pub(in crate::http) http: &'a config::Http,
    /// Only a member knows whether its cluster was restored.
    pub(in crate::http) is_member: bool,
    pub(in crate::http) restore: Option<Restore>,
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

#[derive(Default)]
struct SentHeaders<'a>(Vec<SentHeader<'a>>);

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

    /// Each item, or why it is invalid. `body` is what was [parsed](Self::parse).
    ///
    /// # Errors
    /// 400 for an invalid default header.
    pub(in crate::http) fn items(
        &self,
        body: &Bytes,
        rules: ItemRules<'_>,
    ) -> Result<Vec<Result<Item, InvalidItem>>, ApiError> {
        let (mut defaults, mut headers) = (ItemHeaders::default(), ItemHeaders::default());
        defaults.set(&ItemHeaders::default(), &self.headers.0, body)?;
        let mut items = Vec::with_capacity(self.items.len());
        for sent in &self.items {
            let target = sent.target().and_then(|target| {
                headers.set(&defaults, &sent.headers.0, body)?;
                Ok(target)
            });
            items.push(match target {
                Ok(target) => target.with_headers(&mut headers, rules),
                Err(error) => Err((Method::POST, error)),
            });
        }
        Ok(items)
    }
}

/// An item without its headers.
struct Target {
    stream: StreamName,
    method: Method,
    body: Bytes,
}

impl SentItem<'_> {
    fn target(&self) -> Result<Target, ApiError> {
        let stream = stream_at(self.stream.unicode("stream")?)?;
        debug_assert!(
            !stream.is_reserved(),
            "an item must not reach the cluster's own streams"
        );
        let method = match self.method.as_ref().map(|method| &*method.0) {
            None | Some(b"POST") => Method::POST,
            Some(b"PUT") => Method::PUT,
            Some(b"DELETE") => Method::DELETE,
            Some(_) => return Err(invalid("method must be POST, PUT or DELETE")),
        };
        // Copied, because caches keep the body of an append for long.
        let body = match (&self.body, &self.base64) {
            (None, None) => Vec::new(),
            (Some(text), None) => text.unicode("body")?.into(),
            (None, Some(encoded)) => STANDARD
                .decode(&encoded.0)
                .map_err(|error| invalid(format!("invalid base64: {error}")))?,
            (Some(_), Some(_)) => return Err(invalid("an item cannot have both body and base64")),
        };
        Ok(Target {
            stream,
            method,
            body: body.into(),
        })
    }
}

impl Target {
    fn with_headers(self, headers: &mut ItemHeaders<'_>, rules: ItemRules<'_>) -> Result<Item, InvalidItem> {
        let Self { stream, method, body } = self;
        if let Some(restore) = rules.restore {
            headers.resolve_tags(restore);
        }
        match Write::parse(&method, stream, headers, rules.http) {
            Ok(_) if !rules.is_member && restored_tags::names_a_tag(headers) => Err((method, restored_tags::unknown())),
            Ok(write) => Ok(Item { method, write, body }),
            Err(error) => Err((method, error)),
        }
    }
}

impl Text<'_> {
    fn unicode(&self, field: &str) -> Result<&str, ApiError> {
        str::from_utf8(&self.0).map_err(|_| invalid(format!("{field} has invalid UTF-8 or an unpaired surrogate")))
    }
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
        // Room for those of a producer's append.
        let mut headers = Vec::with_capacity(8);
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
