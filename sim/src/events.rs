//! Event sink: how parts of a simulation report events, for the hash of the run and for its trace.

use std::{fmt, sync::Arc};

use crate::engine::HostId;
pub use crate::engine::word::word_of;
use crate::environment::EngineHandle;

type Record = dyn Fn(u64, fmt::Arguments<'_>) + Send + Sync;

/// Receives events. It is called while the reporting part has borrowed its state, so it must not call that part.
#[derive(Clone)]
pub struct EventSink(Arc<Record>);

impl EventSink {
    /// Calls this closure for each event.
    pub fn new(record: impl Fn(u64, fmt::Arguments<'_>) + Send + Sync + 'static) -> EventSink {
        EventSink(Arc::new(record))
    }

    /// Reports to an engine, as events on a host.
    pub fn for_host(engine: impl Into<EngineHandle>, host: HostId) -> EventSink {
        let engine = engine.into();
        EventSink::new(move |word, line| engine.tell(host, word, line))
    }

    /// Ignores all events.
    pub fn none() -> EventSink {
        EventSink::new(|_, _| {})
    }

    /// Reports an event. Whatever differs between two runs must be in `word`, which the hash covers; `line` is for the trace.
    pub fn record(&self, word: u64, line: fmt::Arguments<'_>) {
        (self.0)(word, line);
    }
}

impl fmt::Debug for EventSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("EventSink")
    }
}
