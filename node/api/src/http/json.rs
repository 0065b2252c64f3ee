//! JSON mode: a body becomes messages, and stored messages become one array.
//!
//! A stream of `application/json` stores every message without insignificant blanks, number text and key order untouched, and
//! with a line feed behind it. A compact message has no line feed, so an offset is between two messages exactly if the byte
//! before it is one. A reader gets `[` + the bytes with every line feed a comma, but the last a `]`: one byte more than stored.
//!
//! Depth, number and length of messages are limited, so that readers can rely on it. The copy that is stored counts on the
//! budget for request bodies, as the body does.

use bytes::{Bytes, BytesMut};
use net::rt::{self, Quantum};
use node_dataplane::service::read::MESSAGE_END;
use node_policy::config;
use serde::de::IgnoredAny;

use super::{
    body::Reservation,
    errors::{ApiError, ErrorCode},
};

/// Ends every stored message.
pub(super) const END: u8 = MESSAGE_END;

/// Longer bodies are parsed on a thread for blocking work.
const BLOCKING_FROM_BYTES: Quantum = Quantum::new(64..=256 * 1024);

/// Limits of a JSON body.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    /// Depth of arrays and objects, the array that is flattened included.
    depth: usize,
    /// Messages of one body.
    messages: usize,
    /// Bytes of one message, as stored.
    message_bytes: usize,
}

impl Limits {
    pub(super) fn of(config: &config::Http) -> Self {
        let number = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        Self {
            depth: number(config.json_max_depth),
            messages: number(config.json_max_messages),
            message_bytes: number(config.json_max_message),
        }
    }
}

/// Why a body is refused.
#[derive(Debug, PartialEq, Eq)]
enum InvalidBody {
    /// Not one JSON text in UTF-8: what is wrong, and where.
    Invalid(String),
    TooDeep,
    TooMany,
    TooLong,
}

/// Turns a request body into messages as they are stored: one level of an array is flattened, so `[1,2]` is two messages and
/// `[]` none. `held` counts both body and messages while both are in memory, then only the messages.
///
/// # Errors
/// 400 or 413 for a body that is not JSON or exceeds a limit, 503 if the copy exceeds the budget.
pub(super) async fn read(body: Bytes, limits: Limits, held: &mut Reservation) -> Result<Bytes, ApiError> {
    held.grow(body.len()).await?;
    let messages = parse(body, limits, messages).await?;
    held.shrink_to(messages.len());
    Ok(messages)
}

/// Checks that bytes are messages as [`read`] stores them. They may be of many appends, so their number is not limited.
///
/// # Errors
/// As [`read`].
pub(super) async fn check_stored(stored: Bytes, limits: Limits, held: &mut Reservation) -> Result<(), ApiError> {
    // The budget is only certain to hold the largest body twice, which was sent without its last line feed.
    let len = stored.len().saturating_sub(1);
    held.shrink_to(len);
    held.grow(len).await?;
    parse(stored, limits, check_lines).await?;
    held.shrink_to(len);
    Ok(())
}

async fn parse<T: Send + 'static>(
    body: Bytes,
    limits: Limits,
    parser: impl FnOnce(&Bytes, Limits) -> Result<T, InvalidBody> + Send + 'static,
) -> Result<T, ApiError> {
    let parsed = if body.len() <= BLOCKING_FROM_BYTES.get() {
        parser(&body, limits)
    } else {
        let parsing = rt::blocking(move || parser(&body, limits));
        let failed =
            |error| ErrorCode::Internal.with_message(format!("failed to parse the body: {error}; nothing was stored"));
        parsing.await.map_err(failed)?
    };
    parsed.map_err(|invalid| error(invalid, limits))
}

fn check_lines(stored: &Bytes, limits: Limits) -> Result<(), InvalidBody> {
    for (index, line) in stored.split_inclusive(|byte| *byte == END).enumerate() {
        let line = stored.slice_ref(line);
        // Only inside another array is an array one message.
        let body = if line.starts_with(b"[") {
            render(&line, true, true)
        } else {
            line.clone()
        };
        if messages(&body, limits)? != line {
            let because = format!("line {} of the data is not one message without whitespace", index + 1);
            return Err(InvalidBody::Invalid(because));
        }
    }
    Ok(())
}

fn error(invalid: InvalidBody, limits: Limits) -> ApiError {
    let (depth, messages, message_bytes) = (limits.depth, limits.messages, limits.message_bytes);
    match invalid {
        InvalidBody::Invalid(because) => {
            ErrorCode::InvalidJson.with_message(format!("request body is not valid JSON: {because}"))
        }
        InvalidBody::TooDeep => ErrorCode::JsonTooDeep
            .with_message(format!(
                "JSON nesting exceeds the limit of {depth} levels; flatten the message"
            ))
            .with_field("max_depth", depth),
        InvalidBody::TooMany => ErrorCode::JsonTooManyMessages
            .with_message(format!(
                "request body exceeds the limit of {messages} messages; split it into several appends"
            ))
            .with_field("max_messages", messages),
        InvalidBody::TooLong => ErrorCode::JsonMessageTooLarge
            .with_message(format!(
                "JSON message exceeds the limit of {message_bytes} bytes; split it into several messages"
            ))
            .with_field("max_bytes", message_bytes),
    }
}

