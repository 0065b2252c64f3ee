//! Offsets as JSON strings.

use std::io::Write as _;

use crate::http::offsets::PrintedOffset;
use crate::stream::{IncarnationToken, Offset};

/// Formats offsets as JSON strings. It keeps the last one, which the next message usually repeats.
pub(super) struct QuotedOffsets {
    qualifier: Option<IncarnationToken>,
    last: Offset,
    text: Vec<u8>,
}

impl QuotedOffsets {
    pub(super) fn new(qualifier: Option<IncarnationToken>) -> Self {
        Self {
            qualifier,
            last: Offset(0),
            text: Vec::new(),
        }
    }

    pub(super) fn of(&mut self, offset: Offset) -> &[u8] {
        if self.text.is_empty() || self.last != offset {
            self.last = offset;
            self.text.clear();
            let written = write!(self.text, "\"{}\"", PrintedOffset(offset, self.qualifier));
            debug_assert!(written.is_ok(), "a write to memory failed");
        }
        &self.text
    }
}
