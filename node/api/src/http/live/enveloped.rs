//! Data events with `envelope=true`. An envelope can be many times as long as its message, so long events are encoded in parts.

use bytes::Bytes;

use super::{
    event::{EVENT_END, begin_data},
    format::EventFormat,
};
use crate::{
    http::{
        envelope::{self, Encoder},
        json,
    },
    service::{ReadFailure, read::Reading},
    stream::Offset,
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
        begin_data(&mut bytes, format.offset(reading.plan().end));
    }
    let mut encoder = encoder.unwrap_or_else(|| Encoder::new(format.qualifier));
    let is_last = encoder.next(reading, &mut bytes).await?;
    if is_last {
        bytes.extend_from_slice(EVENT_END);
    }
    let rest = (!is_last).then_some(encoder);
    Ok(Part { bytes, rest })
}

/// Writes the whole event of `pieces`, which lie between the reader's position and `next`. `None` if it may exceed `max_len`, or if
/// the commit times cannot be read; [`part`] handles both.
pub(super) fn whole(
    out: &mut Vec<u8>,
    reading: &Reading,
    pieces: &[Bytes],
    next: Offset,
    format: EventFormat,
    max_len: u64,
) -> Option<()> {
    if envelope::max_len(pieces) as u64 > max_len {
        return None;
    }
    begin_data(out, format.offset(next));
    envelope::encode(reading, reading.at(), pieces, format.qualifier, out).ok()?;
    out.extend_from_slice(EVENT_END);
    Some(())
}
