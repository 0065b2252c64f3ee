//! Numbers, durations, times and sizes on the command line.

use std::{
    ops::Range,
    str::FromStr,
    time::{Duration, UNIX_EPOCH},
};

use net::clock::{Clock, SystemClock};
use node::{
    config::{Ambiguity, parse_duration, parse_size, parse_timestamp},
    timestamp,
};
pub(crate) use node_transfer::text::counted;

/// The years 2001 to 2099. A number in this range is a Unix time: as an age, it would exceed 31 years.
const UNIX_SECONDS: Range<u64> = 1_000_000_000..4_102_444_800;

/// The largest number that the protocol's headers carry.
const NUMBER_MAX: u64 = (1 << 53) - 1;

/// Why the value of a flag is rejected.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UnitError {
    #[error("expected a whole number, such as 3")]
    Number,
    #[error("expected a whole number from {0} to {1}")]
    Range(u64, u64),
    #[error("must be from {0} to {1}")]
    Bounds(&'static str, &'static str),
    #[error("expected whole seconds, or a duration such as 90s, 15m, 1h or 7d")]
    Duration,
    #[error("the unit is missing: write {0}s for seconds, or {0}min, {0}h or {0}d")]
    NoUnit(u64),
    #[error("expected a whole number of bytes, or a size such as 64KiB, 100MiB or 10GB")]
    Size,
    #[error("must be greater than 0; omit the flag for no limit")]
    Zero,
    #[error("must be greater than 0; use none to remove the limit")]
    ZeroForNone,
    #[error(
        "expected a duration such as 15m or 7d, an RFC 3339 timestamp such as 2026-07-01T12:00:00Z, or a Unix time"
    )]
    Time,
    #[error("expected an RFC 3339 timestamp such as 2026-07-01T12:00:00Z, or a Unix time")]
    Timestamp,
    #[error(transparent)]
    Ambiguous(Ambiguity),
}

impl UnitError {
    fn or_cause(self, cause: Option<Ambiguity>) -> Self {
        cause.map_or(self, Self::Ambiguous)
    }
}

/// Parses a count or an id.
pub(crate) fn number<T: FromStr>(text: &str) -> Result<T, UnitError> {
    text.trim().parse().map_err(|_| UnitError::Number)
}

/// A parser of the numbers from `min` to `max`.
pub(crate) fn between<T>(min: T, max: T) -> impl Fn(&str) -> Result<T, UnitError> + Clone
where
    T: FromStr + PartialOrd + Copy + Into<u64>,
{
    move |text| {
        let valid = number(text).ok().filter(|number| (min..=max).contains(number));
        valid.ok_or(UnitError::Range(min.into(), max.into()))
    }
}

/// Parses whole seconds: `90`, `90s`, `1h30m`, `7d`.
pub(crate) fn seconds(text: &str) -> Result<u64, UnitError> {
    let duration = duration(text)?;
    let is_valid = duration.subsec_nanos() == 0 && duration.as_secs() <= NUMBER_MAX;
    is_valid.then_some(duration.as_secs()).ok_or(UnitError::Duration)
}

/// Parses the time after which data is deleted, or a stream is closed. A bare `2` may be meant as days.
pub(crate) fn lifetime(text: &str) -> Result<u64, UnitError> {
    match number(text) {
        Ok(count) if count > 0 => Err(UnitError::NoUnit(count)),
        _ => seconds(text),
    }
}

/// Parses whole seconds, or any duration with units.
pub(crate) fn duration(text: &str) -> Result<Duration, UnitError> {
    let duration = number(text).map(Duration::from_secs).or_else(|_| parse_duration(text));
    duration.map_err(|cause| UnitError::Duration.or_cause(cause))
}

/// Parses a Unix time in seconds, milliseconds, microseconds or nanoseconds, which differ in their number of digits.
pub(crate) fn unix_time_ms(text: &str) -> Option<u64> {
    let text = text.trim().trim_start_matches('@');
    if !text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
        return None;
    }
    let mut readings = ["s", "ms", "us", "ns"]
        .into_iter()
        .flat_map(|unit| parse_duration(&format!("{text}{unit}")));
    let time = readings.find(|time| UNIX_SECONDS.contains(&time.as_secs()))?;
    // Rounded up, like the fraction of a timestamp.
    time.as_nanos().div_ceil(1_000_000).try_into().ok()
}

