//! URLs of streams, buckets, subscriptions and nodes.

use http::Uri;
use node_policy::config::roots::SERVER_SEGMENTS;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use super::failure::Failure;

/// Characters that are percent-encoded in a path.
const IN_PATH: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'%')
    .add(b'<')
    .add(b'>')
    .add(b'?')
    .add(b'`')
    .add(b'{')
    .add(b'}')
    .add(b'\\')
    .add(b'^')
    .add(b'|')
    .add(b'[')
    .add(b']');

/// Characters that are percent-encoded in a query value.
const IN_QUERY: &AsciiSet = &IN_PATH
    .add(b'&')
    .add(b'+')
    .add(b'=')
    .add(b'/')
    .add(b':')
    .add(b'@')
    .add(b',')
    .add(b';');

/// The paths that commands request besides those of streams and buckets.
const ROUTES: [&str; 3] = ["/v1/", "/cluster/", "/readyz/"];

/// The URL of a server without `/v1/stream`, which the base URL of a client library includes.
pub fn base(server: &str) -> &str {
    let server = server.trim_end_matches('/');
    server.strip_suffix("/v1/stream").unwrap_or(server)
}

/// As [`base`]. Below the URL of a stream, every request would silently address some other stream.
fn checked_base(server: &str) -> Result<&str, Failure> {
    match base(server).split_once("/v1/stream/") {
        Some((_, name)) => Err(Failure::misused(format!(
            "the server's URL includes part of a stream name: remove /v1/stream/{name} from it"
        ))),
        None => Ok(base(server)),
    }
}

/// The URL of a stream: a whole URL and a path that begins with a slash are taken as they are, any other name is encoded below
/// `/v1/stream/`.
pub fn stream(server: &str, name: &str) -> Result<Uri, Failure> {
    let server = server.trim_end_matches('/');
    match name {
        "" => Err(Failure::misused("the stream name is empty")),
        _ if name.contains("://") => url(name.to_owned()),
        _ if ROUTES.iter().any(|route| name.starts_with(route)) => url(format!("{}{name}", checked_base(server)?)),
        _ if name.starts_with('/') => url(format!("{server}{name}")),
        _ if lacks_scheme(name) => Err(Failure::misused(format!(
            "{name} looks like a URL without a scheme: write http://{name} or https://{name}"
        ))),
        _ => named_stream(server, name),
    }
}

/// Whether a name begins with `HOST:PORT/v1/stream/`.
fn lacks_scheme(name: &str) -> bool {
    let Some((authority, path)) = name.split_once('/') else {
        return false;
    };
    let has_port = authority
        .rsplit_once(':')
        .is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    has_port && path.starts_with("v1/stream/")
}

/// The URL of a name below `/v1/stream/`. A name from a response must use this, so that it cannot select another server.
pub fn named_stream(server: &str, name: &str) -> Result<Uri, Failure> {
    let server = checked_base(server)?;
    url(format!("{server}{}", stream_path(name)))
}

/// The absolute path of a name below `/v1/stream/`.
pub fn stream_path(name: &str) -> String {
    format!("/v1/stream/{}", utf8_percent_encode(name, IN_PATH))
}

/// The URL of a stream's `snapshot` or `retention`, given that of the stream.
pub fn resource(stream: &Uri, kind: &str) -> Result<Uri, Failure> {
    let path = stream.path();
    let in_bucket = path.strip_prefix('/').filter(|name| name.split('/').count() == 2);
    let Some((base, name)) = path.split_once("/v1/stream/").or(in_bucket.map(|name| ("", name))) else {
        return Err(Failure::misused(format!(
            "{path} does not have a {kind} route: use the stream's name below /v1/stream/"
        )));
    };
    let query = stream.query().map_or(String::new(), |query| format!("?{query}"));
    url(format!("{}{base}/v1/{kind}/{name}{query}", origin(stream)))
}

/// The URL of a subscription, followed by `suffix`.
pub fn subscription(server: &str, id: &str, suffix: &str) -> Result<Uri, Failure> {
    // With a slash, the URL would name another route.
    if id.is_empty() || id.contains('/') {
        return Err(Failure::misused(format!(
            "invalid subscription id {id:?}: it must be one path segment"
        )));
    }
    existing_subscription(server, id, suffix)
}

/// As [`subscription`], for any id that a server lists. A slash in it is encoded.
pub fn existing_subscription(server: &str, id: &str, suffix: &str) -> Result<Uri, Failure> {
    const IN_SEGMENT: &AsciiSet = &IN_PATH.add(b'/');
    let (id, suffix) = (
        utf8_percent_encode(id, IN_SEGMENT),
        utf8_percent_encode(suffix, IN_PATH),
    );
    stream(server, "/v1/stream/__ds/subscriptions/").and_then(|base| url(format!("{base}{id}{suffix}")))
}

