//! `http.state_offsets`: adds `headers.offset`, the end of its append, to each State Protocol event.
//!
//! As on the reference server, an event is an object whose `headers` has a string in `operation` or `control`. A stored offset is
//! replaced, and all other bytes stay as they are. Only `headers` is buffered, so a message of any length is sent while it is fetched.

use std::{borrow::Cow, collections::VecDeque, ops::Range};

use memchr::{memchr, memchr2, memmem, memrchr};
use node_dataplane::service::{ReadFailure, read::Reading};
use node_model::stream::{IncarnationToken, Offset};

use super::quoted::QuotedOffsets;
use crate::http::json::END;

/// A message whose `headers` is longer is sent unchanged.
const HEADERS_BYTES_MAX: usize = 64 * 1024;

/// The longest spelling of `"headers":`, with every letter escaped.
const KEY_BYTES_MAX: usize = 7 * 6 + 3;

/// How the member `headers` begins, unless its name has escapes.
const HEADERS_START: &[u8] = br#""headers":{"#;

/// No event becomes more than this many times as long.
pub(super) const GROWTH_MAX: usize = 3;

/// The most that an event grows by.
pub(super) const OVERHEAD_MAX: usize = 49;

/// Rewrites stored messages, which are compact JSON, in pieces of any length.
pub(in crate::http) struct StateOffsets {
    quoted: QuotedOffsets,
    /// Boxed to keep the futures of readers small.
    finder: Box<memmem::Finder<'static>>,
    lexer: Lexer,
    /// The beginning of the current member of the message.
    key: Vec<u8>,
    /// The beginning of `headers`, while it is held back.
    headers: Vec<u8>,
    /// The ends of the next appends.
    ends: VecDeque<Offset>,
}

/// Tells structure from strings in valid JSON.
#[derive(Default, Clone, Copy)]
struct Lexer {
    depth: usize,
    in_string: bool,
    is_escaped: bool,
}

impl Lexer {
    /// Consumes a byte, and returns whether it is outside of strings.
    fn step(&mut self, byte: u8) -> bool {
        match byte {
            _ if self.is_escaped => self.is_escaped = false,
            b'"' => self.in_string = !self.in_string,
            _ if self.in_string => self.is_escaped = byte == b'\\',
            b'{' | b'[' => self.depth += 1,
            b'}' | b']' => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
        !self.in_string && byte != b'"'
    }
}

impl StateOffsets {
    /// A rewriter whose offsets have this token.
    pub(in crate::http) fn new(token: IncarnationToken) -> Self {
        Self {
            quoted: QuotedOffsets::new(token),
            finder: Box::new(memmem::Finder::new(HEADERS_START)),
            lexer: Lexer::default(),
            key: Vec::new(),
            headers: Vec::new(),
            ends: VecDeque::new(),
        }
    }

    /// Writes all of `bytes`, which are those of `reading` from `at` on.
    ///
    /// # Errors
    /// If the end of an append cannot be read.
    pub(in crate::http) async fn write_all(
        &mut self,
        reading: &Reading,
        at: Offset,
        bytes: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), ReadFailure> {
        let mut done = self.write(at, bytes, &|_| Vec::new(), out);
        while done < bytes.len() {
            let next = Offset(at.0 + done as u64);
            self.look_up(reading, next).await?;
            done += self.write(next, &bytes[done..], &|_| Vec::new(), out);
        }
        Ok(())
    }

    /// Fetches the end of the append at which [`Self::write`] has stopped.
    pub(super) async fn look_up(&mut self, reading: &Reading, at: Offset) -> Result<(), ReadFailure> {
        self.ends = reading.next_ends(at).await?.into();
        Ok(())
    }

