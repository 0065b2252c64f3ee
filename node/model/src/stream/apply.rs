//! The transition function: the rows that a command concerns, the command and its log position give the new rows and
//! the outcome.
//!
//! An append is refused for the first of these reasons: there is no such stream, `Stream-Incarnation` does not hold, the
//! stream is closed, the content type differs, `Stream-Seq` is not greater than the last one, the producer's numbers do
//! not follow, `If-Match` does not hold.
//! - A producer's duplicate is answered before `Stream-Seq` and `If-Match` are compared, since its first attempt has
//!   changed both.
//! - `If-Match` comes last: by RFC 9110, 13.2.1, a condition counts only where the request would succeed without it.
//!
//! A stream that has expired by the command's time counts as absent, and the same transition deletes its row. So expiry
//! depends on the log alone: it happens at the same entry on every node, and no other clock brings the stream back.
//!
//! The state of a producer is kept as long as its stream (protocol, 5.2.1, Producer State Cleanup: the stronger
//! guarantee), up to a [`ProducerLimit`]. Then [`Op::EvictProducer`] makes room for a new one.

use std::num::NonZeroU64;

use super::bucket::BucketRefusal;
use super::command::{
    Append, Command, Create, CreateKind, EvictProducer, Op, RenewTtl, SequenceHeaders, Trim, WriteOptions,
};
use super::content_type::same_content_type;
use super::copy::{CopyStatus, Imported};
use super::etag::Condition;
use super::fork::{ForkChange, ForkIntent, ForkOp, Reference};
use super::incarnation::IncarnationToken;
use super::limits::{
    CONTENT_TYPE_BYTES_MAX, NAME_BYTES_MAX, PRODUCER_ID_BYTES_MAX, PRODUCER_NUMBER_MAX, ProducerLimit,
    STREAM_SEQ_BYTES_MAX,
};
use super::name::StreamName;
use super::offset::Offset;
use super::outcome::{Field, Outcome, Refusal};
use super::position::StreamPosition;
use super::producer::{ProducerCheck, check_producer, find_duplicate};
use super::row::{Closing, Lifecycle, ProducerState, ProducerTuple, StreamRow};
use super::snapshot::{BlobChange, BlobRow, SnapshotOp};

/// The rows that a command concerns, as they are before it.
#[derive(Debug, Clone, Copy, Default)]
pub struct StateRead<'a> {
    /// The row of the command's stream, if the stream exists.
    pub row: Option<&'a StreamRow>,
    /// What that row's incarnation knows of the command's producer.
    pub producer_state: Option<&'a ProducerState>,
    /// Whether that row's incarnation has evicted producers. Read only where `producer_state` is `None`.
    pub has_evicted_producers: bool,
    /// How many producers a stream remembers.
    pub producer_limit: ProducerLimit,
    /// For [`Op::Import`]: what that row's incarnation knows of each of its producers.
    pub imported_producers: &'a [Option<ProducerState>],
    /// For [`Op::EvictProducer`]: the producer that has been idle longest, and since when. Of several, the first by its
    /// id.
    pub idlest: Option<(&'a str, u64)>,
    /// The seal of the group: see the documentation of `bucket`.
    pub sealed: u64,
    /// The row of the command's blob, if that is being uploaded.
    pub blob: Option<&'a BlobRow>,
    /// How many blobs of the group are being uploaded.
    pub uploads: usize,
    /// The fork intent of the command's token, if there is one.
    pub intent: Option<&'a ForkIntent>,
    /// The reference of the command's incarnation and token, if there is one.
    pub reference: Option<&'a Reference>,
    /// That of the group's [`History`](super::History), or 0 if there is none. Part of every [`IncarnationToken`].
    pub restores: u64,
    /// For a command with a [`RequestId`](super::RequestId): the log index of the last deletion in its slot, or 0.
    pub deleted_at: u64,
}

/// The position of a command in the log of its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogPosition {
    /// Log index of the entry.
    pub index: u64,
    /// The group's time before it: [`Transition::now_ms`] of the previous entry, 0 for the first.
    pub last_now_ms: u64,
}

