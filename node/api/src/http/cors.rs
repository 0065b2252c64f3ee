//! CORS, and the other headers that browsers need on every response, errors too.
//!
//! `nosniff` and `Cross-Origin-Resource-Policy` keep a stream from being run as something else (protocol, "Browser
//! security"); the CORS headers let a page of another origin use the streams at all.
//!
//! With `*` as the allowed origin, browsers send no credentials, and `*` stands for every header. Listed origins may send
//! credentials, and then each header has to be named.

use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use node_policy::config::{AccessMode, Config};

use super::{
    errors::{ApiError, ErrorCode},
    headers::vary,
    local::{self, SEC_FETCH_SITE},
};

const METHODS: HeaderValue = HeaderValue::from_static("GET, HEAD, PUT, POST, PATCH, DELETE, OPTIONS");
/// Headers that the API understands: the answer to a preflight that asks for none.
const ALLOWED_HEADERS: HeaderValue = HeaderValue::from_static(
    "content-type, authorization, if-match, if-none-match, stream-seq, stream-ttl, stream-expires-at, stream-closed, \
     stream-retention-age, stream-retention-bytes, stream-forked-from, stream-fork-offset, stream-fork-sub-offset, \
     stream-incarnation, stream-mode, stream-create, producer-id, producer-epoch, producer-seq, last-event-id, \
     stream-idle-timeout, stream-keep-alive, stream-close-reason, producer-transient, producer-retry-age, \
     stream-start-offset, stream-snapshot-lost, stream-claim, stream-discard, stream-if-unmodified, prefer",
);
/// Most bytes of header names in the answer to a preflight. Browsers do not let pages send the headers beyond.
const ALLOWED_BYTES_MAX: usize = 4096;
const EXPOSED_HEADERS: HeaderValue = HeaderValue::from_static(
    "etag, location, retry-after, stream-next-offset, stream-cursor, stream-up-to-date, stream-closed, stream-ttl, \
     stream-expires-at, stream-retention-age, stream-retention-bytes, stream-earliest-offset, stream-snapshot-offset, \
     stream-offset, stream-incarnation, stream-mode, stream-sse-data-encoding, x-accel-buffering, producer-epoch, \
     producer-seq, producer-expected-seq, producer-received-seq, www-authenticate, stream-idle-timeout, \
     stream-close-reason, producer-transient",
);
pub(super) const CORP: HeaderName = HeaderName::from_static("cross-origin-resource-policy");

/// The origins whose pages may use the streams.
#[derive(Debug)]
pub(super) enum AllowedOrigins {
    All,
    /// Those of this machine, which `*` means on a local node.
    Own,
    /// As browsers spell them.
    Listed(Vec<String>),
}

impl AllowedOrigins {
    pub(super) fn of(config: &Config) -> Self {
        match Self::new(&config.http.cors_origin) {
            Self::All if config.access.mode() == AccessMode::Local => Self::Own,
            origins => origins,
        }
    }

    /// From `http.cors_origin`.
    fn new(listed: &[String]) -> Self {
        if listed.iter().any(|origin| origin == "*") {
            Self::All
        } else {
            Self::Listed(listed.to_vec())
        }
    }

    /// Whether the operator has named an origin.
    pub(super) fn lists(&self, origin: &str) -> bool {
        matches!(self, Self::Listed(origins) if origins.iter().any(|listed| listed == origin))
    }

    /// Refuses writes from pages of other origins. A browser sends plain text for any page, and only keeps the response from it.
    pub(super) fn check(&self, head: &Parts) -> Result<(), ApiError> {
        let (Self::Listed(origins), Some(origin)) = (self, head.headers.get(header::ORIGIN)) else {
            return Ok(());
        };
        let listed = origins.iter().any(|listed| origin == listed);
        if listed || matches!(head.method, Method::GET | Method::HEAD | Method::OPTIONS) || is_same_origin(head, origin)
        {
            return Ok(());
        }
        let message = "writes from this origin are not allowed; add it to http.cors_origin";
        Err(ErrorCode::OriginNotAllowed.with_message(message))
    }

