//! Query parameters. Unknown ones are ignored, as the protocol requires.

use std::borrow::Cow;

use http::Uri;
use percent_encoding::percent_decode_str;

use super::errors::{ApiError, ErrorCode};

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
