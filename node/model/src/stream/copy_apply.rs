//! The transition of an [`Import`].

use std::collections::BTreeMap;

use super::{
    apply::{Evaluation, Transition},
    copy::{AppendInfo, Import, Imported, ProducerInfo, WriterState},
    limits::PRODUCERS_MAX,
    offset::Offset,
    outcome::{Outcome, Refusal},
    row::{Closing, CopyStatus, EVICTED_PRODUCERS, OFFSETS, Origin, ProducerState, StreamRow, TransientState},
};

/// Most producers of a copy. It still has those that its source has evicted since an earlier pass.
const COPIED_PRODUCERS_MAX: u32 = 2 * PRODUCERS_MAX;

impl Evaluation<'_> {
    /// Applies an import that has passed [`Import::check`].
    pub(super) fn import(self, import: &Import) -> Result<Transition, Refusal> {
        let before = self.state.row.ok_or(Refusal::NotFound)?;
        let position = before.position();
        let start = Offset(import.offset);
        let end = Offset(start.0.checked_add(self.body_len).ok_or(Refusal::Full)?);
        let continued = before.origin.as_deref().copied().filter(|origin| {
            origin.source.incarnation == import.source.incarnation && origin.status != CopyStatus::Modified
        });
        // Only an unmodified copy of the same source is known to have these very bytes.
        let is_repeated = continued.is_some() && end <= before.tail;
        if start != before.tail && !is_repeated {
            let position = Some(position);
            return Err(Refusal::IfMatch { position });
        }
        if end < before.tail {
            return Ok(self.unchanged(appended(before)));
        }
        let has_new_data = end > before.tail;
        let ends_otherwise = |finish: &WriterState| !finish.closed || finish.close_reason != before.close_reason();
        if position.closed && (has_new_data || import.finish.as_ref().is_some_and(ends_otherwise)) {
            return Err(Refusal::Closed { position });
        }

        let mut row = before.clone();
        let created_ms = import.created_at_ms.min(self.now_ms);
        let new_appends: &[AppendInfo] = if has_new_data { &import.appends } else { &[] };
        let imported = Imported {
            appends: new_appends
                .iter()
                .map(|append| self.add_append(&mut row, *append, created_ms))
                .collect(),
            producers: self.merge_producers(&mut row, &import.producers)?,
        };
        debug_assert_eq!(row.tail, end, "the appends of an import do not cover its body");
        let mut origin = continued.unwrap_or(Origin {
            source: import.source,
            status: CopyStatus::Partial,
            created_ms: before.first_created_ms(),
            used_ms: 0,
            end: None,
        });
        origin.end = import.records_end.then_some(end).or(origin.end);
        origin.source.cluster = import.source.cluster.or(origin.source.cluster);
        if created_ms > 0 {
            origin.created_ms = created_ms;
        }
        if let Some(finish) = &import.finish {
            self.finish_copy(&mut row, &mut origin, finish);
        } else if origin.status == CopyStatus::Complete && (has_new_data || !imported.producers.is_empty()) {
            origin.status = CopyStatus::Partial;
        }
        row.origin = Some(Box::new(origin));
        // The clients of the source need time to move here, so both timeouts start again.
        row.lifecycle.kept_alive_ms = self.now_ms;
        row.renew_ttl(self.now_ms);
        row.apply_retention(self.now_ms);
        row.update_deadline_key();
        let outcome = appended(&row);
        Ok(Transition {
            stored: self.stored(&row, start).filter(|_| has_new_data),
            imported: Some(Box::new(imported)),
            ..self.put(row, outcome)
        })
    }

    /// The time of a write that the source made at `time_ms`. `since` and retention rely on times that never decrease
    /// within a stream, and the next ordinary append gets the group's time.
    fn write_time(self, row: &StreamRow, time_ms: u64) -> u64 {
        // Forks may still read what the stream has trimmed.
        let has_data = row.earliest < row.tail || row.refs > 0;
        let previous_ms = if has_data { row.written_ms } else { 0 };
        time_ms.min(self.now_ms).max(previous_ms)
    }

    fn add_append(self, row: &mut StreamRow, append: AppendInfo, created_ms: u64) -> AppendInfo {
        let time_ms = self.write_time(row, append.time_ms);
        row.tail.0 += append.len;
        row.written_ms = time_ms;
        // What a fork inherits ages from the creation of the fork, and so must its copy.
        row.add_mark(time_ms.max(created_ms));
        AppendInfo { time_ms, ..append }
    }

    fn merge_producers(
        self,
        row: &mut StreamRow,
        producers: &[ProducerInfo],
    ) -> Result<BTreeMap<String, ProducerState>, Refusal> {
        let mut changed = BTreeMap::<String, ProducerState>::new();
        for (at, producer) in producers.iter().enumerate() {
            let stored = self.state.imported_producers.get(at).and_then(Option::as_ref);
            let last = changed.get(&producer.id).or(stored);
            if last.is_some_and(|last| (last.epoch, last.seq) >= (producer.epoch, producer.seq)) {
                continue;
            }
            let is_transient = last.map_or(producer.transient.is_some(), |last| last.transient.is_some());
            row.producers += u32::from(last.is_none() && !is_transient && producer.id != EVICTED_PRODUCERS);
            let earlier = producer
                .transient
                .unwrap_or([producer.next_offset; OFFSETS - 1])
                .map(Offset);
            let state = ProducerState {
                epoch: producer.epoch,
                seq: producer.seq,
                next: Offset(producer.next_offset),
                // Replicas cache the order of eviction, and agree only if no producer enters it with a past time.
                used_ms: self.now_ms,
                closed: producer.closed,
                transient: is_transient.then(|| TransientState {
                    earlier,
                    ..row
                        .lifecycle
                        .cohorts
                        .record(last, self.state.producer_limit, self.now_ms)
                }),
            };
            changed.insert(producer.id.clone(), state);
        }
        if row.producers > COPIED_PRODUCERS_MAX {
            return Err(Refusal::TooManyProducers);
        }
        Ok(changed)
    }

    fn finish_copy(self, row: &mut StreamRow, origin: &mut Origin, finish: &WriterState) {
        row.last_seq = row.last_seq.take().max(finish.stream_seq.clone());
        row.lifecycle.idle_timeout_s = finish.idle_timeout_seconds;
        let cohorts = &mut row.lifecycle.cohorts;
        cohorts.forgotten_ms = cohorts
            .forgotten_ms
            .max(finish.producers_forgotten_at_ms.min(self.now_ms));
        if finish.closed {
            let by = finish.closed_by.clone();
            row.closed = Some(Closing { by });
            row.lifecycle.close_reason = finish.close_reason;
        }
        if finish.last_write_at_ms > 0 {
            row.written_ms = self.write_time(row, finish.last_write_at_ms);
        }
        origin.used_ms = origin.used_ms.max(finish.last_use_at_ms);
        origin.status = CopyStatus::Complete;
    }
}

fn appended(row: &StreamRow) -> Outcome {
    Outcome::Appended {
        position: row.position(),
        producer: None,
    }
}
