//! Histories: one event for each HTTP request, with its beginning, its end and its outcome.
//!
//! Beside its time, every beginning and end has a unique position in one total order, which the recorder's lock defines. Checkers compare
//! these positions, so two events in the same nanosecond are no problem. Stored as one JSON line an event.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

mod answer;
mod clocks;
mod event;
pub(crate) mod extensions;
mod op;
mod own;
mod recorder;
mod stream_history;

pub use answer::{Answer, BucketAnswer, Ending, Refusal, Seen, Snapshot, Stored};
pub use clocks::Track;
pub use event::{Event, Timestamp, node_name};
pub use op::{Append, BucketOp, Create, Fork, Live, Op, Policy, Producer, Read};
pub use own::{Action, NewStream, OwnCall, OwnReply, Source, Write};
pub use recorder::Recorder;
pub use stream_history::StreamHistory;

/// The calls of all clients in a run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct History {
    /// Whether an offset is the number of bytes before it, in decimal, so that checkers may calculate with it. The protocol doesn't
    /// promise that, but a server may.
    pub offsets_are_bytes: bool,
    /// The position in the order at which the recovery phase began: all faults were healed, and every later call must be answered.
    pub calm_from: Option<u64>,
    /// Number of faults injected; `None` if unknown.
    pub faults: Option<u64>,
    /// The largest error of the servers' clocks, in milliseconds; `None`: unlimited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_error_ms: Option<u64>,
    /// The error of each server's clock over time, if it is known.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clocks: Vec<Track>,
    /// In the order of their beginnings; `events[i].id == i`.
    pub events: Vec<Event>,
    /// The calls to streams that are forked. They have properties of their own, because records written to one stream are read in others.
    #[serde(default)]
    pub forks: Vec<Event>,
}
impl History {
    /// The calls to all streams, forked ones last.
    pub(crate) fn all_events(&self) -> impl Iterator<Item = &Event> + Clone {
        self.events.iter().chain(&self.forks)
    }

    /// The first call of the recovery phase, if there is one.
    pub(crate) fn first_of_recovery(&self) -> Option<&Event> {
        let recovery_from = self.calm_from?;
        self.events.iter().find(|event| event.invoked.order > recovery_from)
    }

    /// The names of its streams, sorted. Forked ones are left out.
    #[must_use]
    pub fn streams(&self) -> Vec<Arc<str>> {
        recorder::names(&self.events)
    }

    /// The calls to one stream, in order.
    pub fn of<'a>(&'a self, stream: &'a str) -> impl Iterator<Item = &'a Event> {
        self.events.iter().filter(move |event| &*event.stream == stream)
    }

    /// JSON lines: the head, then one event each.
    ///
    /// # Panics
    /// Never: every part has a JSON form.
    #[must_use]
    pub fn to_json_lines(&self) -> String {
        let head = Self {
            events: Vec::new(),
            ..self.clone()
        };
        let mut out = serde_json::to_string(&head).expect("a history has a JSON form");
        for event in &self.events {
            out.push('\n');
            out.push_str(&serde_json::to_string(event).expect("an event has a JSON form"));
        }
        out.push('\n');
        out
    }

    /// Parses the output of [`History::to_json_lines`].
    ///
    /// # Errors
    /// If a line has another format.
    pub fn from_json_lines(text: &str) -> Result<Self, serde_json::Error> {
        let mut lines = text.lines().filter(|line| !line.trim().is_empty());
        let mut history: Self = serde_json::from_str(lines.next().unwrap_or(""))?;
        for line in lines {
            history.events.push(serde_json::from_str(line)?);
        }
        Ok(history)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::{HistoryBuilder, append, closing, producing, stored_at, tag, unknown};

    /// Every kind of ending, a text that needs escapes, a forked stream, and a recovery phase.
    fn history() -> History {
        let mut run = HistoryBuilder::new();
        run.create()
            .stored(1)
            .unknown(2)
            .refused(
                producing(3, 1, 7),
                Refusal::Gap {
                    expected: 0,
                    received: 7,
                },
            )
            .refused(append(4), Refusal::NotSent)
            .reads(&[1, 2]);
        let read = run.begin_read();
        let racing = run.begin_append(5);
        run.end(read, Ending::Unknown("the line \"went\"\ndead".into()))
            .end(racing, stored_at(3))
            .begin_recovery()
            .stores(closing())
            .reads_closed(&[1, 2, 5])
            .delete();
        run.begin(Op::Head);
        let mut history = run.history();
        let forks = Recorder::new(true);
        let fork = Fork {
            source: "tree-0".into(),
            offset: Some(32),
            sub: 0,
            tag: tag(9),
            len: 32,
        };
        let _ = forks.invoke(3, 1, &"tree-1".into(), Op::Fork(fork), 30_000_000);
        history.forks = forks.history().events;
        history.forks[0].invoked.order = 1_000;
        history
    }

    #[test]
    fn the_format_is_stable() {
        let golden = include_str!("../../golden/history.jsonl");
        assert_eq!(history().to_json_lines(), golden);
        assert_eq!(History::from_json_lines(golden).ok(), Some(history()));
    }

    #[test]
    fn a_history_reads_back_from_its_lines() {
        let mut run = HistoryBuilder::new();
        let append = run.begin_append(2);
        let history = run.reads(&[]).begin_recovery().end(append, unknown()).history();
        assert_eq!(History::from_json_lines(&history.to_json_lines()).unwrap(), history);
        assert_eq!(history.events[0].returned.map(|at| at.order), Some(5));
    }
}