    /// Adds the headers of every response. `origin` is that of the page which sent the request.
    pub(super) fn add_headers(&self, origin: Option<&HeaderValue>, headers: &mut HeaderMap) {
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        headers.insert(CORP, HeaderValue::from_static("cross-origin"));
        let allowed = match self {
            Self::All => Some(HeaderValue::from_static("*")),
            // Other pages get only errors and preflights, which no cache gives to another origin.
            Self::Own => {
                let is_own = origin.is_none_or(|origin| origin.to_str().is_ok_and(local::is_own_page));
                is_own.then_some(HeaderValue::from_static("*"))
            }
            Self::Listed(origins) => {
                // The response depends on the origin even if that is not allowed.
                vary(headers, HeaderValue::from_static("origin"));
                let is_listed = |origin: &&HeaderValue| origins.iter().any(|listed| *origin == listed);
                origin.filter(is_listed).cloned()
            }
        };
        let (allows_all, is_page) = (
            matches!(self, Self::All | Self::Own),
            origin.is_some() && allowed.is_some(),
        );
        if let Some(allowed) = allowed {
            headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, allowed);
            if !allows_all {
                headers.insert(
                    header::ACCESS_CONTROL_ALLOW_CREDENTIALS,
                    HeaderValue::from_static("true"),
                );
            }
        }
        // A shared cache may give a page the response to an earlier request of a program.
        if is_page || is_cacheable(headers) {
            let exposed = if allows_all {
                HeaderValue::from_static("*")
            } else {
                EXPOSED_HEADERS
            };
            headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
        }
    }
}

/// Whether a cache may keep the response: each one that a cache could keep has `Cache-Control`.
fn is_cacheable(headers: &HeaderMap) -> bool {
    let caching = headers.get(header::CACHE_CONTROL);
    caching.is_some_and(|value| !value.as_bytes().starts_with(b"no-store"))
}

/// Whether the page is of this server's own origin. Behind a proxy that names another host, only the browser knows.
fn is_same_origin(head: &Parts, origin: &HeaderValue) -> bool {
    let host = head.uri.authority().map(|authority| authority.as_str().as_bytes());
    let host = host.or_else(|| head.headers.get(header::HOST).map(HeaderValue::as_bytes));
    let page = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
    let site = head.headers.get(SEC_FETCH_SITE).map(HeaderValue::as_bytes);
    site == Some(b"same-origin") || page.is_some_and(|(_, page)| host == Some(page.as_bytes()))
}

/// Adds the headers of the response to a preflight (`OPTIONS`). A page may send any headers: tracing adds some, and unknown ones
/// are ignored.
pub(super) fn preflight(request: &HeaderMap, headers: &mut HeaderMap) {
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, METHODS);
    headers.insert(
        header::ACCESS_CONTROL_ALLOW_HEADERS,
        requested_headers(request).unwrap_or(ALLOWED_HEADERS),
    );
    headers.insert(header::ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("86400"));
    vary(headers, HeaderValue::from_static("access-control-request-headers"));
}

