//! Shared events: encoded once for all readers at the same offset of a stream.
//!
//! A reader at the tail takes the event that begins at its offset. Only the newest are kept, for readers that are
//! slightly behind; one further behind encodes its own. Bounded per stream and over all streams.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use net::rt::Quantum;
use node_model::stream::Offset;

/// Events kept of one stream.
const EVENTS_MAX: Quantum = Quantum::new(1..=16);

/// Bytes kept of one stream, unless one event alone is longer.
const STREAM_BYTES_MAX: Quantum = Quantum::new(256..=256 * 1024);

/// Bytes of all streams.
const NODE_BYTES_MAX: Quantum = Quantum::new(512..=64 * 1024 * 1024);

/// Where an event begins, and how it is encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EventPlace {
    pub incarnation: u64,
    pub from: Offset,
    /// The encoding: a number chosen by the code that makes the events.
    pub encoding: u8,
}

/// An event, ready to be sent.
#[derive(Debug, Clone)]
pub struct Event {
    /// All of it.
    pub whole: Bytes,
    /// How many of these bytes are the stream's; the rest says where the reader is after it.
    pub data_len: usize,
    /// The reader's offset after it.
    pub next: Offset,
    /// Up to where the stream was read for it. Bytes in between wait for what follows.
    pub seen: Offset,
    /// The cursor in it.
    pub cursor: u64,
    /// Whether it is the stream's last.
    pub last: bool,
}

/// The newest events of a stream.
pub(super) struct Shared {
    events: VecDeque<(EventPlace, Event)>,
    bytes: usize,
    /// Bytes kept of all streams.
    node_bytes: Arc<AtomicUsize>,
}

impl Shared {
    pub(super) fn new(node_bytes: Arc<AtomicUsize>) -> Self {
        Self {
            events: VecDeque::new(),
            bytes: 0,
            node_bytes,
        }
    }

    pub(super) fn find(&self, place: EventPlace) -> Option<Event> {
        // It is nearly always the newest.
        let mut newest_first = self.events.iter().rev();
        newest_first
            .find(|(kept, _)| *kept == place)
            .map(|(_, event)| event.clone())
    }

    pub(super) fn keep(&mut self, place: EventPlace, event: Event) {
        let len = event.whole.len();
        while !self.events.is_empty()
            && (self.events.len() == EVENTS_MAX.get() || self.bytes + len > STREAM_BYTES_MAX.get())
        {
            self.drop_oldest();
        }
        if self.node_bytes.fetch_add(len, Ordering::Relaxed) + len > NODE_BYTES_MAX.get() {
            self.node_bytes.fetch_sub(len, Ordering::Relaxed);
            return;
        }
        self.bytes += len;
        self.events.push_back((place, event));
    }

    fn drop_oldest(&mut self) {
        if let Some((_, event)) = self.events.pop_front() {
            let len = event.whole.len();
            self.bytes -= len;
            self.node_bytes.fetch_sub(len, Ordering::Relaxed);
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.node_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(len: usize) -> Event {
        Event {
            whole: vec![b'x'; len].into(),
            data_len: len,
            next: Offset(0),
            seen: Offset(0),
            cursor: 0,
            last: false,
        }
    }

    fn at(from: u64) -> EventPlace {
        EventPlace {
            incarnation: 1,
            from: Offset(from),
            encoding: 0,
        }
    }

    #[test]
    fn events_are_found_by_incarnation_offset_and_encoding() {
        let mut shared = Shared::new(Arc::default());
        shared.keep(at(5), event(3));
        assert!(shared.find(at(5)).is_some());
        assert!(shared.find(at(4)).is_none());
        assert!(
            shared
                .find(EventPlace {
                    incarnation: 2,
                    ..at(5)
                })
                .is_none()
        );
        assert!(shared.find(EventPlace { encoding: 1, ..at(5) }).is_none());
    }

    #[test]
    fn the_oldest_are_evicted_by_number_and_by_bytes_and_all_bytes_are_given_back() {
        let node_bytes = Arc::new(AtomicUsize::new(0));
        let mut shared = Shared::new(node_bytes.clone());
        for from in 0..100 {
            shared.keep(at(from), event(10));
        }
        assert!(shared.find(at(83)).is_none());
        assert!(shared.find(at(84)).is_some());
        shared.keep(at(100), event(STREAM_BYTES_MAX.get()));
        assert!(shared.find(at(99)).is_none());
        assert_eq!(node_bytes.load(Ordering::Relaxed), STREAM_BYTES_MAX.get());
        drop(shared);
        assert_eq!(node_bytes.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn all_streams_together_are_bounded() {
        let node_bytes = Arc::new(AtomicUsize::new(NODE_BYTES_MAX.get() - 5));
        let mut shared = Shared::new(node_bytes.clone());
        shared.keep(at(0), event(6));
        assert!(shared.find(at(0)).is_none());
        shared.keep(at(0), event(5));
        assert!(shared.find(at(0)).is_some());
    }
}
