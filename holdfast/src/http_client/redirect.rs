//! Redirects: where a response points, and whether credentials may follow. A redirect never leaves TLS.

use http::{HeaderMap, Method, StatusCode, Uri, header, uri::Scheme};

/// The most redirects that one request follows.
pub(crate) const REDIRECTS_MAX: usize = 10;

/// The URL at which a request is repeated unchanged, if the response asks for that.
///
/// 301, 302 and 303 permit a client to turn a write into a GET, so only reads follow them.
pub(crate) fn target(from: &Uri, method: &Method, status: StatusCode, headers: &HeaderMap) -> Option<Uri> {
    let follows = match status.as_u16() {
        307 | 308 => true,
        301..=303 => method.is_safe(),
        _ => false,
    };
    let location = headers.get(header::LOCATION).filter(|_| follows)?;
    resolve(from, location.to_str().ok()?)
}

/// Resolves a URL reference against `base`.
///
/// If `base` is `https`, so is the result: a server behind a TLS-terminating proxy often names itself with `http`.
pub(crate) fn resolve(base: &Uri, reference: &str) -> Option<Uri> {
    let reference = reference.trim().split('#').next()?;
    let (scheme, authority) = (base.scheme_str()?, base.authority()?);
    let has_scheme = reference.split(['/', '?']).next()?.contains(':');
    let absolute = match reference {
        _ if has_scheme => reference.to_owned(),
        _ if reference.starts_with("//") => format!("{scheme}:{reference}"),
        _ if reference.starts_with('/') => format!("{scheme}://{authority}{reference}"),
        _ if reference.starts_with('?') => format!("{scheme}://{authority}{}{reference}", base.path()),
        _ => {
            let directory = base.path().rsplit_once('/').map_or("", |(directory, _)| directory);
            format!("{scheme}://{authority}{directory}/{reference}")
        }
    };
    let url: Uri = absolute.parse().ok()?;
    match url.scheme_str()? {
        "http" if is_https(base) => {
            let authority = url.authority()?.as_str();
            let authority = authority.strip_suffix(":80").unwrap_or(authority);
            format!("https://{authority}{}", origin_form(&url)).parse().ok()
        }
        "http" | "https" => Some(url),
        _ => None,
    }
}

/// Whether credentials for `from` are also meant for `to`: it is the same origin, or its upgrade to TLS.
pub(crate) fn keeps_credentials(from: &Uri, to: &Uri) -> bool {
    let is_same_host = from
        .host()
        .zip(to.host())
        .is_some_and(|(a, b)| a.eq_ignore_ascii_case(b));
    let is_same_port = match (is_https(from), is_https(to)) {
        (true, false) => false,
        (false, true) => port(from) == port(to) || (port(from), port(to)) == (80, 443),
        _ => port(from) == port(to),
    };
    is_same_host && is_same_port
}

pub(crate) fn is_https(url: &Uri) -> bool {
    url.scheme() == Some(&Scheme::HTTPS)
}

fn port(url: &Uri) -> u16 {
    url.port_u16().unwrap_or(if is_https(url) { 443 } else { 80 })
}

/// Path and query, as in a request line.
fn origin_form(url: &Uri) -> String {
    match url.query() {
        Some(query) => format!("{}?{query}", url.path()),
        None => url.path().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_is_resolved_and_never_leaves_tls() {
        let table = [
            ("http://a/x/y?q", "http://b:1/z", Some("http://b:1/z")),
            ("http://a/x/y?q", "https://b/z#top", Some("https://b/z")),
            ("http://a/x/y?q", "//b/z", Some("http://b/z")),
            ("http://a/x/y?q", "/z?u=http://c", Some("http://a/z?u=http://c")),
            ("http://a/x/y?q", "z", Some("http://a/x/z")),
            ("http://a/x/y?q", "?r", Some("http://a/x/y?r")),
            ("https://a/x", "http://b:4437/x?q", Some("https://b:4437/x?q")),
            ("https://a/x", "HTTP://a:80/x/", Some("https://a/x/")),
            ("https://a/x", "http://a?q", Some("https://a/?q")),
            ("https://a/x", "ftp://a/x", None),
            ("https://a/x", "file:/x", None),
            ("https://a/x", "http://a b/", None),
        ];
        for (base, reference, expected) in table {
            let resolved = resolve(&base.parse().unwrap(), reference).map(|url| url.to_string());
            assert_eq!(resolved.as_deref(), expected, "{base} {reference}");
        }
    }

    #[test]
    fn a_write_follows_only_redirects_that_keep_its_method() {
        let headers = HeaderMap::from_iter([(header::LOCATION, "/b".parse().unwrap())]);
        let from = Uri::from_static("http://a/a");
        for (status, reads, writes) in [
            (301, true, false),
            (303, true, false),
            (307, true, true),
            (201, false, false),
        ] {
            let status = StatusCode::from_u16(status).unwrap();
            let follows = |method| target(&from, &method, status, &headers).is_some();
            assert_eq!(
                (follows(Method::GET), follows(Method::POST)),
                (reads, writes),
                "{status}"
            );
        }
    }

    #[test]
    fn credentials_stay_with_their_origin() {
        let table = [
            ("https://a/x", "https://A:443/y", true),
            ("http://a/x", "https://a/x", true),
            ("http://a:1/x", "https://a:1/x", true),
            ("https://a:1/x", "http://a:1/x", false),
            ("https://a/x", "https://a:8443/x", false),
            ("https://a/x", "https://b/x", false),
        ];
        for (from, to, expected) in table {
            let keeps = keeps_credentials(&from.parse().unwrap(), &to.parse().unwrap());
            assert_eq!(keeps, expected, "{from} {to}");
        }
    }
}
