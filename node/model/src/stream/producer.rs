//! Idempotent producers: whether an append is the producer's next one, a duplicate, or refused.
//!
//! Protocol, 5.2.1, with the rules in its order. An unknown producer that does not start at 0 is answered with a gap,
//! not with an error: of several appends in flight, a later one has overtaken the first. Clients retry after a gap, and
//! give up on anything else.

use std::cmp::Ordering;

use super::command::SequenceHeaders;
use super::limits::ProducerLimit;
use super::outcome::{LastAccepted, Refusal};
use super::row::{Closing, ProducerState, ProducerTuple, StreamRow};

/// How an append compares to the last one accepted of its producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProducerCheck {
    /// It is the next one.
    Accept,
    /// It is stored already.
    Duplicate(LastAccepted),
    /// A newer epoch of the producer has written.
    Fenced { epoch: u64 },
    /// Appends before it are missing.
    Gap { expected: u64 },
    /// A new epoch starts at sequence 0.
    MustStartAtZero,
}

/// The last accepted append of the producer, if this one is a duplicate.
#[must_use]
pub fn find_duplicate(last: Option<&ProducerState>, append: &ProducerTuple) -> Option<LastAccepted> {
    match check_producer(last, append) {
        ProducerCheck::Duplicate(last) => Some(last),
        _ => None,
    }
}

/// Compares an append to the last one accepted of its producer.
pub(super) fn check_producer(last: Option<&ProducerState>, append: &ProducerTuple) -> ProducerCheck {
    let Some(&ProducerState { epoch, seq, .. }) = last else {
        return match append.seq {
            0 => ProducerCheck::Accept,
            _ => ProducerCheck::Gap { expected: 0 },
        };
    };
    let expected = seq.saturating_add(1);
    match append.epoch.cmp(&epoch) {
        Ordering::Less => ProducerCheck::Fenced { epoch },
        Ordering::Greater if append.seq == 0 => ProducerCheck::Accept,
        Ordering::Greater => ProducerCheck::MustStartAtZero,
        Ordering::Equal if append.seq <= seq => ProducerCheck::Duplicate(LastAccepted { epoch, seq }),
        Ordering::Equal if append.seq == expected => ProducerCheck::Accept,
        Ordering::Equal => ProducerCheck::Gap { expected },
    }
}

impl SequenceHeaders {
    /// Checks that these can be the headers of a stream's first append.
    ///
    /// # Errors
    /// The refusal, if an earlier append must exist.
    pub fn may_begin(&self) -> Result<(), Refusal> {
        match self.producer {
            Some(ProducerTuple { seq: received, .. }) if received > 0 => Err(Refusal::Gap { expected: 0, received }),
            _ => Ok(()),
        }
    }

    /// How a stream is closed by its first append.
    pub(super) fn closing(&self) -> Closing {
        Closing {
            by: self.producer.clone(),
        }
    }
}

impl ProducerTuple {
    /// What is answered when this is the last append accepted.
    pub(super) fn accepted(&self) -> LastAccepted {
        LastAccepted {
            epoch: self.epoch,
            seq: self.seq,
        }
    }

    /// Counts the producer in the row that its append led to, and returns its new state. `last` is its state before.
    pub(super) fn record(
        &self,
        row: &mut StreamRow,
        last: Option<&ProducerState>,
        is_transient: bool,
        limit: ProducerLimit,
        now_ms: u64,
    ) -> ProducerState {
        let is_transient = last.map_or(is_transient, |last| last.transient.is_some());
        row.producers = row.producers.saturating_add(u32::from(last.is_none() && !is_transient));
        ProducerState {
            epoch: self.epoch,
            seq: self.seq,
            next: row.tail,
            used_ms: now_ms,
            closed: row.closed.is_some(),
            transient: is_transient.then(|| row.lifecycle.cohorts.record(last, limit, now_ms)),
        }
    }
}
