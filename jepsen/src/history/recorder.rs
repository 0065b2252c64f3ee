//! Recorder of the calls of all clients in a run.

use std::sync::{Arc, Mutex, MutexGuard};

use super::{Answer, Ending, Event, History, Op, Stored, Timestamp, Track};

/// Records calls. Clones share one history.
#[derive(Clone, Debug, Default)]
pub struct Recorder {
    log: Arc<Mutex<Log>>,
    /// Calls are recorded in [`History::forks`].
    forks: bool,
}

#[derive(Clone, Debug, Default)]
struct Log {
    history: History,
    order: u64,
    /// The last position in the order before this era.
    era_after: u64,
}

impl Recorder {
    /// An empty recorder. See [`History::offsets_are_bytes`].
    #[must_use]
    pub fn new(offsets_are_bytes: bool) -> Self {
        let recorder = Self::default();
        recorder.log().history.offsets_are_bytes = offsets_are_bytes;
        recorder
    }

    /// The same recorder, for calls to streams that are forked.
    #[must_use]
    pub fn of_forks(&self) -> Self {
        Self {
            forks: true,
            ..self.clone()
        }
    }

    /// A separate recorder that continues the history as it was when the server was rolled back, as by a restore.
    /// Acknowledged writes may be lost then, so its clients must use [other streams](crate::workload::RunState::in_era).
    #[must_use]
    pub fn next_era(&self, rollback_ns: u64) -> Self {
        let mut log = self.log().clone();
        for events in [&mut log.history.events, &mut log.history.forks] {
            events.retain(|event| event.invoked.ns < rollback_ns);
            let is_open = |event: &&mut Event| event.returned.is_none_or(|at| at.ns >= rollback_ns);
            for event in events.iter_mut().filter(is_open) {
                log.order += 1;
                event.returned = Some(Timestamp {
                    ns: rollback_ns,
                    order: log.order,
                });
                event.ending = Ending::Unknown("the cluster was rolled back".into());
            }
        }
        log.era_after = log.order;
        Self {
            log: Arc::new(Mutex::new(log)),
            forks: false,
        }
    }

    /// Records the beginning of a call, and returns the event's id.
    #[must_use]
    pub fn invoke(&self, client: u32, node: usize, stream: &Arc<str>, op: Op, now_ns: u64) -> u32 {
        let mut log = self.log();
        let invoked = log.timestamp(now_ns);
        let events = log.events(self.forks);
        let id = u32::try_from(events.len()).expect("a run has fewer than 2^32 calls");
        events.push(Event {
            id,
            client,
            node,
            stream: Arc::clone(stream),
            invoked,
            returned: None,
            op,
            ending: Ending::Open,
        });
        id
    }

    /// Records the end of a call.
    pub fn end(&self, id: u32, ending: Ending, now_ns: u64) {
        let mut log = self.log();
        let returned = Some(log.timestamp(now_ns));
        let event = &mut log.events(self.forks)[id as usize];
        event.returned = returned;
        event.ending = ending;
    }

    /// Corrects the answer "stored before" for the history. A server that lost track of a first attempt repeats it, and may then find
    /// the record of this very call. That is certain if no other call had the same sequence number, and possible if another had it with
    /// another record. The other values of the answer belong to a later time, so they are left out.
    pub(crate) fn credited(&self, id: u32, ending: Ending) -> Ending {
        if !ending.is_repeat() {
            return ending;
        }
        let mut log = self.log();
        let recovery_from = log.history.calm_from.unwrap_or(u64::MAX);
        let events = log.events(self.forks);
        let event = &events[id as usize];
        let (Some(producer), Some(tag)) = (event.producer(), event.tag()) else {
            return ending;
        };
        let is_attempt = |other: &&Event| {
            other.id != id && other.producer() == Some(producer) && other.stream == event.stream && !other.is_refused()
        };
        let mut others = events.iter().filter(is_attempt).peekable();
        let is_before = |other: &Event| other.stored() || (other.uncertain() && other.tag() == Some(tag));
        if others.peek().is_some() {
            // In the recovery phase no server loses track of an attempt.
            return if event.invoked.order > recovery_from || others.any(is_before) {
                ending
            } else {
                Ending::ambiguous_duplicate()
            };
        }
        Ending::Done(Answer::Appended {
            stored: Stored::Now,
            next: None,
            etag: None,
        })
    }

    /// Begins the recovery phase: all faults are healed, and every later call must be answered.
    pub fn begin_recovery(&self) {
        let mut log = self.log();
        log.order += 1;
        log.history.calm_from = Some(log.order);
    }

    /// Sets the largest error of the servers' clocks.
    pub fn clock_error(&self, error: std::time::Duration) {
        self.log().history.clock_error_ms = u64::try_from(error.as_millis()).ok();
    }

    /// Sets the errors of the servers' clocks over time.
    pub fn clocks(&self, clocks: Vec<Track>) {
        self.log().history.clocks = clocks;
    }

    /// The history so far.
    #[must_use]
    pub fn history(&self) -> History {
        self.log().history.clone()
    }

    /// The names of the streams called so far in this era, sorted.
    #[must_use]
    pub fn streams(&self) -> Vec<Arc<str>> {
        let mut log = self.log();
        let (after, events) = (log.era_after, log.events(self.forks));
        names(&events[events.partition_point(|event| event.invoked.order <= after)..])
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().expect("no client panics while it records")
    }
}

impl Log {
    fn events(&mut self, forks: bool) -> &mut Vec<Event> {
        if forks {
            &mut self.history.forks
        } else {
            &mut self.history.events
        }
    }

    fn timestamp(&mut self, ns: u64) -> Timestamp {
        self.order += 1;
        Timestamp { ns, order: self.order }
    }
}

/// The names of the streams that were called, sorted.
pub(super) fn names(events: &[Event]) -> Vec<Arc<str>> {
    let names: std::collections::BTreeSet<&Arc<str>> = events.iter().map(|event| &event.stream).collect();
    names.into_iter().cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::{appended, producing};
    use crate::history::Refusal;

    #[test]
    fn a_record_that_only_one_call_can_have_stored_is_credited_to_it() {
        let recorder = Recorder::new(true);
        let begin = |ns| recorder.invoke(1, 0, &"log-0".into(), Op::Append(producing(2, 0, 0)), ns);
        let repeat = appended(Stored::Before(0), Some("64".into()));
        let refused = begin(0);
        recorder.end(refused, Ending::Refused(Refusal::NotSent), 1);
        let first = begin(1);
        assert_eq!(recorder.credited(first, repeat.clone()), appended(Stored::Now, None));
        recorder.end(first, Ending::Unknown("no answer".into()), 2);
        let second = begin(3);
        assert_eq!(recorder.credited(second, repeat.clone()), repeat);
    }
}