/// The valid names of headers that a page wants to send, if there are any.
fn requested_headers(request: &HeaderMap) -> Option<HeaderValue> {
    let lists = request.get_all(header::ACCESS_CONTROL_REQUEST_HEADERS).iter();
    let names = lists.flat_map(|list| list.as_bytes().split(|byte| *byte == b','));
    let mut allowed = String::new();
    for name in names.filter_map(|name| HeaderName::from_bytes(name.trim_ascii()).ok()) {
        if allowed.len() + 2 + name.as_str().len() > ALLOWED_BYTES_MAX {
            break;
        }
        if !allowed.is_empty() {
            allowed.push_str(", ");
        }
        allowed.push_str(name.as_str());
    }
    HeaderValue::try_from(allowed)
        .ok()
        .filter(|allowed| !allowed.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_answer_forbids_sniffing_and_is_open_to_all_origins() {
        let mut headers = HeaderMap::new();
        AllowedOrigins::new(&["*".to_owned()]).add_headers(None, &mut headers);
        assert_eq!(headers["x-content-type-options"], "nosniff");
        assert_eq!(headers["cross-origin-resource-policy"], "cross-origin");
        assert_eq!(headers["access-control-allow-origin"], "*");
        assert!(!headers.contains_key("vary"));
        assert!(!headers.contains_key("access-control-allow-credentials"));
    }

    #[test]
    fn responses_that_a_page_may_get_expose_their_headers() {
        let (page, foreign) = ("https://a.example", "https://b.example");
        let each = EXPOSED_HEADERS;
        let (any, each) = ("*", each.to_str().expect("text"));
        // Whether all origins are allowed, the page's origin, `Cache-Control`, the exposed headers.
        let table = [
            (true, None, "no-store", None),
            (true, None, "", None),
            (true, None, "public, no-cache", Some(any)),
            (true, Some(page), "no-store", Some(any)),
            (false, None, "no-store", None),
            (false, None, "private, max-age=60", Some(each)),
            (false, Some(page), "", Some(each)),
            (false, Some(foreign), "no-store", None),
        ];
        for (all, asks, caching, exposed) in table {
            let mut headers = HeaderMap::new();
            if !caching.is_empty() {
                headers.insert(header::CACHE_CONTROL, HeaderValue::from_static(caching));
            }
            let origins = AllowedOrigins::new(&[if all { "*" } else { page }.to_owned()]);
            origins.add_headers(asks.map(HeaderValue::from_static).as_ref(), &mut headers);
            let found = headers.get("access-control-expose-headers");
            let found = found.map(|value| value.to_str().expect("text"));
            assert_eq!(found, exposed, "{all} {asks:?} {caching:?}");
            let credentials = headers.contains_key("access-control-allow-credentials");
            assert_eq!(credentials, !all && asks == Some(page), "{all} {asks:?}");
        }
    }

    #[test]
    fn a_preflight_allows_the_headers_that_were_asked_for() {
        let long = vec!["x-a-name-of-twenty-1"; 1000].join(",");
        let understood = ALLOWED_HEADERS;
        let understood = understood.to_str().expect("text");
        let table = [
            (&["traceparent,cache-control"][..], "traceparent, cache-control"),
            (&["X-Own , ,baggage", "x-more"], "x-own, baggage, x-more"),
            (&["a b, x:y, (c), ok"], "ok"),
            (&["", " , "], understood),
            (&[], understood),
        ];
        let answered = |lists: &[&str]| {
            let (mut request, mut headers) = (HeaderMap::new(), HeaderMap::new());
            for list in lists {
                let list = HeaderValue::from_bytes(list.as_bytes()).expect("a value");
                request.append(header::ACCESS_CONTROL_REQUEST_HEADERS, list);
            }
            preflight(&request, &mut headers);
            assert_eq!(headers["vary"], "access-control-request-headers");
            headers["access-control-allow-headers"]
                .to_str()
                .expect("text")
                .to_owned()
        };
        for (lists, allowed) in table {
            assert_eq!(answered(lists), allowed, "{lists:?}");
        }
        let some = answered(&[&long]);
        assert!(
            some.len() <= ALLOWED_BYTES_MAX && some.len() > ALLOWED_BYTES_MAX - 30,
            "{}",
            some.len()
        );
        assert!(some.ends_with("x-a-name-of-twenty-1"), "no name is cut");
    }

    #[test]
    fn with_a_list_pages_of_other_origins_cannot_write() {
        let asks = |method: &str, headers: &[(&str, &str)]| {
            let mut request = http::Request::builder().method(method).uri("/v1/stream/a");
            for (name, value) in headers {
                request = request.header(*name, *value);
            }
            request.body(()).unwrap().into_parts().0
        };
        let foreign = ("origin", "https://b.example");
        let (host, own) = (("host", "b.example"), ("sec-fetch-site", "same-origin"));
        let table = [
            ("POST", &[foreign][..], false),
            ("DELETE", &[foreign, ("host", "a.example")], false),
            ("PUT", &[("origin", "null")], false),
            ("GET", &[foreign], true),
            ("POST", &[foreign, host], true),
            ("POST", &[foreign, own], true),
            ("POST", &[("origin", "https://a.example")], true),
            ("POST", &[], true),
        ];
        let listed = AllowedOrigins::new(&["https://a.example".to_owned()]);
        for (method, headers, may) in table {
            let head = asks(method, headers);
            assert_eq!(listed.check(&head).is_ok(), may, "{method} {headers:?}");
            assert!(AllowedOrigins::All.check(&head).is_ok());
        }
    }

    #[test]
    fn of_a_list_only_the_requesting_origin_is_allowed() {
        let origins = AllowedOrigins::new(&["https://a.example".to_owned(), "http://localhost:3000".to_owned()]);
        let table = [
            (Some("https://a.example"), Some("https://a.example")),
            (Some("http://localhost:3000"), Some("http://localhost:3000")),
            (Some("http://localhost"), None),
            (Some("https://A.example"), None),
            (Some("null"), None),
            (None, None),
        ];
        for (asks, named) in table {
            let asks = asks.map(HeaderValue::from_static);
            let mut headers = HeaderMap::new();
            origins.add_headers(asks.as_ref(), &mut headers);
            let found = headers.get("access-control-allow-origin");
            assert_eq!(found.map(|value| value.to_str().unwrap()), named, "{asks:?}");
            assert_eq!(headers["vary"], "origin", "{asks:?}");
        }
    }
}
