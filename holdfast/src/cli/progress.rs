//! What a run of `append` has stored and skipped, and how that is reported.

use http::HeaderMap;

use super::{IoStreams, input::Chunk};
use crate::units::counted;

/// How many bytes, or appends, are acknowledged between two progress reports.
const PROGRESS_BYTES: u64 = 4 << 20;
const PROGRESS_APPENDS: u64 = 100;

/// The totals of some appends.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Totals {
    pub(super) appends: u64,
    pub(super) bytes: u64,
    /// On a stream that is not JSON, the same as `appends`.
    messages: u64,
    /// With `--lines`. A line that was split counts once.
    lines: u64,
    last_line: Option<u64>,
}

impl Totals {
    fn add(&mut self, chunk: &Chunk, messages: usize) {
        self.appends += 1;
        self.bytes += chunk.body.len() as u64;
        self.messages += messages as u64;
        self.lines += u64::from(chunk.line != self.last_line);
        self.last_line = chunk.line;
    }

    /// Such as `3 lines`, or `11 bytes as 2 messages`.
    pub(super) fn describe(&self) -> String {
        let (mut text, expected_appends) = match self.lines {
            0 => (counted(self.bytes, "byte"), 1),
            lines => (counted(lines, "line"), lines),
        };
        if self.messages > self.appends {
            text += &format!(" as {} messages", self.messages);
        }
        if self.appends > expected_appends {
            text += &format!(" in {} chunks", self.appends);
        }
        text
    }
}

/// What the server has acknowledged so far.
#[derive(Default)]
pub(super) struct Progress {
    pub(super) stored: Totals,
    /// The appends whose sequence numbers an earlier run had used.
    pub(super) skipped: Totals,
    /// The headers of the last response.
    pub(super) last: HeaderMap,
    /// The chunk whose append ended the run.
    pub(super) failed: Option<Chunk>,
    /// The warning about the first line that is an array.
    pub(super) warning: Option<String>,
    /// With `--json`, the warning is part of the result instead.
    prints_warning: bool,
    reported_bytes: u64,
}

impl Progress {
    pub(super) fn new(json: bool) -> Self {
        Self {
            prints_warning: !json,
            ..Self::default()
        }
    }

    pub(super) fn appends(&self) -> u64 {
        self.stored.appends + self.skipped.appends
    }

    pub(super) fn bytes(&self) -> u64 {
        self.stored.bytes + self.skipped.bytes
    }

    /// Records an acknowledged append.
    pub(super) fn add(&mut self, chunk: &Chunk, messages: usize, is_skipped: bool, io: &mut IoStreams) {
        if is_skipped {
            self.skipped.add(chunk, messages);
        } else {
            self.stored.add(chunk, messages);
            // At once, because the input may never end.
            self.warn_once(chunk, io);
        }
        let (appends, bytes) = (self.appends(), self.bytes());
        let is_due = appends.is_multiple_of(PROGRESS_APPENDS) || bytes - self.reported_bytes >= PROGRESS_BYTES;
        if io.show_progress && is_due {
            self.reported_bytes = bytes;
            io.progress(&format!("{appends} appends, {} KiB", bytes >> 10));
        }
    }

    fn warn_once(&mut self, chunk: &Chunk, io: &mut IoStreams) {
        let (true, Some(line), None) = (chunk.is_wrapped, chunk.line, &self.warning) else {
            return;
        };
        let warning = format!(
            "line {line} is an array, and each such line is stored as one message; add --split-arrays to store each element as a message"
        );
        if self.prints_warning {
            self.clear(io);
            io.warn(&warning);
        }
        self.warning = Some(warning);
    }

    /// Erases the progress line.
    pub(super) fn clear(&self, io: &mut IoStreams) {
        if self.reported_bytes > 0 {
            io.progress("");
        }
    }
}
