//! Converts between JSON arrays and the stored form of their messages: each without insignificant whitespace, and
//! followed by a line feed. Offsets count bytes of that form. The destination validates the messages.

use bytes::Bytes;

use crate::Failure;

pub(super) const END: u8 = b'\n';

/// Converts one array that arrives in chunks.
#[derive(Default)]
pub(super) struct ArrayDecoder {
    depth: usize,
    in_string: bool,
    is_escaped: bool,
    has_messages: bool,
}

impl ArrayDecoder {
    pub(super) fn push(&mut self, mut chunk: &[u8]) -> Result<Bytes, Failure> {
        let mut out = Vec::with_capacity(chunk.len());
        while let Some((&byte, rest)) = chunk.split_first() {
            if self.in_string {
                let (text, rest) = chunk.split_at(self.string_len(chunk));
                out.extend_from_slice(text);
                chunk = rest;
                continue;
            }
            chunk = rest;
            match (byte, self.depth) {
                (b' ' | b'\t' | b'\r' | b'\n', _) => {}
                (b'[', 0) => self.depth = 1,
                (_, 0) | (b'}', 1) => return Err(not_an_array()),
                (b',', 1) => out.push(END),
                (b']', 1) => {
                    self.depth = 0;
                    out.extend(self.has_messages.then_some(END));
                }
                _ => {
                    match byte {
                        b'"' => self.in_string = true,
                        b'[' | b'{' => self.depth += 1,
                        b']' | b'}' => self.depth -= 1,
                        _ => {}
                    }
                    self.has_messages = true;
                    out.push(byte);
                }
            }
        }
        Ok(out.into())
    }

    /// Consumes a part of a string, up to and including the next quote or backslash.
    fn string_len(&mut self, chunk: &[u8]) -> usize {
        if std::mem::take(&mut self.is_escaped) {
            return 1;
        }
        let Some(end) = chunk.iter().position(|byte| matches!(byte, b'"' | b'\\')) else {
            return chunk.len();
        };
        self.is_escaped = chunk[end] == b'\\';
        self.in_string = self.is_escaped;
        end + 1
    }

    pub(super) fn finish(&self) -> Result<(), Failure> {
        if self.depth == 0 { Ok(()) } else { Err(not_an_array()) }
    }
}

fn not_an_array() -> Failure {
    Failure::invalid_response("the response for a JSON stream is not an array")
}

/// The length of the whole messages at the beginning.
pub(super) fn whole_len(stored: &[u8]) -> usize {
    stored.iter().rposition(|byte| *byte == END).map_or(0, |end| end + 1)
}

/// The length of the first message.
pub(super) fn first_len(stored: &[u8]) -> usize {
    stored
        .iter()
        .position(|byte| *byte == END)
        .map_or(stored.len(), |end| end + 1)
}

/// The request body that appends these whole messages.
pub(super) fn body(stored: &Bytes) -> Bytes {
    let text = stored.slice(..stored.len().saturating_sub(1));
    // An array around a single message could exceed a limit that the message has met.
    if first_len(stored) == stored.len() && !text.starts_with(b"[") {
        return text;
    }
    let mut array = Vec::with_capacity(text.len() + 2);
    array.push(b'[');
    array.extend(text.iter().map(|&byte| if byte == END { b',' } else { byte }));
    array.push(b']');
    array.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(array: &[u8], chunk_len: usize) -> Option<Vec<u8>> {
        let mut decoder = ArrayDecoder::default();
        let parts: Result<Vec<_>, _> = array.chunks(chunk_len).map(|chunk| decoder.push(chunk)).collect();
        decoder.finish().and(parts).ok().map(|parts| parts.concat())
    }

    #[test]
    fn an_array_becomes_its_stored_form_however_it_is_split() {
        let table = [
            (" [ ] ", Some("")),
            ("[ 1.50 ,\n[2, {\"a\": []}] ]", Some("1.50\n[2,{\"a\":[]}]\n")),
            (r#"["a\\","\", ]"]"#, Some("\"a\\\\\"\n\"\\\", ]\"\n")),
            ("[1", None),
            ("[1}", None),
            ("{}", None),
        ];
        for (array, expected) in table {
            for chunk_len in 1..=array.len() {
                assert_eq!(
                    decode(array.as_bytes(), chunk_len).as_deref(),
                    expected.map(str::as_bytes),
                    "{array}"
                );
            }
        }
    }

    #[test]
    fn every_short_text_is_decoded_as_a_json_parser_does() {
        const ALPHABET: &[u8; 8] = b"[]{}\"\\,1";
        for number in 0..1_usize << 15 {
            let inner = (0..5).map(|place| ALPHABET[(number >> (3 * place)) & 7]);
            let array: Vec<u8> = (*b"[").into_iter().chain(inner).chain(*b"]").collect();
            let decoded = decode(&array, 1 + number % 3);
            if let Ok(values) = serde_json::from_slice::<Vec<serde_json::Value>>(&array) {
                let lines: Vec<String> = values.iter().map(|value| format!("{value}\n")).collect();
                assert_eq!(decoded, Some(lines.concat().into_bytes()));
            }
        }
    }
}