    /// Writes `bytes`, which begin at `at`. Returns how many it has consumed: fewer than all if the end of an append is missing.
    /// `ends` returns the next ones from an offset on.
    pub(super) fn write(
        &mut self,
        at: Offset,
        bytes: &[u8],
        ends: &impl Fn(Offset) -> Vec<Offset>,
        out: &mut Vec<u8>,
    ) -> usize {
        let after = |done: usize| Offset(at.0 + done as u64);
        let start = match self.lexer {
            Lexer {
                depth: 0,
                in_string: false,
                ..
            } => 0,
            _ => memchr(END, bytes).map_or(bytes.len(), |end| end + 1),
        };
        let mut done = self.write_bytewise(at, &bytes[..start], ends, out);
        if done < start {
            return done;
        }
        let whole = &bytes[start..memrchr(END, bytes).map_or(start, |end| end + 1)];
        if !may_escape_letters(whole) {
            done += self.write_whole(after(done), whole, ends, out);
            if done < start + whole.len() {
                return done;
            }
        }
        done + self.write_bytewise(after(done), &bytes[done..], ends, out)
    }

    /// [`Self::write`] for whole messages without escaped letters. It skips from one `headers` to the next.
    fn write_whole(
        &mut self,
        at: Offset,
        bytes: &[u8],
        ends: &impl Fn(Offset) -> Vec<Offset>,
        out: &mut Vec<u8>,
    ) -> usize {
        let (mut copied, mut searched) = (0, 0);
        let (mut lexer, mut lexed) = (Lexer::default(), 0);
        while let Some(found) = self.finder.find(&bytes[searched..]) {
            let key = searched + found;
            let open = key + HEADERS_START.len() - 1;
            let headers = Headers::parse(&bytes[open..]);
            let close = open + headers.len;
            searched = close;
            let is_member_of_message = match (&bytes[..key], &bytes[close..]) {
                // The end of a longer name.
                ([.., b'\\'], _) => false,
                ([b'{'] | [.., END, b'{'], _) | (_, [b'}', b'}', END, ..]) => true,
                _ => {
                    if let Some(end) = memrchr(END, &bytes[lexed..key]) {
                        (lexer, lexed) = (Lexer::default(), lexed + end);
                    }
                    for byte in &bytes[lexed..key] {
                        lexer.step(*byte);
                    }
                    lexed = key;
                    lexer.depth == 1
                }
            };
            if !is_member_of_message || !headers.is_event || headers.len >= HEADERS_BYTES_MAX {
                continue;
            }
            let Some(end) = self.end_of_append(Offset(at.0 + close as u64), ends) else {
                out.extend_from_slice(&bytes[copied..key]);
                self.lexer.depth = 1;
                return key;
            };
            headers.write(&bytes[copied..close], self.quoted.of(end), out);
            copied = close;
        }
        out.extend_from_slice(&bytes[copied..]);
        bytes.len()
    }

