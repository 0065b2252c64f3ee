//! Encoding of stream bytes and positions as server-sent events.
//!
//! Every data event is followed by a control event with the reader's position, in the same buffer. The `id` of both is the next
//! offset, where a browser's event source resumes. It is the last line: some clients adopt an id as soon as they parse it, and would skip
//! an event that is interrupted after that. The data depends on the content type:
//!
//! - Text: one line of `data:` for each line. Line feed, carriage return and both together end a line in events, so none of them
//!   can start another event. An incomplete character or line end at the end of the data waits for the next bytes.
//! - JSON: one array, which has no line ends.
//! - Everything else: base64.

use std::{borrow::Cow, fmt, io::Write as _};

use bytes::Bytes;
use node_dataplane::service::{ReadFailure, read::Reading};
use node_model::stream::{Offset, PrintedOffset};

use crate::http::json;

/// The encoding of a stream's bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::http) enum EventEncoding {
    Text,
    Json,
    Base64,
}

/// The length of the longest UTF-8 character.
const CHARACTER_BYTES_MAX: u64 = 4;

/// Begins a line of data. Readers remove one blank after it, so one is added if the line itself begins with a blank.
const LINE: &[u8] = b"data:";

impl EventEncoding {
    /// The encoding of the stream that is being read.
    pub(in crate::http) fn of(reading: &Reading) -> Self {
        Self::for_type(reading.content_type(), reading.is_json())
    }

    fn for_type(content_type: &str, is_json: bool) -> Self {
        let text = content_type
            .get(..5)
            .is_some_and(|kind| kind.eq_ignore_ascii_case("text/"));
        match (is_json, text) {
            (true, _) => Self::Json,
            (_, true) => Self::Text,
            _ => Self::Base64,
        }
    }

    /// Removes the last bytes if they must wait for the next: an incomplete character, which no event can hold, or a carriage
    /// return, which would become two line ends if a line feed follows. Returns their number; it may be all bytes.
    pub(in crate::http) fn leave_unfinished(self, pieces: &mut Vec<Bytes>) -> u64 {
        let unfinished = match self {
            Self::Text => unfinished(pieces.iter().rev().flat_map(|piece| piece.iter().rev().copied())),
            Self::Json | Self::Base64 => 0,
        };
        let mut left = unfinished;
        while left > 0
            && let Some(mut piece) = pieces.pop()
        {
            let off = left.min(piece.len());
            left -= off;
            piece.truncate(piece.len() - off);
            if !piece.is_empty() {
                pieces.push(piece);
            }
        }
        unfinished as u64
    }

    /// Writes a data event, or a part of one (JSON only). The last part has the `next` offset, that after the whole event.
    pub(super) fn write(self, out: &mut Vec<u8>, pieces: &[Bytes], first: bool, next: Option<PrintedOffset>) {
        let last = next.is_some();
        if first {
            begin_data(out);
        }
        match self {
            Self::Json => {
                for (at, piece) in pieces.iter().enumerate() {
                    let (first, last) = (first && at == 0, last && at + 1 == pieces.len());
                    out.extend_from_slice(&json::render(piece, first, last));
                }
            }
            Self::Text => text(out, pieces),
            Self::Base64 => base64(out, pieces),
        }
        if let Some(next) = next {
            end_event(out, next);
        }
    }

    /// About the length of an event with this many bytes.
    pub(super) fn event_len(self, len: usize) -> usize {
        let data = if self == Self::Base64 { len / 3 * 4 } else { len };
        data + 320
    }
}

/// Ends a response that does not reach the tail before an incomplete character or line end: a reader that goes on with events
/// begins there, and no event can hold the rest of a character.
pub(in super::super) async fn end_between_characters(reading: &mut Reading) -> Result<(), ReadFailure> {
    let encoding = EventEncoding::of(reading);
    if encoding == EventEncoding::Text {
        let mut last = reading.last_before_more(4).await?;
        reading.end_earlier(encoding.leave_unfinished(&mut last));
    }
    Ok(())
}

