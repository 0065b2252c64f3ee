//! Sizes and durations with their units, for settings, rule files and flags: "32MiB", "1500ms", "20s".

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

/// The prefixes of sizes, by ascending power.
const PREFIXES: &str = "kmgtp";

/// Why a value has several meanings. The parsers fail without one if it has no meaning at all; their caller then names
/// the forms that it takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Ambiguity {
    #[error("the unit {0} can be binary or decimal: write {0}iB or {0}B")]
    SizeUnit(char),
    #[error("the unit M can mean minutes or months: write min or months")]
    MinutesOrMonths,
    #[error("a comma or space in a number is ambiguous: write 1500 or 1.5")]
    Separator,
    #[error("the time zone is missing or ambiguous: add Z for UTC, or an offset, as in 2026-07-01T12:00+01:00")]
    NoZone,
    #[error("the date is missing: write a time such as 2026-07-01T12:00Z")]
    NoDate,
    #[error("the order of day and month is ambiguous: write YYYY-MM-DD, as in 2026-07-01T12:00Z")]
    DateOrder,
}

/// Splits "1h 30m" into numbers and their units. Either may be empty.
fn terms(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let mut rest = text.trim();
    std::iter::from_fn(move || {
        let (number, tail) = rest.split_at(rest.find(char::is_alphabetic).unwrap_or(rest.len()));
        let (unit, tail) = tail.split_at(tail.find(|c: char| !c.is_alphabetic()).unwrap_or(tail.len()));
        let term = (!rest.is_empty()).then_some((number.trim(), unit));
        rest = tail;
        term
    })
}

/// Whether a duration has a unit in exactly this spelling.
#[must_use]
pub fn has_unit(text: &str, unit: &str) -> bool {
    terms(text).any(|(_, found)| found == unit)
}

/// Removes thousands separators. A comma may be a decimal one, except before the units of the console.
fn ungrouped(number: &str, unit: &str) -> Result<String, Ambiguity> {
    let groups: Vec<&str> = number.split(|c: char| c == ',' || c.is_whitespace()).collect();
    let is_clear = !number.contains(',') || ["days", "bytes"].contains(&unit);
    let is_grouped = is_clear && groups[1..].iter().all(|group| group.len() == 3);
    is_grouped.then(|| groups.concat()).ok_or(Ambiguity::Separator)
}

/// Parses a size with a binary or decimal unit, such as "32MiB", "10Gi" or "1.5 GB". A fraction of a byte is dropped.
///
/// # Errors
/// With the cause, if the text has several meanings.
pub fn parse_size(text: &str) -> Result<u64, Option<Ambiguity>> {
    let text = text.to_ascii_lowercase();
    let [(number, unit)] = terms(&text).collect::<Vec<_>>()[..] else {
        return Err(None);
    };
    let number = ungrouped(number, unit)?;
    let mut prefixes = PREFIXES.chars().zip(1..);
    let factor = match prefixes.find_map(|(prefix, power)| Some((prefix, unit.strip_prefix(prefix)?, power))) {
        None if ["b", "byte", "bytes"].contains(&unit) => 1,
        Some((_, "i" | "ib", power)) => 1024_u128.pow(power),
        Some((_, "b", power)) => 1000_u128.pow(power),
        // Decimal in Kubernetes, but binary in Docker and systemd.
        Some((prefix, "", _)) => return Err(Some(Ambiguity::SizeUnit(prefix.to_ascii_uppercase()))),
        _ => return Err(None),
    };
    multiplied(&number, factor).ok_or(None)
}

fn multiplied(number: &str, factor: u128) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let scale = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    let digits = Some(format!("{whole}{fraction}")).filter(|digits| !digits.starts_with('+'))?;
    (digits.parse::<u128>().ok()?.checked_mul(factor)? / scale)
        .try_into()
        .ok()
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

/// Parses a duration, or a sum such as "1m 30s". Units have any case, but `m` is a minute and `M` a month.
///
/// # Errors
/// With the cause, if the text has several meanings.
pub fn parse_duration(text: &str) -> Result<Duration, Option<Ambiguity>> {
    let mut sum: Option<Duration> = None;
    for (number, unit) in terms(text) {
        let unit = if unit == "M" {
            unit.to_owned()
        } else {
            unit.to_ascii_lowercase()
        };
        let term = humantime::parse_duration(&(ungrouped(number, &unit)? + &unit)).map_err(|_| None)?;
        // Added here, because the library panics if a carry overflows.
        sum = Some(sum.unwrap_or_default().checked_add(term).ok_or(None)?);
    }
    // In "1H30M", the case says nothing about the unit.
    if has_unit(text, "M") && text.contains(|c: char| c.is_ascii_uppercase() && c != 'M') {
        return Err(Some(Ambiguity::MinutesOrMonths));
    }
    sum.ok_or(None)
}

