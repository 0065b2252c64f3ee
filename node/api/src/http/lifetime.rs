//! Headers for the expiry and retention of a stream: sent with PUT and PATCH, returned by those, GET and HEAD.

use http::{HeaderMap, HeaderName, HeaderValue};
use node_model::stream::{Lifetime, Retention, RetentionChange};
use node_model::timestamp;

use super::{
    errors::{ApiError, ErrorCode},
    headers::{Headers, plain_integer, single, value},
};

pub(super) const STREAM_TTL: HeaderName = HeaderName::from_static("stream-ttl");
pub(super) const STREAM_EXPIRES_AT: HeaderName = HeaderName::from_static("stream-expires-at");
pub(super) const STREAM_RETENTION_AGE: HeaderName = HeaderName::from_static("stream-retention-age");
pub(super) const STREAM_RETENTION_BYTES: HeaderName = HeaderName::from_static("stream-retention-bytes");

/// `Stream-TTL` or `Stream-Expires-At`, as PUT may send them.
pub(super) fn lifetime(headers: &impl Headers) -> Result<Lifetime, ApiError> {
    let ttl = single(headers, &STREAM_TTL)?;
    let expires_at = single(headers, &STREAM_EXPIRES_AT)?;
    match (ttl, expires_at) {
        (None, None) => Ok(Lifetime::Forever),
        (Some(ttl), None) => match plain_integer(ttl) {
            Some(seconds) => Ok(Lifetime::Ttl { ms: seconds * 1000 }),
            None => Err(ErrorCode::BadTtl.with_message(
                "Stream-TTL must be a number of seconds from 0 to 2^53-1, without sign or leading zeros",
            )),
        },
        (None, Some(timestamp)) => match timestamp.to_str().ok().and_then(timestamp::parse) {
            Some(ms) => Ok(Lifetime::ExpiresAt { ms }),
            None => Err(ErrorCode::BadExpiresAt
                .with_message("Stream-Expires-At must be an RFC 3339 timestamp, such as 2026-07-01T12:00:00Z")),
        },
        (Some(_), Some(_)) => {
            Err(ErrorCode::BadTtl.with_message("Stream-TTL and Stream-Expires-At are mutually exclusive"))
        }
    }
}

/// `Stream-Retention-Age` (seconds) and `Stream-Retention-Bytes`, as PUT may send them.
pub(super) fn retention(headers: &impl Headers) -> Result<Retention, ApiError> {
    let limit = |name: &HeaderName| single(headers, name)?.map(|sent| positive(name, sent, "")).transpose();
    Ok(Retention {
        age_ms: limit(&STREAM_RETENTION_AGE)?.map(|seconds| seconds * 1000),
        bytes: limit(&STREAM_RETENTION_BYTES)?,
    })
}

/// The same headers as PATCH sends them: at least one, and `none` removes a limit.
pub(super) fn retention_change(headers: &impl Headers) -> Result<RetentionChange, ApiError> {
    let limit = |name: &HeaderName, unit: u64| match single(headers, name)? {
        None => Ok(None),
        Some(sent) if sent.as_bytes().eq_ignore_ascii_case(b"none") => Ok(Some(None)),
        Some(sent) => positive(name, sent, "none or ").map(|number| Some(Some(number * unit))),
    };
    let change = RetentionChange {
        age_ms: limit(&STREAM_RETENTION_AGE, 1000)?,
        bytes: limit(&STREAM_RETENTION_BYTES, 1)?,
    };
    if change == RetentionChange::default() {
        return Err(ErrorCode::BadRetention
            .with_message("PATCH requires Stream-Retention-Age or Stream-Retention-Bytes; none removes a limit"));
    }
    Ok(change)
}

/// A retention limit. The error names the `alternative` to a number.
fn positive(name: &HeaderName, sent: &HeaderValue, alternative: &str) -> Result<u64, ApiError> {
    plain_integer(sent).filter(|number| *number > 0).ok_or_else(|| {
        ErrorCode::BadRetention.with_message(format!(
            "{name} must be {alternative}an integer from 1 to 2^53-1, without sign or leading zeros"
        ))
    })
}

