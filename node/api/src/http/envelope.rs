//! Envelopes: the messages of a JSON stream as an array of `{"offset", "time", "value", "next"}`.
//!
//! `next` comes last, so that a message of any length is sent while it is fetched. An envelope may be 75 times as long as its stored
//! message, so the output is produced in steps of bounded size. It has no line feeds, and thus fits into one line of an event.

use std::{collections::VecDeque, io::Write as _};

use bytes::{Buf as _, Bytes};
use net::rt::{self, Quantum};

use super::{json, offsets::PrintedOffset};
use crate::{
    service::{
        ReadFailure,
        read::{Reading, TimedRun},
    },
    stream::{IncarnationToken, Offset},
    timestamp,
};

/// The output of one step; one envelope may exceed it by [`OVERHEAD_MAX`].
const STEP_BYTES: Quantum = Quantum::new(16..=64 * 1024);

/// The most that an envelope adds to its message: with qualified offsets and a time.
const OVERHEAD_MAX: usize = 150;

/// An upper bound of what [`encode`] writes for these pieces.
pub(super) fn max_len(pieces: &[Bytes]) -> usize {
    let bytes = pieces.iter().flat_map(|piece| piece.iter());
    let messages = bytes.filter(|byte| **byte == json::END).count();
    pieces.iter().map(Bytes::len).sum::<usize>() + messages * OVERHEAD_MAX + "[]".len()
}

/// Writes the array for whole messages that are in memory: the bytes of the stream of `reading` from `from` on.
///
/// # Errors
/// If their times are not at hand: they were trimmed or deleted, or only another node knows them.
/// `out` then has a part of the array.
pub(super) fn encode(
    reading: &Reading,
    from: Offset,
    pieces: &[Bytes],
    qualifier: Option<IncarnationToken>,
    out: &mut Vec<u8>,
) -> Result<(), ReadFailure> {
    let mut encoder = Encoder::new(qualifier);
    let end = Offset(from.0 + pieces.iter().map(|piece| piece.len() as u64).sum::<u64>());
    encoder.at = from;
    for piece in pieces {
        encoder.piece = piece.clone();
        encoder.write(&|from| reading.times_at_hand(from, end), out, usize::MAX);
        if !encoder.piece.is_empty() {
            return Err(ReadFailure::of("the commit times are not available on this node"));
        }
    }
    encoder.finish(out);
    Ok(())
}

/// Encodes one array.
pub(super) struct Encoder {
    qualifier: Option<IncarnationToken>,
    /// Fetched bytes that are not encoded yet.
    piece: Bytes,
    /// The offset of these.
    at: Offset,
    state: State,
    /// The commit times of the next bytes.
    runs: VecDeque<TimedRun>,
    /// The last time that was written, and its text. All messages of an append have the same.
    formatted: Option<(u64, String)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// Nothing is written yet.
    Start,
    /// In the value of an envelope.
    Inside,
    /// After an envelope.
    Between,
}

impl Encoder {
    /// An encoder whose offsets have the `qualifier`.
    pub(super) fn new(qualifier: Option<IncarnationToken>) -> Self {
        Self {
            qualifier,
            piece: Bytes::new(),
            at: Offset(0),
            state: State::Start,
            runs: VecDeque::new(),
            formatted: None,
        }
    }

    /// Writes the next part of the array of all that is left of `reading`, which must be whole messages: at least one byte, and at most
    /// about [`STEP_BYTES`]. Returns whether the array is complete.
    ///
    /// # Errors
    /// If the bytes or their times cannot be read.
    pub(super) async fn next(&mut self, reading: &mut Reading, out: &mut Vec<u8>) -> Result<bool, ReadFailure> {
        if self.state != State::Start {
            // The connection asks for more for as long as it can send: other tasks run between two steps.
            rt::yield_now().await;
        }
        if self.piece.is_empty() && reading.left() > 0 {
            self.at = reading.at();
            self.piece = reading.next().await?;
        }
        let (fetched, limit) = (reading.at(), out.len() + STEP_BYTES.get());
        if !self.piece.is_empty() && self.state != State::Inside && self.run().is_none() {
            self.runs = reading.times(self.at, fetched).await?.into();
        }
        self.write(&|from| reading.times_at_hand(from, fetched), out, limit);
        let is_complete = self.piece.is_empty() && reading.left() == 0;
        if is_complete {
            self.finish(out);
        }
        Ok(is_complete)
    }

    /// Encodes `piece` until it is empty, `out` has `limit` bytes, or a time is missing. `times` returns the next runs from an offset on.
    fn write(&mut self, times: &impl Fn(Offset) -> Vec<TimedRun>, out: &mut Vec<u8>, limit: usize) {
        while !self.piece.is_empty() && out.len() < limit {
            let part = self.piece.len().min(limit - out.len());
            if self.state != State::Inside {
                if self.run().is_none() {
                    self.runs = times(self.at).into();
                }
                let Some(run) = self.run() else { return };
                self.open(out, run.time_ms);
            }
            let end = self.piece[..part].iter().position(|byte| *byte == json::END);
            out.extend_from_slice(&self.piece[..end.unwrap_or(part)]);
            let consumed = end.map_or(part, |end| end + 1);
            self.piece.advance(consumed);
            self.at = Offset(self.at.0 + consumed as u64);
            if end.is_some() {
                self.close(out);
            }
        }
    }

    /// The run of the next byte, if it is known.
    fn run(&mut self) -> Option<TimedRun> {
        while self.runs.front().is_some_and(|run| run.end <= self.at) {
            self.runs.pop_front();
        }
        self.runs.front().copied()
    }

    fn open(&mut self, out: &mut Vec<u8>, time_ms: Option<u64>) {
        out.push(if self.state == State::Start { b'[' } else { b',' });
        out.extend_from_slice(br#"{"offset":"#);
        self.write_offset(out);
        out.extend_from_slice(br#","time":"#);
        match time_ms {
            Some(time_ms) => {
                self.formatted.take_if(|(formatted_ms, _)| *formatted_ms != time_ms);
                let format = || (time_ms, format!("\"{}\"", timestamp::format(time_ms)));
                out.extend_from_slice(self.formatted.get_or_insert_with(format).1.as_bytes());
            }
            None => out.extend_from_slice(b"null"),
        }
        out.extend_from_slice(br#","value":"#);
        self.state = State::Inside;
    }

    fn close(&mut self, out: &mut Vec<u8>) {
        out.extend_from_slice(br#","next":"#);
        self.write_offset(out);
        out.push(b'}');
        self.state = State::Between;
    }

    fn write_offset(&self, out: &mut Vec<u8>) {
        let written = write!(out, "\"{}\"", PrintedOffset(self.at, self.qualifier));
        debug_assert!(written.is_ok(), "a write to memory failed");
    }

    fn finish(&self, out: &mut Vec<u8>) {
        debug_assert!(self.state != State::Inside, "the array ends inside a message");
        out.extend_from_slice(if self.state == State::Start { b"[]" } else { b"]" });
    }
}

#[cfg(test)]
mod tests;
