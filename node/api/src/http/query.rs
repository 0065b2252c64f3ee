//! Query parameters. Unknown ones are ignored, as the protocol requires.

pub(super) mod cursor;

use std::borrow::Cow;

use http::Uri;
use node_model::stream::{IncarnationToken, Offset, ReadPosition};
use node_model::timestamp;
use percent_encoding::percent_decode_str;

use super::errors::{ApiError, ErrorCode};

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
pub(super) fn number(text: &str) -> Option<u64> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| text.parse().unwrap_or(u64::MAX))
}

/// The value of `since`, in Unix milliseconds; 0 before 1970.
pub(super) fn since(text: &str) -> Result<u64, ApiError> {
    // A form encoder writes the space between date and time as `+`.
    let ms = timestamp::parse_signed(text).or_else(|| timestamp::parse_signed(&text.replacen('+', " ", 1)));
    ms.map(|ms| ms.max(0).unsigned_abs()).ok_or_else(|| {
        ErrorCode::BadQuery.with_message("since must be an RFC 3339 timestamp, such as 2026-12-01T08:00:00Z")
    })
}

/// The value of a boolean parameter, which may be absent.
pub(super) fn flag(name: &str, text: Option<&str>) -> Result<bool, ApiError> {
    match text {
        None | Some("false") => Ok(false),
        Some("true") => Ok(true),
        Some(_) => Err(ErrorCode::BadQuery.with_message(format!("{name} must be true or false"))),
    }
}

/// The values of these query parameters, each of which may be given once. Others are ignored.
pub(super) fn parameters<'a, const N: usize>(
    uri: &'a Uri,
    names: [&str; N],
) -> Result<[Option<Cow<'a, str>>; N], ApiError> {
    let mut values = [const { None }; N];
    for (name, value) in pairs(uri) {
        let Some(at) = names.iter().position(|known| *known == name) else {
            continue;
        };
        let value = decode(name, value)?;
        if values[at].replace(value).is_some() {
            return Err(ErrorCode::BadQuery.with_message(format!("{name} must not be repeated")));
        }
    }
    Ok(values)
}

/// The names and the encoded values of all parameters.
pub(super) fn pairs(uri: &Uri) -> impl Iterator<Item = (&str, &str)> + Clone {
    let pairs = uri.query().unwrap_or("").split('&');
    pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

/// Decodes the value of the parameter `name`.
pub(super) fn decode<'a>(name: &str, value: &'a str) -> Result<Cow<'a, str>, ApiError> {
    let decoded = match value.contains('+') && is_form_encoded(value) {
        true => percent_decode_str(&value.replace('+', " "))
            .decode_utf8()
            .map(|text| text.into_owned().into()),
        false => percent_decode_str(value).decode_utf8(),
    };
    decoded.map_err(|_| ErrorCode::BadQuery.with_message(format!("{name} is not valid UTF-8 after percent-decoding")))
}

/// Whether a `+` in this value is a space: an encoder that escapes slashes or plus signs would have escaped a literal one.
fn is_form_encoded(value: &str) -> bool {
    ["%2F", "%2f", "%2B", "%2b"].iter().any(|escape| value.contains(escape))
}

/// The decoded values of these parameters in which a `+` was taken literally, although the client may have meant a space.
pub(super) fn ambiguous<'a>(uri: &'a Uri, names: &[&str]) -> Vec<(&'a str, String)> {
    let is_ambiguous = |value: &str| value.contains('+') && !is_form_encoded(value);
    let pairs = pairs(uri).filter(|(name, value)| names.contains(name) && is_ambiguous(value));
    let decoded = pairs.filter_map(|(name, value)| Some((name, decode(name, value).ok()?.into_owned())));
    decoded.collect()
}
