//! Log capture: records the named log events of the nodes in a simulation, and writes all their log lines to its trace.
//!
//! Some rare events that matter show only in the log. Those have a field `event` with a stable name, such as
//! `event = "snapshot_installed"`. Levels below `info` are ignored.

use std::fmt::{self, Write};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::{Interest, with_default};
use tracing::{Event, Level, Metadata, Subscriber};

use crate::environment::EngineHandle;

/// The crates whose events are captured, besides the layers of `node`.
const CRATES: [&str; 3] = ["node", "storage", "net"];

/// A log line with a field `event`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEvent {
    /// When it was logged, in simulated nanoseconds.
    pub at_ns: u64,
    /// The value of the field `event`.
    pub name: String,
}

/// The events that [`capture_logs`] has recorded. Clones share them.
#[derive(Clone, Default)]
pub struct LogCapture(Arc<Mutex<Vec<LogEvent>>>);

impl LogCapture {
    /// All events so far, in order.
    #[must_use]
    pub fn all(&self) -> Vec<LogEvent> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Runs a function, and captures what is logged meanwhile.
pub fn capture_logs<T>(engine: impl Into<EngineHandle>, capture: &LogCapture, run: impl FnOnce() -> T) -> T {
    let engine = Arc::new(engine.into());
    let subscriber = CaptureSubscriber {
        engine: Arc::downgrade(&engine),
        capture: capture.clone(),
    };
    with_default(subscriber, run)
}

struct CaptureSubscriber {
    /// Weak, because an engine must be dropped on its own thread. Any thread that registers a subscriber or a callsite
    /// briefly holds all subscribers, and so may be the one that drops this.
    engine: Weak<EngineHandle>,
    capture: LogCapture,
}

impl Subscriber for CaptureSubscriber {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if self.enabled(metadata) {
            Interest::always()
        } else {
            Interest::never()
        }
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let source = metadata.target().split("::").next().unwrap_or_default();
        let is_of_product = CRATES.contains(&source) || source.starts_with("node_");
        metadata.is_event() && *metadata.level() <= Level::INFO && is_of_product
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::INFO)
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let Some(engine) = self.engine.upgrade() else {
            return;
        };
        // Formatted before the engine is called: some values read the clock when they are formatted.
        let mut line = LogLine::default();
        event.record(&mut line);
        engine.says(format_args!("logs: {}", line.text));
        if let Some(name) = line.event {
            let at_ns = engine.now_ns();
            let mut events = self.capture.0.lock().unwrap_or_else(PoisonError::into_inner);
            events.push(LogEvent { at_ns, name });
        }
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

/// A log line as text, and the value of its field `event`.
#[derive(Default)]
struct LogLine {
    text: String,
    event: Option<String>,
}

impl Visit for LogLine {
    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "event" {
            self.event = Some(value.to_owned());
        }
        self.record_debug(field, &value);
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let written = match field.name() {
            "message" => write!(self.text, "{value:?}"),
            name => write!(self.text, " {name}={value:?}"),
        };
        written.expect("writing to a String succeeds");
    }
}

#[cfg(test)]
mod tests {
    use std::thread;
    use std::time::Duration;

    use tracing::Dispatch;

    use super::*;
    use crate::engine::{Engine, Options};

    #[test]
    fn another_thread_may_drop_the_subscriber_after_the_run() {
        let engine = Engine::new(1, Options::default());
        let current = || tracing::dispatcher::get_default(Dispatch::clone);
        let subscriber = capture_logs(&engine.control(), &LogCapture::default(), current);
        assert!(subscriber.is::<CaptureSubscriber>());
        drop(engine);
        let elsewhere = thread::scope(|scope| scope.spawn(|| drop(subscriber)).join());
        assert!(elsewhere.is_ok());
    }

    #[test]
    fn named_events_of_nodes_are_captured_with_their_time_and_no_others() {
        let mut engine = Engine::new(1, Options::default());
        let (control, capture) = (engine.control(), LogCapture::default());
        let logs = async {
            control.sleep(Duration::from_millis(5)).await;
            tracing::info!(target: "node_raftstore::replication", event = "snapshot_installed", group = 3, "installed a snapshot");
            tracing::info!(target: "node::replication", "without a name");
            tracing::debug!(target: "node::replication", event = "detail", "below info");
            tracing::info!(target: "other::crate", event = "foreign", "of another crate");
        };
        capture_logs(&control, &capture, || engine.run_until(logs)).expect("the run ends");
        let all = capture.all();
        assert_eq!(all.len(), 1, "{all:?}");
        assert!(
            all[0].at_ns >= 5_000_000 && all[0].name == "snapshot_installed",
            "{all:?}"
        );
    }
}