/// Adds the expiry of a stream, as it was requested.
pub(super) fn put_lifetime(headers: &mut HeaderMap, lifetime: Lifetime) {
    match lifetime {
        Lifetime::Forever => {}
        Lifetime::Ttl { ms } => drop(headers.insert(STREAM_TTL, value(ms / 1000))),
        Lifetime::ExpiresAt { ms } => drop(headers.insert(STREAM_EXPIRES_AT, value(timestamp::format(ms)))),
    }
}

/// Adds the retention of a stream.
pub(super) fn put_retention(headers: &mut HeaderMap, retention: Retention) {
    if let Some(ms) = retention.age_ms {
        headers.insert(STREAM_RETENTION_AGE, value(ms / 1000));
    }
    if let Some(bytes) = retention.bytes {
        headers.insert(STREAM_RETENTION_BYTES, value(bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&HeaderName, &str)]) -> HeaderMap {
        let pairs = pairs.iter().map(|(name, text)| {
            let value = HeaderValue::from_str(text).expect("printable");
            ((*name).clone(), value)
        });
        pairs.collect()
    }

    #[test]
    fn a_lifetime_is_returned_as_it_was_sent() {
        let table = [
            (&STREAM_TTL, "0", Lifetime::Ttl { ms: 0 }, "0"),
            (&STREAM_TTL, "3600", Lifetime::Ttl { ms: 3_600_000 }, "3600"),
            (
                &STREAM_TTL,
                "9007199254740991",
                Lifetime::Ttl {
                    ms: 9_007_199_254_740_991_000,
                },
                "9007199254740991",
            ),
            (
                &STREAM_EXPIRES_AT,
                "2026-07-01T02:00:00+02:00",
                Lifetime::ExpiresAt { ms: 1_782_864_000_000 },
                "2026-07-01T00:00:00.000Z",
            ),
        ];
        for (name, sent, expected, returned) in table {
            assert_eq!(lifetime(&headers(&[(name, sent)])).expect(sent), expected);
            let mut answer = HeaderMap::new();
            put_lifetime(&mut answer, expected);
            assert_eq!(answer.get(name).expect("returned"), returned);
        }
        assert_eq!(lifetime(&HeaderMap::new()).expect("none"), Lifetime::Forever);
    }

    #[test]
    fn an_invalid_lifetime_is_refused() {
        for sent in [
            "",
            "abc",
            "-1",
            "+60",
            "00060",
            "00",
            "60.5",
            "1e3",
            " 60",
            "60s",
            "0x10",
            "9007199254740992",
            "18446744073709551616",
            "99999999999999999999999999",
        ] {
            let error = lifetime(&headers(&[(&STREAM_TTL, sent)])).expect_err(sent);
            assert_eq!((error.status.as_u16(), error.code), (400, "bad_ttl"), "{sent}");
        }
        let error = lifetime(&headers(&[(&STREAM_EXPIRES_AT, "soon")])).expect_err("soon");
        assert_eq!(error.code, "bad_expires_at");
        let both = [(&STREAM_TTL, "60"), (&STREAM_EXPIRES_AT, "2026-07-01T00:00:00Z")];
        assert_eq!(lifetime(&headers(&both)).expect_err("both").code, "bad_ttl");
        let twice = [(&STREAM_TTL, "60"), (&STREAM_TTL, "60")];
        assert_eq!(lifetime(&headers(&twice)).expect_err("twice").code, "bad_header");
    }

    #[test]
    fn retention_is_positive_numbers() {
        let sent = headers(&[(&STREAM_RETENTION_AGE, "60"), (&STREAM_RETENTION_BYTES, "1048576")]);
        let expected = Retention {
            age_ms: Some(60_000),
            bytes: Some(1_048_576),
        };
        assert_eq!(retention(&sent).expect("valid"), expected);
        let mut returned = HeaderMap::new();
        put_retention(&mut returned, expected);
        assert_eq!(returned, sent);
        for bad in ["0", "01", "-1", "1h", ""] {
            let sent = headers(&[(&STREAM_RETENTION_BYTES, bad)]);
            assert_eq!(retention(&sent).expect_err(bad).code, "bad_retention");
        }
    }
}
