//! Offsets: byte positions in a stream. For clients, an offset is an opaque token that sorts as text.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::incarnation::IncarnationToken;

/// Digits of a printed offset.
const PRINTED_LEN: usize = 20;

/// The beginning, as other servers print it.
const FIRST: &str = "0000000000000000_0000000000000000";

/// An offset beyond every tail, as other servers print it.
const BEYOND: &str = "9999999999999999_9999999999999999";

/// How many bytes of the stream come before. Prints as 20 digits, so that offsets sort as text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Offset(pub u64);

impl fmt::Display for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // `{:020}` would write each leading zero with a call of its own, and an SSE event has three offsets.
        const ZEROS: &str = "00000000000000000000";
        let digits = self.0.checked_ilog10().unwrap_or(0) as usize + 1;
        write!(f, "{}{}", &ZEROS[digits..PRINTED_LEN], self.0)
    }
}

/// An offset as clients get it: `OFFSET~TOKEN`. Only one without a known incarnation is plain.
#[derive(Debug, Clone, Copy)]
pub struct PrintedOffset(pub Offset, pub Option<IncarnationToken>);

impl fmt::Display for PrintedOffset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self(offset, Some(token)) => write!(f, "{offset}~{token}"),
            Self(offset, None) => offset.fmt(f),
        }
    }
}

/// Where a read begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadPosition {
    /// `-1`: at the first byte that is still kept.
    Start,
    /// `now`: at the present tail.
    Now,
    /// At this offset.
    At(Offset),
}

/// The text is no offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid offset: expected -1, now, or a Stream-Next-Offset returned by this server")]
pub struct BadOffset;

impl Offset {
    /// Parses an offset: `-1`, `now`, or a number, in 20 digits or without leading zeros. A number that is too large
    /// for any stream becomes the largest one, which is beyond every tail.
    ///
    /// Of offsets in two parts, only [`FIRST`] and [`BEYOND`] are accepted. Other servers print the second part in
    /// hexadecimal: read as decimal, it would mean another byte.
    ///
    /// # Errors
    /// For any other text.
    pub fn parse(text: &str) -> Result<ReadPosition, BadOffset> {
        match text {
            "-1" => return Ok(ReadPosition::Start),
            "now" => return Ok(ReadPosition::Now),
            FIRST => return Ok(ReadPosition::At(Offset(0))),
            BEYOND => return Ok(ReadPosition::At(Offset(u64::MAX))),
            _ => {}
        }
        let is_padded = text.len() == PRINTED_LEN;
        let is_plain = text == "0" || (text.len() < PRINTED_LEN && !text.starts_with('0'));
        if text.is_empty() || !(is_padded || is_plain) || !text.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(BadOffset);
        }
        Ok(ReadPosition::At(Offset(text.parse().unwrap_or(u64::MAX))))
    }

    /// As [`Offset::parse`], and also accepts a qualified offset: `OFFSET~TOKEN`.
    ///
    /// # Errors
    /// For any other text. `-1` and `now` cannot be qualified.
    pub fn parse_qualified(text: &str) -> Result<(ReadPosition, Option<IncarnationToken>), BadOffset> {
        let Some((offset, token)) = text.split_once('~') else {
            return Ok((Self::parse(text)?, None));
        };
        match (Self::parse(offset)?, token.parse()) {
            (position @ ReadPosition::At(_), Ok(token)) => Ok((position, Some(token))),
            _ => Err(BadOffset),
        }
    }
}

/// The number in an offset of Holdfast, with or without its token. `None` for that of another server.
#[must_use]
pub fn byte_offset(text: &str) -> Option<u64> {
    text.split('~').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_of_any_length_is_padded_to_twenty_digits() {
        let powers = (0..20).map(|exponent| 10_u64.pow(exponent));
        for number in powers.flat_map(|power| [power - 1, power]).chain([u64::MAX]) {
            assert_eq!(Offset(number).to_string(), format!("{number:020}"));
        }
    }
}
