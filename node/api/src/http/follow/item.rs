//! Items: what an event says about one stream, as a JSON object.

use std::{collections::BTreeMap, fmt, io::Write as _};

use node_dataplane::service::{
    ReadError, ReadFailure,
    follow::{Gap, PlannedRead, Progress},
    read::Reading,
};
use node_model::stream::{CloseReason, IncarnationToken, Offset, PrintedOffset, ReadPlan, StreamName};

use crate::http::{
    json,
    live::event::{EventEncoding, base64},
    refusal,
    rewrite::{Encoder, Form},
};

/// How a client wants its items.
pub(in crate::http) struct Format {
    /// The listed streams as the client spelled them; empty for a prefix.
    pub(in crate::http) paths: BTreeMap<StreamName, String>,
    pub(in crate::http) encoding: Encoding,
    /// Whether a stream that cannot be read gets an item.
    pub(in crate::http) inline_errors: bool,
    /// Whether events have ids. Otherwise the client tracks its positions by name.
    pub(in crate::http) has_ids: bool,
}

/// How the data of an item is encoded.
#[derive(Clone, Copy)]
pub(in crate::http) struct Encoding {
    /// Whether messages of JSON streams are wrapped in envelopes.
    pub(in crate::http) envelope: bool,
    /// `http.state_offsets`
    pub(in crate::http) state_offsets: bool,
    /// Whether `sizes` and `times` replace the envelopes.
    pub(in crate::http) compact: bool,
}

/// The data of an item.
pub(super) struct Data {
    pub(super) token: IncarnationToken,
    pub(super) plan: ReadPlan,
    /// The offset after the data. It is below the end of the plan if a text ends inside a character.
    pub(super) next: Offset,
    /// The JSON value, or its beginning.
    pub(super) encoded: Vec<u8>,
    is_base64: bool,
    close_reason: Option<CloseReason>,
    /// The messages that did not fit into `encoded`.
    pub(super) rest: Option<Messages>,
}

/// An array of JSON messages that is encoded in steps.
pub(super) struct Messages {
    reading: Box<Reading>,
    encoder: Option<Encoder>,
}

impl Messages {
    /// Appends the next part of the array, and returns whether it was the last.
    pub(super) async fn write_next(&mut self, out: &mut Vec<u8>) -> Result<bool, ReadFailure> {
        let reading = &mut *self.reading;
        if let Some(encoder) = &mut self.encoder {
            return encoder.next(reading, out).await;
        }
        let is_first = reading.at() == reading.plan().start;
        let piece = match reading.left() {
            0 => bytes::Bytes::new(),
            _ => reading.next().await?,
        };
        let is_last = reading.left() == 0;
        out.extend_from_slice(&json::render(&piece, is_first, is_last));
        Ok(is_last)
    }
}

impl Encoding {
    /// Fetches and encodes up to `want_bytes`. JSON is extended to the end of a message, and encoded only up to about `buffer_bytes`.
    pub(super) async fn encode(
        self,
        read: PlannedRead,
        want_bytes: usize,
        buffer_bytes: usize,
    ) -> Result<Data, ReadError> {
        let mut reading = Box::new(read.open(want_bytes as u64, buffer_bytes as u64).await?);
        let (token, encoding) = (reading.token(), EventEncoding::of(&reading));
        if encoding == EventEncoding::Json {
            reading.align_end(json::END).await?;
            // The rest of an item is encoded inside its event, where a failure would lose the items of all streams.
            reading.prefetch().await?;
        }
        let plan = *reading.plan();
        let mut data = Data {
            token,
            plan,
            next: plan.end,
            encoded: Vec::new(),
            is_base64: encoding == EventEncoding::Base64,
            close_reason: reading.row().close_reason().filter(|_| plan.closed),
            rest: None,
        };
        if encoding == EventEncoding::Json {
            let form = Form {
                envelope: self.envelope,
                state_offsets: self.state_offsets,
                token,
            };
            let encoder = match self.compact {
                true => Some(Encoder::compact(form)),
                false => form.rewrites().then(|| Encoder::new(form)),
            };
            let mut messages = Messages { reading, encoder };
            while !messages.write_next(&mut data.encoded).await? {
                if data.encoded.len() > buffer_bytes {
                    data.rest = Some(messages);
                    break;
                }
            }
            return Ok(data);
        }
        let mut pieces = Vec::new();
        while reading.left() > 0 {
            pieces.push(reading.next().await?);
        }
        if data.is_base64 {
            data.encoded.push(b'"');
            base64(&mut data.encoded, &pieces);
            data.encoded.push(b'"');
        } else {
            if !plan.closed {
                data.next = Offset(plan.end.0 - encoding.leave_unfinished(&mut pieces));
            }
            write_string(&mut data.encoded, &String::from_utf8_lossy(&pieces.concat()));
        }
        Ok(data)
    }
}

