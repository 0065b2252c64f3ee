//! Repair: changes the salvaged rows, in memory, until they claim only bytes that exist.
//!
//! A stream has no gaps, so one with unreadable bytes keeps those before them or those after them, whichever are more.
//! The result is like the backup of a group: consistent in itself, but not with other groups. The first start after the
//! recovery reconciles them, as after a restore.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::Arc;

use node_model::ids::GroupId;
use node_model::stream::subscription::SubscriptionRow;
use node_model::stream::{
    CrossGroupState, EVICTED_PRODUCERS, LostRange, Offset, ProducerState, StreamName, StreamRow, group_of, reconcile,
};
use storage::index::Batch;

use super::chunks::{needed, unreadable};
use super::{Loss, Salvaged, encoded_entry, stream_of};
use crate::keys::{Key, KeyRange};
use crate::replication::{
    adapter::types::log_id,
    copies::Copies,
    group::status::entry_id,
    log::codec::next_index,
    state_machine::{
        StateMachine,
        rows::{PAGE, Rows, next_key},
    },
    survey::{LogEnd, ReadOnlyIndex, Steps, StoppedNode},
};

/// Salvaged groups whose rows are consistent with the journal.
pub struct Repaired {
    /// The ends of the groups of which anything is left.
    pub ends: BTreeMap<GroupId, LogEnd>,
    /// The groups that lack more than their latest writes.
    pub incomplete: BTreeSet<GroupId>,
    /// Those of them that lack more than stream data: their index or their log has gaps.
    pub lacking_rows: BTreeSet<GroupId>,
    /// Everything that is or may be lost.
    pub losses: Vec<Loss>,
    /// By group.
    pub(super) machines: Vec<Arc<StateMachine>>,
    /// They have the bytes that the rows claim although the journal lacks them.
    pub(super) copies: Copies,
}

impl Salvaged {
    /// Verifies the bytes of all streams in the journal, and gives up what is unreadable there and in `copies`. No file
    /// is changed.
    ///
    /// # Errors
    /// If a row cannot be decoded.
    pub async fn repair(self, copies: Copies, steps: Steps<'_>) -> io::Result<Repaired> {
        let count = self.views.len() as u32;
        let outdated = |name| Loss::of_stream(group_of(name, count), name, "its latest writes cannot be applied");
        let mut repaired = Repaired {
            ends: BTreeMap::new(),
            lacking_rows: self.incomplete.clone(),
            incomplete: self.incomplete,
            copies: copies.clone(),
            losses: (self.losses.into_iter().chain(self.outdated.iter().map(outdated))).collect(),
            machines: self.views.into_iter().map(|view| view.machine).collect(),
        };
        let mut forks = Vec::new();
        for machine in repaired.machines.clone() {
            steps("groups verified", machine.group.0.into(), count.into());
            let mut group = GroupRepair {
                machine: &machine,
                copies: &copies,
                losses: Vec::new(),
                forks: CrossGroupState::default(),
                last_creation: None,
            };
            if self.lacking_subscriptions.contains(&machine.group) {
                group.delete_subscriptions()?;
            }
            group.repair_streams().await?;
            repaired.ends.extend(group.end().map(|end| (machine.group, end)));
            repaired.incomplete.extend(group.losses.first().map(|_| machine.group));
            repaired.losses.extend(group.losses);
            forks.push(group.forks);
        }
        steps("groups verified", count.into(), count.into());
        for LostRange { fork, source, to, .. } in reconcile(&forks).lost {
            let what = format!("it inherits bytes from {}, which is damaged", source.path());
            let loss = Loss::of_stream(group_of(&fork, count), &fork, &what);
            repaired.losses.push(loss.so(format!("it begins at byte {}", to.0)));
        }
        Ok(repaired)
    }
}

impl Repaired {
    /// The streams that lose writes if a group returns to this entry of its log.
    pub async fn written_after(&self, group: GroupId, last: u64) -> Vec<Loss> {
        let (machine, mut streams) = (&self.machines[group.index()], BTreeSet::new());
        let (first, end) = {
            let log = machine.log.state();
            (log.first.max(last + 1), log.end())
        };
        for index in first..end {
            streams.extend(encoded_entry(machine, index).await.as_ref().and_then(stream_of));
        }
        let named = |stream| Loss::of_stream(group, stream, "it lacks its writes since the backup");
        streams.iter().map(named).collect()
    }