    /// [`Self::write`] for any part of any messages.
    fn write_bytewise(
        &mut self,
        at: Offset,
        bytes: &[u8],
        ends: &impl Fn(Offset) -> Vec<Offset>,
        out: &mut Vec<u8>,
    ) -> usize {
        // The bytes before this index are in `out` or in `headers`.
        let mut copied = 0;
        for (index, &byte) in bytes.iter().enumerate() {
            let mut lexer = self.lexer;
            let is_structure = lexer.step(byte);
            if !self.headers.is_empty() {
                if lexer.depth == 1 {
                    if self.finish_headers(Offset(at.0 + index as u64), ends, out).is_none() {
                        return index;
                    }
                } else if self.headers.len() + 1 == HEADERS_BYTES_MAX {
                    out.append(&mut self.headers);
                } else {
                    self.headers.push(byte);
                    copied = index + 1;
                }
            } else if is_structure && self.lexer.depth <= 1 && byte != b':' {
                if byte == b'{'
                    && lexer.depth == 2
                    && self
                        .key
                        .strip_suffix(b":")
                        .is_some_and(|key| *unescaped(key) == *br#""headers""#)
                {
                    out.extend_from_slice(&bytes[copied..index]);
                    self.headers.push(byte);
                    copied = index + 1;
                }
                self.key.clear();
            } else if lexer.depth == 1 && self.key.len() < KEY_BYTES_MAX {
                self.key.push(byte);
            }
            self.lexer = lexer;
        }
        out.extend_from_slice(&bytes[copied..]);
        bytes.len()
    }

    /// Writes `headers` up to its closing brace, which is at `at`. `None`, and nothing is written, if the end of its append is missing.
    fn finish_headers(&mut self, at: Offset, ends: &impl Fn(Offset) -> Vec<Offset>, out: &mut Vec<u8>) -> Option<()> {
        let headers = Headers::parse(&self.headers);
        if headers.is_event {
            let end = self.end_of_append(at, ends)?;
            headers.write(&self.headers, self.quoted.of(end), out);
            self.headers.clear();
        } else {
            out.append(&mut self.headers);
        }
        Some(())
    }

    /// The end of the append that contains the byte at `at`, if it is known.
    fn end_of_append(&mut self, at: Offset, ends: &impl Fn(Offset) -> Vec<Offset>) -> Option<Offset> {
        while self.ends.pop_front_if(|end| *end <= at).is_some() {}
        if self.ends.is_empty() {
            self.ends = ends(at).into();
        }
        self.ends.front().copied()
    }
}

/// The value of a member `headers`.
struct Headers {
    /// Its length without the closing brace.
    len: usize,
    is_event: bool,
    /// The value of its member `offset`.
    stored: Option<Range<usize>>,
}

impl Headers {
    /// Parses the object with which `bytes` begin. They may end before its closing brace.
    fn parse(bytes: &[u8]) -> Self {
        let (mut has_operation, mut has_control, mut stored) = (false, false, None);
        let mut at = 1;
        // Of repeated names the last counts, as in JavaScript.
        while bytes.get(at) == Some(&b'"') {
            let colon = end_of_string(bytes, at);
            let value = colon + 1..end_of_value(bytes, colon + 1);
            let is_string = bytes.get(value.start) == Some(&b'"');
            match &*unescaped(&bytes[at..colon]) {
                br#""operation""# => has_operation = is_string,
                br#""control""# => has_control = is_string,
                br#""offset""# => stored = Some(value.clone()),
                _ => {}
            }
            at = value.end + usize::from(bytes.get(value.end) == Some(&b','));
        }
        Self {
            len: at,
            is_event: has_operation || has_control,
            stored,
        }
    }

    /// Writes `text`, which ends before the closing brace of these headers, with this offset in them.
    fn write(&self, text: &[u8], offset: &[u8], out: &mut Vec<u8>) {
        if let Some(stored) = &self.stored {
            let open = text.len() - self.len;
            out.extend_from_slice(&text[..open + stored.start]);
            out.extend_from_slice(offset);
            out.extend_from_slice(&text[open + stored.end..]);
        } else {
            out.extend_from_slice(text);
            out.extend_from_slice(br#","offset":"#);
            out.extend_from_slice(offset);
        }
    }
}

/// The index after the string that begins at `open`.
fn end_of_string(bytes: &[u8], open: usize) -> usize {
    let mut at = open + 1;
    while let Some(found) = bytes.get(at..).and_then(|rest| memchr2(b'"', b'\\', rest)) {
        if bytes[at + found] == b'"' {
            return at + found + 1;
        }
        at += found + 2;
    }
    bytes.len()
}

/// The index after the value that begins at `at`.
fn end_of_value(bytes: &[u8], mut at: usize) -> usize {
    let mut depth = 0_usize;
    while let Some(byte) = bytes.get(at) {
        match byte {
            b'"' => at = end_of_string(bytes, at) - 1,
            b',' | b'}' | b']' if depth == 0 => return at,
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth -= 1,
            _ => {}
        }
        at += 1;
    }
    bytes.len()
}

/// A string with its quotes, and with its escapes resolved.
fn unescaped(string: &[u8]) -> Cow<'_, [u8]> {
    if string.contains(&b'\\')
        && let Ok(text) = serde_json::from_slice::<String>(string)
    {
        return format!("\"{text}\"").into_bytes().into();
    }
    string.into()
}

/// Whether a lowercase ASCII letter may be written as an escape, which common serializers never do.
fn may_escape_letters(bytes: &[u8]) -> bool {
    memchr::memchr_iter(b'\\', bytes).any(|at| matches!(bytes[at + 1..], [b'u', b'0', b'0', b'6' | b'7', ..]))
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};
    use serde_json::Value;

    use super::*;

    const OFFSET: &str = "00000000000009999999~7310482659104417";

