//! JSON arrays whose messages differ from the stored ones: envelopes, their compact form in [`columns`], and [`state_offsets`].
//!
//! An envelope is `{"offset", "time", "value", "next"}`. `next` comes last, so that a message of any length is sent while it is fetched.
//! An envelope may be 75 times as long as its stored message, so the output is produced in steps of bounded size. It has no line feeds,
//! and thus fits into one line of an event.

mod columns;
mod quoted;
mod state_offsets;

use std::collections::VecDeque;

use bytes::{Buf as _, Bytes};
use memchr::{memchr, memchr_iter, memrchr};
use net::rt::{self, Quantum};
use node_dataplane::service::{
    ReadFailure,
    read::{Reading, TimedRun},
};
use node_model::stream::{IncarnationToken, Offset};

use columns::Columns;
use quoted::{QuotedOffsets, QuotedTimes};
pub(super) use state_offsets::StateOffsets;

use super::json;

/// The output of one step; the last message may exceed it by its overhead, and by `headers` that were held back.
const STEP_BYTES: Quantum = Quantum::new(16..=64 * 1024);

/// The most that an envelope adds to its message.
const OVERHEAD_MAX: usize = 150;

/// How the messages of a JSON stream are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Form {
    /// `envelope=true`
    pub(super) envelope: bool,
    /// `http.state_offsets`
    pub(super) state_offsets: bool,
    pub(super) token: IncarnationToken,
}

impl Form {
    /// Whether messages may differ from the stored ones, and so need an [`Encoder`].
    pub(super) fn rewrites(self) -> bool {
        self.envelope || self.state_offsets
    }

    /// An upper bound of what [`encode`] writes for these pieces, unless a message repeats the name `headers`.
    pub(super) fn max_len(self, pieces: &[Bytes]) -> usize {
        let messages: usize = pieces.iter().map(|piece| memchr_iter(json::END, piece).count()).sum();
        let overhead =
            usize::from(self.envelope) * OVERHEAD_MAX + usize::from(self.state_offsets) * state_offsets::OVERHEAD_MAX;
        pieces.iter().map(Bytes::len).sum::<usize>() + messages * overhead + "[]".len()
    }
}

/// Writes the array for whole messages that are in memory: the bytes of the stream of `reading` from `from` on.
///
/// `None` if their times or the ends of their appends are not at hand: they were trimmed or deleted, or only another node knows them.
/// `out` then has a part of the array.
pub(super) fn encode(reading: &Reading, from: Offset, pieces: &[Bytes], form: Form, out: &mut Vec<u8>) -> Option<()> {
    let mut encoder = Encoder::new(form);
    let end = Offset(from.0 + pieces.iter().map(|piece| piece.len() as u64).sum::<u64>());
    encoder.at = from;
    for piece in pieces {
        encoder.piece = piece.clone();
        encoder.write_at_hand(reading, end, out, usize::MAX);
        if !encoder.piece.is_empty() {
            return None;
        }
    }
    encoder.finish(out);
    Some(())
}

/// Encodes one array.
pub(super) struct Encoder {
    form: Form,
    state_offsets: Option<Box<StateOffsets>>,
    quoted: QuotedOffsets,
    /// Fetched bytes that are not encoded yet.
    piece: Bytes,
    /// The offset of these.
    at: Offset,
    state: State,
    /// The commit times of the next bytes.
    runs: VecDeque<TimedRun>,
    quoted_times: QuotedTimes,
    /// Set if these replace the envelopes.
    columns: Option<Box<Columns>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// Nothing is written yet.
    Start,
    /// In a message.
    Inside,
    /// After a message.
    Between,
}

impl Encoder {
    pub(super) fn new(form: Form) -> Self {
        Self {
            form,
            state_offsets: form.state_offsets.then(|| Box::new(StateOffsets::new(form.token))),
            quoted: QuotedOffsets::new(form.token),
            piece: Bytes::new(),
            at: Offset(0),
            state: State::Start,
            runs: VecDeque::new(),
            quoted_times: QuotedTimes::default(),
            columns: None,
        }
    }

    /// An encoder of compact envelopes. Its array must be the value of a member of an object, to which it adds two members.
    pub(super) fn compact(form: Form) -> Self {
        debug_assert!(form.envelope, "only envelopes have a compact form");
        Self {
            columns: Some(Box::default()),
            ..Self::new(form)
        }
    }

