//! Standard input, split into appends.

use std::io::{self, BufRead, BufReader, Read};

use bytes::Bytes;
use futures_util::{Stream, stream};
use holdfast_hot_path::decode::json_messages;
use net::rt;
use serde::de::IgnoredAny;

use super::{
    encoding::{wide_encoding, without_bom},
    failure::Failure,
};

/// The longest line and JSON text: the upper bound of `http.max_body`.
const WHOLE_BYTES_MAX: usize = 512 << 20;

/// The size of a chunk. It is fixed, so that a repeated run makes the same appends.
const CHUNK_BYTES: usize = 1 << 20;

/// Where input may be split.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Split {
    /// Anywhere.
    Bytes,
    /// After a line if possible, else between two characters.
    Text,
    /// Between the elements of a top-level array, and only if the server requires it.
    Json,
}

/// The size of an append, or a limit on it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Size {
    pub(super) bytes: usize,
    pub(super) messages: usize,
}

impl Size {
    pub(super) const UNLIMITED: Self = Self {
        bytes: usize::MAX,
        messages: usize::MAX,
    };

    pub(super) fn fits(self, limit: Self) -> bool {
        self.bytes <= limit.bytes && self.messages <= limit.messages
    }

    pub(super) fn max(self, other: Self) -> Self {
        Self {
            bytes: self.bytes.max(other.bytes),
            messages: self.messages.max(other.messages),
        }
    }
}

impl Split {
    pub(super) fn of(content_type: &str) -> Self {
        if node::stream::is_json(content_type) {
            Self::Json
        } else if content_type.to_ascii_lowercase().starts_with("text/") {
            Self::Text
        } else {
            Self::Bytes
        }
    }

    /// The elements of a JSON array.
    fn messages(self, body: &[u8]) -> Option<Vec<&[u8]>> {
        (self == Self::Json).then(|| json_messages(without_bom(body))).flatten()
    }

    pub(super) fn size(self, body: &[u8]) -> Size {
        Size {
            bytes: body.len(),
            messages: self.messages(body).map_or(1, |messages| messages.len()),
        }
    }

    /// Splits a body into appends within `limit`. `None` if a single JSON message exceeds it.
    pub(super) fn cut(self, body: &Bytes, limit: Size) -> Option<Vec<Bytes>> {
        if limit == Size::UNLIMITED || self.size(body).fits(limit) {
            return Some(vec![body.clone()]);
        }
        if self == Self::Json {
            return json_batches(&self.messages(body)?, limit);
        }
        let mut rest = body.clone();
        let mut parts = Vec::new();
        while rest.len() > limit.bytes {
            parts.push(rest.split_to(split_at(&rest[..limit.bytes], self)));
        }
        parts.push(rest);
        Some(parts)
    }
}

/// Packs messages into arrays within `limit`.
fn json_batches(mut messages: &[&[u8]], limit: Size) -> Option<Vec<Bytes>> {
    let mut batches = Vec::new();
    while !messages.is_empty() {
        // The opening bracket, and a comma or the closing bracket after each message.
        let mut bytes = 1;
        let fitting = messages.iter().take(limit.messages).take_while(|message| {
            bytes += message.len() + 1;
            bytes <= limit.bytes
        });
        let (batch, rest) = messages.split_at(Some(fitting.count()).filter(|count| *count > 0)?);
        batches.push([&b"["[..], &batch.join(&b','), b"]"].concat().into());
        messages = rest;
    }
    Some(batches).filter(|batches| !batches.is_empty())
}

/// How the input becomes appends.
#[derive(Debug, Clone, Copy)]
pub(super) struct Format {
    pub(super) split: Split,
    /// Whether the stream is meant to hold UTF-8.
    pub(super) is_utf8: bool,
    pub(super) lines: bool,
    pub(super) joined: bool,
    pub(super) split_arrays: bool,
}

/// A line of the input, or a part of the input as a whole. It is never empty, because an append needs a body.
#[derive(Debug, Clone)]
pub(super) struct Chunk {
    pub(super) body: Bytes,
    /// With `--lines`, its line number, from 1.
    pub(super) line: Option<u64>,
    /// Whether the line is a JSON array that becomes one message.
    pub(super) is_wrapped: bool,
}

impl Chunk {
    /// [`Split::cut`] for a chunk.
    pub(super) fn cut(&self, split: Split, limit: Size) -> Option<Vec<Self>> {
        let parts = split.cut(&self.body, limit)?.into_iter();
        Some(parts.map(|body| Self { body, ..*self }).collect())
    }
}

