//! Suspects: ranges of the journal that may be corrupt, from their report until nothing corrupt in them is needed any more.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use net::rt::{self, Instant, Mutex, MutexGuard};
use node_model::ids::GroupId;
use node_policy::decision_row::DecisionRow;
use storage::journal::{Corruption, CorruptionKind, Extent, Position, RecordKind, RecordLocation};
use tokio::sync::Notify;

use crate::replication::adapter::types::{LogId, log_id};
use crate::replication::monitored_index::IndexHealth;

/// The most suspects that are tracked. Further ones are dropped, and found again by the next read or scrub.
pub(crate) const SUSPECTS_MAX: usize = 1 << 14;

/// The pause after the first failed attempt. It doubles up to [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(8);

/// How long a read waits for an attempt.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The integrity of a node's journal and index. The counters begin when the node starts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct IntegrityStatus {
    /// Corrupt records that are still needed, and not repaired yet. Adjacent records without valid headers count as one.
    /// So do a corrupt index and a missing segment.
    pub corrupt: u64,
    /// Those of which every other node has responded that it has no intact copy.
    pub without_copy: u64,
    /// Whether the index is corrupt.
    pub is_index_corrupt: bool,
    /// Corrupt records that were found, including those that nothing refers to.
    pub found: u64,
    /// Corrupt records that were repaired.
    pub repaired: u64,
    /// Bytes that scrubs have verified.
    pub scrubbed_bytes: u64,
    /// Completed scrubs.
    pub scrub_passes: u64,
    /// The time since the last one was completed.
    pub since_last_pass: Option<Duration>,
}

/// A range of the journal that may be corrupt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Suspect {
    pub(crate) extent: Extent,
    /// The only group that can refer to it, if that is known.
    pub(crate) group: Option<GroupId>,
    /// The entry that it holds, if that is known. The log may have purged it.
    pub(crate) entry: Option<(LogId, RecordLocation)>,
}

impl Suspect {
    pub(crate) fn entry(group: GroupId, id: LogId, location: RecordLocation) -> Self {
        Self {
            extent: location.extent(),
            group: Some(group),
            entry: Some((id, location)),
        }
    }

    pub(crate) fn bytes(group: Option<GroupId>, extent: Extent) -> Self {
        let entry = None;
        Self { extent, group, entry }
    }
}

/// Who reported a suspect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Finder {
    /// A read. The bytes may have been repaired since, or corrupted only in transit.
    Read,
    Scrub,
    /// Every start finds the same unreferenced records again, so it does not count those.
    Start,
}

/// The result of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// Everything that is needed is intact now. `repaired`: something was rewritten for that.
    Intact { repaired: bool },
    /// Something that is needed is still corrupt, but a copy may exist.
    Corrupt,
    /// Something that is needed is still corrupt, and every other node has responded without a copy.
    NoCopy,
    /// The disk or the index failed.
    Unknown,
}

struct Tracked {
    suspect: Suspect,
    finder: Finder,
    /// Whether it is counted as found.
    is_confirmed: bool,
    /// Whether an earlier process has found no copy of it.
    is_inherited: bool,
    /// The incarnations and blobs whose chunks the last attempt has left corrupt.
    affected: BTreeSet<(GroupId, u64)>,
    last_outcome: Option<Outcome>,
    failures: u32,
    failed_at: Option<Instant>,
    due: Instant,
}

#[derive(Default)]
struct State {
    tracked: BTreeMap<Extent, Tracked>,
    /// Where corruption begins that was counted, and may remain on the disk because nothing refers to it.
    counted: BTreeSet<Position>,
    /// Groups whose followers need something that this node cannot read; with the entry, if it is one.
    unreadable: BTreeMap<GroupId, Option<u64>>,
    /// For each group, the entry up to which its log is purged instead of repaired.
    abandoned: BTreeMap<GroupId, u64>,
    /// The segments whose files are missing.
    missing: BTreeSet<u64>,
    counters: IntegrityStatus,
    last_pass: Option<Instant>,
}

/// The suspects of a node.
#[derive(Default)]
pub(crate) struct Suspects {
    pub(crate) index: Arc<IndexHealth>,
    state: Mutex<State>,
    /// There is work for the worker.
    reported: Notify,
    attempted: Notify,
    /// An attempt has left stream data corrupt that was not known to be.
    lost: Notify,
    /// A segment is missing.
    segment_lost: Notify,
    is_unattended: bool,
}

impl Suspects {
    /// For the data of a stopped node. No worker repairs anything, so reads do not wait for it.
    pub(crate) fn unattended() -> Self {
        Self {
            index: Arc::new(IndexHealth::expecting_corruption()),
            is_unattended: true,
            ..Self::default()
        }
    }