/// What a command does. All of it is written in one batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transition {
    /// The answer.
    pub outcome: Outcome,
    /// The change of the stream's row.
    pub row: RowChange,
    /// The new state of the command's producer, for the incarnation of the row put.
    pub producer_state: Option<ProducerState>,
    /// The producer whose state is deleted. The row put is then marked as one that has evicted producers.
    pub evicted_producer: Option<String>,
    /// Where the command's body goes, if it is stored.
    pub stored: Option<StoredBody>,
    /// The appends and producers of an [`Op::Import`].
    pub imported: Option<Box<Imported>>,
    /// The incarnation whose producers and chunks are garbage now. Never that of a row put. (Chunks below a row's
    /// `earliest` are garbage, too; the caller sees that from the rows.)
    pub dropped: Option<u64>,
    /// Changes of blobs.
    pub blobs: BlobChange,
    /// Changes of fork intents and references.
    pub forks: Vec<ForkChange>,
    /// The group's time after this, in Unix milliseconds. Never less than [`LogPosition::last_now_ms`].
    pub now_ms: u64,
}

/// The change of a stream's row.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "one at a time is made, and taken apart at once: a box would cost each append an allocation"
)]
pub enum RowChange {
    /// None.
    Keep,
    /// This is the new row.
    Put(StreamRow),
    /// The row is deleted.
    Delete,
}

/// Where a body is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredBody {
    /// The incarnation of the row put, or a blob.
    pub incarnation: u64,
    /// Offset of the first byte.
    pub offset: Offset,
    /// Length in bytes; never 0.
    pub len: u64,
}

/// Applies a command. Total: every command has an outcome, whatever the rows.
#[must_use]
pub fn apply(state: StateRead<'_>, command: &Command, log_position: LogPosition) -> Transition {
    let now_ms = command.now_ms.max(log_position.last_now_ms);
    let found = state.row;
    let expired = found.filter(|row| row.is_expired(now_ms));
    // An expired source stays for its forks.
    let tombstone = expired.filter(|row| row.refs > 0).map(StreamRow::to_tombstone);
    let state = match expired {
        Some(_) => StateRead {
            row: tombstone.as_ref(),
            producer_state: None,
            deleted_at: log_position.index,
            ..state
        },
        None => state,
    };
    let evaluation = Evaluation {
        state,
        stream: &command.stream,
        options: command.options,
        body_len: command.body_len(),
        index: log_position.index,
        now_ms,
    };
    let result = check_lengths(command).and_then(|()| evaluation.run(&command.op));
    let mut transition = result.unwrap_or_else(|refusal| evaluation.unchanged(Outcome::Refused(refusal)));
    let row = match &transition.row {
        RowChange::Put(row) => Some(row),
        RowChange::Keep | RowChange::Delete => state.row,
    };
    transition.outcome.set_token(row.map(|row| evaluation.token(row)));
    if let Some(expired) = expired {
        debug_assert!(
            expired
                .lifetime
                .ttl_ms()
                .is_none_or(|ttl_ms| expired.last_used_ms.saturating_add(ttl_ms) <= now_ms),
            "a stream expires within its TTL"
        );
        let change = match tombstone {
            Some(tombstone) => RowChange::Put(tombstone),
            None => {
                transition.dropped = Some(expired.incarnation);
                let release = expired.pending_release(&command.stream);
                transition.forks.extend(release.map(|release| release.change()));
                RowChange::Delete
            }
        };
        if transition.row == RowChange::Keep {
            transition.row = change;
        }
    }
    if let Some(before) = found {
        if command.options.lifecycle.records_snapshot && !matches!(command.op, Op::Snapshot(_)) {
            transition.record_snapshot(before);
        }
        transition.drop_detached_snapshot(before);
    }
    transition
}

