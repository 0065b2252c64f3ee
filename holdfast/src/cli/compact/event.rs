//! Messages of the State Protocol, parsed without changing their spelling.

use holdfast_hot_path::decode::{JsonMember, json_members, json_string};

/// The type and the key of an entity, with their escapes decoded.
pub(super) type EntityId = (Vec<u8>, Vec<u8>);

/// The effect of a message on the state.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Event<'a> {
    /// `insert`, `update` or `upsert`. Readers treat them alike, whether or not the entity exists.
    Write {
        entity: EntityId,
        value: &'a [u8],
    },
    Delete {
        entity: EntityId,
    },
    Reset,
    /// `snapshot-start` or `snapshot-end`, which have no effect.
    Boundary,
}

/// Why a message is not a State Protocol event.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidEvent {
    #[error("it is not an object with the object `headers`")]
    Headers,
    #[error("it has neither `headers.operation` nor `headers.control`")]
    Kind,
    #[error("`headers.operation` is not insert, update, upsert or delete")]
    Operation,
    #[error("`headers.control` is not reset, snapshot-start or snapshot-end")]
    Control,
    #[error("`{0}` is missing or not a string")]
    Identifier(&'static str),
    #[error("`value` is missing")]
    Value,
}

impl<'a> Event<'a> {
    pub(super) fn parse(message: &'a [u8]) -> Result<Self, InvalidEvent> {
        let members = json_members(message).ok_or(InvalidEvent::Headers)?;
        let headers = find(&members, "headers").and_then(json_members);
        let headers = headers.ok_or(InvalidEvent::Headers)?;
        let Some(operation) = find(&headers, "operation") else {
            let control = find(&headers, "control").ok_or(InvalidEvent::Kind)?;
            return match json_string(control).as_deref() {
                Some(b"reset") => Ok(Self::Reset),
                Some(b"snapshot-start" | b"snapshot-end") => Ok(Self::Boundary),
                _ => Err(InvalidEvent::Control),
            };
        };
        let identifier = |name| {
            let text = find(&members, name).and_then(json_string);
            text.ok_or(InvalidEvent::Identifier(name))
        };
        let entity = (identifier("type")?, identifier("key")?);
        match json_string(operation).as_deref() {
            Some(b"insert" | b"update" | b"upsert") => {
                let value = find(&members, "value").ok_or(InvalidEvent::Value)?;
                Ok(Self::Write { entity, value })
            }
            Some(b"delete") => Ok(Self::Delete { entity }),
            _ => Err(InvalidEvent::Operation),
        }
    }
}

/// Of several members with one name, the last counts, as in `JSON.parse`.
fn find<'a>(members: &[JsonMember<'a>], name: &str) -> Option<&'a [u8]> {
    let member = members.iter().rfind(|member| member.name == name.as_bytes());
    member.map(|member| member.value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_an_event_or_has_a_reason() {
        let entity = || (b"t".to_vec(), b"k".to_vec());
        let write = |value: &'static str| {
            Ok(Event::Write {
                entity: entity(),
                value: value.as_bytes(),
            })
        };
        #[rustfmt::skip]
        let table = [
            (r#"{"type":"t","key":"k","value":1e400,"headers":{"operation":"insert"}}"#, write("1e400")),
            (r#"{"headers":{"offset":"7","operation":"update"},"value":null,"key":"k","type":"t"}"#, write("null")),
            (r#"{"type":"t","k\u0065y":"\u006b","value":1,"value":2,"headers":{"operation":"upsert"}}"#, write("2")),
            (r#"{"type":"t","key":"k","value":1,"headers":{"control":"reset","operation":"insert"}}"#, write("1")),
            (r#"{"type":"t","key":"k","headers":{"operation":"delete"}}"#, Ok(Event::Delete { entity: entity() })),
            (r#"{"headers":{"control":"reset","offset":"7"}}"#, Ok(Event::Reset)),
            (r#"{"headers":{"control":"snapshot-start"}}"#, Ok(Event::Boundary)),
            (r#"{"headers":{"control":"snapshot-end"}}"#, Ok(Event::Boundary)),
            ("7", Err(InvalidEvent::Headers)),
            ("{}", Err(InvalidEvent::Headers)),
            (r#"{"headers":["reset"]}"#, Err(InvalidEvent::Headers)),
            (r#"{"headers":{}}"#, Err(InvalidEvent::Kind)),
            (r#"{"headers":{"control":"up-to-date"}}"#, Err(InvalidEvent::Control)),
            (r#"{"type":"t","key":"k","value":1,"headers":{"operation":"patch"}}"#, Err(InvalidEvent::Operation)),
            (r#"{"type":"t","key":1,"headers":{"operation":"delete"}}"#, Err(InvalidEvent::Identifier("key"))),
            (r#"{"key":"k","headers":{"operation":"delete"}}"#, Err(InvalidEvent::Identifier("type"))),
            (r#"{"type":"t","key":"k","headers":{"operation":"insert"}}"#, Err(InvalidEvent::Value)),
        ];
        for (message, expected) in table {
            assert_eq!(Event::parse(message.as_bytes()), expected, "{message}");
        }
    }
}