/// Splits the input as it arrives.
pub(super) fn chunks(input: Box<dyn Read + Send>, format: Format) -> impl Stream<Item = Result<Chunk, Failure>> {
    stream::try_unfold(Input::new(input, format), |mut input| async move {
        // On its own thread: reading a terminal blocks, and the appends in flight must continue.
        let read = rt::blocking(move || {
            let next = if input.format.lines {
                input.next_line()
            } else {
                input.next_chunk()
            };
            next.map(|next| next.map(|chunk| (chunk, input)))
        });
        read.await.map_err(|error| Failure::local(io::Error::other(error)))?
    })
}

struct Input {
    reader: BufReader<Box<dyn Read + Send>>,
    format: Format,
    /// Bytes that were read and belong to the next chunk.
    rest: Vec<u8>,
    /// The lines or chunks that were read, including empty lines.
    count: u64,
    whole_bytes_max: usize,
}

impl Input {
    fn new(input: Box<dyn Read + Send>, format: Format) -> Self {
        Self {
            reader: BufReader::new(input),
            format,
            rest: Vec::new(),
            count: 0,
            whole_bytes_max: WHOLE_BYTES_MAX,
        }
    }

    fn next_line(&mut self) -> Result<Option<Chunk>, Failure> {
        loop {
            let mut line = Vec::new();
            let limit = self.whole_bytes_max as u64 + 1;
            (&mut self.reader)
                .take(limit)
                .read_until(b'\n', &mut line)
                .map_err(unreadable)?;
            if line.is_empty() {
                return Ok(None);
            }
            self.count_and_check(&line)?;
            if line.len() > self.whole_bytes_max {
                return Err(too_long(format!(
                    "line {} exceeds {} bytes",
                    self.count, self.whole_bytes_max
                )));
            }
            let (body, is_wrapped) = match self.format.split {
                Split::Json => self.json_line(&line),
                _ if self.format.joined => (without_line_break(&line).to_vec(), false),
                _ if line.ends_with(b"\n") => (line, false),
                // The first line of the next run would continue it.
                _ => ([&line[..], b"\n"].concat(), false),
            };
            if !body.is_empty() {
                return Ok(Some(Chunk {
                    body: body.into(),
                    line: Some(self.count),
                    is_wrapped,
                }));
            }
        }
    }

    /// The body for a line of JSON, which is empty for a blank line, and whether it wraps an array. Messages need no separator, so the line break is dropped.
    fn json_line(&self, line: &[u8]) -> (Vec<u8>, bool) {
        let value = without_bom(line).trim_ascii();
        if value.is_empty() {
            return (Vec::new(), false);
        }
        // The server unwraps one array. Wrapping must not turn an invalid line such as `[1],[2]` into a valid body.
        if !self.format.split_arrays && value.starts_with(b"[") && serde_json::from_slice::<IgnoredAny>(value).is_ok() {
            return ([b"[", value, b"]"].concat(), true);
        }
        (without_line_break(line).to_vec(), false)
    }

    /// A full chunk, or what is left.
    fn next_chunk(&mut self) -> Result<Option<Chunk>, Failure> {
        let split = self.format.split;
        let mut chunk = std::mem::take(&mut self.rest);
        let len_max = if split == Split::Json {
            self.whole_bytes_max
        } else {
            CHUNK_BYTES
        };
        // One byte more shows whether the input goes on.
        let wanted = len_max + 1 - chunk.len();
        (&mut self.reader)
            .take(wanted as u64)
            .read_to_end(&mut chunk)
            .map_err(unreadable)?;
        self.count_and_check(&chunk)?;
        if chunk.len() > len_max {
            if split == Split::Json {
                return Err(too_long(format!(
                    "the JSON input exceeds {len_max} bytes: write one message per line, and use --lines"
                )));
            }
            self.rest = chunk.split_off(split_at(&chunk[..len_max], split));
        }
        Ok((!chunk.is_empty()).then(|| Chunk {
            body: chunk.into(),
            line: None,
            is_wrapped: false,
        }))
    }

    /// Counts a line or chunk. The first is rejected if its encoding would be stored as garbled text.
    fn count_and_check(&mut self, read: &[u8]) -> Result<(), Failure> {
        self.count += 1;
        // Binary data can begin with the bytes of a byte order mark, but a line of UTF-16 also has NUL bytes.
        let is_checked = self.count == 1 && (self.format.is_utf8 || self.format.lines && read.contains(&0));
        match wide_encoding(read).filter(|_| is_checked) {
            Some(name) => Err(Failure::refused(
                "input_encoding",
                format!(
                    "standard input is {name}, so nothing was appended: convert it with `iconv -f {name} -t UTF-8`"
                ),
            )),
            None => Ok(()),
        }
    }
}

