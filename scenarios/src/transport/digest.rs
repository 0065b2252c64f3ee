//! Adds the content of responses to the trace hash. The network adds only the number of bytes that it delivers.

use http::header::DATE;
use http::{HeaderMap, StatusCode};
use sim::engine::HostId;
use sim::environment::EngineHandle;
use sim::events::word_of;

/// Records the status and the headers of a response, except for `Date`, which may come from the real clock.
pub(super) fn record_head(engine: &EngineHandle, status: StatusCode, headers: &HeaderMap) {
    let headers = headers.iter().filter(|(name, _)| **name != DATE);
    let parts = headers.flat_map(|(name, value)| [name.as_str().as_bytes(), value.as_bytes()]);
    let digest = word_of(parts.chain([status.as_str().as_bytes()]));
    let line = format_args!("response {}, headers {digest:016x}", status.as_u16());
    engine.tell(HostId::WORLD, digest, line);
}

/// Records the body of a response, or a part of a live one.
pub(super) fn record_body(engine: &EngineHandle, bytes: &[u8]) {
    let digest = word_of([bytes]);
    let line = format_args!("response body of {} bytes, {digest:016x}", bytes.len());
    engine.tell(HostId::WORLD, digest, line);
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use jepsen::workload::{appenders, readers};
    use sim::engine::{Engine, Options};
    use sim::trace::{TraceBuffer, TraceWriter};

    use super::*;
    use crate::runner::run;
    use crate::scenario::Scenario;

    #[test]
    fn bodies_of_equal_length_give_different_hashes() {
        let hash = |body: &[u8]| {
            let engine = Engine::new(1, Options::default());
            let engine = EngineHandle::from(&engine.control());
            record_body(&engine, body);
            engine.hash()
        };
        assert_eq!(hash(b"right"), hash(b"right"));
        assert_ne!(hash(b"right"), hash(b"wrong"));
    }

    #[test]
    fn every_response_of_a_run_is_recorded() {
        let scenario = Scenario {
            shape: sim::cluster::Shape::of(1, 1),
            clients: vec![appenders(1), readers(1)],
            fault_phase: Duration::ZERO,
            ..Scenario::new("small")
        };
        let trace = TraceBuffer::default();
        let run = run(scenario, 1, Some(Box::new(TraceWriter::new(trace.clone()))));
        let requests = run.history.events.len();
        assert!(requests > 10 && trace.text().matches("response body of ").count() >= requests);
    }
}
