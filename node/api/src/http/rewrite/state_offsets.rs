//! `http.state_offsets`: adds `headers.offset`, the end of its append, to each State Protocol event.
//!
//! As on the reference server, an event is an object whose `headers` has a string in `operation` or `control`. A stored offset is
//! replaced, and all other bytes stay as they are. Only `headers` is buffered, so a message of any length is sent while it is fetched.

use std::{collections::VecDeque, io::Write as _, ops::Range};

use crate::{
    http::offsets::PrintedOffset,
    service::{ReadFailure, read::Reading},
    stream::{IncarnationToken, Offset},
};

/// A message whose `headers` is longer is sent unchanged.
const HEADERS_BYTES_MAX: usize = 64 * 1024;

/// The longest spelling of `"headers":`, with every letter escaped.
const KEY_BYTES_MAX: usize = 7 * 6 + 3;

/// The most that an event grows by: with a qualified offset.
pub(super) const OVERHEAD_MAX: usize = 49;

/// Rewrites stored messages, which are compact JSON, in pieces of any length.
pub(in crate::http) struct StateOffsets {
    qualifier: Option<IncarnationToken>,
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
    /// A rewriter whose offsets have the `qualifier`.
    pub(in crate::http) fn new(qualifier: Option<IncarnationToken>) -> Self {
        Self {
            qualifier,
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
                if byte == b'{' && lexer.depth == 2 && value_of(&self.key, "headers").is_some() {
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
        let headers = &self.headers;
        let (mut operation, mut control, mut stored) = (None, None, None);
        // Of repeated names the last counts, as in JavaScript.
        for member in members(headers) {
            let text = &headers[member.clone()];
            operation = value_of(text, "operation").or(operation);
            control = value_of(text, "control").or(control);
            stored = value_of(text, "offset")
                .map(|value| member.end - value.len()..member.end)
                .or(stored);
        }
        let is_string = |value: Option<&[u8]>| value.is_some_and(|value| value.starts_with(b"\""));
        if !is_string(operation) && !is_string(control) {
            out.append(&mut self.headers);
            return Some(());
        }
        while self.ends.pop_front_if(|end| *end <= at).is_some() {}
        if self.ends.is_empty() {
            self.ends = ends(at).into();
        }
        let offset = PrintedOffset(*self.ends.front()?, self.qualifier);
        let (key, value) = stored.map_or((r#","offset":"#, headers.len()..headers.len()), |value| ("", value));
        out.extend_from_slice(&headers[..value.start]);
        let written = write!(out, "{key}\"{offset}\"");
        debug_assert!(written.is_ok(), "a write to memory failed");
        out.extend_from_slice(&headers[value.end..]);
        self.headers.clear();
        Some(())
    }
}

/// The members of an object that lacks its closing brace.
fn members(object: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut lexer = Lexer::default();
    let is_separator = move |index: &usize| lexer.step(object[*index]) && lexer.depth == 1 && object[*index] == b',';
    let mut start = 1;
    let ends = (0..object.len()).filter(is_separator).chain([object.len()]);
    ends.map(move |end| std::mem::replace(&mut start, end + 1)..end)
}

/// What follows the colon, if a member has this name.
fn value_of<'a>(member: &'a [u8], name: &str) -> Option<&'a [u8]> {
    // No spelling of a name has a colon.
    let (key, value) = member.split_at(member.iter().position(|byte| *byte == b':')?);
    let is_name = match key {
        _ if key.contains(&b'\\') => serde_json::from_slice::<String>(key).is_ok_and(|key| key == name),
        [b'"', key @ .., b'"'] => key == name.as_bytes(),
        _ => false,
    };
    is_name.then(|| &value[1..])
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};
    use serde_json::Value;

    use super::*;

    const OFFSET: &str = "00000000000009999999";

    fn rewritten(stored: &str, piece_bytes: usize) -> String {
        let (mut rewriter, mut out) = (StateOffsets::new(None), Vec::new());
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
        assert_eq!(rewritten(&(above.clone() + &at_limit), 1000), above + &expected);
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
