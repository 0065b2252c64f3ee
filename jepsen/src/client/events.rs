//! The server-sent events of the protocol.

use base64::prelude::{BASE64_STANDARD, Engine};

use super::sse::{Block, Blocks};

/// An event of the protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// Bytes of the stream.
    Data(Vec<u8>),
    /// The position of the reader after them.
    Control {
        next: String,
        up_to_date: bool,
        closed: bool,
    },
    /// Anything else, described.
    Garbage(String),
}

/// Parses events from bytes that come in pieces.
pub(super) struct Events {
    base64: bool,
    blocks: Blocks,
}

impl Events {
    /// `base64`: the stream's bytes are encoded so; else they are text. For `bare` see [`Blocks::new`].
    pub(super) fn new(base64: bool, bare: bool) -> Self {
        let blocks = Blocks::new(bare);
        Self { base64, blocks }
    }

    /// Parses the next bytes, and returns the events that they complete.
    pub(super) fn take(&mut self, bytes: &[u8]) -> Vec<Event> {
        self.blocks.push(bytes);
        let mut events = Vec::new();
        while let Some(block) = self.blocks.pop() {
            events.extend(self.event(block));
        }
        events
    }

    fn event(&self, block: Block) -> Option<Event> {
        if block.is_invalid {
            return Some(Event::Garbage("invalid UTF-8 in an event".into()));
        }
        let (kind, data) = (block.event.as_str(), block.data.unwrap_or_default());
        match kind {
            // A comment.
            "" if data.is_empty() => None,
            "data" if self.base64 => {
                let bytes = BASE64_STANDARD.decode(&data).ok();
                Some(bytes.map_or_else(|| Event::Garbage("invalid base64 in a data event".into()), Event::Data))
            }
            "data" => Some(Event::Data(data.into_bytes())),
            "control" => {
                Some(control(&data).unwrap_or_else(|| Event::Garbage(format!("malformed control event `{data}`"))))
            }
            _ => Some(Event::Garbage(format!("unknown event type `{kind}`"))),
        }
    }
}

fn control(data: &str) -> Option<Event> {
    let json: serde_json::Value = serde_json::from_str(data).ok()?;
    let flag = |name| json.get(name).and_then(serde_json::Value::as_bool).unwrap_or(false);
    Some(Event::Control {
        next: json.get("streamNextOffset")?.as_str()?.to_owned(),
        up_to_date: flag("upToDate"),
        closed: flag("streamClosed"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_space_of_a_line_is_kept_if_the_server_adds_none() {
        for (bare, text) in [(false, "a\nb"), (true, "a\n b")] {
            let events = Events::new(false, bare).take(b"event: data\ndata:a\ndata: b\n\n");
            assert_eq!(events, [Event::Data(text.into())]);
        }
    }

    const EVENTS: &str =
        "event: data\ndata:Zm9v\n\n:\n\nevent: control\ndata:{\"streamNextOffset\":\"3\",\"upToDate\":true}\n\n";

    #[test]
    fn events_are_parsed_whatever_the_pieces() {
        let control = Event::Control {
            next: "3".into(),
            up_to_date: true,
            closed: false,
        };
        for size in 1..EVENTS.len() {
            let mut events = Events::new(true, false);
            let parsed: Vec<Event> = EVENTS
                .as_bytes()
                .chunks(size)
                .flat_map(|piece| events.take(piece))
                .collect();
            assert_eq!(parsed, [Event::Data(b"foo".to_vec()), control.clone()], "{size}");
        }
    }

    #[test]
    fn text_keeps_its_lines() {
        let parsed = Events::new(false, false).take(b"event: data\ndata:one\ndata:  two\n\n");
        assert_eq!(parsed, [Event::Data(b"one\n two".to_vec())]);
    }

    #[test]
    fn an_incomplete_event_is_kept_back() {
        assert_eq!(Events::new(true, false).take(b"event: data\ndata:Zm9v\n"), []);
    }

    #[test]
    fn valid_base64_is_decoded_and_nothing_else() {
        let parse = |text: &str| Events::new(true, false).take(format!("event: data\ndata: {text}\n\n").as_bytes());
        for (text, bytes) in [
            ("", ""),
            ("Zg==", "f"),
            ("Zm8=", "fo"),
            ("Zm9v", "foo"),
            ("Zm9vYg==", "foob"),
        ] {
            assert_eq!(parse(text), [Event::Data(bytes.into())], "{text}");
        }
        for text in ["Z", "Zg=", "Zm9v!mFy", "===="] {
            assert!(matches!(parse(text)[..], [Event::Garbage(_)]), "{text}");
        }
    }
}
