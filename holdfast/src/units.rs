//! Numbers, durations, times and sizes on the command line.

use std::{
    str::FromStr,
    time::{Duration, UNIX_EPOCH},
};

use net::clock::{Clock, SystemClock};
use node::config::{parse_size, parse_time};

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
    #[error("expected a whole number of bytes, or a size such as 64KiB, 100MiB or 10GB")]
    Size,
    #[error("must be greater than 0; omit the flag for no limit")]
    Zero,
    #[error("must be greater than 0; use none to remove the limit")]
    ZeroForNone,
    #[error("expected a duration such as 90s, 15m, 1h or 7d, or an RFC 3339 timestamp such as 2026-07-01T12:00:00Z")]
    Time,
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
    let with_unit = || {
        let duration = parse_time(text)?;
        (duration.subsec_nanos() == 0).then_some(duration.as_secs())
    };
    let seconds = number(text)
        .ok()
        .or_else(with_unit)
        .filter(|seconds| *seconds <= NUMBER_MAX);
    seconds.ok_or(UnitError::Duration)
}

/// Parses whole seconds, or any duration with units.
pub(crate) fn duration(text: &str) -> Result<Duration, UnitError> {
    let plain = number(text).ok().map(Duration::from_secs);
    plain.or_else(|| parse_time(text)).ok_or(UnitError::Duration)
}

/// Turns a duration before now into an RFC 3339 timestamp. A timestamp is passed on for the server to validate.
pub(crate) fn past_time(text: &str) -> Result<String, UnitError> {
    if text.contains(':') {
        return Ok(text.to_owned());
    }
    let ago_ms = seconds(text).map_err(|_| UnitError::Time)?.saturating_mul(1000);
    let time = UNIX_EPOCH + Duration::from_millis(SystemClock.now_ms().saturating_sub(ago_ms));
    Ok(humantime::format_rfc3339_millis(time).to_string())
}

/// As [`past_time`], in Unix milliseconds.
pub(crate) fn past_time_ms(text: &str) -> Result<u64, UnitError> {
    node::timestamp::parse(&past_time(text)?).ok_or(UnitError::Time)
}

/// Formats a count: `1 stream`, `2 streams`.
pub(crate) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Parses a retention age.
pub(crate) fn positive_seconds(text: &str) -> Result<u64, UnitError> {
    positive(seconds(text)?)
}

/// Parses a size: `4096`, `64KiB`, `1.5GB`.
pub(crate) fn bytes(text: &str) -> Result<u64, UnitError> {
    let bytes = number(text).ok().or_else(|| parse_size(text));
    bytes.filter(|bytes| *bytes <= NUMBER_MAX).ok_or(UnitError::Size)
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
    use super::*;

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
        assert!(positive_seconds("0s").is_err());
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