/// A command that is being applied, with the rows that it reads.
#[derive(Clone, Copy)]
pub(super) struct Evaluation<'a> {
    pub(super) state: StateRead<'a>,
    pub(super) stream: &'a StreamName,
    pub(super) options: WriteOptions,
    pub(super) body_len: u64,
    pub(super) index: u64,
    pub(super) now_ms: u64,
}

impl<'a> Evaluation<'a> {
    fn run(self, op: &Op) -> Result<Transition, Refusal> {
        if let Some(request) = self.options.lifecycle.request {
            request.check(self.state.deleted_at)?;
        }
        self.check_incarnation(op)?;
        match op {
            Op::Fork(op) => self.fork(op),
            // An abandoned upload is dropped, whatever has become of its stream.
            Op::Snapshot(op @ SnapshotOp::Drop { .. }) => self.snapshot(op),
            _ if self.state.row.is_some_and(|row| row.is_tombstone) => Err(Refusal::Gone),
            Op::Create(create) => self.create(create, None, &SequenceHeaders::default()),
            Op::SequencedCreate(create) => match &create.kind {
                CreateKind::Stream(stream) => self.create(stream, None, &create.sequence),
                CreateKind::StreamAt(stream, start) => self.create(stream, Some(*start), &create.sequence),
                CreateKind::Fork(fork) => self.commit_fork(fork, &create.sequence),
            },
            Op::EvictProducer(evict) => self.evict_producer(*evict),
            Op::Append(append) => self.append(append),
            Op::Delete(delete) => self.delete(delete),
            Op::Discard => self.discard(),
            Op::Trim(trim) => self.trim(*trim),
            Op::RenewTtl(renew) => self.renew_ttl(*renew),
            Op::RestartTtl { at_ms } => self.restart_ttl(*at_ms),
            Op::RewindTimers => self.rewind_timers(),
            Op::Import(import) => self.import(import),
            Op::Expire => self.expire(),
            Op::KeepAlive => self.keep_alive(),
            Op::CloseIdle => self.close_idle(),
            Op::SetRetention(set) => self.set_retention(set),
            Op::WakeEvent => self.append_wake_event(),
            // These have no stream, and are applied elsewhere.
            Op::Bucket(_)
            | Op::Tiered(_)
            | Op::Clip(_)
            | Op::Carve(_)
            | Op::RewindTime
            | Op::StartHistory { .. }
            | Op::Subscription(_) => Err(Refusal::NotFound),
            Op::Snapshot(op) => self.snapshot(op),
        }
    }

    /// Checks `Stream-Incarnation`. A command that needs a live stream and finds none is refused for that instead.
    fn check_incarnation(self, op: &Op) -> Result<(), Refusal> {
        let Some(expected) = self.options.incarnation else {
            return Ok(());
        };
        let current = match self.state.row {
            Some(row) if !row.is_tombstone => Some(self.token(row)),
            None if matches!(op, Op::Create(_) | Op::SequencedCreate(_)) => None,
            _ => return Ok(()),
        };
        match current == Some(expected) {
            true => Ok(()),
            false => Err(Refusal::IncarnationMismatch { current }),
        }
    }

    fn token(self, row: &StreamRow) -> IncarnationToken {
        IncarnationToken::of(self.stream, row, self.state.restores)
    }

    fn nonce(self) -> Option<NonZeroU64> {
        self.options.lifecycle.request.map(|request| request.nonce)
    }

    /// Whether this is another attempt of the request that a row names.
    fn repeats(self, nonce: Option<NonZeroU64>) -> bool {
        nonce.is_some() && nonce == self.nonce()
    }

