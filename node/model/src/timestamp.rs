//! Timestamps in the format of RFC 3339, up to the year 9999 and with fractions rounded up: a stream never expires too early.

use jiff::SignedDuration;
use jiff::civil::{DateTime, date};

/// A civil time, because the library's own timestamps end a day before the year 9999 does.
const EPOCH: DateTime = date(1970, 1, 1).at(0, 0, 0, 0);

/// Unix milliseconds of a date and time with its offset from UTC, from 1970 to 9999.
pub fn parse(text: &str) -> Option<u64> {
    parse_signed(text)?.try_into().ok()
}

/// The same from the year 0 on. A leap second counts as the first instant of the next minute.
pub fn parse_signed(text: &str) -> Option<i64> {
    let (local, rest) = text.split_at_checked("0000-00-00T00:00:00".len())?;
    let (fraction, zone) = rest.split_at(rest.find(['Z', 'z', '+', '-'])?);
    // The library takes any notation of ISO 8601.
    let shape = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "0").replace(['t', ' '], "T");
    if shape(local) != "0000-00-00T00:00:00" {
        return None;
    }
    let offset_minutes = match &*shape(zone) {
        "Z" | "z" => 0,
        "+00:00" | "-00:00" => {
            let clock: jiff::civil::Time = zone[1..].parse().ok()?;
            let minutes = i64::from(clock.hour()) * 60 + i64::from(clock.minute());
            if zone.starts_with('-') { -minutes } else { minutes }
        }
        _ => return None,
    };
    let ms = match fraction {
        "" => 0,
        fraction => millis(fraction.strip_prefix('.')?)?,
    };
    // The library reads a leap second as second 59.
    let ms = if local.ends_with("60") { 1000 } else { ms };
    let seconds = local.parse::<DateTime>().ok()?.duration_since(EPOCH).as_secs();
    Some((seconds - offset_minutes * 60) * 1000 + ms)
}

/// A timestamp in UTC with milliseconds, in 24 characters. One after the year 9999 becomes its last millisecond.
pub fn format(unix_ms: u64) -> String {
    let since_epoch = SignedDuration::from_millis(i64::try_from(unix_ms).unwrap_or(i64::MAX));
    format!("{:.3}Z", EPOCH.saturating_add(since_epoch))
}

/// The milliseconds of a fraction of a second, rounded up.
fn millis(fraction: &str) -> Option<i64> {
    if fraction.is_empty() || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let (head, rest) = fraction.split_at(fraction.len().min(3));
    let whole: i64 = format!("{head:0<3}").parse().ok()?;
    Some(whole + i64::from(rest.bytes().any(|byte| byte != b'0')))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn timestamps_are_parsed_with_any_offset_and_formatted_in_utc() {
        let table = [
            ("1970-01-01T00:00:00Z", 0, "1970-01-01T00:00:00.000Z"),
            ("2016-12-31 23:59:60.5Z", 1_483_228_800_000, "2017-01-01T00:00:00.000Z"),
            ("2000-02-29T12:00:00.5Z", 951_825_600_500, "2000-02-29T12:00:00.500Z"),
            (
                "2026-07-01T02:00:00+02:00",
                1_782_864_000_000,
                "2026-07-01T00:00:00.000Z",
            ),
            (
                "2026-06-30t23:30:00-00:30",
                1_782_864_000_000,
                "2026-07-01T00:00:00.000Z",
            ),
            (
                "2100-03-01T00:00:00.0001z",
                4_107_542_400_001,
                "2100-03-01T00:00:00.001Z",
            ),
            (
                "9999-12-31T23:59:59.999999Z",
                253_402_300_800_000,
                "9999-12-31T23:59:59.999Z",
            ),
        ];
        for (text, unix_ms, formatted) in table {
            assert_eq!(parse(text), Some(unix_ms), "{text}");
            assert_eq!(format(unix_ms), formatted);
        }
    }

    #[test]
    fn an_invalid_timestamp_is_refused() {
        for text in [
            "",
            "not-a-timestamp",
            "2026-07-01",
            "2026-07-01T00:00:00",
            "2026-07-01T00:00Z",
            "2026-02-29T00:00:00Z",
            "1900-02-29T00:00:00Z",
            "2026-13-01T00:00:00Z",
            "2026-00-01T00:00:00Z",
            "2026-07-00T00:00:00Z",
            "2026-07-01T24:00:00Z",
            "2026-07-01T00:60:00Z",
            "2026-07-01T00:00:61Z",
            "2026-07-01T00:00:00.Z",
            "2026-07-01T00:00:00.+1Z",
            "2026-07-01T00:00:00+0200",
            "2026-07-01T00:00:00+24:00",
            "2026-07-01T00:00:00Z ",
            " 2026-07-01T00:00:00Z",
            "+026-07-01T00:00:00Z",
            "1969-12-31T23:59:59Z",
            "2026-07-01T00:00:00ZZ",
            "1767225600",
            "2026-07-01T00:00:00:00Z",
            "2026-07-01-01T00:00:00Z",
            "١٩٧٠-01-01T00:00:00Z",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_formatted_timestamp_parses_back(unix_ms in 0..253_402_300_800_000_u64) {
            prop_assert_eq!(parse(&format(unix_ms)), Some(unix_ms));
        }

        #[test]
        fn no_text_panics(text in "[0-9TZtz:.+-]{0,40}|\\PC{0,30}") {
            let _either = parse(&text);
        }
    }
}
