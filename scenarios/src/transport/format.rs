//! The property `response-format`: the rules of `docs/reference/api.md` and `docs/reference/errors.md` that apply to
//! every response.

use bytes::Bytes;
use http::header::{self, HeaderMap, HeaderName};
use http::{Method, Request, Response, StatusCode};
use node::config::{CacheScope, Config};
use serde_json::Value;

pub(super) const RESPONSE_FORMAT: &str = "response-format";

/// The size from which a JSON response is compressed.
const COMPRESSED_FROM: usize = 1024;

/// The documents that are the same for every client.
const PUBLIC_DOCUMENTS: [&str; 2] = ["/openapi.json", "/__ds/jwks.json"];

/// The parameters of reads whose response changes with the stream.
const RELATIVE_READS: [&str; 6] = [
    "since=",
    "tail=",
    "consistency=local",
    "offset=now",
    "offset=snapshot",
    "live=sse",
];

/// Whether a request asks for readiness. A 503 is then no error, but a result, which the auditor judges.
pub(super) fn is_readiness_probe(request: &Request<Bytes>) -> bool {
    request.uri().path().starts_with("/readyz")
}

/// The code in the body of an error.
pub(super) fn error_code(response: &Response<Bytes>) -> Option<String> {
    let body: Value = serde_json::from_slice(response.body()).ok()?;
    let (code, message) = (body["error"]["code"].as_str()?, body["error"]["message"].as_str()?);
    (!message.is_empty()).then(|| code.to_owned())
}

/// Whether a JSON object has a field that is null. A listing's `next_cursor` may be.
fn has_null_field(body: &[u8]) -> bool {
    let Ok(Value::Object(fields)) = serde_json::from_slice(body) else {
        return false;
    };
    fields
        .iter()
        .any(|(name, value)| value.is_null() && name != "next_cursor")
}

/// Whether a request has an access token. Other schemes of `Authorization` are meant for a proxy, and leave the request anonymous.
fn has_access_token(request: &Request<Bytes>) -> bool {
    let text = |name| header_text(request.headers(), &name);
    let query = request.uri().query().unwrap_or_default();
    text(header::AUTHORIZATION).starts_with("Bearer ")
        || text(header::COOKIE).contains("holdfast_token=")
        || query.contains("access_token=")
}

/// Empty if the header is absent.
fn header_text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> &'a str {
    crate::actor::header(headers, name.as_str()).unwrap_or_default()
}