/// The least length of a response: that of the first character if fewer than four bytes of a text are wanted, else 1.
pub(in super::super) async fn first_character(reading: &Reading, want_bytes: u64) -> Result<u64, ReadFailure> {
    let plan = reading.plan();
    let to = Offset(plan.start.0 + CHARACTER_BYTES_MAX).min(plan.end);
    if want_bytes >= CHARACTER_BYTES_MAX || plan.is_empty() || EventEncoding::of(reading) != EventEncoding::Text {
        return Ok(1);
    }
    let mut first = Vec::new();
    while plan.start.0 + (first.len() as u64) < to.0 {
        let at = Offset(plan.start.0 + first.len() as u64);
        first.extend(reading.fetch(at, to).await?.concat());
    }
    let is_whole = |len: &usize| unfinished(first[..*len].iter().rev().copied()) == 0;
    Ok((1..=first.len()).find(is_whole).unwrap_or(first.len()) as u64)
}

/// The number of bytes at the end of a text, given backwards, that are an incomplete character or line end.
fn unfinished(backwards: impl Iterator<Item = u8>) -> usize {
    // The first byte of a character says how many there are, at most four.
    for (back, byte) in backwards.take(4).enumerate() {
        let len = match byte {
            b'\r' if back == 0 => 2,
            0x80..=0xBF => continue,
            0xC2..=0xDF => 2,
            0xE0..=0xEF => 3,
            0xF0..=0xF4 => 4,
            _ => 1,
        };
        return if back + 1 < len { back + 1 } else { 0 };
    }
    0
}

/// Writes a data event up to its first byte of data.
pub(in crate::http) fn begin_data(out: &mut Vec<u8>) {
    out.extend_from_slice(b"event: data\n");
    out.extend_from_slice(LINE);
}

/// Ends the last line of data, and the event.
pub(in crate::http) fn end_event(out: &mut Vec<u8>, id: impl fmt::Display) {
    put(out, format_args!("\nid: {id}\n\n"));
}

/// Appends formatted text without allocating a `String`.
pub(super) fn put(out: &mut Vec<u8>, text: fmt::Arguments<'_>) {
    out.write_fmt(text).expect("a write to a vector succeeds");
}

/// Writes a text whose first line has begun. Events are UTF-8: invalid bytes become U+FFFD, as readers would show them.
fn text(out: &mut Vec<u8>, pieces: &[Bytes]) {
    let begin = out.len();
    lines(out, pieces);
    if let Cow::Owned(valid) = String::from_utf8_lossy(&out[begin..]) {
        out.truncate(begin);
        out.extend_from_slice(valid.as_bytes());
    }
}

/// Writes the lines of a text whose first line has begun.
fn lines(out: &mut Vec<u8>, pieces: &[Bytes]) {
    let (mut at_start, mut after_return) = (true, false);
    for piece in pieces {
        let mut rest = &piece[..];
        while let Some(byte) = rest.first() {
            if std::mem::replace(&mut after_return, false) && *byte == b'\n' {
                rest = &rest[1..];
                continue;
            }
            let end = rest.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
            let line = &rest[..end.unwrap_or(rest.len())];
            if at_start && line.first() == Some(&b' ') {
                out.push(b' ');
            }
            at_start &= line.is_empty();
            out.extend_from_slice(line);
            rest = &rest[line.len()..];
            if end.is_some() {
                after_return = rest.first() == Some(&b'\r');
                rest = &rest[1..];
                out.push(b'\n');
                out.extend_from_slice(LINE);
                at_start = true;
            }
        }
    }
}

/// Writes base64 with padding (RFC 4648, 4).
pub(in crate::http) fn base64(out: &mut Vec<u8>, pieces: &[Bytes]) {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let digit = |bits: u32| DIGITS[(bits & 63) as usize];
    let four = |out: &mut Vec<u8>, three: [u8; 3]| {
        let bits = u32::from_be_bytes([0, three[0], three[1], three[2]]);
        out.extend_from_slice(&[digit(bits >> 18), digit(bits >> 12), digit(bits >> 6), digit(bits)]);
    };
    // The bytes at the end of a piece that don't fill a group of three. Joining the pieces would copy the whole event.
    let (mut held, mut count) = ([0; 3], 0);
    for piece in pieces {
        let (first, rest) = piece.split_at(piece.len().min((3 - count) % 3));
        held[count..count + first.len()].copy_from_slice(first);
        count += first.len();
        if count == 3 {
            four(out, std::mem::take(&mut held));
            count = 0;
        }
        let (threes, last) = rest.as_chunks::<3>();
        threes.iter().for_each(|three| four(out, *three));
        held[count..count + last.len()].copy_from_slice(last);
        count += last.len();
    }
    if count > 0 {
        held[count..].fill(0);
        four(out, held);
        let padding = out.len() - (3 - count);
        out[padding..].fill(b'=');
    }
}

#[cfg(test)]
mod tests;