fn without_line_break(line: &[u8]) -> &[u8] {
    line.strip_suffix(b"\r\n").or(line.strip_suffix(b"\n")).unwrap_or(line)
}

fn unreadable(error: io::Error) -> Failure {
    Failure::local(error).about("cannot read standard input")
}

fn too_long(message: String) -> Failure {
    Failure::local(io::Error::other(message))
}

/// Where a full chunk is split: never at 0.
fn split_at(chunk: &[u8], split: Split) -> usize {
    if split != Split::Text {
        return chunk.len();
    }
    if let Some(line_end) = chunk.iter().rposition(|byte| *byte == b'\n') {
        return line_end + 1;
    }
    // A character has at most four bytes; invalid UTF-8 is split anywhere.
    let valid = std::str::from_utf8(chunk).map_or_else(|error| error.valid_up_to(), str::len);
    if chunk.len() - valid < 4 && valid > 0 {
        valid
    } else {
        chunk.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn whole(split: Split) -> Format {
        Format {
            split,
            is_utf8: false,
            lines: false,
            joined: false,
            split_arrays: false,
        }
    }

    fn split_up(input: &[u8], split: Split) -> Vec<Vec<u8>> {
        let mut input = Input::new(Box::new(io::Cursor::new(input.to_vec())), whole(split));
        let chunks = std::iter::from_fn(|| input.next_chunk().expect("a chunk"));
        chunks.map(|chunk| chunk.body.to_vec()).collect()
    }

    #[test]
    fn chunks_have_a_bounded_size_and_lose_nothing() {
        let lines: Vec<u8> = b"a line of text\n"
            .iter()
            .copied()
            .cycle()
            .take(CHUNK_BYTES * 2 + 77)
            .collect();
        let euros: Vec<u8> = "€".bytes().cycle().take(CHUNK_BYTES * 3).collect();
        let noise = vec![0xff; CHUNK_BYTES * 2];
        for split in [Split::Bytes, Split::Text] {
            for input in [&lines, &euros, &noise, &Vec::new(), &lines[..CHUNK_BYTES].to_vec()] {
                let chunks = split_up(input, split);
                assert_eq!(&chunks.concat(), input);
                assert!(chunks.iter().all(|chunk| (1..=CHUNK_BYTES).contains(&chunk.len())));
            }
        }
        for chunk in split_up(&euros, Split::Text) {
            assert!(String::from_utf8(chunk).is_ok(), "between two characters");
        }
        let whole = split_up(&lines, Split::Text);
        assert!(
            whole[..whole.len() - 1].iter().all(|chunk| chunk.ends_with(b"\n")),
            "after a line"
        );
        assert_eq!(split_up(&lines, Split::Json), [lines]);
    }

    #[test]
    fn a_body_is_cut_to_the_limits_of_the_server() {
        type Parts = Option<&'static [&'static str]>;
        let table: [(Split, &str, usize, usize, Parts); 8] = [
            (Split::Bytes, "a\nbcd", 3, 1, Some(&["a\nb", "cd"])),
            (Split::Text, "a\nb€c", 3, 1, Some(&["a\n", "b", "€", "c"])),
            (Split::Json, "[1, 2]", 6, 2, Some(&["[1, 2]"])),
            (Split::Json, "[1, 2, [3]]", 5, 9, Some(&["[1,2]", "[[3]]"])),
            (Split::Json, "\u{feff}[1,2,3]", 99, 2, Some(&["[1,2]", "[3]"])),
            (Split::Json, "[1,2345]", 5, 9, None),
            (Split::Json, "[     ]", 5, 9, None),
            (Split::Json, "{\"a\":1}", 5, 9, None),
        ];
        for (split, body, bytes, messages, expected) in table {
            let expected = expected.map(|parts| parts.iter().map(|part| Bytes::from(*part)).collect());
            assert_eq!(split.cut(&body.into(), Size { bytes, messages }), expected, "{body}");
        }
    }

    #[test]
    fn a_json_text_that_is_too_long_is_refused() {
        let mut input = Input {
            whole_bytes_max: 100,
            ..Input::new(Box::new(io::repeat(b'1')), whole(Split::Json))
        };
        let Err(error) = input.next_chunk() else {
            panic!("an endless text was accepted")
        };
        assert!(error.to_string().contains("--lines"), "{error}");
    }
}