/// The messages of a body that is exactly one JSON text in UTF-8.
fn messages(body: &Bytes, limits: Limits) -> Result<Bytes, InvalidBody> {
    let invalid = InvalidBody::Invalid;
    let text = std::str::from_utf8(body).map_err(|e| invalid(format!("invalid UTF-8 at byte {}", e.valid_up_to())))?;
    // Editors and shells put a byte order mark in front, which a reader may ignore (RFC 8259, 8.1).
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    serde_json::from_str::<IgnoredAny>(text).map_err(|e| invalid(e.to_string()))?;
    // The text is valid from here on, so each byte needs to be looked at once to tell structure from string.
    let text = text.trim_matches([' ', '\t', '\r', '\n']).as_bytes();
    let is_array = text.first() == Some(&b'[');
    let text = if is_array { &text[1..text.len() - 1] } else { text };
    let depth_max = limits.depth.saturating_sub(usize::from(is_array));
    let mut stored = BytesMut::with_capacity(text.len() + 1);
    let (mut depth, mut in_string, mut escaped) = (0usize, false, false);
    // The start of what is not yet stored, in the text; the start of the present message, in what is stored.
    let (mut copy_from, mut message_start, mut ended) = (0, 0, 0);
    for (at, byte) in text.iter().enumerate() {
        if in_string {
            match byte {
                _ if escaped => escaped = false,
                b'\\' => escaped = true,
                b'"' => in_string = false,
                _ => {}
            }
            continue;
        }
        match byte {
            b'"' => in_string = true,
            b'[' | b'{' => {
                depth += 1;
                if depth > depth_max {
                    return Err(InvalidBody::TooDeep);
                }
            }
            b']' | b'}' => depth -= 1,
            b' ' | b'\t' | b'\r' | b'\n' => {
                stored.extend_from_slice(&text[copy_from..at]);
                copy_from = at + 1;
            }
            b',' if is_array && depth == 0 => {
                stored.extend_from_slice(&text[copy_from..at]);
                copy_from = at + 1;
                ended += 1;
                if stored.len() - message_start > limits.message_bytes {
                    return Err(InvalidBody::TooLong);
                }
                if ended >= limits.messages {
                    return Err(InvalidBody::TooMany);
                }
                stored.extend_from_slice(&[END]);
                message_start = stored.len();
            }
            _ => {}
        }
    }
    stored.extend_from_slice(&text[copy_from..]);
    if !stored.is_empty() {
        if stored.len() - message_start > limits.message_bytes {
            return Err(InvalidBody::TooLong);
        }
        stored.extend_from_slice(&[END]);
    }
    Ok(stored.freeze())
}

/// The length of the array that `stored` bytes become.
pub(super) fn array_len(stored: u64) -> u64 {
    if stored == 0 { 2 } else { stored + 1 }
}

