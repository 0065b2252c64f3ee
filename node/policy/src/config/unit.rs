//! Sizes and times with their units: "32MiB", "1500ms", "20s".

use std::time::Duration;

/// 2^10 bytes.
pub(super) const KIB: u64 = 1 << 10;
/// 2^20 bytes.
pub(super) const MIB: u64 = 1 << 20;
/// 2^30 bytes.
pub(super) const GIB: u64 = 1 << 30;
/// 2^40 bytes.
pub(super) const TIB: u64 = 1 << 40;

pub(super) const fn ms(number: u64) -> Duration {
    Duration::from_millis(number)
}

pub(super) const fn secs(number: u64) -> Duration {
    Duration::from_secs(number)
}

pub(super) const fn mins(number: u64) -> Duration {
    secs(60 * number)
}

pub(super) const fn hours(number: u64) -> Duration {
    mins(60 * number)
}

pub(super) const fn days(number: u64) -> Duration {
    hours(24 * number)
}

/// Largest first: a value is printed with the first unit that divides it.
const SIZES: [(&str, u64); 5] = [("TiB", TIB), ("GiB", GIB), ("MiB", MIB), ("KiB", KIB), ("B", 1)];

/// Units that are parsed, but never printed.
const DECIMAL_SIZES: [(&str, u64); 4] = [
    ("TB", 1_000_000_000_000),
    ("GB", 1_000_000_000),
    ("MB", 1_000_000),
    ("KB", 1_000),
];

/// Parses a size with a binary or decimal unit, such as "32MiB" or "1.5 GB". A fraction of a byte is dropped.
#[must_use]
pub fn parse_size(text: &str) -> Option<u64> {
    let text = text.trim();
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.')?);
    let mut units = SIZES.iter().chain(&DECIMAL_SIZES);
    let (_, factor) = units.find(|(name, _)| name.eq_ignore_ascii_case(unit.trim_start()))?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let scale = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    (digits.checked_mul((*factor).into())? / scale).try_into().ok()
}

/// Prints a size in one unit, for `parse_size`.
pub(super) fn show_size(bytes: u64) -> String {
    let fits = |factor: u64| bytes != 0 && bytes.is_multiple_of(factor);
    let (unit, factor) = SIZES.iter().find(|(_, factor)| fits(*factor)).unwrap_or(&("B", 1));
    format!("{}{unit}", bytes / factor)
}

/// Largest first, in nanoseconds.
const TIMES: [(&str, u128); 6] = [
    ("h", 3_600_000_000_000),
    ("m", 60_000_000_000),
    ("s", 1_000_000_000),
    ("ms", 1_000_000),
    ("us", 1_000),
    ("ns", 1),
];

/// Parses a time with its unit, or a sum such as "1m 30s".
#[must_use]
pub fn parse_time(text: &str) -> Option<Duration> {
    humantime::parse_duration(text.trim()).ok()
}

/// Prints a time in one unit, for `parse_time`.
pub(super) fn show_time(time: Duration) -> String {
    let nanos = time.as_nanos();
    if nanos == 0 {
        return "0s".to_owned();
    }
    let found = TIMES.iter().find(|(_, factor)| nanos.is_multiple_of(*factor));
    let (unit, factor) = found.unwrap_or(&("ns", 1));
    format!("{}{unit}", nanos / factor)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn sizes_have_a_binary_or_decimal_unit() {
        assert_eq!(parse_size("32MiB"), Some(32 * MIB));
        assert_eq!(parse_size(" 4 KiB "), Some(4096));
        assert_eq!(parse_size("32mib"), Some(32 * MIB));
        assert_eq!(parse_size("0B"), Some(0));
        assert_eq!(parse_size("8 mb"), Some(8_000_000));
        assert_eq!(parse_size("1.5GiB"), Some(1536 * MIB));
        for text in [
            "32",
            "32M",
            "MiB",
            "-1B",
            "1.5.0MiB",
            ".MiB",
            "1MiB 1KiB",
            "99999999999TiB",
            "",
        ] {
            assert_eq!(parse_size(text), None, "{text:?}");
        }
    }

    #[test]
    fn times_have_a_unit() {
        assert_eq!(parse_time("1500ms"), Some(Duration::from_millis(1500)));
        assert_eq!(parse_time("1m 30s"), Some(Duration::from_secs(90)));
        assert_eq!(parse_time("0s"), Some(Duration::ZERO));
        for text in ["20", "-1s", "soon", ""] {
            assert_eq!(parse_time(text), None, "{text:?}");
        }
    }

    #[test]
    fn the_largest_unit_without_a_fraction_is_used() {
        let shown = [0, 1, 1536, 32 * MIB, GIB, 1 << 40].map(show_size);
        assert_eq!(shown, ["0B", "1B", "1536B", "32MiB", "1GiB", "1TiB"]);
        let shown = [0, 500, 1500, 20_000, 90_000, 120_000, 3_600_000].map(|ms| show_time(Duration::from_millis(ms)));
        assert_eq!(shown, ["0s", "500ms", "1500ms", "20s", "90s", "2m", "1h"]);
    }

    proptest! {
        #[test]
        fn printed_values_are_parsed_back(bytes: u64, nanos in 0..u64::MAX) {
            prop_assert_eq!(parse_size(&show_size(bytes)), Some(bytes));
            let time = Duration::from_nanos(nanos);
            prop_assert_eq!(parse_time(&show_time(time)), Some(time));
        }
    }
}
