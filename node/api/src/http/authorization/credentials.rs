//! The token of a request, and the headers that keep its response from other users and other sites.

use std::borrow::Cow;

use http::{HeaderMap, HeaderValue, Method, header, request::Parts};
use node_policy::access::Right;
use percent_encoding::percent_decode_str;

use super::super::{
    cors::CORP,
    errors::ApiError,
    headers::{NO_STORE, single, vary},
    query::parameters,
};

/// For clients that cannot send headers, such as a browser's `EventSource`.
const TOKEN_PARAMETER: &str = "access_token";

const TOKEN_COOKIE: &str = "holdfast_token";

/// Where a request carries its token, in order of precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::http) enum TokenSource {
    Header,
    Query,
    Cookie,
}

/// The token of a request.
pub(in crate::http) struct Credentials<'a> {
    token: Cow<'a, str>,
    pub(in crate::http) source: TokenSource,
}

impl<'a> Credentials<'a> {
    /// Writes accept only the header: another site can make a browser send a cookie or a query.
    ///
    /// # Errors
    /// 400 if the header or the parameter is repeated.
    pub(in crate::http) fn of(head: &'a Parts) -> Result<Option<Self>, ApiError> {
        let from = |source| move |token| Self { token, source };
        if let Some(token) = bearer(&head.headers)? {
            return Ok(Some(from(TokenSource::Header)(token.into())));
        }
        if !matches!(head.method, Method::GET | Method::HEAD) {
            return Ok(None);
        }
        let [in_query] = parameters(&head.uri, [TOKEN_PARAMETER])?;
        let in_cookie = || cookie(&head.headers).map(from(TokenSource::Cookie));
        Ok(in_query.map(from(TokenSource::Query)).or_else(in_cookie))
    }

    /// The token, if it is accepted for this right. Proxies log queries, so an operator's token does not belong there.
    pub(super) fn token_for(&self, right: Right) -> Option<&str> {
        (self.source != TokenSource::Query || right == Right::Read).then_some(&self.token)
    }
}

/// The token in `Authorization: Bearer`.
pub(in crate::http) fn bearer(headers: &HeaderMap) -> Result<Option<&str>, ApiError> {
    let value = single(headers, &header::AUTHORIZATION)?;
    let words = value.and_then(|value| value.to_str().ok()?.split_once(' '));
    // Other schemes are meant for a proxy in front of this server.
    let bearer = words.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
    Ok(bearer.map(|(_, token)| token.trim()))
}

fn cookie(headers: &HeaderMap) -> Option<Cow<'_, str>> {
    let lists = headers.get_all(header::COOKIE).iter();
    let mut cookies = lists
        .filter_map(|list| list.to_str().ok())
        .flat_map(|list| list.split(';'));
    let token = cookies.find_map(|cookie| {
        let (name, value) = cookie.split_once('=')?;
        (name.trim() == TOKEN_COOKIE).then(|| value.trim())
    })?;
    percent_decode_str(token).decode_utf8().ok()
}

impl TokenSource {
    /// Makes the response to a request with such a token private. Errors too: their status alone reveals whether a stream exists.
    pub(in crate::http) fn protect(self, headers: &mut HeaderMap) {
        let caching = private(headers.get(header::CACHE_CONTROL));
        headers.insert(header::CACHE_CONTROL, caching);
        vary(headers, HeaderValue::from_static("authorization, cookie"));
        if self == Self::Cookie {
            // A browser adds the cookie to the requests of any page: for an image, a script or a frame.
            headers.insert(CORP, HeaderValue::from_static("same-origin"));
            headers.insert(header::X_FRAME_OPTIONS, HeaderValue::from_static("SAMEORIGIN"));
        }
    }
}

/// Restricts `Cache-Control` to the client's own cache, and makes that ask again: the stream or the token may be gone.
fn private(caching: Option<&HeaderValue>) -> HeaderValue {
    match caching {
        None => NO_STORE,
        Some(caching) if caching.as_bytes().starts_with(b"no-store") => caching.clone(),
        Some(caching) if caching.as_bytes().ends_with(b"no-transform") => {
            HeaderValue::from_static("private, no-cache, no-transform")
        }
        Some(_) => HeaderValue::from_static("private, no-cache"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cache_policy_becomes_private_or_no_store() {
        let table = [
            (None, "no-store"),
            (Some("no-store"), "no-store"),
            (Some("no-cache"), "private, no-cache"),
            (Some("public, no-cache"), "private, no-cache"),
            (Some("no-cache, no-transform"), "private, no-cache, no-transform"),
            (Some("private, no-cache"), "private, no-cache"),
            (Some("public, max-age=60"), "private, no-cache"),
        ];
        for (given, expected) in table {
            assert_eq!(private(given.map(HeaderValue::from_static).as_ref()), expected);
        }
    }
}