/// Parses a timestamp, a Unix time or an HTTP date.
fn absolute_ms(text: &str) -> Result<u64, Option<Ambiguity>> {
    let http_date = || {
        // The obsolete form without a zone is also how `ctime` prints local time.
        let date = Some(text.trim()).filter(|date| date.ends_with("GMT"))?;
        let time = httpdate::parse_http_date(date).ok()?.duration_since(UNIX_EPOCH).ok()?;
        Some(time.as_secs() * 1000)
    };
    parse_timestamp(text).or_else(|cause| unix_time_ms(text).or_else(http_date).ok_or(cause))
}

/// Parses an absolute time into RFC 3339.
pub(crate) fn time(text: &str) -> Result<String, UnitError> {
    // Another server may compare the text with that of an earlier request.
    if timestamp::parse(text).is_some() {
        return Ok(text.to_owned());
    }
    absolute_ms(text)
        .map(timestamp::format)
        .map_err(|cause| UnitError::Timestamp.or_cause(cause))
}

/// Parses an absolute time, or an age such as `15m` or `3 minutes ago`, into Unix milliseconds.
pub(crate) fn past_time_ms(text: &str) -> Result<u64, UnitError> {
    time_before(text, SystemClock.now_ms())
}

/// As [`past_time_ms`], in RFC 3339.
pub(crate) fn past_time(text: &str) -> Result<String, UnitError> {
    past_time_ms(text).map(timestamp::format)
}

fn time_before(text: &str, now_ms: u64) -> Result<u64, UnitError> {
    let text = text.trim();
    if ["now", "just now"].iter().any(|word| word.eq_ignore_ascii_case(text)) {
        return Ok(now_ms);
    }
    match (absolute_ms(text), duration(text.strip_suffix("ago").unwrap_or(text))) {
        (Ok(ms), _) => Ok(ms),
        (_, Ok(age)) => Ok(now_ms.saturating_sub(age.as_millis().try_into().unwrap_or(u64::MAX))),
        (Err(cause), Err(error)) => Err(neither_time_nor_duration(text, cause, error)),
    }
}

/// The more specific of the reasons why a text is no time, and no duration.
fn neither_time_nor_duration(text: &str, as_time: Option<Ambiguity>, as_duration: UnitError) -> UnitError {
    match (as_time, as_duration) {
        // The space in an invalid timestamp is no thousands separator.
        (None, error @ UnitError::Ambiguous(_)) if !text.contains(':') => error,
        (cause, _) => UnitError::Time.or_cause(cause),
    }
}

/// The end of a validity period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expiry {
    After(Duration),
    /// In Unix milliseconds.
    At(u64),
}

impl Expiry {
    /// In Unix milliseconds, for a period that begins at `now_ms`.
    pub(crate) fn ms(self, now_ms: u64) -> u64 {
        match self {
            Self::After(period) => now_ms.saturating_add(period.as_millis().try_into().unwrap_or(u64::MAX)),
            Self::At(ms) => ms,
        }
    }
}

/// Parses a duration or an absolute time. Scripts rely on every whole number being seconds, so a Unix time needs `@`.
pub(crate) fn expiry(text: &str) -> Result<Expiry, UnitError> {
    match (duration(text), absolute_ms(text)) {
        (Ok(period), _) => Ok(Expiry::After(period)),
        (_, Ok(ms)) => Ok(Expiry::At(ms)),
        (Err(error), Err(cause)) => Err(neither_time_nor_duration(text, cause, error)),
    }
}

/// Parses a retention age.
pub(crate) fn positive_lifetime(text: &str) -> Result<u64, UnitError> {
    positive(lifetime(text)?)
}

/// Parses a size: `4096`, `64KiB`, `1.5GB`.
pub(crate) fn bytes(text: &str) -> Result<u64, UnitError> {
    let bytes = number(text).or_else(|_| parse_size(text));
    let bytes = bytes.map_err(|cause| UnitError::Size.or_cause(cause))?;
    (bytes <= NUMBER_MAX).then_some(bytes).ok_or(UnitError::Size)
}