/// The URL of a bucket, followed by `suffix`.
pub fn bucket(server: &str, bucket: &str, suffix: &str) -> Result<Uri, Failure> {
    let name = bucket.trim_matches('/');
    // With a slash, the URL would name a stream.
    if name.is_empty() || name.contains('/') {
        return Err(Failure::misused(format!(
            "invalid bucket name {bucket:?}: it must be one path segment; for a stream, use `holdfast stream`"
        )));
    }
    let server = checked_base(server)?;
    url(format!("{server}/{}{suffix}", utf8_percent_encode(name, IN_PATH)))
}

/// As [`bucket`], also for a name that is a route of the server, such as `metrics` or `openapi.json`. Routes are
/// matched before percent-decoding, so its first letter is encoded.
pub fn existing_bucket(server: &str, name: &str, suffix: &str) -> Result<Uri, Failure> {
    let plain = bucket(server, name, suffix)?;
    let may_be_route = SERVER_SEGMENTS.contains(&name) || name == "streams" || name.contains('.');
    match name.as_bytes() {
        [first @ b'a'..=b'z', ..] if may_be_route => {
            let (server, rest) = (base(server), utf8_percent_encode(&name[1..], IN_PATH));
            url(format!("{server}/%{first:02X}{rest}{suffix}"))
        }
        _ => Ok(plain),
    }
}

/// The URL of `path` at another node of the cluster, with the scheme of `server`: the token must not leave TLS.
pub fn at_node(server: &str, address: &str, path: &str) -> Result<Uri, Failure> {
    let server = url(server.to_owned())?;
    url(format!("{}://{address}{path}", server.scheme_str().unwrap_or("https")))
}

/// Adds query parameters.
pub fn with_query(target: &Uri, query: &[(&str, &str)]) -> Result<Uri, Failure> {
    let mut text = target.to_string();
    let mut separator = if text.contains('?') { '&' } else { '?' };
    for (name, value) in query {
        text.push(separator);
        text.push_str(name);
        text.push('=');
        text.extend(utf8_percent_encode(value, IN_QUERY));
        separator = '&';
    }
    url(text)
}

fn url(text: String) -> Result<Uri, Failure> {
    let invalid = || {
        Failure::misused(format!(
            "invalid URL {text}: expected http://HOST:PORT or https://HOST:PORT"
        ))
    };
    parse_url(&text).ok_or_else(invalid)
}

/// Parses an absolute `http://` or `https://` URL.
pub fn parse_url(text: &str) -> Option<Uri> {
    let url: Uri = text.trim().parse().ok()?;
    let has_host = url.host().is_some_and(|host| !host.is_empty());
    let after_host = host_and_port(&url).strip_prefix(url.host()?)?;
    // `Uri` treats an invalid port as absent, which would select the default port.
    let has_valid_port = after_host.is_empty() || url.port_u16().is_some();
    (matches!(url.scheme_str(), Some("http" | "https")) && has_host && has_valid_port).then_some(url)
}

/// The authority of a URL without its credentials.
fn host_and_port(url: &Uri) -> &str {
    let authority = url.authority().map_or("", |authority| authority.as_str());
    authority.rsplit('@').next().unwrap_or(authority)
}

/// Scheme, host and port, for messages.
pub fn origin(url: &Uri) -> String {
    format!("{}://{}", url.scheme_str().unwrap_or("http"), host_and_port(url))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_becomes_a_url() {
        let table = [
            ("log", Some("http://h:1/v1/stream/log")),
            ("a/b c?", Some("http://h:1/v1/stream/a/b%20c%3F")),
            ("ü", Some("http://h:1/v1/stream/%C3%BC")),
            ("/bucket/log", Some("http://h:1/bucket/log")),
            ("http://other:2/x/y", Some("http://other:2/x/y")),
            ("https://other/x", Some("https://other/x")),
            ("ftp://other/x", None),
            ("other:2/v1/stream/x", None),
            ("user:2/x", Some("http://h:1/v1/stream/user:2/x")),
            ("", None),
        ];
        for (name, expected) in table {
            let found = stream("http://h:1/", name).ok().map(|uri| uri.to_string());
            assert_eq!(found.as_deref(), expected, "{name}");
        }
        let target = stream("http://h:1", "log").unwrap();
        let with_query = with_query(&target, &[("offset", "-1"), ("prefix", "a&b=c")]).unwrap();
        assert_eq!(
            with_query.to_string(),
            "http://h:1/v1/stream/log?offset=-1&prefix=a%26b%3Dc"
        );
        assert!(stream("nonsense", "log").is_err());
    }

    #[test]
    fn a_stream_url_leads_to_its_snapshot() {
        let table = [
            ("a/v1/stream/b c", Some("http://h:1/v1/snapshot/a/v1/stream/b%20c")),
            ("/bucket/log", Some("http://h:1/v1/snapshot/bucket/log")),
            (
                "https://o/base/v1/stream/a?x=1",
                Some("https://o/base/v1/snapshot/a?x=1"),
            ),
            ("/a/b/c", None),
        ];
        for (name, expected) in table {
            let found = resource(&stream("http://h:1", name).unwrap(), "snapshot");
            assert_eq!(found.ok().map(|uri| uri.to_string()).as_deref(), expected, "{name}");
        }
    }
}
