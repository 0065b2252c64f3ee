//! Optional request headers, and the response headers that tell a client when to ask again.

use std::time::{Duration, UNIX_EPOCH};

use http::{HeaderMap, HeaderName, header, request::Builder};
use net::clock::{Clock, SystemClock};

/// Adds a header if it has a value.
pub fn with(request: Builder, name: &str, value: Option<impl ToString>) -> Builder {
    match value {
        Some(value) => request.header(name, value.to_string()),
        None => request,
    }
}

fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    Some(headers.get(name)?.to_str().ok()?.trim())
}

fn seconds(text: &str) -> Option<Duration> {
    text.parse().ok().map(Duration::from_secs)
}

/// `Retry-After`, in seconds or as a date. A date is relative to the response's `Date`, so that clock skew has no effect.
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let value = text(headers, &header::RETRY_AFTER)?;
    seconds(value).or_else(|| {
        let sent = text(headers, &header::DATE).and_then(|date| httpdate::parse_http_date(date).ok());
        let now = sent.unwrap_or_else(|| UNIX_EPOCH + Duration::from_millis(SystemClock.now_ms()));
        let at = httpdate::parse_http_date(value).ok()?;
        Some(at.duration_since(now).unwrap_or_default())
    })
}

/// How long a response stays fresh according to `Cache-Control` and `Age`; zero if it must not be cached.
pub fn freshness(headers: &HeaderMap) -> Option<Duration> {
    let values = headers.get_all(header::CACHE_CONTROL).iter();
    let directives = values
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','));
    let lifetimes = directives.filter_map(|directive| match directive.trim().to_ascii_lowercase().as_str() {
        "no-cache" | "no-store" => Some(Duration::ZERO),
        other => seconds(other.strip_prefix("max-age=")?.trim_matches('"')),
    });
    let age = text(headers, &header::AGE).and_then(seconds).unwrap_or_default();
    Some(lifetimes.min()?.saturating_sub(age))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(lines: &str) -> HeaderMap {
        let pairs = lines.lines().map(|line| line.split_once(": ").unwrap());
        pairs
            .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
            .collect()
    }

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let table = [
            ("", None),
            ("retry-after: 7", Some(7)),
            ("retry-after: soon", None),
            ("retry-after: -1", None),
            ("retry-after: Wed, 21 Oct 2015 07:28:00 GMT", Some(0)),
            (
                "retry-after: Wed, 21 Oct 2015 07:28:30 GMT\ndate: Wed, 21 Oct 2015 07:28:00 GMT",
                Some(30),
            ),
        ];
        for (lines, expected) in table {
            assert_eq!(
                retry_after(&headers(lines)),
                expected.map(Duration::from_secs),
                "{lines}"
            );
        }
    }

    #[test]
    fn freshness_is_the_shortest_lifetime_less_the_age() {
        let table = [
            ("", None),
            ("cache-control: public, s-maxage=5", None),
            ("cache-control: public, Max-Age=15, stale-if-error=86400", Some(15)),
            ("cache-control: max-age=\"60\"\nage: 20", Some(40)),
            ("cache-control: max-age=60\nage: 90", Some(0)),
            ("cache-control: max-age=60\ncache-control: no-store", Some(0)),
        ];
        for (lines, expected) in table {
            assert_eq!(freshness(&headers(lines)), expected.map(Duration::from_secs), "{lines}");
        }
    }
}