/// Parses the size of one read.
pub(crate) fn read_bytes(text: &str) -> Result<u32, UnitError> {
    u32::try_from(positive_bytes(text)?).map_err(|_| UnitError::Range(1, u32::MAX.into()))
}

/// Parses a retention size.
pub(crate) fn positive_bytes(text: &str) -> Result<u64, UnitError> {
    positive(bytes(text)?)
}

fn positive(number: u64) -> Result<u64, UnitError> {
    match number {
        0 => Err(UnitError::Zero),
        _ => Ok(number),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NOW_MS: u64 = 1_782_864_000_000;

    #[test]
    fn every_printed_time_can_be_pasted() {
        for (text, age_ms) in [
            ("just now", 0),
            ("1 second ago", 1000),
            ("3 minutes ago", 180_000),
            ("1,234 days ago", 1234 * 86_400_000),
            ("12s ago", 12_000),
            ("2026-07-01T00:59:59.886+01:00", 114),
            ("Wed, 01 Jul 2026 00:00:00 GMT", 0),
            ("@1782863999", 1000),
            ("90", 90_000),
            ("9999999999", NOW_MS),
        ] {
            assert_eq!(time_before(text, NOW_MS), Ok(NOW_MS - age_ms), "{text}");
        }
        for text in ["", "ago", "2026-02-30 12:00Z", "Wed Jul  1 00:00:00 2026"] {
            assert_eq!(time_before(text, NOW_MS), Err(UnitError::Time), "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_time_is_the_same_in_every_notation(seconds in UNIX_SECONDS, fraction in 0..1000_u64) {
            let ms = seconds * 1000 + fraction;
            let scaled = [1, 1000, 1_000_000].map(|factor| (ms * factor).to_string());
            for text in scaled.into_iter().chain([format!("{seconds}.{fraction:03}"), timestamp::format(ms)]) {
                prop_assert_eq!(time_before(&text, NOW_MS), Ok(ms));
                prop_assert_eq!(time(&text), Ok(timestamp::format(ms)));
            }
            for text in [format!("@{ms}"), timestamp::format(ms)] {
                prop_assert_eq!(expiry(&text), Ok(Expiry::At(ms)));
            }
            prop_assert_eq!(expiry(&seconds.to_string()), Ok(Expiry::After(Duration::from_secs(seconds))));
        }

        #[test]
        fn any_text_is_rejected_or_becomes_a_timestamp(text in "@?[0-9.]{0,25}[smy]?( ago)?|\\PC{0,30}") {
            if let Ok(ms) = time_before(&text, NOW_MS) {
                prop_assert_eq!(timestamp::parse(&timestamp::format(ms)), Some(ms));
            }
        }
    }

    #[test]
    fn durations_are_whole_seconds() {
        for (text, expected) in [
            ("0", 0),
            ("90", 90),
            ("1h", 3600),
            ("1h 30m", 5400),
            ("7d", 604_800),
            ("2000ms", 2),
        ] {
            assert_eq!(seconds(text), Ok(expected), "{text}");
        }
        for text in ["", "-1", "500ms", "1x", "soon", "9007199254740992"] {
            assert!(seconds(text).is_err(), "{text}");
        }
        assert!(positive_lifetime("0s").is_err());
        assert_eq!((lifetime(" 2"), lifetime("2s")), (Err(UnitError::NoUnit(2)), Ok(2)));
    }

    #[test]
    fn a_number_outside_its_range_names_the_range() {
        let parse = between(1_u16, 256);
        assert_eq!(parse(" 256"), Ok(256));
        for text in ["0", "257", "1k", "99999"] {
            assert_eq!(parse(text), Err(UnitError::Range(1, 256)), "{text}");
        }
    }

    #[test]
    fn sizes_have_binary_or_decimal_units() {
        for (text, expected) in [
            ("1", 1),
            ("64KiB", 65_536),
            ("2 mib", 2 << 20),
            ("10GB", 10_000_000_000),
            (" 8 mb", 8_000_000),
            ("1.5GiB", 3 << 29),
        ] {
            assert_eq!(positive_bytes(text), Ok(expected), "{text}");
        }
        for text in ["", "0", "1,5GiB", "MiB", "-1", "99999999999TiB"] {
            assert!(positive_bytes(text).is_err(), "{text}");
        }
    }
}