    /// Writes the next part of the array of all that is left of `reading`, which must be whole messages: at least one byte, and at most
    /// about [`STEP_BYTES`]. Returns whether the array is complete.
    ///
    /// # Errors
    /// If the bytes, their times or the ends of their appends cannot be read.
    pub(super) async fn next(&mut self, reading: &mut Reading, out: &mut Vec<u8>) -> Result<bool, ReadFailure> {
        if self.state != State::Start {
            // The connection asks for more for as long as it can send: other tasks run between two steps.
            rt::yield_now().await;
        }
        let begin = out.len();
        while out.len() == begin {
            if self.piece.is_empty() && reading.left() > 0 {
                self.at = reading.at();
                self.piece = reading.next().await?;
            }
            out.reserve(self.piece.len().min(STEP_BYTES.get()));
            self.write_at_hand(reading, reading.at(), out, begin + STEP_BYTES.get());
            if self.piece.is_empty() && reading.left() == 0 {
                self.finish(out);
                return Ok(true);
            }
            match &mut self.state_offsets {
                _ if self.piece.is_empty() || out.len() > begin => {}
                Some(offsets) if self.state == State::Inside => offsets.look_up(reading, self.at).await?,
                _ => self.runs = reading.times(self.at, reading.at()).await?.into(),
            }
        }
        Ok(false)
    }

    /// [`Self::write`] with what this node knows of the bytes before `fetched`.
    fn write_at_hand(&mut self, reading: &Reading, fetched: Offset, out: &mut Vec<u8>, limit: usize) {
        let times = |from| reading.times_at_hand(from, fetched);
        self.write(&times, &|from| reading.ends_at_hand(from, fetched), out, limit);
    }

    /// Encodes `piece` until it is empty, `out` has `limit` bytes, or a time or the end of an append is missing. `times` and `ends` return
    /// the next ones from an offset on.
    fn write(
        &mut self,
        times: &impl Fn(Offset) -> Vec<TimedRun>,
        ends: &impl Fn(Offset) -> Vec<Offset>,
        out: &mut Vec<u8>,
        limit: usize,
    ) {
        while !self.piece.is_empty() && out.len() < limit {
            let room = limit - out.len();
            let part = self.piece.len().min(room);
            if self.state != State::Inside && self.open(times, out).is_none() {
                return;
            }
            // Without envelopes, all messages that certainly fit are written at once.
            let batch = if self.form.envelope {
                0
            } else {
                part.min(room / state_offsets::GROWTH_MAX)
            };
            let end = memrchr(json::END, &self.piece[..batch]).or_else(|| memchr(json::END, &self.piece[..part]));
            let text = &self.piece[..end.map_or(part, |end| end + 1)];
            let begin = out.len();
            let written = if let Some(offsets) = &mut self.state_offsets {
                offsets.write(self.at, text, ends, out)
            } else {
                out.extend_from_slice(text);
                text.len()
            };
            let is_stopped = written < text.len();
            self.piece.advance(written);
            self.at = Offset(self.at.0 + written as u64);
            if batch > 0 {
                for byte in &mut out[begin..] {
                    // The unconditional store lets the compiler vectorize the loop.
                    *byte = if *byte == json::END { b',' } else { *byte };
                }
            }
            if is_stopped {
                return;
            }
            if end.is_some() {
                out.pop();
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

    /// Begins a message. `None`, and nothing is written, if its time is missing.
    fn open(&mut self, times: &impl Fn(Offset) -> Vec<TimedRun>, out: &mut Vec<u8>) -> Option<()> {
        let separator = if self.state == State::Start { b'[' } else { b',' };
        if self.form.envelope {
            if self.run().is_none() {
                self.runs = times(self.at).into();
            }
            let time_ms = self.run()?.time_ms;
            out.push(separator);
            match &mut self.columns {
                Some(columns) => columns.open(self.at, time_ms),
                None => self.open_envelope(out, time_ms),
            }
        } else {
            out.push(separator);
        }
        self.state = State::Inside;
        Some(())
    }

    fn open_envelope(&mut self, out: &mut Vec<u8>, time_ms: Option<u64>) {
        out.extend_from_slice(br#"{"offset":"#);
        out.extend_from_slice(self.quoted.of(self.at));
        out.extend_from_slice(br#","time":"#);
        match time_ms {
            Some(time_ms) => out.extend_from_slice(self.quoted_times.of(time_ms)),
            None => out.extend_from_slice(b"null"),
        }
        out.extend_from_slice(br#","value":"#);
    }

    fn close(&mut self, out: &mut Vec<u8>) {
        if let Some(columns) = &mut self.columns {
            columns.close(self.at);
        } else if self.form.envelope {
            out.extend_from_slice(br#","next":"#);
            out.extend_from_slice(self.quoted.of(self.at));
            out.push(b'}');
        }
        self.state = State::Between;
    }

    fn finish(&self, out: &mut Vec<u8>) {
        debug_assert!(self.state != State::Inside, "the array ends inside a message");
        out.extend_from_slice(if self.state == State::Start { b"[]" } else { b"]" });
        if let Some(columns) = &self.columns {
            columns.write(out);
        }
    }
}

#[cfg(test)]
mod tests;