    /// The groups as a forced recovery compares them with other copies.
    ///
    /// # Panics
    /// If there is no group.
    #[must_use]
    pub fn as_stopped_node(&self) -> StoppedNode {
        let committed = |machine: &Arc<StateMachine>| {
            let applied = machine.state().position().applied;
            (machine.group, next_index(applied.max(machine.log.state().committed)))
        };
        StoppedNode {
            ends: self.ends.clone(),
            committed: self.machines.iter().map(committed).collect(),
            corrupt_records: 0,
            lacks_rows: false,
            lacks_journal: false,
            logs: self.machines.iter().map(|it| (it.group, it.log.clone())).collect(),
            index: Arc::new(ReadOnlyIndex(self.machines[0].index.clone())),
        }
    }
}

/// The repair of one group.
struct GroupRepair<'a> {
    machine: &'a StateMachine,
    copies: &'a Copies,
    losses: Vec<Loss>,
    /// Its forks and their sources, as they are left.
    forks: CrossGroupState,
    /// The highest log index that identifies one of its streams or snapshots.
    last_creation: Option<u64>,
}

impl<'a> GroupRepair<'a> {
    fn rows(&self) -> Rows<'a> {
        self.machine.current_rows()
    }

    /// The entry that the repaired state ends with. Later entries must not create an incarnation that exists.
    fn end(&self) -> Option<LogEnd> {
        let position = self.machine.state().position().clone();
        let logged = self.machine.log.state().last();
        // Rows without a position may be as recent as the log.
        let last = position
            .applied
            .or(self.last_creation.and(logged.or(Some(log_id(1, 0)))))?;
        let last = log_id(last.leader_id.term, last.index.max(self.last_creation.unwrap_or(0)));
        (last.index > 0 && !self.machine.is_released()).then(|| LogEnd {
            last: entry_id(last),
            unconfirmed: 0,
            written_ms: Some(position.last_now_ms).filter(|now_ms| *now_ms > 0),
        })
    }

    /// The rows of subscriptions count and refer to each other, so a part of them is of no use. The first start creates
    /// the watches of other groups' subscriptions again.
    fn delete_subscriptions(&mut self) -> io::Result<()> {
        let (rows, group) = (self.rows(), self.machine.group);
        let range = rows.range(KeyRange::subscription_rows);
        rows.each(&range, |_, row| {
            if let SubscriptionRow::Subscription(subscription) = SubscriptionRow::decode(row)? {
                let what = format!("subscription {} may lack rows", subscription.id.as_str());
                self.losses.push(Loss::in_group(group, &what).so("it is deleted"));
            }
            Ok(())
        })?;
        let mut batch = Batch::default();
        batch.delete_range(range.from, range.to);
        rows.index.write(batch)
    }

    async fn repair_streams(&mut self) -> io::Result<()> {
        let rows = self.rows();
        let KeyRange { mut from, to } = rows.range(KeyRange::streams);
        loop {
            let page = rows.index.scan(&from, &to, PAGE.get())?;
            let Some((last, _)) = page.last() else { return Ok(()) };
            from = next_key(last);
            for (key, row) in &page {
                if let Key::Stream { bucket, name, .. } = Key::decode(key)? {
                    let name = StreamName::from_parts(bucket, name);
                    self.repair_stream(&name, StreamRow::decode(row)?).await?;
                }
            }
        }
    }

    async fn repair_stream(&mut self, name: &StreamName, stored: StreamRow) -> io::Result<()> {
        let (rows, machine, mut row) = (self.rows(), self.machine, stored.clone());
        let blob = row.snapshot.as_ref().map(|snapshot| snapshot.blob);
        self.last_creation = self.last_creation.max(Some(row.incarnation)).max(blob);
        let loss = |what: &str| Loss::of_stream(machine.group, name, what);
        let mut batch = Batch::default();

        let own = row.earliest.max(row.inherited())..row.tail;
        if !row.is_tombstone
            && let Some(lost) = unreadable((machine, self.copies), row.incarnation, own, row.tail).await?
        {
            let loss = loss(&format!("bytes {} to {} are unreadable", lost.start.0, lost.end.0));
            if name.is_reserved() {
                // The version of a register would not match an earlier value.
                self.losses.push(loss.so("it is deleted"));
                batch.delete(rows.stream_key(name));
                return rows.index.write(batch);
            }
            let kept = larger_side(row.earliest..row.tail, &lost);
            self.losses.push(match kept.end == row.tail {
                true => loss.so(format!("it begins at byte {}", kept.start.0)),
                false => loss.so(format!("it ends at byte {}", kept.end.0)),
            });
            row.keep_only(kept);
            forget_later_appends(rows, &mut row, &mut batch)?;
        }
        if let Some(snapshot) = &row.snapshot
            && let len = Offset(snapshot.len)
            && unreadable((machine, self.copies), snapshot.blob, Offset(0)..len, len)
                .await?
                .is_some()
        {
            row.snapshot = None;
        }
        if row.snapshot != stored.snapshot {
            self.losses.push(loss("its snapshot is damaged").so("it has none"));
        }
        self.repair_references(&mut row, &mut batch).await?;

        if row.is_tombstone && row.refs == 0 {
            batch.delete(rows.stream_key(name));
            return rows.index.write(batch);
        }
        if row != stored {
            batch.put(rows.stream_key(name), row.encode());
        }
        if row.base.is_some() || stored.refs > 0 {
            self.forks.streams.insert(name.clone(), row);
        }
        rows.index.write(batch)
    }

    /// Counts the references to a stream. If it lacks bytes that only its forks read, it loses them all, and the
    /// reconciliation gives the forks what the stream itself can read.
    async fn repair_references(&mut self, row: &mut StreamRow, batch: &mut Batch) -> io::Result<()> {
        let (rows, mut references) = (self.rows(), Vec::new());
        rows.each_reference(row, |token, reference| references.push((token, reference)))?;
        let only_for_forks = needed(rows, row)?.intersection(&row.readable().complement());
        for range in only_for_forks.ranges() {
            let lost = unreadable((self.machine, self.copies), row.incarnation, range.clone(), row.tail).await?;
            for (token, reference) in references.extract_if(.., |_| lost.is_some()) {
                batch.delete(rows.reference_key(reference.confirmed, row.incarnation, token));
            }
        }
        row.refs = references.len() as u32;
        for (token, reference) in references {
            self.forks.references.insert((row.incarnation, token), reference);
        }
        Ok(())
    }
}