impl Format {
    /// Writes an item with data. If the data has a rest, the item is left open.
    pub(super) fn write_data(&self, out: &mut Vec<u8>, stream: &StreamName, data: &Data, progress: Progress) {
        self.open(out, stream, data.token, data.plan.start, data.next);
        out.extend_from_slice(match progress {
            Progress::Behind => b"",
            Progress::UpToDate => br#","upToDate":true"#,
            Progress::Closed => br#","upToDate":true,"streamClosed":true"#,
        });
        if let Some(reason) = data.close_reason {
            write(out, format_args!(r#","closeReason":"{}""#, reason.as_str()));
        }
        if data.is_base64 {
            out.extend_from_slice(br#","encoding":"base64""#);
        }
        out.extend_from_slice(br#","data":"#);
        out.extend_from_slice(&data.encoded);
        if data.rest.is_none() {
            out.push(b'}');
        }
    }

    /// Writes the item for skipped data. `cause` is its last member.
    pub(super) fn write_gap(&self, out: &mut Vec<u8>, stream: &StreamName, gap: Gap, cause: &str) {
        self.open(out, stream, gap.token, gap.from, gap.to);
        if let Some(offset) = gap.snapshot {
            let offset = PrintedOffset(offset, Some(gap.token));
            write(out, format_args!(r#","snapshotOffset":"{offset}""#));
        }
        write(out, format_args!(",{cause}}}"));
    }

    fn open(&self, out: &mut Vec<u8>, stream: &StreamName, token: IncarnationToken, from: Offset, to: Offset) {
        self.write_name(out, stream);
        let [from, to] = [from, to].map(|offset| PrintedOffset(offset, Some(token)));
        write(
            out,
            format_args!(r#","incarnation":"{token}","offset":"{from}","streamNextOffset":"{to}""#),
        );
    }

    /// Writes the item for a deleted incarnation. With ids it has no name, because an id holds only tokens.
    pub(super) fn write_deleted(&self, out: &mut Vec<u8>, stream: Option<&StreamName>, token: IncarnationToken) {
        match stream.filter(|_| !self.has_ids) {
            Some(stream) => {
                self.write_name(out, stream);
                out.push(b',');
            }
            None => out.push(b'{'),
        }
        write(
            out,
            format_args!(r#""incarnation":"{token}","error":"stream_deleted"}}"#),
        );
    }

    /// Writes the item for a stream that cannot be read, with the code that a read of it alone would get.
    pub(super) fn write_unavailable(&self, out: &mut Vec<u8>, stream: &StreamName, error: ReadError) {
        let message = error.to_string();
        self.write_name(out, stream);
        out.extend_from_slice(br#","error":"stream_unavailable","code":"#);
        write_string(out, refusal::read_failed(error).code);
        out.extend_from_slice(br#","message":"#);
        write_string(out, &message);
        out.push(b'}');
    }

    fn write_name(&self, out: &mut Vec<u8>, stream: &StreamName) {
        out.extend_from_slice(br#"{"stream":"#);
        match self.paths.get(stream) {
            Some(path) => write_string(out, path),
            None => write_string(out, &stream.to_string()),
        }
    }
}

fn write(out: &mut Vec<u8>, text: fmt::Arguments<'_>) {
    let written = out.write_fmt(text);
    debug_assert!(written.is_ok(), "a write to memory failed");
}

/// Writes a JSON string. Line ends are escaped, so it cannot end the line of the event.
fn write_string(out: &mut Vec<u8>, text: &str) {
    let written = serde_json::to_writer(out, text);
    debug_assert!(written.is_ok(), "a write to memory failed");
}