    fn rewritten(stored: &str, piece_bytes: usize) -> String {
        let (mut rewriter, mut out) = (StateOffsets::new(OFFSET[21..].parse().unwrap()), Vec::new());
        for (number, piece) in stored.as_bytes().chunks(piece_bytes).enumerate() {
            let at = Offset((number * piece_bytes) as u64);
            let stopped = rewriter.write(at, piece, &|_| Vec::new(), &mut out);
            let (at, rest) = (Offset(at.0 + stopped as u64), &piece[stopped..]);
            assert_eq!(
                rewriter.write(at, rest, &|_| vec![Offset(9_999_999)], &mut out),
                rest.len()
            );
        }
        String::from_utf8(out).expect("UTF-8")
    }

    #[test]
    fn only_the_offset_of_an_event_changes() {
        // `<` and `>` enclose what is added, `(` and `)` what is removed.
        let table = [
            r#"{"value":1.50,"headers":{"operation":"insert"<,"offset":"@">},"key":"a"}"#,
            r#"{"headers":{"offset":([1,{}])<"@">,"control":"reset"}}"#,
            r#"{"head\u0065rs":{"\u006fperation":""<,"offset":"@">}}"#,
            r#"{"a":"\\","headers":{"b":{"offset":"}\""},"control":"x"<,"offset":"@">}}"#,
            r#"{"headers":{"offset":"1","operation":1}}"#,
            r#"{"headers":{"operation":"insert","operation":null}}"#,
            r#"{"headers":{"a":{"operation":"insert"}}}"#,
            r#"{"value":{"headers":{"operation":"insert"}}}"#,
            r#"{"a":"headers","b":{"operation":"insert"}}"#,
            r#"["headers",{"headers":{"operation":"insert"}}]"#,
            r#"{"headers":[{"operation":"insert"}]}"#,
            r#"{"headers":{}}"#,
            r#""{\"headers\":{\"operation\":\"insert\"}}""#,
        ];
        let without = |text: &str, open, close| -> String {
            let parts = text.split([open, close]).step_by(2).collect::<String>();
            parts.replace(['<', '>', '(', ')'], "").replace('@', OFFSET)
        };
        let all = table.join("\n") + "\n";
        for piece_bytes in [1, 7, 1000] {
            assert_eq!(
                rewritten(&without(&all, '<', '>'), piece_bytes),
                without(&all, '(', ')')
            );
        }
    }

    #[test]
    fn headers_above_the_limit_are_sent_unchanged() {
        let event = |len: usize| {
            let fixed = r#"{"control":""}"#.len();
            format!("{{\"headers\":{{\"control\":\"{}\"}}}}\n", "x".repeat(len - fixed))
        };
        let (at_limit, above) = (event(HEADERS_BYTES_MAX), event(HEADERS_BYTES_MAX + 1));
        let expected = at_limit.replace("\"}}", &format!("\",\"offset\":\"{OFFSET}\"}}}}"));
        for piece_bytes in [1000, 4 * HEADERS_BYTES_MAX] {
            assert_eq!(
                rewritten(&(above.clone() + &at_limit), piece_bytes),
                above.clone() + &expected
            );
        }
    }

    fn json() -> impl Strategy<Value = Value> {
        let word = || "headers|operation|control|offset|[\"\\\\{}\\[\\],:é]{0,3}";
        let leaf = prop_oneof![
            Just(Value::Null),
            word().prop_map(Value::from),
            word().prop_map(Value::from)
        ];
        leaf.prop_recursive(3, 40, 5, move |inner| {
            prop_oneof![
                1 => vec(inner.clone(), 0..3).prop_map(Value::from),
                6 => vec((word(), inner), 0..6).prop_map(Value::from_iter),
            ]
        })
    }

    proptest! {
        #[test]
        fn any_messages_get_the_offsets_that_the_reference_server_adds(
            mut messages in vec(json(), 0..20),
            piece_bytes in 1..100_usize,
        ) {
            let stored = messages.iter().map(|message| message.to_string() + "\n").collect::<String>();
            for headers in messages.iter_mut().filter_map(|message| message.get_mut("headers")) {
                if headers["operation"].is_string() || headers["control"].is_string() {
                    headers["offset"] = OFFSET.into();
                }
            }
            let text = rewritten(&stored, piece_bytes);
            let read: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
            prop_assert_eq!(read, messages);
        }
    }
}