    #[track_caller]
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.acquire()
    }

    /// Reports what a scan of the journal has found. Returns the suspect that it is tracked as, if it needs an attempt.
    pub(crate) fn report_corruption(&self, corruption: Corruption, finder: Finder) -> Option<Extent> {
        let extent = corruption.extent;
        let suspect = match corruption.kind {
            CorruptionKind::Corrected => {
                DecisionRow::RepairHeader.record();
                let counters = &mut self.state().counters;
                note_found(counters, extent);
                note_repaired(counters, extent);
                return None;
            }
            CorruptionKind::Payload(record) if record.kind == RecordKind::Entry => Suspect::entry(
                GroupId(record.group),
                log_id(record.term, record.index),
                record.location,
            ),
            CorruptionKind::Payload(record) => Suspect::bytes(Some(GroupId(record.group)), extent),
            CorruptionKind::Gap | CorruptionKind::SegmentHeader => Suspect::bytes(None, extent),
        };
        self.report(suspect, finder)
    }

    /// Reports a suspect. Returns the one that it is tracked as, which may be larger; `None` if there are too many.
    pub(crate) fn report(&self, suspect: Suspect, finder: Finder) -> Option<Extent> {
        let tracked = &mut self.state().tracked;
        if let Some(known) = tracked.keys().find(|known| known.contains(suspect.extent)) {
            return Some(*known);
        }
        let mut is_confirmed = false;
        for (_, part) in tracked.extract_if(.., |known, _| suspect.extent.contains(*known)) {
            is_confirmed |= part.is_confirmed;
        }
        if tracked.len() >= SUSPECTS_MAX {
            return None;
        }
        let new = Tracked {
            suspect,
            finder,
            is_confirmed,
            is_inherited: false,
            affected: BTreeSet::new(),
            last_outcome: None,
            failures: 0,
            failed_at: None,
            due: Instant::now(),
        };
        tracked.insert(suspect.extent, new);
        self.reported.notify_one();
        Some(suspect.extent)
    }

    /// Reports what an earlier process has found no copy of. It counts as corrupt until an attempt shows otherwise.
    pub(crate) fn inherit(&self, extent: Extent) {
        let known = self.report(Suspect::bytes(None, extent), Finder::Start);
        let mut state = self.state();
        if let Some(tracked) = known.and_then(|known| state.tracked.get_mut(&known)) {
            (tracked.is_confirmed, tracked.is_inherited) = (true, true);
        }
    }

    /// Reports what a read has found, and waits for an attempt. Returns whether to read again.
    pub(crate) async fn repair(&self, suspect: Suspect) -> bool {
        let Some(extent) = self.report(suspect, Finder::Read).filter(|_| !self.is_unattended) else {
            return false;
        };
        // However many clients retry, they cause one attempt in this time.
        let is_recent = |tracked: &Tracked| tracked.failed_at.is_some_and(|at| at.elapsed() < PAUSE_MIN);
        if self.state().tracked.get(&extent).is_some_and(is_recent) {
            return false;
        }
        let ended = rt::race(self.attempt_now(extent), self.wait_until_abandoned(suspect));
        matches!(rt::timeout(READ_TIMEOUT, ended).await, Ok(rt::Either::Left(true)))
    }

    /// Fails the reads that wait for entries up to `index`. openraft does not purge entries while it reads them.
    pub(crate) fn abandon_entries(&self, group: GroupId, index: u64) {
        self.state().abandoned.insert(group, index);
        self.attempted.notify_waiters();
    }

    async fn wait_until_abandoned(&self, suspect: Suspect) {
        let Some((group, (id, _))) = suspect.group.zip(suspect.entry) else {
            return std::future::pending().await;
        };
        loop {
            let attempted = self.attempted.notified();
            if self.state().abandoned.get(&group) >= Some(&id.index) {
                return;
            }
            attempted.await;
        }
    }

    /// Makes a suspect the next to be attempted, and waits for that. Returns whether it is no longer a suspect.
    pub(crate) async fn attempt_now(&self, mut extent: Extent) -> bool {
        let mut failures_before = None;
        loop {
            let mut attempted = std::pin::pin!(self.attempted.notified());
            attempted.as_mut().enable();
            {
                let mut state = self.state();
                let Some((known, tracked)) = state.tracked.iter_mut().find(|(known, _)| known.contains(extent)) else {
                    return true;
                };
                if *known != extent {
                    // It has become part of a larger one.
                    extent = *known;
                    failures_before = None;
                }
                if *failures_before.get_or_insert(tracked.failures) != tracked.failures {
                    return false;
                }
                tracked.due = Instant::from_nanos(0);
            }
            self.reported.notify_one();
            attempted.await;
        }
    }

    /// The suspect whose attempt is due first, and when.
    fn next(&self) -> Option<(Suspect, Instant)> {
        let state = self.state();
        let first = state.tracked.values().min_by_key(|tracked| tracked.due)?;
        Some((first.suspect, first.due))
    }

    /// A suspect whose attempt is due. Without one, this waits until one may be due or something is reported, and returns `None`.
    pub(crate) async fn due_or_wait(&self) -> Option<Suspect> {
        match self.next() {
            None => self.reported.notified().await,
            Some((_, due)) if due > Instant::now() => drop(rt::timeout_at(due, self.reported.notified()).await),
            Some((suspect, _)) => return Some(suspect),
        }
        None
    }

    pub(crate) fn all(&self) -> Vec<Suspect> {
        self.state().tracked.values().map(|tracked| tracked.suspect).collect()
    }

    /// Records the outcome of an attempt.
    pub(crate) fn settle(&self, extent: Extent, outcome: Outcome) {
        let mut guard = self.state();
        let state = &mut *guard;
        if let Some(mut tracked) = state.tracked.remove(&extent) {
            let is_found = match outcome {
                Outcome::Corrupt | Outcome::NoCopy | Outcome::Intact { repaired: true } => true,
                Outcome::Intact { repaired: false } => {
                    tracked.finder == Finder::Scrub && !state.counted.contains(&extent.from)
                }
                Outcome::Unknown => false,
            };
            if is_found && !std::mem::replace(&mut tracked.is_confirmed, true) {
                note_found(&mut state.counters, extent);
            }
            match outcome {
                Outcome::Intact { repaired } => state.close(&tracked, repaired),
                Outcome::Corrupt | Outcome::NoCopy | Outcome::Unknown => state.retry_later(tracked, outcome),
            }
        } else if outcome == (Outcome::Intact { repaired: true }) {
            // It became part of a larger suspect during the attempt, whose own attempt may find nothing left to repair.
            note_repaired(&mut state.counters, extent);
        }
        drop(guard);
        self.attempted.notify_waiters();
    }

    /// Records whose chunks an attempt has left corrupt.
    pub(crate) fn set_affected(&self, extent: Extent, affected: BTreeSet<(GroupId, u64)>) {
        if let Some(tracked) = self.state().tracked.get_mut(&extent)
            && tracked.affected != affected
        {
            tracked.affected = affected;
            self.lost.notify_one();
        }
    }

    /// The incarnations and blobs of a group that have corrupt chunks.
    pub(crate) fn affected(&self, group: GroupId) -> BTreeSet<u64> {
        let state = self.state();
        let all = state.tracked.values().flat_map(|tracked| &tracked.affected);
        all.filter(|(of, _)| *of == group).map(|(_, it)| *it).collect()
    }

    /// Waits until [`Suspects::affected`] may have changed.
    pub(crate) async fn wait_for_loss(&self) {
        self.lost.notified().await;
    }

    /// The suspects of which no node had a copy.
    pub(crate) fn without_copy(&self) -> Vec<Extent> {
        let state = self.state();
        let lost = state.tracked.iter();
        let lost = lost.filter(|(_, it)| it.is_inherited || it.last_outcome == Some(Outcome::NoCopy));
        lost.map(|(extent, _)| *extent).collect()
    }

    /// Where an entry of a group is that an attempt has left corrupt.
    pub(crate) fn corrupt_entry(&self, group: GroupId) -> Option<Position> {
        let state = self.state();
        let confirmed = state.tracked.values().filter(|tracked| tracked.is_confirmed);
        let mut suspects = confirmed.map(|tracked| tracked.suspect);
        let entry = suspects.find(|suspect| suspect.group == Some(group) && suspect.entry.is_some());
        entry.map(|suspect| suspect.extent.from)
    }

    /// Records whether the file of a segment is missing.
    pub(crate) fn set_missing(&self, segment: u64, is_missing: bool) {
        let mut state = self.state();
        if !is_missing {
            state.missing.remove(&segment);
        } else if state.missing.insert(segment) {
            state.counters.found += 1;
            tracing::error!(
                event = "data_damaged",
                segment,
                "a journal segment is missing or truncated"
            );
            self.segment_lost.notify_one();
        }
    }

    /// Waits until a segment is missing.
    pub(crate) async fn wait_for_missing(&self) {
        while self.state().missing.is_empty() {
            self.segment_lost.notified().await;
        }
    }

    /// Reports that followers of a group need something that this node cannot read.
    pub(crate) fn report_unreadable(&self, group: GroupId, entry: Option<u64>) {
        let mut state = self.state();
        let known = state.unreadable.entry(group).or_default();
        *known = entry.max(*known);
        self.reported.notify_one();
    }

    pub(crate) fn take_unreadable(&self) -> BTreeMap<GroupId, Option<u64>> {
        std::mem::take(&mut self.state().unreadable)
    }

    pub(crate) fn count_scrubbed(&self, bytes: u64) {
        self.state().counters.scrubbed_bytes += bytes;
    }

    pub(crate) fn count_pass(&self) {
        let mut state = self.state();
        state.counters.scrub_passes += 1;
        state.last_pass = Some(Instant::now());
    }

    pub(crate) fn status(&self) -> IntegrityStatus {
        let state = self.state();
        let count = |holds: fn(&&Tracked) -> bool| state.tracked.values().filter(holds).count() as u64;
        let is_index_corrupt = self.index.is_corrupt();
        IntegrityStatus {
            corrupt: count(|tracked| tracked.is_confirmed) + u64::from(is_index_corrupt) + state.missing.len() as u64,
            without_copy: count(|tracked| tracked.last_outcome == Some(Outcome::NoCopy)),
            is_index_corrupt,
            found: state.counters.found + u64::from(self.index.is_found()),
            since_last_pass: state.last_pass.map(Instant::elapsed),
            ..state.counters
        }
    }
}

