//! Parser of records, which finds every byte that no workload wrote.

use serde::{Deserialize, Serialize};

use super::format::{Format, STORED, WRITTEN_ANEW};
use super::{LEN_MIN, Tag, letters};

/// The records of a whole array of messages. `numbers_anew`: a number may be written otherwise than it was sent.
///
/// # Errors
/// [`Garbage`] if it is no array, or has a message that no workload sent.
pub(super) fn messages(array: &[u8], numbers_anew: bool) -> Result<Vec<Tag>, Garbage> {
    let wrong = |why: &'static str, at: &[u8]| Err(Garbage::at(why, at));
    if array == b"[]" {
        return Ok(Vec::new());
    }
    let Some(mut rest) = array.strip_prefix(b"[") else {
        return wrong("expected a JSON array", array);
    };
    let mut tags = Vec::new();
    loop {
        let anew = rest.strip_prefix(WRITTEN_ANEW.as_bytes()).filter(|_| numbers_anew);
        let text = anew
            .or_else(|| rest.strip_prefix(STORED.0.as_bytes()))
            .or_else(|| rest.strip_prefix(b"\""))
            .unwrap_or_default();
        let Ok(Some((tag, len))) = parse_head(text) else {
            return wrong("expected a message", rest);
        };
        let len = len.max(LEN_MIN);
        let (before, behind) = Format::Json.shape(tag, len).around();
        let whole = (len as usize).saturating_sub(1 + before.len() + behind.len());
        let after = (rest[0] == before.as_bytes()[0])
            .then_some(text)
            .and_then(|text| strip_body(text, tag, len, whole)?.strip_prefix(behind.as_bytes()));
        let Some(after) = after else {
            return wrong("corrupt message", rest);
        };
        tags.push(tag);
        rest = match after {
            b"]" => return Ok(tags),
            [b',', rest @ ..] => rest,
            _ => return wrong("expected `,` or `]`", after),
        };
    }
}

/// No record is longer.
const LEN_MAX: u32 = 1 << 24;

/// Parser of records from bytes that come in pieces.
#[derive(Clone, Debug, Default)]
pub struct Parser {
    pending: Vec<u8>,
    garbage: bool,
    /// Records that are cut short, which only forks may have. `None`: not allowed.
    cuts: Option<Vec<Cut>>,
    /// Whole records so far.
    whole: usize,
    /// Whether numbers in JSON may be written otherwise than they were sent.
    numbers_anew: bool,
}

/// The beginning of a record, where a stream was forked in the middle of one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cut {
    /// Number of whole records before it.
    pub at: usize,
    /// Its bytes, not checked.
    pub bytes: Vec<u8>,
}

/// Bytes that no workload wrote.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason} at `{}`", .excerpt.escape_debug())]
pub struct Garbage {
    reason: &'static str,
    excerpt: String,
}

impl Garbage {
    /// An error with the bytes at which it occurred.
    fn at(why: &'static str, bytes: &[u8]) -> Self {
        let excerpt = String::from_utf8_lossy(&bytes[..bytes.len().min(40)]).into_owned();
        Self { reason: why, excerpt }
    }
}

impl Parser {
    /// A parser for forks, which accepts records that are cut short. Whose they are is left to the caller.
    #[must_use]
    pub fn of_a_fork() -> Self {
        Self {
            cuts: Some(Vec::new()),
            ..Self::default()
        }
    }

    /// The same parser, for a server that may rewrite numbers in JSON.
    #[must_use]
    pub fn with_numbers_anew(self, numbers_anew: bool) -> Self {
        Self { numbers_anew, ..self }
    }

    /// The cut records found so far.
    #[must_use]
    pub fn cuts(&self) -> &[Cut] {
        self.cuts.as_deref().unwrap_or_default()
    }

    /// Parses the next bytes, and returns the tags of the records that they complete.
    ///
    /// # Errors
    /// [`Garbage`] if no workload wrote them. Bytes that follow are ignored.
    pub fn take(&mut self, bytes: &[u8]) -> Result<Vec<Tag>, Garbage> {
        self.take_as(Format::Bytes, bytes)
    }

    /// The same for a stream of another format. A piece of a JSON stream is a whole array of messages, or empty.
    ///
    /// # Errors
    /// As [`Parser::take`].
    pub fn take_as(&mut self, format: Format, bytes: &[u8]) -> Result<Vec<Tag>, Garbage> {
        if self.garbage || bytes.is_empty() {
            return Ok(Vec::new());
        }
        if format == Format::Json {
            return messages(bytes, self.numbers_anew);
        }
        let mut tags = Vec::new();
        // Mostly nothing is pending, and the bytes are parsed in place.
        let mut joined = std::mem::take(&mut self.pending);
        let bytes = if joined.is_empty() {
            bytes
        } else {
            joined.extend_from_slice(bytes);
            &joined[..]
        };
        let mut at = 0;
        while at < bytes.len() {
            if let Some(cuts) = &mut self.cuts
                && let Some(len) = cut(&bytes[at..])
            {
                let bytes = bytes[at..at + len].to_vec();
                cuts.push(Cut { at: self.whole, bytes });
                at += len;
                continue;
            }
            match next_record(format, &bytes[at..]) {
                Ok(Some((tag, len))) => {
                    tags.push(tag);
                    self.whole += 1;
                    at += len;
                }
                Ok(None) => break,
                Err(why) => {
                    self.garbage = true;
                    return Err(why);
                }
            }
        }
        self.pending = if joined.is_empty() {
            bytes[at..].to_vec()
        } else {
            joined.drain(..at);
            joined
        };
        Ok(tags)
    }

