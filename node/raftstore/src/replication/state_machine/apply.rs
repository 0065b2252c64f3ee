//! Applying committed entries: the stream state machine decides, and one batch of the index stores the result.
//!
//! The bytes of a body are in the journal already, as part of the entry, or in the cold store. Chunk rows refer to them.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use net::rt::Quantum;
use node_model::lock_labels;
use node_model::stream::{
    BlobChange, Command, EVICTED_PRODUCERS, ForkOp, History, LogPosition, Op, Outcome, PIECE_BYTES, ProducerState,
    RowChange, StateRead, StoredBody, StreamName, StreamPosition, StreamRow, Transition, apply, copy::Imported,
};

use super::changes::{ChangedStream, Changes};
use super::clip::{apply_carve, apply_clip};
use super::idle_producers::producer_limit;
use super::tiering::apply_tiered;
use super::{GroupState, StateMachine, imports};
use crate::keys::{Location, ObjectLocation};
use crate::replication::{
    adapter::types::{ApplyResult, Entry, LogId, Payload, StoredMembership},
    log::codec::next_index,
    tail_cache::AppliedAppend,
};

/// Bytes of bodies after which the index is flushed, however few entries they came in. After a crash the rest of the log is read again,
/// and openraft reads many entries at once.
const UNFLUSHED_BYTES_MAX: Quantum = Quantum::new(32 << 10..=64 << 20);

impl StateMachine {
    /// Applies entries that follow the last one applied, in one batch. Their bytes must be durable here.
    ///
    /// # Errors
    /// If the index fails or an entry is damaged. The group must stop then: memory may be ahead of the index.
    pub(crate) fn apply(&self, entries: &[Entry]) -> io::Result<Vec<ApplyResult>> {
        let mut guard = self.state_for(lock_labels::APPLY);
        let state = &mut *guard;
        let rows = self.rows(state);
        let (mut changes, mut changed) = (Changes::new(rows), BTreeMap::new());
        let mut results = Vec::with_capacity(entries.len());
        let mut has_only_appends = true;
        // Every early return leaves a part of the batch in memory only.
        let was_ahead = std::mem::replace(&mut state.is_ahead_of_rows, true);
        for entry in entries {
            let id = entry.log_id;
            let expected = state.applied_next();
            if id.index != expected {
                return Err(io::Error::other(format!(
                    "cannot apply entry {id}: expected index {expected}"
                )));
            }
            let mut before_ms = state.position.last_now_ms;
            has_only_appends &= matches!(entry.payload, Payload::Normal(_));
            let (outcome, tag) = match &entry.payload {
                Payload::Blank => (None, 0),
                Payload::Membership(membership) => {
                    state.position.membership = StoredMembership::new(Some(id), membership.clone());
                    changes.has_new_membership = true;
                    // The tag of a blank entry: a restored log has one in this place.
                    (None, 0)
                }
                Payload::Normal(envelope) => {
                    state.unflushed_bytes += envelope.body.len();
                    let command = Command::decode_up_to(self.limits.log_format, &envelope.meta, envelope.body.clone())?;
                    has_only_appends &= matches!(command.op, Op::Append(_)) && !command.stream.is_reserved();
                    if matches!(
                        command.op,
                        Op::Tiered(_) | Op::Clip(_) | Op::Carve(_) | Op::EvictProducer(_)
                    ) {
                        // These read rows that entries of this very batch may have changed.
                        changed.extend(self.write(state, std::mem::replace(&mut changes, Changes::new(rows)))?);
                    }
                    if command.op == Op::RewindTime {
                        before_ms = before_ms.min(command.now_ms);
                    }
                    let outcome = self.apply_command(state, &mut changes, id, command)?;
                    let command = crc32c::crc32c_append(crc32c::crc32c(&envelope.meta), &envelope.body);
                    let tag = (u64::from(command) << 32) | u64::from(crc32c::crc32c(&outcome.encode_for_digest()));
                    (Some(outcome), tag)
                }
            };
            debug_assert!(
                state.position.last_now_ms >= before_ms,
                "entry {id} sets the group's time back"
            );
            state.position.applied = Some(id);
            state.position.digest = chain(state.position.digest, id, tag);
            results.push(ApplyResult(outcome));
        }
        changed.extend(self.write(state, changes)?);
        state.is_ahead_of_rows = was_ahead;
        let is_maintenance_due = state.has_garbage() || self.is_flush_due(state);
        self.publish_applied(state);
        // The next entries then reuse this memory while it is still in the CPU's caches.
        if state.position.membership.membership().nodes().nth(1).is_none() {
            self.log.forget_below(state.applied_next());
        }
        drop(guard);
        self.applied_more.notify_waiters();
        // Followers report the readers of streams, but not those who wait for anything else.
        if !has_only_appends {
            self.log.shared.news.announce_commits();
        }
        if is_maintenance_due {
            self.maintenance_due.notify_one();
        }
        for (stream, ChangedStream { row, .. }) in changed {
            self.observer.changed(self.group, &stream, row.as_deref());
            // An incarnation is the index of the entry that created the stream.
            if row
                .zip(entries.first())
                .is_some_and(|(row, first)| row.incarnation >= first.log_id.index)
            {
                self.observer.created(&stream);
            }
        }
        Ok(results)
    }