/// Renders one piece of stored bytes: the first opens the array, the last, which ends with a message, closes it. Only
/// the first may be empty.
pub(super) fn render(piece: &Bytes, first: bool, last: bool) -> Bytes {
    let mut out = BytesMut::with_capacity(piece.len() + 2);
    if first {
        out.extend_from_slice(b"[");
    }
    let start = out.len();
    out.extend_from_slice(piece);
    // Every byte is written, even if unchanged, so that the compiler can vectorise the loop.
    for byte in &mut out[start..] {
        *byte = if *byte == END { b',' } else { *byte };
    }
    // The end of the last message becomes the end of the array.
    if last {
        if !piece.is_empty() {
            out.truncate(out.len() - 1);
        }
        out.extend_from_slice(b"]");
    }
    out.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    const WIDE: Limits = Limits {
        depth: 10_000_000,
        messages: 1000,
        message_bytes: 10_000_000,
    };

    fn stored(body: &str) -> String {
        let bytes = messages(&Bytes::copy_from_slice(body.as_bytes()), WIDE).expect(body);
        String::from_utf8(bytes.to_vec()).unwrap()
    }

    #[test]
    fn one_level_of_an_array_is_flattened_and_blanks_go() {
        let table = [
            (r#"{"a": 1}"#, "{\"a\":1}\n"),
            (" [ ] ", ""),
            ("[1, 2 ,3]", "1\n2\n3\n"),
            ("[[1, 2], [3]]", "[1,2]\n[3]\n"),
            ("[[]]", "[]\n"),
            (
                r#"[{"b":1.50e+2,"a":[1, "x , ]\" y"]}, null]"#,
                "{\"b\":1.50e+2,\"a\":[1,\"x , ]\\\" y\"]}\nnull\n",
            ),
            ("\"a\\\\\"", "\"a\\\\\"\n"),
            ("\n 7 \t", "7\n"),
            ("\u{feff} [1,\"\u{feff}\"]", "1\n\"\u{feff}\"\n"),
            ("12345678901234567890123", "12345678901234567890123\n"),
        ];
        for (body, expected) in table {
            assert_eq!(stored(body), expected, "{body}");
        }
    }

    #[test]
    fn a_body_that_is_not_one_json_text_is_refused() {
        for body in [
            &b""[..],
            b"{ invalid json }",
            b"1 2",
            b"[1,]",
            b"\"\xff\"",
            b"\"a\nb\"",
            b"nul",
            b"01",
            b"[1",
            "\u{feff}".as_bytes(),
            "\u{feff}\u{feff}1".as_bytes(),
            "1\u{feff}".as_bytes(),
        ] {
            assert!(
                matches!(
                    messages(&Bytes::copy_from_slice(body), WIDE),
                    Err(InvalidBody::Invalid(_))
                ),
                "{body:?}"
            );
        }
    }

    #[test]
    fn only_the_stored_form_passes_as_stored() {
        let is_stored = |text: &'static str| check_lines(&Bytes::from(text), WIDE).is_ok();
        for text in ["", "1\n", "[]\n[1,[2]]\n{\"a\":\" \"}\n"] {
            assert!(is_stored(text), "{text:?}");
        }
        for text in [
            "1",
            "[1]",
            "[1]]",
            "\n",
            "1\r\n",
            " [1]\n",
            "[1],2\n",
            "[1\n2]\n",
            "{ }\n",
            "\u{feff}1\n",
        ] {
            assert!(!is_stored(text), "{text:?}");
        }
    }

    #[test]
    fn a_deep_text_does_not_overflow_the_stack() {
        let deep = "[".repeat(1_000_000) + &"]".repeat(1_000_000);
        let deep = Bytes::from(deep);
        let stored = messages(&deep, WIDE).unwrap();
        assert_eq!(stored.len(), 2_000_000 - 2 + 1);
        assert_eq!(
            messages(&deep, Limits { depth: 128, ..WIDE }),
            Err(InvalidBody::TooDeep)
        );
    }

    #[test]
    fn depth_count_and_length_are_bounded_and_the_bound_itself_is_allowed() {
        let narrow = Limits {
            depth: 3,
            messages: 2,
            message_bytes: 5,
        };
        let table = [
            ("[[[]]]", None),
            ("[{\"a\":[[]]}]", Some(InvalidBody::TooDeep)),
            ("[[[[]]]]", Some(InvalidBody::TooDeep)),
            ("{\"\":{}}", Some(InvalidBody::TooLong)),
            ("\"[[[[\"", Some(InvalidBody::TooLong)),
            ("\"[[[\"", None),
            ("[1,2]", None),
            ("[ 12345 , 1 2 ]", Some(InvalidBody::Invalid(String::new()))),
            ("[12345,1234]", None),
            ("[123456,1]", Some(InvalidBody::TooLong)),
            ("[1,123456]", Some(InvalidBody::TooLong)),
            ("[1,2,3]", Some(InvalidBody::TooMany)),
            ("[1,[2,3]]", None),
            ("[]", None),
        ];
        for (body, expected) in table {
            match (messages(&Bytes::from(body), narrow), expected) {
                (Ok(_), None) | (Err(InvalidBody::Invalid(_)), Some(InvalidBody::Invalid(_))) => {}
                (Err(found), Some(expected)) => assert_eq!(found, expected, "{body}"),
                (found, expected) => panic!("{body}: {found:?}, expected {expected:?}"),
            }
        }
    }

    #[test]
    fn the_copy_counts_on_the_budget() {
        let budget = super::super::body::Budget::new(100);
        let budget = budget.of(node_policy::budget::ClientId::default());
        let read = |body: Bytes, held: &mut Reservation| net_testkit::run(read(body, WIDE, held));
        let mut first = budget.reserve();
        net_testkit::run(first.grow(40)).unwrap();
        let stored = read(Bytes::from(format!("[{:>38}]", 7)), &mut first).unwrap();
        assert_eq!(stored, "7\n");
        // Only the two stored bytes are held now.
        let mut second = budget.reserve();
        net_testkit::run(second.grow(60)).unwrap();
        let error = read(Bytes::from(format!("{:>60}", 7)), &mut second).unwrap_err();
        assert_eq!(error.code, "backpressure");
        drop((first, second));
        assert!(net_testkit::run(budget.reserve().grow(100)).is_ok());
    }

    #[test]
    fn stored_pieces_render_to_one_array_however_they_are_cut() {
        let all = messages(&Bytes::from_static(br#"[{"a":1},"x",[2,3]]"#), WIDE).unwrap();
        for cut in 0..=all.len() {
            let (one, two) = (all.slice(..cut), all.slice(cut..));
            let mut text = render(&one, true, two.is_empty()).to_vec();
            if !two.is_empty() {
                text.extend_from_slice(&render(&two, false, true));
            }
            assert_eq!(
                String::from_utf8(text.clone()).unwrap(),
                r#"[{"a":1},"x",[2,3]]"#,
                "cut at {cut}"
            );
            assert_eq!(text.len() as u64, array_len(all.len() as u64));
        }
        assert_eq!(render(&Bytes::new(), true, true), "[]");
    }
}
