//! The options that determine the bytes of an event stream, and its control events.

use node_model::stream::{CloseReason, Offset, PrintedOffset};

use super::event::{EventEncoding, end_event, put};
use crate::http::{
    query::cursor::{Cursor, StreamIdentity},
    rewrite::Form,
};

/// What a control event says about the stream after its offset.
#[derive(Debug, Clone, Copy)]
pub(super) enum Control {
    /// More may follow. `interval` is that of the read cursor.
    Open {
        interval: u64,
        up_to_date: bool,
    },
    Closed(Option<CloseReason>),
}

impl Control {
    /// At the tail of an open stream.
    pub(super) fn at_tail(interval: u64) -> Self {
        Self::Open {
            interval,
            up_to_date: true,
        }
    }
}

/// Readers of one incarnation get the same events if these are equal.
#[derive(Debug, Clone, Copy)]
pub(in crate::http) struct EventFormat {
    pub(in crate::http) encoding: EventEncoding,
    pub(in crate::http) form: Form,
    /// Set with `http.offset_in_cursors`.
    pub(in crate::http) identity: Option<StreamIdentity>,
}

impl EventFormat {
    /// The key of this format among the shared events of an incarnation. The settings are the same for all of them.
    pub(super) fn key(&self) -> u8 {
        (self.encoding as u8) << 1 | u8::from(self.form.envelope)
    }

    pub(super) fn offset(&self, offset: Offset) -> PrintedOffset {
        PrintedOffset(offset, Some(self.form.token))
    }

    /// Writes a control event: the position of the reader. The end of a closed stream has no cursor, because nothing follows.
    pub(super) fn write_control(&self, out: &mut Vec<u8>, next: Offset, control: Control) {
        let id = self.offset(next);
        put(
            out,
            format_args!("event: control\ndata:{{\"streamNextOffset\":\"{id}\","),
        );
        match control {
            Control::Closed(reason) => {
                out.extend_from_slice(b"\"streamClosed\":true");
                if let Some(reason) = reason {
                    put(out, format_args!(",\"closeReason\":\"{}\"", reason.as_str()));
                }
            }
            Control::Open { interval, up_to_date } => {
                let cursor = Cursor::new(interval, self.identity, next);
                put(out, format_args!("\"streamCursor\":\"{cursor}\""));
                if up_to_date {
                    out.extend_from_slice(b",\"upToDate\":true");
                }
            }
        }
        out.push(b'}');
        end_event(out, id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEXT: &str = "00000000000000000007~7310482659104417";

    fn control(interval: Option<u64>, up_to_date: bool) -> String {
        let format = EventFormat {
            encoding: EventEncoding::Json,
            form: Form {
                envelope: false,
                state_offsets: false,
                token: NEXT[21..].parse().expect("a token"),
            },
            identity: None,
        };
        let mut out = Vec::new();
        let control = interval.map_or(Control::Closed(None), |interval| Control::Open { interval, up_to_date });
        format.write_control(&mut out, Offset(7), control);
        String::from_utf8(out).expect("events are UTF-8")
    }

    fn event(id: &str, state: &str) -> String {
        format!("event: control\ndata:{{\"streamNextOffset\":\"{id}\",{state}}}\nid: {id}\n\n")
    }

    #[test]
    fn a_closed_stream_has_no_cursor() {
        assert_eq!(control(None, true), event(NEXT, r#""streamClosed":true"#));
        assert_eq!(
            control(Some(9), true),
            event(NEXT, r#""streamCursor":"9","upToDate":true"#)
        );
        assert_eq!(control(Some(9), false), event(NEXT, r#""streamCursor":"9""#));
    }
}
