//! Decoders of JSON, server-sent events and base64, through which the commands pass their data.

use std::fmt;

use base64::{Engine, prelude::BASE64_STANDARD_NO_PAD};
use bytes::Bytes;
use futures_util::{StreamExt, stream::BoxStream};
use node_transfer::Failure;
use serde::de::{Deserializer, IgnoredAny, Visitor};
use sse_stream::{Sse, SseByteStream};

/// Splits a JSON array into its elements, each with the server's spelling. `None` if it is no array.
pub fn json_messages(array: &[u8]) -> Option<Vec<&[u8]>> {
    let mut rest = array.trim_ascii().strip_prefix(b"[")?.strip_suffix(b"]")?.trim_ascii();
    let mut messages = Vec::new();
    while !rest.is_empty() {
        messages.push(take_value(&mut rest)?);
        if !rest.is_empty() {
            rest = rest.strip_prefix(b",")?.trim_ascii_start();
        }
    }
    Some(messages)
}

/// A member of a JSON object, with the server's spelling. `None` if it is missing, or if this is no object.
pub fn json_member<'a>(object: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let members = json_members(object)?;
    let member = members.iter().find(|member| member.name == name.as_bytes())?;
    Some(member.value)
}

/// A member of a JSON object.
pub struct JsonMember<'a> {
    /// With its escapes decoded.
    pub name: Vec<u8>,
    /// With the server's spelling.
    pub value: &'a [u8],
    /// The name and the value, with the server's spelling.
    pub text: &'a [u8],
}

/// Splits a JSON object into its members. `None` if it is no object.
pub fn json_members(object: &[u8]) -> Option<Vec<JsonMember<'_>>> {
    let mut rest = object.trim_ascii().strip_prefix(b"{")?.strip_suffix(b"}")?.trim_ascii();
    let mut members = Vec::new();
    while !rest.is_empty() {
        let start = rest;
        let name = json_string(take_value(&mut rest)?)?;
        rest = rest.strip_prefix(b":")?.trim_ascii_start();
        let value = take_value(&mut rest)?;
        let text = &start[..start.len() - rest.len()];
        members.push(JsonMember { name, value, text });
        if !rest.is_empty() {
            rest = rest.strip_prefix(b",")?.trim_ascii_start();
        }
    }
    Some(members)
}

/// Decodes a JSON string to WTF-8, because it may have unpaired surrogates. `None` if it is no string.
pub fn json_string(text: &[u8]) -> Option<Vec<u8>> {
    struct Wtf8;
    impl Visitor<'_> for Wtf8 {
        type Value = Vec<u8>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a string")
        }

        fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Vec<u8>, E> {
            Ok(bytes.to_vec())
        }
    }
    serde_json::Deserializer::from_slice(text).deserialize_bytes(Wtf8).ok()
}

/// Removes the first JSON value, and the whitespace after it.
fn take_value<'a>(text: &mut &'a [u8]) -> Option<&'a [u8]> {
    let mut values = serde_json::Deserializer::from_slice(text).into_iter::<IgnoredAny>();
    values.next()?.ok()?;
    let (value, rest) = text.split_at(values.byte_offset());
    *text = rest.trim_ascii_start();
    Some(value)
}

/// A server-sent event.
pub struct Event {
    /// Empty if it has none.
    pub id: String,
    /// The field `event`; empty if it has none.
    pub name: String,
    /// Its lines, joined by line feeds.
    pub data: Vec<u8>,
}

/// The server-sent events of a body that have data.
pub fn events(chunks: BoxStream<'static, Result<Bytes, Failure>>) -> BoxStream<'static, Result<Event, Failure>> {
    let event = |parsed: Result<Sse, sse_stream::Error>| match parsed {
        Ok(Sse { id, event, data, .. }) => Some(Ok(Event {
            id: id.unwrap_or_default(),
            name: event.unwrap_or_default(),
            data: data?.into(),
        })),
        Err(sse_stream::Error::Body(error)) => Some(Err(*error.downcast().expect("`chunks` fails with a `Failure`"))),
        Err(_) => Some(Err(Failure::invalid_response(
            "the server sent an event that is not UTF-8",
        ))),
    };
    SseByteStream::new(chunks)
        .filter_map(move |parsed| std::future::ready(event(parsed)))
        .boxed()
}

/// Decodes the base64 of an event, which may be broken into lines.
pub fn base64(text: &[u8]) -> Result<Vec<u8>, Failure> {
    let digits: Vec<u8> = text.iter().copied().filter(|byte| !b"\n\r=".contains(byte)).collect();
    let decoded = BASE64_STANDARD_NO_PAD.decode(digits);
    decoded.map_err(|_| Failure::refused("bad_event", "the server sent an event with invalid base64"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_array_is_split_between_its_messages_only() {
        let table: [(&str, Option<&[&str]>); 7] = [
            ("[]", Some(&[])),
            ("[1]\n", Some(&["1"])),
            (
                r#"[{"a":[1,2]},"x,]\"",[3,4], null]"#,
                Some(&[r#"{"a":[1,2]}"#, r#""x,]\"""#, "[3,4]", "null"]),
            ),
            (r#"["\\",1]"#, Some(&[r#""\\""#, "1"])),
            ("{}", None),
            ("[1", None),
            ("[\"]", None),
        ];
        for (array, expected) in table {
            let found = json_messages(array.as_bytes());
            let expected = expected.map(|texts| texts.iter().map(|text| text.as_bytes()).collect::<Vec<_>>());
            assert_eq!(found, expected, "{array}");
        }
    }

    #[test]
    fn a_member_keeps_its_spelling() {
        let object = br#"{"a":{"value":1}, "time" : null,"value":1.10e400}"#;
        for (name, expected) in [
            ("a", Some(r#"{"value":1}"#)),
            ("time", Some("null")),
            ("value", Some("1.10e400")),
            ("b", None),
        ] {
            assert_eq!(json_member(object, name), expected.map(str::as_bytes), "{name}");
        }
        for invalid in ["", "{}", "[1]", r#"{"a"}"#, r#"{"a":}"#, "{1:2}"] {
            assert_eq!(json_member(invalid.as_bytes(), "a"), None, "{invalid}");
        }
    }

    #[test]
    fn base64_is_decoded() {
        let table: [(&str, Option<&[u8]>); 8] = [
            ("", Some(b"")),
            ("AA==", Some(b"\0")),
            ("/+8=", Some(b"\xff\xef")),
            ("aGVsbG8=", Some(b"hello")),
            ("aGVs\nbG8h", Some(b"hello!")),
            ("A", None),
            ("aGVsbG9=", None),
            ("a-", None),
        ];
        for (text, expected) in table {
            assert_eq!(base64(text.as_bytes()).ok().as_deref(), expected, "{text}");
        }
    }
}