impl State {
    fn close(&mut self, tracked: &Tracked, repaired: bool) {
        let extent = tracked.suspect.extent;
        if self.counted.len() >= SUSPECTS_MAX {
            self.counted.pop_first();
        }
        let is_certain = tracked.is_confirmed || tracked.finder != Finder::Read;
        let is_new = is_certain && self.counted.insert(extent.from);
        if repaired {
            note_repaired(&mut self.counters, extent);
        } else if is_new {
            tracing::info!(
                event = "corruption_unreferenced",
                segment = extent.from.segment,
                offset = extent.from.offset,
                "corrupt journal data is unreferenced and needs no repair"
            );
        }
    }

    fn retry_later(&mut self, mut tracked: Tracked, outcome: Outcome) {
        let extent = tracked.suspect.extent;
        let Position { segment, offset } = extent.from;
        let is_new = tracked.last_outcome.replace(outcome) != Some(outcome);
        match outcome {
            Outcome::NoCopy if is_new => tracing::error!(
                event = "repair_failed",
                segment,
                offset,
                "no other node has an intact copy of the corrupt data; retrying"
            ),
            Outcome::Corrupt if is_new => tracing::warn!(
                event = "repair_delayed",
                segment,
                offset,
                "corrupt data is not repaired yet, but a copy may exist; retrying. Start any nodes that are down"
            ),
            _ => {}
        }
        let now = Instant::now();
        tracked.due = now + PAUSE_MAX.min(PAUSE_MIN * (1 << tracked.failures.min(8)));
        tracked.failed_at = Some(now);
        tracked.failures += 1;
        self.tracked.insert(extent, tracked);
    }
}

