//! Compact envelopes: the offsets and times of an array of messages, as the arrays `sizes` and `times` after it.
//!
//! An envelope adds up to 150 bytes to a token of a few bytes. These two numbers add about six.

use node_model::stream::Offset;

/// The entries of both arrays, each followed by a comma.
#[derive(Default)]
pub(super) struct Columns {
    sizes: Vec<u8>,
    times: Vec<u8>,
    /// The offset of the current message.
    start: Offset,
    /// The last time that was known, or 0.
    previous_ms: u64,
}

impl Columns {
    /// Begins a message.
    pub(super) fn open(&mut self, start: Offset, time_ms: Option<u64>) {
        self.start = start;
        let Some(time_ms) = time_ms else {
            return self.times.extend_from_slice(b"null,");
        };
        // A fork and its source may be in groups whose clocks differ.
        if time_ms < self.previous_ms {
            self.times.push(b'-');
        }
        push_entry(&mut self.times, time_ms.abs_diff(self.previous_ms));
        self.previous_ms = time_ms;
    }

    /// Ends the current message.
    pub(super) fn close(&mut self, next: Offset) {
        debug_assert!(next > self.start, "a message has at least its terminator");
        push_entry(&mut self.sizes, next.0 - self.start.0);
    }

    /// Writes both arrays as further members of an object.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        for (opening, entries) in [(br#","sizes":["#, &self.sizes), (br#","times":["#, &self.times)] {
            out.extend_from_slice(opening);
            out.extend_from_slice(entries.strip_suffix(b",").unwrap_or_default());
            out.push(b']');
        }
    }
}

fn push_entry(entries: &mut Vec<u8>, number: u64) {
    let written = serde_json::to_writer(&mut *entries, &number);
    debug_assert!(written.is_ok(), "a write to memory failed");
    entries.push(b',');
}
