//! What a compaction has done, as a line of text or as JSON.

use std::io::Write;

use http::Uri;
use serde_json::json;

use node::stream::{IncarnationToken, Offset, PrintedOffset};

use super::plan::Offsets;
use crate::cli::{IoStreams, failure::Failure};

/// A snapshot that this command has published.
#[derive(Clone, Copy)]
pub(super) struct Published {
    pub(super) offset: Offset,
    /// The events since the previous snapshot.
    pub(super) events: u64,
    pub(super) entities: usize,
    pub(super) bytes: usize,
}

pub(super) struct Report {
    /// The offsets when the command began.
    pub(super) initial: Offsets,
    /// The latest that it has seen.
    pub(super) offsets: Offsets,
    pub(super) published: Option<Published>,
    /// Whether this command has trimmed the stream.
    pub(super) has_trimmed: bool,
}

impl Report {
    /// Adds to a failure what had succeeded before.
    pub(super) fn explain(&self, failure: Failure) -> Failure {
        match self.published {
            Some(published) => failure.after(&format!("published a snapshot at {}", published.offset)),
            None => failure,
        }
    }

    pub(super) fn print(
        &self,
        url: &Uri,
        token: Option<IncarnationToken>,
        is_json: bool,
        io: &mut IoStreams,
    ) -> Result<(), Failure> {
        let (ended, summary) = self.summary();
        if is_json {
            let printed = |offset: Offset| PrintedOffset(offset, token).to_string();
            return io.print(json!({
                "ended": ended,
                "url": url.to_string(),
                "events": self.published.map(|published| published.events),
                "entities": self.published.map(|published| published.entities),
                "snapshot_bytes": self.published.map(|published| published.bytes),
                "snapshot_offset": self.offsets.snapshot.map(&printed),
                "earliest_offset": printed(self.offsets.earliest),
            }));
        }
        // The server trims by itself with `http.on_snapshot = "trim"`.
        let trimmed = match self.offsets.earliest > self.initial.earliest {
            true => format!("; the data before {} is trimmed", self.offsets.earliest),
            false => String::new(),
        };
        writeln!(io.stderr, "{ended} {url}: {summary}{trimmed}").map_err(Failure::local)
    }

    fn summary(&self) -> (&'static str, String) {
        if let Some(published) = self.published {
            let summary = format!(
                "published a snapshot at {} (new events: {}, entities: {}, bytes: {})",
                published.offset, published.events, published.entities, published.bytes
            );
            return ("compacted", summary);
        }
        let end = self.initial.tail;
        let pending = end.0.saturating_sub(self.offsets.snapshot.unwrap_or_default().0);
        let reason = match self.offsets.snapshot {
            Some(offset) if self.initial.snapshot != Some(offset) => {
                format!("a snapshot at {offset} was published meanwhile")
            }
            _ if pending > 0 => format!("the {pending} bytes of new events are below --min-bytes"),
            Some(offset) => format!("the snapshot at {offset} is up to date"),
            None => "the stream is empty".to_owned(),
        };
        match self.has_trimmed {
            true => ("trimmed", reason),
            false => ("unchanged", format!("nothing to do, because {reason}")),
        }
    }
}
