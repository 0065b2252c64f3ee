//! Query parameters. Unknown ones are ignored, as the protocol requires.

pub(super) mod cursor;

use std::borrow::Cow;

use http::Uri;
use percent_encoding::percent_decode_str;

use super::errors::{ApiError, ErrorCode};
use crate::{
    stream::{IncarnationToken, Offset, ReadPosition},
    timestamp,
};

/// The largest value of `tail`.
const TAIL_MAX: u64 = 100_000;

/// The query parameters of reads.
pub(super) struct Query<'a> {
    pub(super) offset: Option<Cow<'a, str>>,
    pub(super) live: Option<Cow<'a, str>>,
    pub(super) cursor: Option<Cow<'a, str>>,
    pub(super) max_bytes: Option<Cow<'a, str>>,
    pub(super) local: bool,
}

impl<'a> Query<'a> {
    pub(super) fn parse(uri: &'a Uri) -> Result<Self, ApiError> {
        let names = ["offset", "live", "cursor", "max_bytes", "consistency"];
        let [offset, live, cursor, max_bytes, consistency] = parameters(uri, names)?;
        let local = match consistency.as_deref() {
            None | Some("linearizable") => false,
            Some("local") => true,
            Some(_) => {
                return Err(ErrorCode::BadQuery.with_message("consistency must be linearizable or local"));
            }
        };
        Ok(Self {
            offset,
            live,
            cursor,
            max_bytes,
            local,
        })
    }
}

/// Whether the query says `consistency=local`.
pub(super) fn is_local(uri: &Uri) -> Result<bool, ApiError> {
    Query::parse(uri).map(|query| query.local)
}

/// Whether the query says `offsets=qualified`.
pub(super) fn is_qualified(uri: &Uri) -> Result<bool, ApiError> {
    match parameters(uri, ["offsets"])?[0].as_deref() {
        None => Ok(false),
        Some("qualified") => Ok(true),
        Some(_) => Err(ErrorCode::BadQuery.with_message("offsets must be qualified, or be omitted")),
    }
}

/// The value of the parameter `name`, which is an offset, and its token if it is qualified.
pub(super) fn offset(name: &str, text: &str) -> Result<(ReadPosition, Option<IncarnationToken>), ApiError> {
    Offset::parse_qualified(text).map_err(|bad| match name {
        "offset" => ErrorCode::BadOffset.with_message(bad.to_string()),
        _ => ErrorCode::BadOffset.with_message(format!("{name}: {bad}")),
    })
}

/// The value of `tail`: a number of records.
pub(super) fn tail(text: &str) -> Result<u64, ApiError> {
    let count = number(text).filter(|count| (1..=TAIL_MAX).contains(count));
    count.ok_or_else(|| ErrorCode::BadQuery.with_message(format!("tail must be an integer from 1 to {TAIL_MAX}")))
}

/// The value of `max_bytes`.
pub(super) fn max_bytes(text: &str) -> Result<u64, ApiError> {
    let count = number(text).filter(|count| *count > 0);
    count.ok_or_else(|| ErrorCode::BadQuery.with_message("max_bytes must be a positive integer"))
}

/// Digits only. A number that does not fit becomes the largest one.
fn number(text: &str) -> Option<u64> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| text.parse().unwrap_or(u64::MAX))
}

/// The value of `since`, in Unix milliseconds.
pub(super) fn since(text: &str) -> Result<u64, ApiError> {
    timestamp::parse(text).ok_or_else(|| {
        ErrorCode::BadQuery
            .with_message("since must be an RFC 3339 timestamp from 1970 on, such as 2026-12-01T08:00:00Z")
    })
}

/// The value of `envelope`, which may be absent.
pub(super) fn envelope(text: Option<&str>) -> Result<bool, ApiError> {
    match text {
        None | Some("false") => Ok(false),
        Some("true") => Ok(true),
        Some(_) => Err(ErrorCode::BadQuery.with_message("envelope must be true or false")),
    }
}

/// The values of these query parameters, each of which may be given once. Others are ignored.
pub(super) fn parameters<'a, const N: usize>(
    uri: &'a Uri,
    names: [&str; N],
) -> Result<[Option<Cow<'a, str>>; N], ApiError> {
    let mut values = [const { None }; N];
    for pair in uri.query().unwrap_or("").split('&') {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let Some(at) = names.iter().position(|known| *known == name) else {
            continue;
        };
        let value = percent_decode_str(value).decode_utf8().map_err(|_| {
            ErrorCode::BadQuery.with_message(format!("{name} is not valid UTF-8 after percent-decoding"))
        })?;
        if values[at].replace(value).is_some() {
            return Err(ErrorCode::BadQuery.with_message(format!("{name} must not be repeated")));
        }
    }
    Ok(values)
}
