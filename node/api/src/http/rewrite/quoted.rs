//! Offsets and times as JSON strings.
//!
//! Those of consecutive messages differ only in their last digits, so the previous text is patched. Formatting each anew would take
//! most of the time of a replay.

use std::{io::Write as _, ops::Range};

use node_model::stream::{IncarnationToken, Offset, PrintedOffset};
use node_model::timestamp;

/// Offsets with the same quotient by this differ only in [`OFFSET_LOW_DIGITS`].
const OFFSET_BLOCK: u64 = 10_000;

/// The last four of the 20 digits that follow the opening quote.
const OFFSET_LOW_DIGITS: Range<usize> = 17..21;

const MINUTE_MS: u64 = 60_000;

/// Formats offsets as JSON strings.
pub(super) struct QuotedOffsets {
    token: IncarnationToken,
    last: Offset,
    text: Vec<u8>,
}

impl QuotedOffsets {
    pub(super) fn new(token: IncarnationToken) -> Self {
        Self {
            token,
            last: Offset(0),
            text: Vec::new(),
        }
    }

    pub(super) fn of(&mut self, offset: Offset) -> &[u8] {
        if self.text.is_empty() || self.last.0 / OFFSET_BLOCK != offset.0 / OFFSET_BLOCK {
            self.text.clear();
            let written = write!(self.text, "\"{}\"", PrintedOffset(offset, Some(self.token)));
            debug_assert!(written.is_ok(), "a write to memory failed");
        } else if self.last != offset {
            set_digits(&mut self.text[OFFSET_LOW_DIGITS], offset.0);
        }
        self.last = offset;
        &self.text
    }
}

/// Formats Unix milliseconds as JSON strings in the format of RFC 3339.
#[derive(Default)]
pub(super) struct QuotedTimes {
    /// The minute of `text`, since the Unix epoch.
    minute: Option<u64>,
    text: Vec<u8>,
}

impl QuotedTimes {
    pub(super) fn of(&mut self, time_ms: u64) -> &[u8] {
        let (minute, in_minute) = (time_ms / MINUTE_MS, time_ms % MINUTE_MS);
        if self.minute.replace(minute) == Some(minute) {
            let seconds = self.text.len() - r#"00.000Z""#.len();
            set_digits(&mut self.text[seconds..seconds + 2], in_minute / 1000);
            set_digits(&mut self.text[seconds + 3..seconds + 6], in_minute);
        } else {
            self.text = format!("\"{}\"", timestamp::format(time_ms)).into_bytes();
        }
        &self.text
    }
}

/// Overwrites `digits` with the last decimal digits of a number.
fn set_digits(digits: &mut [u8], mut number: u64) {
    for digit in digits.iter_mut().rev() {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
}
