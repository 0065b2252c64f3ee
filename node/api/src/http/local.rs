//! The requests that a local node rejects. It listens only on loopback, but a browser or a proxy on its machine also
//! sends requests there on behalf of others.

use http::{HeaderMap, HeaderName, HeaderValue, Uri, Version, header, request::Parts, uri::Authority};
use node_policy::config::is_loopback_host;

use super::errors::{ApiError, ErrorCode};

const SEC_FETCH_DEST: HeaderName = HeaderName::from_static("sec-fetch-dest");
pub(super) const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Rejects a request that does not come from this machine. `is_listed` tells the origins that the operator has allowed.
pub(super) fn check(head: &Parts, is_listed: impl Fn(&str) -> bool) -> Result<(), ApiError> {
    let Some(cause) = foreign_cause(head, is_listed) else {
        return Ok(());
    };
    Err(ErrorCode::LocalOnly.with_message(format!(
        "this node has no access rules, so it serves only its own machine, but {cause}. To serve others, set access.rules, \
         or access.required = false"
    )))
}

fn foreign_cause(head: &Parts, is_listed: impl Fn(&str) -> bool) -> Option<&'static str> {
    let headers = &head.headers;
    let is_own = |host: &HeaderValue| {
        host.is_empty() || Authority::try_from(host.as_bytes()).is_ok_and(|host| is_own_host(&host))
    };
    // A page whose name resolves to 127.0.0.1 is of the same origin as this node, and differs only by this name.
    if !head.uri.authority().is_none_or(is_own_host) || !headers.get_all(header::HOST).iter().all(is_own) {
        return Some("the request names another host than localhost");
    }
    if is_forwarded(head) {
        return Some("a proxy has forwarded the request");
    }
    let is_allowed = |page: &str| is_own_page(page) || is_listed(page);
    let is_page_allowed = match headers.get(header::ORIGIN) {
        Some(origin) => origin.to_str().is_ok_and(is_allowed),
        None if is_embedded_by_other_site(headers) => referring_origin(headers).is_some_and(|page| is_allowed(&page)),
        None => true,
    };
    (!is_page_allowed).then_some("the request comes from a page that is neither on localhost nor in http.cors_origin")
}

/// Whether a request has a header by which proxies, tunnels and load balancers name the client that they act for.
/// A bare `proxy_pass` of nginx adds none, but with HTTP/1.0 it sends `Connection: close`, which that version implies.
pub(super) fn is_forwarded(Parts { headers, version, .. }: &Parts) -> bool {
    let is_nginx = *version == Version::HTTP_10
        && headers.contains_key(header::HOST)
        && headers.get(header::CONNECTION).is_some_and(|it| it == "close");
    is_nginx
        || headers.keys().map(HeaderName::as_str).any(|name| {
            name.starts_with("x-forwarded-")
                || matches!(
                    name,
                    "forwarded"
                        | "via"
                        | "x-real-ip"
                        | "x-client-ip"
                        | "true-client-ip"
                        | "cf-connecting-ip"
                        | "cdn-loop"
                )
        })
}

/// Whether an origin is on this machine. `null`, which files and sandboxed frames of any site have, is not.
pub(super) fn is_own_page(origin: &str) -> bool {
    let authority = origin
        .split_once("://")
        .and_then(|(_, authority)| authority.parse::<Authority>().ok());
    authority.is_some_and(|authority| is_own_host(&authority))
}

/// Only names that no DNS server decides: browsers resolve `*.localhost` themselves.
fn is_own_host(authority: &Authority) -> bool {
    let host = authority.host().trim_end_matches('.');
    let is_subdomain = host
        .rsplit_once('.')
        .is_some_and(|(_, last)| last.eq_ignore_ascii_case("localhost"));
    is_loopback_host(host) || is_subdomain || matches!(host, "0.0.0.0" | "[::]")
}

/// A script, an image or a frame is requested without `Origin`. A link that the user follows shows the page nothing.
fn is_embedded_by_other_site(headers: &HeaderMap) -> bool {
    let is = |name, value: &str| headers.get(name).is_some_and(|found| found == value);
    is(SEC_FETCH_SITE, "cross-site") && !is(SEC_FETCH_DEST, "document")
}

fn referring_origin(headers: &HeaderMap) -> Option<String> {
    let url = Uri::try_from(headers.get(header::REFERER)?.as_bytes()).ok()?;
    Some(format!("{}://{}", url.scheme_str()?, url.authority()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `headers` has lines such as `host: a`, separated by `; `.
    fn is_served(target: &str, headers: &str) -> bool {
        let mut request = http::Request::get(target);
        for (name, value) in headers.split("; ").filter_map(|line| line.split_once(": ")) {
            request = request.header(name, value);
        }
        let head = request.body(()).unwrap().into_parts().0;
        check(&head, |origin| origin == "https://listed.example").is_ok()
    }

    #[test]
    fn only_names_of_this_machine_are_served_as_host_or_origin() {
        let own = [
            "localhost",
            "LOCALHOST:1",
            "localhost.:1",
            "app.localhost:1",
            "127.0.0.1:1",
            "127.8.8.8",
            "[::1]:1",
            "0.0.0.0:1",
        ];
        let foreign = [
            "a.example",
            "localhost.a.example",
            "127.0.0.1.a.example",
            "alocalhost",
            "10.0.0.1:1",
            "[fd00::1]",
            "localhost@a.example",
        ];
        for (hosts, expected) in [(&own[..], true), (&foreign[..], false)] {
            for host in hosts {
                assert_eq!(is_served("/", &format!("host: {host}")), expected, "{host}");
                assert_eq!(
                    is_served("/", &format!("host: localhost; host: {host}")),
                    expected,
                    "{host}"
                );
                assert_eq!(
                    is_served(&format!("http://{host}/"), "host: localhost"),
                    expected,
                    "{host}"
                );
                assert_eq!(is_served("/", &format!("origin: http://{host}")), expected, "{host}");
            }
        }
    }

    #[test]
    fn requests_on_behalf_of_others_are_rejected() {
        let table = [
            ("", true),
            ("authorization: Bearer unknown; cookie: a=b", true),
            ("origin: https://listed.example", true),
            ("origin: null", false),
            ("origin: chrome-extension://abc", false),
            ("x-forwarded-for: 127.0.0.1", false),
            ("x-forwarded-host: localhost", false),
            ("forwarded: for=10.0.0.1", false),
            ("via: 1.1 Caddy", false),
            ("x-real-ip: 10.0.0.1", false),
            ("sec-fetch-site: same-site; sec-fetch-dest: image", true),
            ("sec-fetch-site: cross-site; sec-fetch-dest: document", true),
            ("sec-fetch-site: cross-site; sec-fetch-dest: script", false),
            (
                "sec-fetch-site: cross-site; sec-fetch-dest: iframe; referer: https://a.example/",
                false,
            ),
            (
                "sec-fetch-site: cross-site; sec-fetch-dest: audio; referer: http://localhost:3000/",
                true,
            ),
            (
                "sec-fetch-site: cross-site; sec-fetch-dest: document; origin: https://a.example",
                false,
            ),
        ];
        for (headers, expected) in table {
            assert_eq!(is_served("/", headers), expected, "{headers}");
        }
    }
}
