//! Bodies as users have them: quotes, backslashes, control characters, characters of one to four bytes, nested JSON, long numbers.

use rand::{Rng, RngExt};

/// A kind of stream, by its media type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Bytes,
    Text,
    Json,
}

/// The byte behind each message of a JSON stream.
const END: u8 = b'\n';

const STRINGS: [&str; 14] = [
    "\\\"",
    "\\\\",
    "\\n",
    "\\u0000",
    "\\u001f",
    "\\ud83d\\ude00",
    "ß",
    "€",
    "😀",
    "\u{7f}",
    " ",
    "/",
    "data:",
    "a",
];

const TEXTS: [&str; 12] = [
    "\"", "\\", "\n", "\r\n", "\r", "\0", "ß", "€", "😀", "  ", "data: ", "word",
];

const NUMBERS: [&str; 9] = [
    "0",
    "-0.0",
    "1.50",
    "1E+400",
    "12345678901234567890123456789",
    "0.1000000000000000055511151231257827",
    "-7e-9",
    "9007199254740993",
    "42",
];

const KEYS: [&str; 6] = ["a", "b", "a", "\\u0061", "", "10"];

const BLANKS: [&str; 5] = ["", "", " ", "\n\t", "\r\n "];

impl Kind {
    pub(crate) const ALL: [Self; 3] = [Self::Bytes, Self::Text, Self::Json];

    /// The kind of a media type, in any spelling.
    pub(crate) fn of(content_type: &str) -> Self {
        match &*media_type(content_type) {
            "application/json" => Self::Json,
            "text/plain" => Self::Text,
            _ => Self::Bytes,
        }
    }

    /// One of its media types.
    pub(crate) fn content_type(self, rng: &mut dyn Rng) -> String {
        let spellings = match self {
            Self::Bytes => ["application/octet-stream"; 3],
            Self::Text => ["text/plain", "text/plain; charset=utf-8", "Text/Plain"],
            Self::Json => [
                "application/json",
                "application/json; charset=UTF-8",
                "application/JSON",
            ],
        };
        spellings[rng.random_range(0..3)].into()
    }

    /// A body of about this length: as it is sent, and as it is stored.
    pub(crate) fn body(self, rng: &mut dyn Rng, len: usize) -> (Vec<u8>, Vec<u8>) {
        match self {
            Self::Bytes => {
                let bytes: Vec<u8> = (0..len.max(1)).map(|_| rng.random()).collect();
                (bytes.clone(), bytes)
            }
            Self::Text => {
                let mut text = String::new();
                while text.len() < len.max(1) {
                    text.push_str(one(rng, &TEXTS));
                }
                (text.clone().into(), text.into())
            }
            Self::Json => {
                let count = rng.random_range(1..4);
                let (mut sent, mut stored) = (Vec::new(), Vec::new());
                for _ in 0..count {
                    let mut texts = (String::new(), String::new());
                    value(rng, len / count, 3, &mut texts);
                    sent.push(texts.0);
                    stored.extend_from_slice(texts.1.as_bytes());
                    stored.push(END);
                }
                (format!("{}[{}]\n", one(rng, &BLANKS), sent.join(",")).into(), stored)
            }
        }
    }

    /// Stored bytes as a read returns them.
    pub(super) fn as_read(self, stored: &[u8]) -> Vec<u8> {
        if self != Self::Json {
            return stored.to_vec();
        }
        let messages: Vec<&[u8]> = stored
            .strip_suffix(&[END])
            .map_or(Vec::new(), |all| all.split(|byte| *byte == END).collect());
        [b"[", &messages.join(&b',')[..], b"]"].concat()
    }

    /// How many bytes of the stream the body of a read stands for.
    pub(super) fn stored_bytes(is_json: bool, body: &[u8]) -> u64 {
        match body {
            b"[]" if is_json => 0,
            _ => body.len() as u64 - u64::from(is_json && !body.is_empty()),
        }
    }

    /// The length of the first `count` bytes, or messages, of these.
    pub(super) fn length_of(self, count: u64, stored: &[u8]) -> u64 {
        if self != Self::Json {
            return count;
        }
        let messages = stored.split_inclusive(|byte| *byte == END);
        messages
            .take(usize::try_from(count).unwrap_or(usize::MAX))
            .map(|message| message.len() as u64)
            .sum()
    }
}

/// A media type without its parameters: what appends are compared by.
pub(super) fn media_type(content_type: &str) -> String {
    let media = content_type.split(';').next().unwrap_or_default();
    media.trim().to_ascii_lowercase()
}

/// Whether a stream of this type holds messages only if it was created in JSON mode.
pub(crate) fn has_json_suffix(content_type: &str) -> bool {
    media_type(content_type).ends_with("+json")
}

fn one<'a>(rng: &mut dyn Rng, all: &[&'a str]) -> &'a str {
    all[rng.random_range(0..all.len())]
}

/// Writes a JSON value, as it is sent and as it is stored.
fn value(rng: &mut dyn Rng, len: usize, depth: u32, texts: &mut (String, String)) {
    let both = |text: &str, texts: &mut (String, String)| {
        texts.0.push_str(text);
        texts.1.push_str(text);
    };
    let blank = |rng: &mut dyn Rng, texts: &mut (String, String)| texts.0.push_str(one(rng, &BLANKS));
    blank(rng, texts);
    match rng.random_range(0..8) {
        0..2 => both(one(rng, &NUMBERS), texts),
        2 => both(one(rng, &["true", "false", "null"]), texts),
        3 if depth > 0 => {
            both("{", texts);
            for place in 0..rng.random_range(0..4) {
                both(if place > 0 { "," } else { "" }, texts);
                blank(rng, texts);
                both(&format!("\"{}\"", one(rng, &KEYS)), texts);
                blank(rng, texts);
                both(":", texts);
                value(rng, len / 4, depth - 1, texts);
            }
            blank(rng, texts);
            both("}", texts);
        }
        4 if depth > 0 => {
            both("[", texts);
            for place in 0..rng.random_range(0..4) {
                both(if place > 0 { "," } else { "" }, texts);
                value(rng, len / 4, depth - 1, texts);
            }
            blank(rng, texts);
            both("]", texts);
        }
        _ => {
            both("\"", texts);
            let end = texts.1.len() + len;
            while texts.1.len() < end {
                both(one(rng, &STRINGS), texts);
            }
            both("\"", texts);
        }
    }
    blank(rng, texts);
}
