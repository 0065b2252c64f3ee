//! Event sink: how parts of a simulation report events, for the hash of the run and for its trace.

use std::{fmt, sync::Arc};

pub use crate::compat::tell::*;
use crate::engine::HostId;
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

/// A hash of some bytes, as the `word` of an event: FNV-1a over eight bytes at a time.
pub fn word_of<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> u64 {
    let mut word = 0xCBF2_9CE4_8422_2325;
    let mut mix = |next: u64| {
        word = (word ^ next).wrapping_mul(0x0100_0000_01B3);
        word ^= word >> 32;
    };
    for part in parts {
        let (eights, rest) = part.as_chunks();
        eights.iter().for_each(|eight| mix(u64::from_le_bytes(*eight)));
        rest.iter().for_each(|byte| mix(u64::from(*byte)));
        // So that two parts differ from their concatenation.
        mix(part.len() as u64);
    }
    word
}