    /// Whether the bytes so far end inside a record.
    #[must_use]
    pub fn inside_a_record(&self) -> bool {
        !self.pending.is_empty()
    }
}

/// The length of a record that is cut short by the next one; `None` if the record is whole.
fn cut(bytes: &[u8]) -> Option<usize> {
    let next = 1 + bytes.get(1..)?.iter().position(|byte| *byte == b'<')?;
    match parse_head(&bytes[..next]) {
        Ok(Some((_, len))) if len as usize > next => Some(next),
        Ok(None) => Some(next),
        Err(_) | Ok(Some(_)) => None,
    }
}

fn next_record(format: Format, bytes: &[u8]) -> Result<Option<(Tag, usize)>, Garbage> {
    let Some((tag, len)) = parse_head(bytes)? else {
        return Ok(None);
    };
    if bytes.len() < len as usize {
        return Ok(None);
    }
    if !is_record(format, tag, len, &bytes[..len as usize]) {
        return Err(Garbage::at("corrupt record body", bytes));
    }
    Ok(Some((tag, len as usize)))
}

/// Whether these are the bytes of a record. Readers check whole streams by it, so nothing is allocated for the format bytes.
fn is_record(format: Format, tag: Tag, len: u32, bytes: &[u8]) -> bool {
    if format != Format::Bytes {
        return bytes == format.record(tag, len);
    }
    len >= LEN_MIN && strip_body(bytes, tag, len, len as usize) == Some(&[])
}

/// Strips the record's head and letters, `whole` bytes in all (or the head, if that is longer), if they are there.
fn strip_body(bytes: &[u8], tag: Tag, len: u32, whole: usize) -> Option<&[u8]> {
    let rest = strip_head(bytes, tag, len)?;
    let (filler, rest) = rest.split_at_checked(whole.saturating_sub(bytes.len() - rest.len()))?;
    let (eights, last) = filler.as_chunks();
    let mut letters = letters(tag);
    let reads = eights.iter().all(|eight| letters.next() == Some(*eight))
        && letters.next().is_some_and(|letters| letters.starts_with(last));
    reads.then_some(rest)
}

/// Strips [`head`](super::head).
pub(super) fn strip_head(bytes: &[u8], tag: Tag, len: u32) -> Option<&[u8]> {
    let rest = strip_number(bytes.strip_prefix(b"<c")?, tag.client)?;
    let rest = strip_number(rest.strip_prefix(b".")?, tag.number)?;
    strip_number(rest.strip_prefix(b":")?, len)?.strip_prefix(b">")
}

/// Strips a number without leading zeros.
fn strip_number(bytes: &[u8], mut number: u32) -> Option<&[u8]> {
    let digits = number.checked_ilog10().unwrap_or(0) as usize + 1;
    let (text, rest) = bytes.split_at_checked(digits)?;
    let is_there = text.iter().rev().all(|digit| {
        let last = number % 10;
        number /= 10;
        u32::from(*digit) == u32::from(b'0') + last
    });
    is_there.then_some(rest)
}

/// The tag and the length at the beginning of a record; `None` if there are too few bytes.
fn parse_head(bytes: &[u8]) -> Result<Option<(Tag, u32)>, Garbage> {
    let wrong = |why: &'static str| Err(Garbage::at(why, bytes));
    let head = &bytes[..bytes.len().min(LEN_MIN as usize)];
    if head.first().is_some_and(|byte| *byte != b'<') {
        return wrong("expected a record");
    }
    let Some(end) = head.iter().position(|byte| *byte == b'>') else {
        return if head.len() < LEN_MIN as usize {
            Ok(None)
        } else {
            wrong("unterminated record header")
        };
    };
    let text = std::str::from_utf8(&head[1..end]).unwrap_or("");
    let parsed = text
        .split_once(':')
        .and_then(|(tag, len)| Some((tag.parse::<Tag>().ok()?, len.parse::<u32>().ok()?)));
    match parsed {
        // Longer than any record of a workload. The parser would wait for bytes that never come.
        Some((_, len)) if len > LEN_MAX => wrong("record length out of range"),
        Some(found) => Ok(Some(found)),
        None => wrong("malformed record header"),
    }
}