    /// Whether so much was applied since the last flush of the index that a restart would take long, or the index much memory.
    pub(crate) fn is_flush_due(&self, state: &GroupState) -> bool {
        let unflushed = state.applied_next() - next_index(state.flushed.applied);
        unflushed >= self.limits.flush_entries || state.unflushed_bytes >= UNFLUSHED_BYTES_MAX.get()
    }

    fn apply_command(
        &self,
        state: &mut GroupState,
        changes: &mut Changes<'_>,
        id: LogId,
        command: Command,
    ) -> io::Result<Outcome> {
        match (&command.op, &command.external_body) {
            (_, Some(body)) => self.require_cold_store(body.object)?,
            (Op::Tiered(tiered), _) if !tiered.runs.is_empty() => self.require_cold_store(tiered.object)?,
            _ => {}
        }
        let log_position = LogPosition {
            index: id.index,
            last_now_ms: state.position.last_now_ms,
        };
        if let Op::Bucket(op) = command.op {
            let (outcome, now_ms) = changes.apply_to_bucket(&command, op, log_position)?;
            state.position.last_now_ms = now_ms;
            return Ok(outcome);
        }
        state.position.last_now_ms = state.position.last_now_ms.max(command.now_ms);
        match &command.op {
            Op::Tiered(tiered) => {
                let is_valid = tiered.is_valid_in(id.leader_id.term);
                if is_valid {
                    apply_tiered(state, changes, tiered)?;
                }
                return Ok(Outcome::Tiered { is_valid });
            }
            Op::Clip(clips) => {
                clips.iter().try_for_each(|clip| apply_clip(state, changes, clip))?;
                return Ok(Outcome::APPLIED);
            }
            Op::Carve(carves) => {
                carves.iter().try_for_each(|carve| apply_carve(state, changes, carve))?;
                return Ok(Outcome::APPLIED);
            }
            Op::StartHistory { restores } => {
                let history = History::started(state.history(), state.position.last_now_ms, *restores);
                changes.batch.put(changes.rows.history_key(), history.encode());
                state.resident.history = Some(history);
                return Ok(Outcome::APPLIED);
            }
            Op::RewindTime => {
                if state.position.last_now_ms > command.now_ms.saturating_add(Op::AHEAD_MS_MAX) {
                    state.position.last_now_ms = command.now_ms;
                }
                // Also otherwise, so that a repeated request completes the work of a leader that has failed.
                self.has_timers_to_rewind.store(true, Ordering::Relaxed);
                return Ok(Outcome::APPLIED);
            }
            Op::Subscription(op) => return changes.apply_to_subscriptions(state, id.index, op),
            _ => {}
        }
        let row = match changes.streams.get(&command.stream) {
            Some(changed) => changed.row.clone(),
            None => self.row(state, &command.stream)?,
        };
        let transition = self.decide(state, changes, row.as_deref(), &command, log_position)?;
        state.position.last_now_ms = transition.now_ms;
        if let (Some(external_body), Some(stored)) = (&command.external_body, &transition.stored)
            && !external_body.is_valid_in(id.leader_id.term, stored.incarnation)
        {
            return Ok(Outcome::NOT_STORED);
        }
        self.record(state, changes, id.index, row.as_deref(), command, transition)
    }