    /// `PUT`. Where the stream exists, nothing is stored, and `sequence` only tells whether this is a retry.
    fn create(self, create: &Create, start: Option<Offset>, sequence: &SequenceHeaders) -> Result<Transition, Refusal> {
        let earliest = start.unwrap_or_default();
        let tail = Offset(earliest.0.checked_add(self.body_len).ok_or(Refusal::Full)?);
        if let Some(row) = self.state.row {
            let position = row.position();
            if self.repeats(row.lifecycle.created_by) {
                let position = if create.closed {
                    position
                } else {
                    position.rewound_to(tail)
                };
                return Ok(self.unchanged(Outcome::Created { position }));
            }
            let content_type = row.content_type.clone();
            let duplicate = sequence
                .producer
                .as_ref()
                .and_then(|tuple| self.duplicate(position, tuple));
            let same = row.base.is_none()
                && row.json_mode == self.options.json_mode
                && same_content_type(&content_type, &create.content_type)
                // It may have been closed since the first attempt.
                && (position.closed == create.closed || (position.closed && duplicate.is_some()))
                && row.lifetime == create.lifetime
                && row.lifecycle.matches(&self.options.lifecycle)
                && (start.is_none_or(|start| start == row.earliest) || duplicate.is_some())
                && create.retention.or(row.retention) == row.retention;
            if !same {
                return Err(Refusal::Conflict { position, content_type });
            }
            if let Some(duplicate) = duplicate {
                return Ok(self.unchanged(duplicate));
            }
            check_if_match(create.if_match.as_ref(), position)?;
            return Ok(self.unchanged(Outcome::Exists { position, content_type }));
        }
        check_registry_index(self.state.sealed, create.registry_index)?;
        if create.if_match.is_some() {
            return Err(Refusal::IfMatch { position: None });
        }
        sequence.may_begin()?;
        let row = StreamRow {
            earliest,
            tail,
            closed: create.closed.then(|| sequence.closing()),
            lifetime: create.lifetime,
            retention: create.retention.or(create.retention_default),
            lifecycle: Lifecycle {
                had_snapshot: earliest > Offset(0) && self.options.lifecycle.records_snapshot,
                ..Lifecycle::default()
            },
            ..StreamRow::new(self.index, create.content_type.clone(), self.now_ms)
        };
        Ok(self.created(row, earliest, sequence))
    }

    /// A new stream with this row, whose first own byte is at `start`.
    pub(super) fn created(self, mut row: StreamRow, start: Offset, sequence: &SequenceHeaders) -> Transition {
        row.json_mode = self.options.json_mode;
        row.lifecycle.idle_timeout_s = self.options.lifecycle.idle_timeout_s;
        row.lifecycle.created_by = self.nonce();
        row.last_seq.clone_from(&sequence.seq);
        self.note_append(&mut row);
        let producer_state = self.record_producer(&mut row, sequence.producer.as_ref());
        let position = row.position();
        Transition {
            producer_state,
            stored: self.stored(&row, start),
            ..self.put(row, Outcome::Created { position })
        }
    }

    pub(super) fn append(self, append: &Append) -> Result<Transition, Refusal> {
        if self.body_len == 0 && !append.close && !append.is_claim(self.body_len) {
            return Err(Refusal::EmptyAppend);
        }
        let row = self.state.row.ok_or(Refusal::NotFound)?;
        let position = row.position();

        if let Some(closing) = &row.closed {
            if self.repeats(row.lifecycle.closed_by) {
                let producer = append.producer.as_ref().map(ProducerTuple::accepted);
                return Ok(self.unchanged(Outcome::Appended { position, producer }));
            }
            return match &append.producer {
                Some(tuple) if closing.by.as_ref() == Some(tuple) => {
                    let producer = tuple.accepted();
                    Ok(self.used(row, Outcome::Duplicate { position, producer }))
                }
                // A transient producer can rely on a rejection to mean that its append is not stored.
                Some(tuple) if self.options.lifecycle.is_transient => {
                    let duplicate = self.duplicate(position, tuple).ok_or(Refusal::Closed { position })?;
                    Ok(self.used(row, duplicate))
                }
                None if self.body_len == 0 && append.close => Ok(self.used(row, Outcome::AlreadyClosed { position })),
                _ => Err(Refusal::Closed { position }),
            };
        }

        let same_mode = self.options.json_mode == row.json_mode;
        let same_type = |sent: &String| same_mode && same_content_type(sent, &row.content_type);
        if self.body_len > 0 && !append.content_type.as_ref().is_some_and(same_type) {
            let expected = row.content_type.clone();
            return Err(Refusal::ContentType { expected });
        }

        let check = append.producer.as_ref();
        let check = check.map(|tuple| (check_producer(self.state.producer_state, tuple), tuple));
        if let Some(duplicate) = check.and_then(|(_, tuple)| self.duplicate(position, tuple)) {
            return Ok(self.used(row, duplicate));
        }
        if let (Some(seq), Some(last)) = (&append.seq, &row.last_seq)
            && seq.as_bytes() <= last.as_bytes()
        {
            let last = last.clone();
            return Err(Refusal::StreamSeq { position, last });
        }
        if let Some((check, tuple)) = check {
            self.admit_producer(check, tuple, row)?;
        }
        check_if_match(append.if_match.as_ref(), position)?;

        let tail = Offset(row.tail.0.checked_add(self.body_len).ok_or(Refusal::Full)?);
        let mut row = StreamRow {
            tail,
            written_ms: self.now_ms,
            closed: append.close.then(|| Closing {
                by: append.producer.clone(),
            }),
            last_seq: append.seq.clone().or_else(|| row.last_seq.clone()),
            ..row.clone()
        };
        self.note_append(&mut row);
        let producer = append.producer.as_ref();
        let outcome = Outcome::Appended {
            position: row.position(),
            producer: producer.map(ProducerTuple::accepted),
        };
        Ok(Transition {
            producer_state: self.record_producer(&mut row, producer),
            stored: self.stored(&row, position.tail),
            ..self.put(row, outcome)
        })
    }