/// The bytes of a stream before or after the lost ones, whichever are more.
fn larger_side(all: Range<Offset>, lost: &Range<Offset>) -> Range<Offset> {
    match all.end.0 - lost.end.0 > lost.start.0 - all.start.0 {
        true => lost.end..all.end,
        false => all.start..lost.start,
    }
}

/// Deletes the producers whose last append is lost. If they sent it again, it would be acknowledged as a duplicate.
fn forget_later_appends(rows: Rows<'_>, row: &mut StreamRow, batch: &mut Batch) -> io::Result<()> {
    let producers = KeyRange::producers(rows.group, rows.generation, row.incarnation);
    rows.each(&producers, |key, state| {
        let state = ProducerState::decode(state)?;
        if let Key::Producer { id, .. } = key
            && id != EVICTED_PRODUCERS
            && (state.next > row.tail || state.closed && row.closed.is_none())
        {
            batch.delete(key.encode());
            row.producers = row.producers.saturating_sub(state.transient.is_none().into());
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_keeps_the_larger_side_of_its_damage() {
        let range = |from, to| Offset(from)..Offset(to);
        let table = [
            ((90, 100), (10, 90)),
            ((10, 20), (20, 100)),
            ((10, 100), (10, 10)),
            ((50, 60), (10, 50)),
        ];
        for (lost, kept) in table {
            assert_eq!(
                larger_side(range(10, 100), &range(lost.0, lost.1)),
                range(kept.0, kept.1)
            );
        }
    }
}