    /// Reads what a command needs, and lets the stream state machine decide.
    fn decide(
        &self,
        state: &mut GroupState,
        changes: &mut Changes<'_>,
        row: Option<&StreamRow>,
        command: &Command,
        log_position: LogPosition,
    ) -> io::Result<Transition> {
        let producer_limit = producer_limit();
        let (mut producer_state, mut has_evicted_producers) = (None, false);
        if let (Some(row), Some(tuple)) = (row, command.producer()) {
            let producer = |id: &str| changes.producer(state, row.incarnation, id);
            producer_state = row.find_producer(&tuple.id, producer_limit, producer)?;
            // Only a full stream evicts, one producer at a time.
            if producer_state.is_none() && tuple.seq > 0 && row.producers + 1 >= producer_limit.0 {
                has_evicted_producers = producer(EVICTED_PRODUCERS)?.is_some();
            }
        }
        let mut imported_producers = Vec::new();
        if let (Some(row), Op::Import(import)) = (row, &command.op) {
            let get = |id: &str| changes.producer(state, row.incarnation, id);
            for producer in &import.producers {
                imported_producers.push(row.find_producer(&producer.id, producer_limit, get)?);
            }
        }
        let idlest = match (row, &command.op) {
            (Some(row), Op::EvictProducer(_)) if row.producers >= producer_limit.0 => {
                let idle = &mut state.caches.idle_producers;
                idle.idlest(changes.rows, row.incarnation, log_position.last_now_ms)?
            }
            _ => None,
        };
        let (intent, reference) = changes.fork_rows(command)?;
        let sealed = match command.op {
            Op::Create(_) | Op::SequencedCreate(_) | Op::Fork(ForkOp::Commit(_)) => changes.sealed()?,
            _ => 0,
        };
        let deleted_at = match command.options.lifecycle.request {
            Some(_) => changes.track_deletions(&command.stream)?,
            None => 0,
        };
        let read = StateRead {
            row,
            producer_state: producer_state.as_ref(),
            has_evicted_producers,
            producer_limit,
            imported_producers: &imported_producers,
            idlest: idlest.as_ref().map(|(since_ms, id)| (id.as_str(), *since_ms)),
            intent: intent.as_ref(),
            reference: reference.as_ref(),
            sealed,
            deleted_at,
            blob: command.blob().and_then(|blob| state.uploads().get(&blob)),
            uploads: state.uploads().len(),
            // No command checks a token before the row exists. Until then this only enters the token of the response.
            restores: state
                .history()
                .map_or_else(|| self.cluster.restores(), |history| history.restores),
        };
        Ok(apply(read, command, log_position))
    }

