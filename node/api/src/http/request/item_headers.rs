//! The headers of an item of `POST /v1/append`.
//!
//! They are a short list, whose values share the memory of the request body. A `HeaderMap` would hash and copy each
//! name.

use std::borrow::Cow;

use bytes::Bytes;
use http::{HeaderName, HeaderValue};
use node_membership::identity::Restore;

use crate::http::{
    errors::{ApiError, ErrorCode},
    headers::{Headers, is_token},
    restored_tags,
};

/// The longest header value: room for the percent-encoded source of a fork. Every item checks each default again.
pub(super) const VALUE_BYTES_MAX: usize = 4096;

/// The bytes of a JSON string. Unlike a `str`, it accepts an unpaired surrogate, which must fail only its own item.
pub(super) struct Text<'a>(pub(super) Cow<'a, [u8]>);

/// A name and its value. `None` removes a default.
pub(super) type SentHeader<'a> = (Text<'a>, Option<Text<'a>>);

/// Valid headers, each at most once. Names keep the letter case in which they were sent.
#[derive(Debug, Default)]
pub(super) struct ItemHeaders<'a>(Vec<(&'a [u8], HeaderValue)>);

impl Headers for ItemHeaders<'_> {
    fn values_of(&self, name: &HeaderName) -> impl Iterator<Item = &HeaderValue> {
        let name = name.as_str().as_bytes();
        let found = self.0.iter().find(|(sent, _)| sent.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value).into_iter()
    }
}

impl<'a> ItemHeaders<'a> {
    /// Replaces all headers by `defaults` as `sent` changes them. Borrowed values must be parts of `body`.
    ///
    /// # Errors
    /// 400 for a header that is invalid, repeated, or not allowed in an item.
    pub(super) fn set(&mut self, defaults: &Self, sent: &'a [SentHeader<'a>], body: &Bytes) -> Result<(), ApiError> {
        let is_among = |headers: &[SentHeader<'_>], name: &[u8]| {
            let mut names = headers.iter().map(|(Text(name), _)| name);
            names.any(|other| other.eq_ignore_ascii_case(name))
        };
        self.0.clear();
        let kept = defaults.0.iter().filter(|(name, _)| !is_among(sent, name));
        self.0.extend(kept.cloned());
        for (position, (Text(name), value)) in sent.iter().enumerate() {
            if !is_item_header(name) {
                let problem = "is not allowed in an item; only Content-Type, If-Match, If-None-Match, Stream-* and Producer-* are";
                return Err(invalid(name, problem));
            }
            if is_among(&sent[..position], name) {
                return Err(invalid(name, "must not be repeated"));
            }
            if let Some(value) = value {
                self.0.push((name, header_value(name, value, body)?));
            }
        }
        Ok(())
    }

    /// As [`restored_tags::resolve`].
    pub(super) fn resolve_tags(&mut self, restore: Restore) {
        for condition in restored_tags::CONDITIONS {
            let condition = condition.as_str().as_bytes();
            let found = self.0.iter_mut().find(|(name, _)| name.eq_ignore_ascii_case(condition));
            if let Some((_, value)) = found {
                restored_tags::resolve_value(value, restore);
            }
        }
    }
}

fn header_value(name: &[u8], Text(value): &Text<'_>, body: &Bytes) -> Result<HeaderValue, ApiError> {
    if value.len() > VALUE_BYTES_MAX {
        return Err(invalid(name, &format!("is longer than {VALUE_BYTES_MAX} bytes")));
    }
    // HTTP strips the same whitespace, so a producer keeps its id if it falls back to single requests.
    let trimmed = value.trim_ascii();
    let checked = match value {
        Cow::Borrowed(_) => HeaderValue::from_maybe_shared(body.slice_ref(trimmed)),
        Cow::Owned(_) => HeaderValue::from_bytes(trimmed),
    };
    checked.map_err(|_| invalid(name, "contains a control character"))
}

/// Credentials, the origin and the content coding belong to the whole request.
fn is_item_header(name: &[u8]) -> bool {
    let has_prefix = |prefix: &[u8]| {
        name.get(..prefix.len())
            .is_some_and(|sent| sent.eq_ignore_ascii_case(prefix))
    };
    if has_prefix(b"producer-") || has_prefix(b"stream-") {
        return is_token(name);
    }
    let others = ["content-type", "if-match", "if-none-match"];
    others.iter().any(|other| name.eq_ignore_ascii_case(other.as_bytes()))
}

fn invalid(name: &[u8], problem: &str) -> ApiError {
    let name: String = String::from_utf8_lossy(name).chars().take(64).collect();
    ErrorCode::BadHeader.with_message(format!("header {name:?} {problem}"))
}