/// Prints a time in one unit, for `parse_duration`.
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
        assert_eq!(parse_size("32MiB"), Ok(32 * MIB));
        assert_eq!(parse_size(" 4 KiB "), Ok(4096));
        assert_eq!(parse_size("32mib"), Ok(32 * MIB));
        assert_eq!(parse_size("0B"), Ok(0));
        assert_eq!(parse_size("8 mb"), Ok(8_000_000));
        assert_eq!(parse_size("1.5GiB"), Ok(1536 * MIB));
        for text in [
            "32",
            "MiB",
            "-1B",
            "1.5.0MiB",
            ".MiB",
            "1MiB 1KiB",
            "99999999999TiB",
            "",
        ] {
            assert_eq!(parse_size(text), Err(None), "{text:?}");
        }
    }

    #[test]
    fn times_have_a_unit() {
        assert_eq!(parse_duration("1500ms"), Ok(Duration::from_millis(1500)));
        assert_eq!(parse_duration("1m 30s"), Ok(Duration::from_secs(90)));
        assert_eq!(parse_duration("0s"), Ok(Duration::ZERO));
        for text in ["20", "-1s", "soon", "", "1h30", "18446744073709551615s 1000ms"] {
            assert_eq!(parse_duration(text), Err(None), "{text:?}");
        }
    }

    #[test]
    fn the_largest_unit_without_a_fraction_is_used() {
        let shown = [0, 1, 1536, 32 * MIB, GIB, 1 << 40].map(show_size);
        assert_eq!(shown, ["0B", "1B", "1536B", "32MiB", "1GiB", "1TiB"]);
        let shown = [0, 500, 1500, 20_000, 90_000, 120_000, 3_600_000].map(|ms| show_time(Duration::from_millis(ms)));
        assert_eq!(shown, ["0s", "500ms", "1500ms", "20s", "90s", "2m", "1h"]);
    }

    #[test]
    fn a_spelling_has_one_meaning_or_is_rejected_with_the_cause() {
        for (text, expected) in [
            ("10Gi", Ok(10 * GIB)),
            ("1,023 bytes", Ok(1023)),
            ("10g", Err(Ambiguity::SizeUnit('G'))),
            ("1,500 GB", Err(Ambiguity::Separator)),
        ] {
            assert_eq!(parse_size(text), expected.map_err(Some), "{text}");
        }
        for (text, expected) in [
            ("7D", Ok(days(7))),
            ("2\u{a0}Hours 5MIN", Ok(mins(125))),
            ("1,234 days", Ok(days(1234))),
            ("1H30M", Err(Ambiguity::MinutesOrMonths)),
            ("1,5h", Err(Ambiguity::Separator)),
            ("1 30m", Err(Ambiguity::Separator)),
        ] {
            assert_eq!(parse_duration(text), expected.map_err(Some), "{text}");
        }
    }

    proptest! {
        /// Earlier versions passed the whole text to the library.
        #[test]
        fn durations_keep_their_meaning(text in "0|([0-9]{1,4}(\\.5)? ?(µs|ms|s|m|min|h|days|w|M|y) ?){1,3}") {
            prop_assert_eq!(parse_duration(&text).ok(), humantime::parse_duration(&text).ok());
        }

        #[test]
        fn no_text_is_both_a_size_and_a_duration(text in "([0-9., ]{0,45}[bBiMmsGyé]{0,3}){1,2}|\\PC{0,20}") {
            let (size, duration) = (parse_size(&text), parse_duration(&text));
            prop_assert!(size.is_err() || duration.is_err());
        }

        #[test]
        fn printed_values_are_parsed_back(bytes: u64, nanos in 0..u64::MAX) {
            prop_assert_eq!(parse_size(&show_size(bytes)), Ok(bytes));
            let time = Duration::from_nanos(nanos);
            prop_assert_eq!(parse_duration(&show_time(time)), Ok(time));
        }
    }
}
