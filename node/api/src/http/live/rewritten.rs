//! Data events whose messages are rewritten. An envelope can be many times as long as its message, so long events are encoded in parts.

use bytes::Bytes;
use node_dataplane::service::{ReadFailure, read::Reading};
use node_model::stream::Offset;

use super::{
    event::{begin_data, end_event},
    format::EventFormat,
};
use crate::http::{
    json,
    rewrite::{self, Encoder},
};

/// A part of a data event.
pub(super) struct Part {
    pub(super) bytes: Vec<u8>,
    /// The encoder of the remaining parts, if there are any.
    pub(super) rest: Option<Encoder>,
}

/// Encodes the next part of the event that holds all of `reading`. The first part has no `encoder` yet.
pub(super) async fn part(
    reading: &mut Reading,
    encoder: Option<Encoder>,
    format: EventFormat,
) -> Result<Part, ReadFailure> {
    let mut bytes = Vec::new();
    if encoder.is_none() {
        reading.align_end(json::END).await?;
        begin_data(&mut bytes);
    }
    let mut encoder = encoder.unwrap_or_else(|| Encoder::new(format.form));
    let is_last = encoder.next(reading, &mut bytes).await?;
    if is_last {
        end_event(&mut bytes, format.offset(reading.plan().end));
    }
    let rest = (!is_last).then_some(encoder);
    Ok(Part { bytes, rest })
}

/// Writes the whole event of `pieces`, which lie between the reader's position and `next`. `None` if it may exceed `max_len`, or if
/// their index is not at hand; [`part`] handles both.
pub(super) fn whole(
    out: &mut Vec<u8>,
    reading: &Reading,
    pieces: &[Bytes],
    next: Offset,
    format: EventFormat,
    max_len: u64,
) -> Option<()> {
    if format.form.max_len(pieces) as u64 > max_len {
        return None;
    }
    begin_data(out);
    rewrite::encode(reading, reading.at(), pieces, format.form, out)?;
    end_event(out, format.offset(next));
    Some(())
}
