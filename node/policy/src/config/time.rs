//! Points in time as people and tools write them, for flags and files. HTTP requests take only RFC 3339.

use node_model::timestamp;

use super::unit::Ambiguity;

/// The last millisecond that RFC 3339 can express.
const LAST_MS: i64 = 253_402_300_799_999;

/// Parses a date and time with a zone into Unix milliseconds; a time before 1970 becomes 0. Beyond RFC 3339, the
/// seconds are optional, and the zone may be written as `UTC`, `+01`, `+0100`, `UTC+1` or `+0100 CET`.
///
/// # Errors
/// With the cause, if the text is a time that has several meanings.
pub fn parse_timestamp(text: &str) -> Result<u64, Option<Ambiguity>> {
    let text = text.trim().to_ascii_uppercase();
    let (date, rest) = text.split_once(['T', ' ']).unwrap_or((&text, ""));
    if timestamp::parse_signed(&format!("{date}T00:00:00Z")).is_none() {
        return Err(match date {
            _ if !date.starts_with(|c: char| c.is_ascii_digit()) => None,
            _ if date.matches(['/', '.']).count() == 2 => Some(Ambiguity::DateOrder),
            _ => date.find(':').filter(|at| *at <= 2).map(|_| Ambiguity::NoDate),
        });
    }
    let rest = rest.trim_start();
    let zone = rest.trim_start_matches(|c: char| c.is_ascii_digit() || ":.,".contains(c));
    // GNU `date` writes a decimal comma.
    let clock = rest[..rest.len() - zone.len()].replace(',', ".");
    let omitted = match clock.len() {
        0 => "00:00:00",
        5 => ":00",
        _ => "",
    };
    let offset = utc_offset(zone.trim_start()).ok_or(Ambiguity::NoZone)?;
    let ms = timestamp::parse_signed(&format!("{date}T{clock}{omitted}{offset}")).ok_or(None)?;
    Ok(ms.clamp(0, LAST_MS).unsigned_abs())
}

/// A zone in the notation of RFC 3339. A name alone is none: `CST` and `IST` each stand for three zones.
fn utc_offset(zone: &str) -> Option<String> {
    if ["Z", "UTC", "GMT"].contains(&zone) {
        return Some("Z".to_owned());
    }
    let zone = zone.strip_prefix("UTC").or(zone.strip_prefix("GMT")).unwrap_or(zone);
    // Go repeats the offset as a name, which has at least three letters, unlike `PM`.
    let is_name = |name: &str| name.len() > 2 && name.bytes().all(|byte| byte.is_ascii_alphabetic());
    let named = zone.split_once(' ').filter(|(_, name)| is_name(name));
    let zone = named.map_or(zone, |(offset, _)| offset);
    let digits = zone.strip_prefix(['+', '-'])?;
    let (hours, minutes) = match digits.len() {
        1 | 2 => (digits, "00"),
        _ => digits.split_once(':').or(digits.split_at_checked(2))?,
    };
    (!hours.is_empty()).then(|| format!("{}{hours:0>2}:{minutes}", &zone[..1]))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_notations_of_common_tools_are_the_same_time() {
        for text in [
            " 2026-07-01t00:00:00z\r",
            "2026-07-01T01:00:00+0100",
            "2026-07-01 01:00:00.000+01",
            "2026-07-01T01:00:00,000000000+01:00",
            "2026-07-01 02:00:00 +0200 CEST",
            "2026-07-01 05:30 UTC+5:30",
            "2026-07-01 UTC",
        ] {
            assert_eq!(parse_timestamp(text), Ok(1_782_864_000_000), "{text}");
        }
        assert_eq!(parse_timestamp("0001-01-01T00:00:00Z"), Ok(0));
    }

    #[test]
    fn an_ambiguous_time_is_rejected_with_its_cause() {
        for (text, cause) in [
            ("2026-07-01", Some(Ambiguity::NoZone)),
            ("2026-07-01T12:00:00", Some(Ambiguity::NoZone)),
            ("2026-07-01 12:00 CST", Some(Ambiguity::NoZone)),
            ("12:00", Some(Ambiguity::NoDate)),
            ("01/07/2026 12:00Z", Some(Ambiguity::DateOrder)),
            ("2026-07-01 01:00 +01 PM", None),
            ("2026-07-01 12:00+100", None),
            ("2026-02-30T00:00:00Z", None),
        ] {
            assert_eq!(parse_timestamp(text), Err(cause), "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_time_in_any_zone_parses_back(ms in 86_400_000..1_u64 << 47, minutes in -1439..1440_i64, colon in ":?") {
            let sign = if minutes < 0 { '-' } else { '+' };
            let zone = format!("{sign}{:02}{colon}{:02}", minutes.abs() / 60, minutes.abs() % 60);
            let local = timestamp::format(ms.saturating_add_signed(minutes * 60_000));
            prop_assert_eq!(parse_timestamp(&local.replace('Z', &zone)), Ok(ms));
        }

        #[test]
        fn whatever_is_accepted_can_be_sent(text in "(9999-12-31[T ](23:59)?)?[0-9Z:.,é +-]{0,6}|\\PC{0,30}") {
            if let Ok(ms) = parse_timestamp(&text) {
                prop_assert_eq!(timestamp::parse(&timestamp::format(ms)), Some(ms));
            }
        }
    }
}