    /// The outcome of a producer's append to a stream at this position, if it is stored already.
    fn duplicate(self, position: StreamPosition, tuple: &ProducerTuple) -> Option<Outcome> {
        let producer = find_duplicate(self.state.producer_state, tuple)?;
        let position = self.state.producer_state?.position_of_duplicate(tuple.seq, position);
        Some(Outcome::Duplicate { position, producer })
    }

    fn record_producer(self, row: &mut StreamRow, tuple: Option<&ProducerTuple>) -> Option<ProducerState> {
        let (is_transient, limit) = (self.options.lifecycle.is_transient, self.state.producer_limit);
        tuple.map(|tuple| tuple.record(row, self.state.producer_state, is_transient, limit, self.now_ms))
    }

    /// Appends to any JSON stream: all have the same framing.
    fn append_wake_event(mut self) -> Result<Transition, Refusal> {
        let row = self.state.row.ok_or(Refusal::NotFound)?;
        self.options.json_mode = row.json_mode;
        self.append(&Append {
            content_type: row.is_json().then(|| row.content_type.clone()),
            close: false,
            producer: None,
            seq: None,
            if_match: None,
        })
    }

    /// Turns the check of an append that is no duplicate into its refusal, if it is to be refused.
    fn admit_producer(self, check: ProducerCheck, tuple: &ProducerTuple, row: &StreamRow) -> Result<(), Refusal> {
        let (received, limit) = (tuple.seq, self.state.producer_limit);
        let (is_unknown, options) = (self.state.producer_state.is_none(), self.options.lifecycle);
        let may_be_forgotten = |age_s| row.lifecycle.cohorts.may_have_forgotten(age_s, limit, self.now_ms);
        if is_unknown && options.retry_age_s.is_some_and(may_be_forgotten) {
            return Err(Refusal::ProducerEvicted { received });
        }
        let needs_room = is_unknown && !options.is_transient;
        match check {
            ProducerCheck::Fenced { epoch } => Err(Refusal::Fenced { epoch }),
            // The producer may have been evicted: then no earlier append will follow that closes the gap.
            ProducerCheck::Gap { .. } if needs_room && self.state.has_evicted_producers => {
                Err(Refusal::ProducerEvicted { received })
            }
            ProducerCheck::Gap { expected } => Err(Refusal::Gap { expected, received }),
            ProducerCheck::MustStartAtZero => Err(Refusal::MustStartAtZero { received }),
            ProducerCheck::Accept if needs_room && row.producers >= limit.0 => Err(Refusal::TooManyProducers),
            ProducerCheck::Accept | ProducerCheck::Duplicate(_) => Ok(()),
        }
    }

