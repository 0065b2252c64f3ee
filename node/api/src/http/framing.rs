//! Checks that HTTP/1 requires of the head of a request and hyper leaves to its user: `Host` (RFC 9112, 3.2) and `Transfer-Encoding`
//! (RFC 9112, 6.1).

use http::{HeaderMap, HeaderValue, Version, header, request::Parts};

use super::errors::{ApiError, ErrorCode};

/// Checks the head of any request.
///
/// # Errors
/// 400, or 501 for a transfer coding other than `chunked`.
pub(super) fn check(head: &Parts) -> Result<(), ApiError> {
    check_host(head)?;
    check_transfer_encoding(&head.headers)
}

fn check_host(head: &Parts) -> Result<(), ApiError> {
    let mut values = head.headers.get_all(header::HOST).iter();
    let message = match (values.next(), values.next()) {
        // HTTP/1.0 has no `Host`, and HTTP/2 has `:authority`.
        (None, _) if head.version != Version::HTTP_11 => return Ok(()),
        (None, _) => "missing Host header, which HTTP/1.1 requires",
        (Some(_), Some(_)) => "Host must not be repeated",
        (Some(host), None) if is_host(host) => return Ok(()),
        (Some(_), None) => "Host must be a host name or an IP address, with an optional port",
    };
    Err(ErrorCode::BadHeader.with_message(message))
}

/// `uri-host [ ":" port ]` (RFC 3986, 3.2.2); it is empty where the URL has no host.
fn is_host(value: &HeaderValue) -> bool {
    let value = value.as_bytes();
    let (host, rest, allowed): (_, _, &[u8]) = if value.first() == Some(&b'[') {
        let Some(end) = value.iter().position(|byte| *byte == b']') else {
            return false;
        };
        (&value[1..end], &value[end + 1..], b":.")
    } else {
        let end = value.iter().position(|byte| *byte == b':').unwrap_or(value.len());
        (&value[..end], &value[end..], b"-._~%!$&'()*+,;=")
    };
    let port = rest.strip_prefix(b":").unwrap_or(rest);
    let is_port = port.iter().all(u8::is_ascii_digit) && (port.is_empty() || rest.len() > port.len());
    is_port
        && host
            .iter()
            .all(|byte| byte.is_ascii_alphanumeric() || allowed.contains(byte))
}

/// Only `chunked` is decoded: a body with another transfer coding would be stored as it was encoded.
fn check_transfer_encoding(headers: &HeaderMap) -> Result<(), ApiError> {
    let mut chunked = 0;
    for value in headers.get_all(header::TRANSFER_ENCODING) {
        let codings = value.as_bytes().split(|byte| *byte == b',').map(<[u8]>::trim_ascii);
        for coding in codings.filter(|coding| !coding.is_empty()) {
            if !coding.eq_ignore_ascii_case(b"chunked") {
                return Err(ErrorCode::NotImplemented.with_message(
                    "unsupported Transfer-Encoding: only chunked is supported; for a compressed body use \
                     Content-Encoding: gzip",
                ));
            }
            chunked += 1;
        }
    }
    if chunked > 1 {
        return Err(ErrorCode::BadHeader.with_message("Transfer-Encoding must not list chunked more than once"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use http::{HeaderName, Request};

    use super::*;

    fn checked(version: Version, name: HeaderName, values: &[&str]) -> u16 {
        let mut request = Request::builder().version(version);
        if name != header::HOST {
            request = request.header(header::HOST, "x");
        }
        for value in values {
            request = request.header(&name, value.as_bytes());
        }
        let (head, ()) = request.body(()).unwrap().into_parts();
        check(&head).err().map_or(200, |error| error.status.as_u16())
    }

    #[test]
    fn http_1_1_names_one_valid_host() {
        for host in [
            "",
            "x",
            "a_b.example",
            "example.com:8080",
            "example.com:",
            "127.0.0.1:1",
            "[::1]",
            "[::1]:4437",
            "%C3%BC.de",
        ] {
            assert_eq!(checked(Version::HTTP_11, header::HOST, &[host]), 200, "{host}");
        }
        for host in [
            "a b",
            "a/b",
            "user@host",
            "host:port",
            "a:1:2",
            "::1",
            "[::1",
            "[::1]1",
            "[x@y]",
            "\u{fc}.de",
            "a?b",
            "<x>",
        ] {
            assert_eq!(checked(Version::HTTP_11, header::HOST, &[host]), 400, "{host}");
        }
        for version in [Version::HTTP_10, Version::HTTP_11, Version::HTTP_2] {
            assert_eq!(checked(version, header::HOST, &["a", "a"]), 400, "{version:?}");
            let without = if version == Version::HTTP_11 { 400 } else { 200 };
            assert_eq!(checked(version, header::HOST, &[]), without, "{version:?}");
        }
    }

    #[test]
    fn chunked_is_the_only_transfer_coding() {
        for (values, expected) in [
            (&["chunked"][..], 200),
            (&["Chunked, "], 200),
            (&["gzip, chunked"], 501),
            (&["gzip", "chunked"], 501),
            (&["identity, chunked"], 501),
            (&["chunked, chunked"], 400),
            (&["chunked", "chunked"], 400),
        ] {
            assert_eq!(
                checked(Version::HTTP_11, header::TRANSFER_ENCODING, values),
                expected,
                "{values:?}"
            );
        }
    }
}
