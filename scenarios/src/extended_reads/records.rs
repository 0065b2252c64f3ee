//! The streams of these clients, and the form of their records. The name of a stream tells its format, and whether it is ever trimmed.

use std::time::{Duration, UNIX_EPOCH};

use serde_json::{Value, json};

pub(super) const JSON: &str = "reads/json";
pub(super) const TRIMMED: &str = "reads/trimmed-json";
/// It has a size limit.
pub(super) const CAPPED: &str = "reads/capped-text";

/// The streams that are never deleted.
pub(super) const PERMANENT: [&str; 3] = [JSON, TRIMMED, CAPPED];

pub(super) const RECREATED: [&str; 2] = ["reads/recreated-json", "reads/recreated-text"];

/// The prefixes of streams that are numbered, and created once.
pub(super) const FORKS: &str = "reads/fork-";
pub(super) const ROOMS: &str = "reads/room-";

/// The stored length of the shortest record. Recreated streams have no others, so that an offset is valid in every incarnation.
pub(super) const LEN_MIN: u64 = 16;

const ID_DIGITS: usize = 6;

pub(super) fn is_json(stream: &str) -> bool {
    stream.ends_with("json")
}

pub(super) fn may_be_trimmed(stream: &str) -> bool {
    [TRIMMED, CAPPED, FORKS].iter().any(|name| stream.starts_with(name))
}

pub(super) fn content_type(stream: &str) -> &'static str {
    if is_json(stream) {
        "application/json"
    } else {
        "text/plain"
    }
}

/// The bytes that are stored around the content of a record: a line feed, and in JSON two quotes.
fn overhead(stream: &str) -> u64 {
    if is_json(stream) { 3 } else { 1 }
}

/// The content of the record with this id and stored length.
pub(super) fn content(stream: &str, id: usize, len: u64) -> String {
    let padding = (len - overhead(stream)) as usize - ID_DIGITS;
    format!("{id:0ID_DIGITS$}{}", "x".repeat(padding))
}

pub(super) fn id_of(content: &str) -> Option<usize> {
    content.get(..ID_DIGITS)?.parse().ok()
}

/// The number in a plain or qualified offset.
pub(super) fn parse_offset(text: &str) -> Option<u64> {
    text.split('~').next()?.parse().ok()
}

/// What a response says about the commit time of a record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Time {
    #[default]
    Unknown,
    /// It was appended before commit times were stored.
    Untimed,
    /// RFC 3339 with milliseconds, which sorts as text.
    At(String),
}

/// A record in a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Message {
    pub(super) offset: u64,
    pub(super) content: String,
    pub(super) time: Time,
}

/// The position of a reader. In text it may be within a record.
#[derive(Clone, Debug, Default)]
pub(super) struct Position {
    pub(super) next: u64,
    /// The beginning of that record.
    partial: String,
}

impl Position {
    pub(super) fn at(next: u64) -> Self {
        let partial = String::new();
        Self { next, partial }
    }

    pub(super) fn is_within_record(&self) -> bool {
        !self.partial.is_empty()
    }

    /// Consumes a response body or the data of an event, and returns the records that it completes.
    pub(super) fn consume(&mut self, stream: &str, body: &str, envelope: bool) -> Result<Vec<Message>, String> {
        let data = match is_json(stream) {
            true => serde_json::from_str(body).map_err(|error| format!("invalid JSON: {error}"))?,
            false => Value::from(body),
        };
        self.consume_value(stream, &data, envelope)
    }

    /// The same for a JSON array, or a string of text.
    pub(super) fn consume_value(&mut self, stream: &str, data: &Value, envelope: bool) -> Result<Vec<Message>, String> {
        match (data, is_json(stream)) {
            (Value::Array(values), true) => values.iter().map(|it| self.message(stream, it, envelope)).collect(),
            (Value::String(text), false) => Ok(self.lines(text)),
            _ => Err("the data does not have the format of the stream".into()),
        }
    }