    /// Adds a transition to the changes.
    fn record(
        &self,
        state: &mut GroupState,
        changes: &mut Changes<'_>,
        index: u64,
        old: Option<&StreamRow>,
        command: Command,
        transition: Transition,
    ) -> io::Result<Outcome> {
        let row = match transition.row {
            RowChange::Keep => None,
            RowChange::Delete => Some(None),
            RowChange::Put(row) => {
                if let (Some(producer_state), Some(tuple)) = (transition.producer_state, command.producer()) {
                    changes.set_producer(row.incarnation, &producer_state.row_id(&tuple.id), Some(producer_state));
                    if let Some(old) = old {
                        changes.delete_obsolete_cohort(old, &row);
                    }
                }
                if let (Some(imported), Some(old)) = (&transition.imported, old) {
                    for (id, producer_state) in &imported.producers {
                        changes.set_producer(row.incarnation, &producer_state.row_id(id), Some(*producer_state));
                    }
                    changes.delete_obsolete_cohort(old, &row);
                }
                if let Some(id) = &transition.evicted_producer {
                    let evicted = ProducerState {
                        epoch: 0,
                        seq: 0,
                        next: row.tail,
                        used_ms: transition.now_ms,
                        closed: false,
                        transient: None,
                    };
                    changes.set_producer(row.incarnation, id, None);
                    changes.set_producer(row.incarnation, EVICTED_PRODUCERS, Some(evicted));
                }
                Some(Some(Arc::new(row)))
            }
        };
        let new = row.as_ref().map_or(old, Option::as_deref);
        if row.is_some() {
            changes.set_stream(&command.stream, old, new);
            changes.match_watches(state, index, &command, old, new)?;
        }
        changes.count_stream(&command.stream, old.is_some(), new.is_some())?;
        // A stream with forks is deleted in two steps: it becomes a tombstone, and later frees its name.
        let identity = |row: &StreamRow| (row.incarnation, row.is_tombstone);
        if old.is_some() && old.map(identity) != new.map(identity) {
            changes.record_deletion(&command.stream, index)?;
        }
        if let (Some(old), Some(new)) = (old, new.filter(|new| new.is_retained_by_forks())) {
            changes.free_uninherited(state.backlog(), old, new, &transition.forks)?;
        }
        changes.set_forks(transition.forks);
        if let Some(body) = &transition.stored {
            self.store(state, changes, index, body, &command, transition.imported.as_deref())?;
        }
        set_blobs(state, changes, transition.blobs);
        if let Some(row) = row {
            match changes.streams.get_mut(&command.stream) {
                Some(changed) => changed.row = row,
                None => {
                    let before = position(old);
                    changes.streams.insert(command.stream, ChangedStream { before, row });
                }
            }
        }
        if let Some(incarnation) = transition.dropped {
            changes.delete_producers(incarnation)?;
            changes.discard(&mut state.tiers, incarnation);
        }
        Ok(transition.outcome)
    }

    /// Puts the rows that say where the bytes of a body are: in the cold store already, or in the journal with their entry.
    fn store(
        &self,
        state: &mut GroupState,
        changes: &mut Changes<'_>,
        index: u64,
        stored: &StoredBody,
        command: &Command,
        imported: Option<&Imported>,
    ) -> io::Result<()> {
        let time_ms = state.history().map(|_| state.position.last_now_ms);
        if let Some(external_body) = &command.external_body {
            let object = external_body.object;
            let placed = |(offset, frame_len, len, crc32c)| {
                (
                    Location::Cold(ObjectLocation {
                        object,
                        offset,
                        frame_len,
                    }),
                    len,
                    crc32c,
                )
            };
            changes.put_chunks(stored, time_ms, external_body.pieces().map(placed));
            state.tiers.refer(object, stored.len, stored.len);
            state.tiers.put_objects(&mut changes.batch, changes.rows, [object]);
            return Ok(());
        }
        let slot = self.log.state().slot(index);
        let Some(slot) = slot.filter(|slot| u64::from(slot.body_len) == stored.len) else {
            return Err(io::Error::other(format!(
                "the body of entry {index} is missing from the log"
            )));
        };
        // The index may become durable at any time, and a chunk row must never outlive its bytes.
        debug_assert!(
            self.log.is_synced(&slot),
            "entry {index} is applied before it is synced"
        );
        let at = slot.body_at();
        let placed = |(skip, piece): (u64, &[u8])| {
            let location = Location::Journal(storage::journal::Position {
                offset: at.offset + skip,
                ..at
            });
            (location, piece.len() as u32, crc32c::crc32c(piece))
        };
        if let Some(imported) = imported {
            let mut end = stored.offset;
            for chunk in imports::chunks(at, &command.body, &imported.appends) {
                end.0 += u64::from(chunk.len);
                let key = changes.rows.chunk_key(stored.incarnation, end);
                changes.batch.put(key, chunk.encode());
            }
        } else {
            let pieces = (0_u64..).step_by(PIECE_BYTES).zip(command.body.chunks(PIECE_BYTES));
            changes.put_chunks(stored, time_ms, pieces.map(placed));
        }
        changes.add_live(state, at.segment, stored.len, 1);
        state.short_appends.record(stored);
        let now_ms = state.position.last_now_ms;
        state.tiers.add_hot(&mut changes.batch, changes.rows, stored, now_ms);
        // A blob is read rarely and from its beginning: it must not evict what tailing readers need.
        // Nor must an import, whose appends do not share one time either.
        if command.blob().is_none() && imported.is_none() {
            changes.recent.push(AppliedAppend {
                incarnation: stored.incarnation,
                offset: stored.offset,
                bytes: command.body.clone(),
                time_ms,
            });
        }
        Ok(())
    }