/// The first rule that a response of a node with this configuration breaks.
pub(super) fn broken_rule(
    request: &Request<Bytes>,
    response: &Response<Bytes>,
    config: &Config,
) -> Option<&'static str> {
    let text = |name| header_text(response.headers(), &name);
    let sent = |name: HeaderName| request.headers().contains_key(name);
    let (status, caching) = (response.status(), text(header::CACHE_CONTROL));
    let is_error = status.as_u16() >= 400 && !is_readiness_probe(request);
    let is_json = text(header::CONTENT_TYPE).starts_with("application/json");
    let is_compressed = text(header::CONTENT_ENCODING) == "gzip";
    // Envelopes have no length in advance; the size of their messages counts.
    let is_long = text(header::CONTENT_LENGTH)
        .parse()
        .is_ok_and(|length: usize| length >= COMPRESSED_FROM);
    let is_compressible =
        request.method() == Method::GET && status == StatusCode::OK && is_json && sent(header::ACCEPT_ENCODING);
    let is_public_document = PUBLIC_DOCUMENTS.iter().any(|name| request.uri().path().ends_with(name));
    let has_token = config.access.has_rules() && has_access_token(request) && !is_public_document;
    let is_shared = config.http.cache == CacheScope::Public && !has_token;
    let query = request.uri().query().unwrap_or_default();
    let has = |name: &str| response.headers().contains_key(name);
    let asks = |parameter: &str| query.split('&').any(|pair| pair.starts_with(parameter));
    let is_read = request.method() == Method::GET && status == StatusCode::OK && has("stream-next-offset");
    let may_change = RELATIVE_READS.into_iter().any(asks)
        || ["stream-up-to-date", "stream-ttl", "stream-expires-at"]
            .into_iter()
            .any(has);
    let is_immutable = is_read && asks("offset=") && !may_change && !request.uri().path().contains("/snapshot");
    let is_subscription = request.uri().path().contains("/__ds/subscriptions/") && !is_compressed;
    let path = request.uri().path();
    let creates_stream = status == StatusCode::CREATED && has("stream-next-offset") && path.starts_with("/v1/stream/");
    let scheme = header_text(request.headers(), &HeaderName::from_static("x-forwarded-proto"));
    let location = text(header::LOCATION).strip_prefix(if scheme == "https" { "https://" } else { "http://" });
    Some(
        if creates_stream && !location.is_some_and(|rest| rest.ends_with(path)) {
            "a new stream has its URL in `Location`"
        } else if is_read && !path.starts_with("/v1/copy/") && !text(header::VARY).contains("stream-incarnation") {
            "a read varies by `Stream-Incarnation`"
        } else if is_immutable && is_shared && !caching.contains("max-age=60") {
            "a read that ends before the tail may be cached"
        } else if is_read && !is_shared && (caching.contains("public") || caching.contains("max-age")) {
            "a private read is not reused without asking"
        } else if is_read && asks("live=sse") && text(header::CONTENT_TYPE) != "text/event-stream" {
            "events have their content type"
        } else if is_subscription && has_null_field(response.body()) {
            "a subscription omits absent fields"
        } else if text(header::X_CONTENT_TYPE_OPTIONS) != "nosniff" {
            "it has `X-Content-Type-Options: nosniff`"
        } else if text(header::ACCESS_CONTROL_ALLOW_ORIGIN) != "*" {
            "it allows every origin"
        } else if sent(header::ORIGIN) && text(header::ACCESS_CONTROL_EXPOSE_HEADERS) != "*" {
            "it exposes its headers to a page"
        } else if is_error && !(is_json && caching == "no-store") {
            "an error is JSON, and is not stored"
        } else if is_error && request.method() != Method::HEAD && error_code(response).is_none() {
            "an error has a code and a message"
        } else if is_error && status == 503 && text(header::RETRY_AFTER).parse::<u32>().is_err() {
            "503 has `Retry-After`"
        } else if has_token && caching.contains("public") {
            "the response to a token is private"
        } else if is_compressed && !sent(header::ACCEPT_ENCODING) {
            "it is compressed only on request"
        } else if is_compressed && !text(header::VARY).contains("accept-encoding") {
            "a compressed response varies by `Accept-Encoding`"
        } else if is_compressed && text(header::ETAG).starts_with('"') {
            "a compressed response has a weak `ETag`"
        } else if is_compressible && !is_compressed && is_long {
            "JSON is compressed from 1 KiB on"
        } else {
            return None;
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn protected() -> Config {
        let mut config = Config::default();
        config.access.rules = Some(String::new());
        config
    }

    #[test]
    fn a_failed_readiness_probe_is_not_an_error() {
        let unready = Response::builder()
            .status(503)
            .header(header::X_CONTENT_TYPE_OPTIONS, "nosniff")
            .header(header::ACCESS_CONTROL_ALLOW_ORIGIN, "*");
        let unready = unready.body(Bytes::new()).unwrap();
        for (uri, is_valid) in [("/readyz", true), ("/readyz/serving", true), ("/b/s", false)] {
            let request = Request::get(uri).body(Bytes::new()).unwrap();
            assert_eq!(
                broken_rule(&request, &unready, &Config::default()).is_none(),
                is_valid,
                "{uri}"
            );
        }
    }

    #[test]
    fn only_the_response_to_an_access_token_must_be_private() {
        let public = Response::builder()
            .header(header::CACHE_CONTROL, "public, no-cache")
            .header(header::X_CONTENT_TYPE_OPTIONS, "nosniff")
            .header(header::ACCESS_CONTROL_ALLOW_ORIGIN, "*");
        let public = public.body(Bytes::new()).unwrap();
        let private = Some("the response to a token is private");
        for (uri, name, value, expected) in [
            ("/b/s", header::AUTHORIZATION, "Bearer t", private),
            ("/b/s", header::COOKIE, "holdfast_token=t", private),
            ("/b/s?access_token=t", header::AUTHORIZATION, "Basic Og==", private),
            ("/b/s", header::AUTHORIZATION, "Basic Og==", None),
        ] {
            let request = Request::get(uri).header(name, value).body(Bytes::new()).unwrap();
            assert_eq!(broken_rule(&request, &public, &protected()), expected, "{uri} {value}");
        }
    }
}