    fn lines(&mut self, text: &str) -> Vec<Message> {
        let mut messages = Vec::new();
        for piece in text.split_inclusive('\n') {
            self.next += piece.len() as u64;
            self.partial.push_str(piece);
            if let Some(content) = self.partial.strip_suffix('\n') {
                messages.push(Message {
                    offset: self.next - self.partial.len() as u64,
                    content: content.to_owned(),
                    time: Time::Unknown,
                });
                self.partial.clear();
            }
        }
        messages
    }

    fn message(&mut self, stream: &str, value: &Value, envelope: bool) -> Result<Message, String> {
        let offset = self.next;
        let content = if envelope { &value["value"] } else { value };
        let content = content
            .as_str()
            .ok_or_else(|| format!("unexpected message at {offset}: {value}"))?;
        self.next += content.len() as u64 + overhead(stream);
        let bounds = ["offset", "next"].map(|key| value[key].as_str().and_then(parse_offset));
        let time = match value.get("time") {
            _ if !envelope => Time::Unknown,
            _ if bounds != [Some(offset), Some(self.next)] => {
                return Err(format!("the message at {offset}..{} has {bounds:?}", self.next));
            }
            Some(Value::Null) => Time::Untimed,
            Some(Value::String(time)) => Time::At(time.clone()),
            _ => return Err(format!("the envelope at {offset} has no time")),
        };
        let content = content.to_owned();
        Ok(Message { offset, content, time })
    }
}

/// The envelopes that a compact item of `/v1/follow` stands for; `None` if it is malformed.
pub(super) fn envelopes(item: &Value, mut next: u64) -> Option<Value> {
    let [values, sizes, times] = ["data", "sizes", "times"].map(|key| item[key].as_array());
    let (values, sizes, times) = (values?, sizes?, times?);
    let (mut envelopes, mut unix_ms) = (Vec::new(), 0_u64);
    for ((value, size), delta) in values.iter().zip(sizes).zip(times) {
        let offset = next;
        next += size.as_u64()?;
        unix_ms = unix_ms.checked_add_signed(if delta.is_null() { 0 } else { delta.as_i64()? })?;
        let time = (!delta.is_null()).then(|| format_time(unix_ms));
        envelopes.push(json!({ "offset": offset.to_string(), "next": next.to_string(), "time": time, "value": value }));
    }
    (sizes.len() == values.len() && times.len() == values.len()).then(|| envelopes.into())
}

/// The true time at this moment of the run, as in an envelope.
pub(super) fn true_time(run_ns: u64) -> String {
    format_time(sim::clock::EPOCH_MS + run_ns / 1_000_000)
}

pub(super) fn format_time(ms: u64) -> String {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(ms)).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_record_may_arrive_in_pieces() {
        let mut position = Position::at(10);
        let mut offsets = |text| {
            let messages = position.consume(CAPPED, text, false).expect("any text is valid");
            messages.iter().map(|message| message.offset).collect::<Vec<_>>()
        };
        assert_eq!(offsets("ab\nc"), [10]);
        assert!(offsets("d").is_empty());
        assert_eq!(offsets("\ne\n"), [13, 16]);
    }

    #[test]
    fn an_envelope_must_have_the_offsets_of_its_message() {
        let consume = |next| {
            let body = format!(r#"[{{"offset":"10~7","next":"{next}","time":null,"value":"ab"}}]"#);
            Position::at(10).consume(JSON, &body, true)
        };
        assert_eq!(consume(15).expect("it is valid")[0].time, Time::Untimed);
        assert!(consume(14).is_err());
    }

    #[test]
    fn the_true_time_is_rfc_3339() {
        assert_eq!(true_time(61_234_999_999), "2026-01-01T00:01:01.234Z");
        assert_eq!(true_time(59 * 86_400_000_000_000), "2026-03-01T00:00:00.000Z");
    }
}
