//! Idle producers: which producer a full stream evicts next, the one that was idle longest.
//!
//! The rows alone decide it, so all replicas evict the same one. What is cached here saves scans: a producer that came later, or was used
//! since, is idle for a shorter time than all that are cached.

use std::collections::{BinaryHeap, VecDeque};
use std::io;

use net::rt::Quantum;
use node_model::stream::{EVICTED_PRODUCERS, PRODUCERS_MAX, ProducerLimit, ProducerState};

use super::rows::Rows;

use crate::eviction::SizedLru;
use crate::keys::{Key, KeyRange};

/// Producers that are cached of a stream. A full one has 64 times as many.
const PRODUCERS: Quantum = Quantum::new(1..=1024);

/// Streams of a group whose producers are cached. With ids of usual length that is 1 MB.
const STREAMS: usize = 16;

/// Since when a producer is idle, in Unix milliseconds of the group's time, and its id. Sorts in the order of eviction.
type Idle = (u64, String);

/// How many producers a stream remembers. Unlike other quanta, it changes the responses to a client that exceeds it.
#[must_use]
pub fn producer_limit() -> ProducerLimit {
    const LIMIT: Quantum = Quantum::new(16..=PRODUCERS_MAX as usize);
    ProducerLimit(u32::try_from(LIMIT.get()).unwrap_or(PRODUCERS_MAX))
}

/// The producers that were idle longest, of some streams.
pub(crate) struct IdleProducers {
    producers_max: usize,
    /// By generation and incarnation, in the order of eviction.
    streams: SizedLru<(u64, u64), VecDeque<Idle>>,
}

impl Default for IdleProducers {
    fn default() -> Self {
        Self {
            producers_max: PRODUCERS.get(),
            streams: SizedLru::new(STREAMS),
        }
    }
}

impl IdleProducers {
    /// The producer of a stream that was idle longest. All producers must be in the index.
    ///
    /// # Errors
    /// If the index fails.
    pub(super) fn idlest(&mut self, rows: Rows<'_>, incarnation: u64, now_ms: u64) -> io::Result<Option<Idle>> {
        let stream = (rows.generation, incarnation);
        let mut idle = self.streams.remove(&stream).unwrap_or_default();
        let mut has_scanned = false;
        let idlest = loop {
            match idle.front() {
                Some((since_ms, id)) => {
                    let producer = rows.get(&rows.producer_key(incarnation, id), ProducerState::decode)?;
                    if producer.is_some_and(|producer| producer.used_ms == *since_ms) {
                        break Some((*since_ms, id.clone()));
                    }
                    idle.pop_front();
                }
                None if has_scanned => break None,
                None => {
                    idle = scan(rows, incarnation, self.producers_max, now_ms)?;
                    has_scanned = true;
                }
            }
        };
        self.streams.insert(stream, idle, 1);
        while self.streams.pop_excess().is_some() {}
        Ok(idlest)
    }
}

/// Up to `count` producers of a stream that were idle longest. Those used at `now_ms` are left out: others may be used at the same time,
/// and sort before them.
fn scan(rows: Rows<'_>, incarnation: u64, count: usize, now_ms: u64) -> io::Result<VecDeque<Idle>> {
    let mut idle: BinaryHeap<Idle> = BinaryHeap::with_capacity(count + 1);
    let producers = KeyRange::producers(rows.group, rows.generation, incarnation);
    rows.each(&producers, |key, value| {
        let ProducerState { used_ms, transient, .. } = ProducerState::decode(value)?;
        if used_ms >= now_ms || (idle.len() == count && idle.peek().is_some_and(|(newest, _)| used_ms > *newest)) {
            return Ok(());
        }
        if let Key::Producer { id, .. } = key
            && id != EVICTED_PRODUCERS
            && transient.is_none()
        {
            idle.push((used_ms, id.to_owned()));
            if idle.len() > count {
                idle.pop();
            }
        }
        Ok(())
    })?;
    Ok(idle.into_sorted_vec().into())
}

#[cfg(test)]
mod tests;