    /// Makes room for a new producer, if there is none.
    fn evict_producer(self, evict: EvictProducer) -> Result<Transition, Refusal> {
        let row = self.state.row.ok_or(Refusal::NotFound)?;
        if row.producers < self.state.producer_limit.0 {
            return Ok(self.alive(row.clone()));
        }
        let is_idle = |since_ms: u64| since_ms.saturating_add(evict.idle_ms) <= self.now_ms;
        match self.state.idlest {
            Some((id, since_ms)) if is_idle(since_ms) => Ok(Transition {
                evicted_producer: Some(id.to_owned()),
                ..self.alive(StreamRow {
                    producers: row.producers - 1,
                    ..row.clone()
                })
            }),
            _ => Err(Refusal::TooManyProducers),
        }
    }

    fn trim(self, trim: Trim) -> Result<Transition, Refusal> {
        let row = self.incarnation(trim.incarnation)?;
        Ok(self.trimmed(row, trim.below, |position| Outcome::Trimmed { position }))
    }

    /// Deletes the bytes below an offset. `outcome` makes the answer from the position after that.
    pub(super) fn trimmed(
        self,
        row: &StreamRow,
        below: Offset,
        outcome: impl FnOnce(StreamPosition) -> Outcome,
    ) -> Transition {
        let mut row = row.clone();
        let is_changed = row.trim(below);
        let outcome = outcome(row.position());
        if is_changed {
            self.put(row, outcome)
        } else {
            self.unchanged(outcome)
        }
    }

    fn renew_ttl(self, renew: RenewTtl) -> Result<Transition, Refusal> {
        let mut row = self.incarnation(renew.incarnation)?.clone();
        row.renew_ttl(self.now_ms);
        Ok(self.alive(row))
    }

    fn restart_ttl(self, at_ms: u64) -> Result<Transition, Refusal> {
        let mut row = self.state.row.ok_or(Refusal::NotFound)?.clone();
        row.renew_ttl(at_ms);
        Ok(self.alive(row))
    }

    /// Applies what is due by now, except expiry of the stream, which `apply` has seen to.
    fn expire(self) -> Result<Transition, Refusal> {
        let mut row = self.state.row.ok_or(Refusal::NotFound)?.clone();
        row.apply_retention(self.now_ms);
        row.deadline_key_ms = row.due_ms();
        Ok(self.alive(row))
    }

    /// The stream's row, if it is of this incarnation.
    fn incarnation(self, incarnation: u64) -> Result<&'a StreamRow, Refusal> {
        let row = self.state.row.filter(|row| row.incarnation == incarnation);
        row.ok_or(Refusal::NotFound)
    }

    /// The stream continues with this row, which may be the one it has.
    pub(super) fn alive(self, row: StreamRow) -> Transition {
        let outcome = Outcome::Alive {
            position: row.position(),
            last_used_ms: row.last_used_ms,
        };
        if self.state.row == Some(&row) {
            return self.unchanged(outcome);
        }
        self.put(row, outcome)
    }

    /// What follows an append or a close: the TTL is renewed, the oldest bytes may go, and a close gets its reason.
    fn note_append(self, row: &mut StreamRow) {
        row.set_copy_status(CopyStatus::Modified);
        row.renew_ttl(self.now_ms);
        if self.body_len > 0 {
            row.add_mark(self.now_ms);
            row.apply_retention(self.now_ms);
        }
        row.update_deadline_key();
        if row.closed.is_some() {
            row.lifecycle.close_reason = self.options.lifecycle.close_reason;
            row.lifecycle.closed_by = self.nonce();
        }
    }

    /// An answer that changes nothing but the time of the last use.
    fn used(self, row: &StreamRow, outcome: Outcome) -> Transition {
        if !row.needs_ttl_renewal(self.now_ms) {
            return self.unchanged(outcome);
        }
        let mut row = row.clone();
        row.renew_ttl(self.now_ms);
        self.put(row, outcome)
    }

    pub(super) fn stored(self, row: &StreamRow, offset: Offset) -> Option<StoredBody> {
        (self.body_len > 0).then_some(StoredBody {
            incarnation: row.incarnation,
            offset,
            len: self.body_len,
        })
    }

    /// An answer, and a new row for the stream.
    pub(super) fn put(self, row: StreamRow, outcome: Outcome) -> Transition {
        Transition {
            row: RowChange::Put(row),
            ..self.unchanged(outcome)
        }
    }

    /// An answer that changes nothing but the group's time.
    pub(super) fn unchanged(self, outcome: Outcome) -> Transition {
        Transition {
            outcome,
            row: RowChange::Keep,
            producer_state: None,
            evicted_producer: None,
            stored: None,
            imported: None,
            dropped: None,
            blobs: BlobChange::default(),
            forks: Vec::new(),
            now_ms: self.now_ms,
        }
    }
}