    /// Writes the batch. Returns the streams whose position has changed: readers don't wait for other changes, such as the time of the last use.
    fn write(
        &self,
        state: &mut GroupState,
        mut changes: Changes<'_>,
    ) -> io::Result<BTreeMap<StreamName, ChangedStream>> {
        changes.cache_producers(&mut state.caches.last_producers);
        let rows = changes.rows;
        for (name, ChangedStream { row, .. }) in &changes.streams {
            let key = rows.stream_key(name);
            match row {
                Some(row) => {
                    changes.batch.put(key, row.encode());
                    state.caches.put_stream(name, row.clone());
                }
                None => {
                    changes.batch.delete(key);
                    state.caches.streams.remove(name);
                }
            }
        }
        let has_subscription_writes = !changes.subscriptions.is_empty();
        if has_subscription_writes {
            rows.put_subscription_rows(&mut changes.batch, std::mem::take(&mut changes.subscriptions));
        }
        std::mem::take(&mut changes.buckets).put(rows, &mut changes.batch);
        state
            .position
            .put(&mut changes.batch, self.group, changes.has_new_membership);
        changes.commit(state)?;
        if has_subscription_writes {
            self.subscription_writes.raise();
        }
        let has_waiters = self.observer.has_waiters(self.group);
        self.tail.put_applied(self.group, has_waiters, changes.recent);
        changes.streams.retain(|_, changed| {
            changed.row.take_if(|row| row.is_tombstone);
            changed.before != position(changed.row.as_deref())
        });
        Ok(changes.streams)
    }
}

/// Puts and deletes the rows of uploads. They are few, and all in memory.
fn set_blobs(state: &mut GroupState, changes: &mut Changes<'_>, blobs: BlobChange) {
    if let Some((blob, row)) = blobs.put {
        changes.batch.put(changes.rows.blob_key(blob), row.encode());
        state.resident.uploads.insert(blob, row);
    }
    if let Some(blob) = blobs.ended {
        changes.batch.delete(changes.rows.blob_key(blob));
        state.resident.uploads.remove(&blob);
    }
    for blob in blobs.dropped {
        changes.discard(&mut state.tiers, blob);
    }
}

/// The position of a stream. A tombstone has none, as a stream that never existed.
fn position(row: Option<&StreamRow>) -> Option<StreamPosition> {
    row.filter(|row| !row.is_tombstone).map(StreamRow::position)
}

/// The next link of the hash chain over everything applied.
fn chain(digest: u64, id: LogId, tag: u64) -> u64 {
    let mut hash = digest ^ 0xcbf2_9ce4_8422_2325;
    for number in [id.leader_id.term, id.index, tag] {
        for byte in number.to_le_bytes() {
            hash = (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
    }
    hash
}

#[cfg(test)]
pub(crate) mod tests;