fn note_found(counters: &mut IntegrityStatus, extent: Extent) {
    counters.found += 1;
    tracing::error!(
        event = "data_damaged",
        segment = extent.from.segment,
        offset = extent.from.offset,
        bytes = extent.end - extent.from.offset,
        "journal corruption detected; check the disk"
    );
}

fn note_repaired(counters: &mut IntegrityStatus, extent: Extent) {
    counters.repaired += 1;
    tracing::warn!(
        event = "data_repaired",
        segment = extent.from.segment,
        offset = extent.from.offset,
        "journal corruption repaired"
    );
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::replication::tests::run;

    #[test]
    fn attempts_back_off_and_a_read_causes_none_right_after_a_failure() {
        run(async {
            let (suspects, extent) = (Suspects::default(), Extent::new(Position { segment: 1, offset: 64 }, 8));
            let suspect = Suspect::bytes(None, extent);
            suspects.report(suspect, Finder::Scrub);
            for pause in [1, 2, 4, 8, 8] {
                suspects.settle(extent, Outcome::Corrupt);
                let Tracked { failed_at, due, .. } = suspects.state().tracked[&extent];
                assert_eq!(due, failed_at.unwrap() + Duration::from_secs(pause));
            }
            let set_failed_at = |at| suspects.state().tracked.get_mut(&extent).unwrap().failed_at = at;
            // Recent, however long the test takes.
            set_failed_at(Some(Instant::now() + Duration::from_secs(3600)));
            assert_eq!(suspects.repair(suspect).now_or_never(), Some(false));

            set_failed_at(None);
            let mut read = std::pin::pin!(suspects.repair(suspect));
            assert_eq!((&mut read).now_or_never(), None);
            assert_eq!(suspects.due_or_wait().now_or_never(), Some(Some(suspect)));
            suspects.settle(extent, Outcome::Intact { repaired: true });
            assert!(read.await);
        });
    }
}