/// Checks the `If-Match` of a write to a stream at this position.
pub(super) fn check_if_match(condition: Option<&Condition>, position: StreamPosition) -> Result<(), Refusal> {
    if condition.is_none_or(|condition| condition.allows_write(Some(&position))) {
        return Ok(());
    }
    let position = Some(position);
    Err(Refusal::IfMatch { position })
}

/// Refuses fields that are too long. `http` has done so before; this bounds the rows whatever the log holds.
fn check_lengths(command: &Command) -> Result<(), Refusal> {
    let check = |fits: bool, field| if fits { Ok(()) } else { Err(Refusal::TooLong { field }) };
    let fork = command.fork_commit();
    let other = match &command.op {
        Op::Fork(op) => op.other_stream(),
        _ => fork.map(|fork| &fork.base.source),
    };
    for name in [Some(&command.stream), other].into_iter().flatten() {
        let longest = name.bucket().len().max(name.name().len());
        check(longest <= NAME_BYTES_MAX, Field::Name)?;
    }
    let (content_type, seq) = match &command.op {
        Op::Create(create) => (Some(&create.content_type), None),
        Op::Append(append) => (append.content_type.as_ref(), append.seq.as_ref()),
        Op::SequencedCreate(create) => {
            let content_type = match &create.kind {
                CreateKind::Stream(stream) | CreateKind::StreamAt(stream, _) => &stream.content_type,
                CreateKind::Fork(fork) => &fork.content_type,
            };
            (Some(content_type), create.sequence.seq.as_ref())
        }
        Op::Import(import) => {
            // The checksums of its appends are computed from the body, so that must be in the entry.
            let is_valid = command.external_body.is_none() && import.check(command.body_len()).is_ok();
            return check(is_valid, Field::Import);
        }
        Op::Fork(ForkOp::Prepare(prepare)) => (prepare.request.content_type.as_ref(), None),
        _ => (fork.map(|fork| &fork.content_type), None),
    };
    let is_short = |text: Option<&String>, bytes_max| text.is_none_or(|text| text.len() <= bytes_max);
    check(is_short(content_type, CONTENT_TYPE_BYTES_MAX), Field::ContentType)?;
    check(is_short(seq, STREAM_SEQ_BYTES_MAX), Field::StreamSeq)?;
    if let Some(ProducerTuple { id, epoch, seq }) = command.producer() {
        check(
            !id.is_empty() && !id.starts_with('\0') && id.len() <= PRODUCER_ID_BYTES_MAX,
            Field::ProducerId,
        )?;
        let largest = *epoch.max(seq);
        check(largest <= PRODUCER_NUMBER_MAX, Field::ProducerNumber)?;
    }
    Ok(())
}

/// Refuses a create if its sender saw the bucket live at `registry_index`, before the seal of the group.
pub(super) fn check_registry_index(sealed: u64, registry_index: u64) -> Result<(), Refusal> {
    if registry_index < sealed {
        return Err(Refusal::Bucket(BucketRefusal::Sealed { at: sealed }));
    }
    Ok(())
}
