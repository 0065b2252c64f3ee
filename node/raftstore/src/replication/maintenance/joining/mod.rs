//! Joining: replaces the short chunks of closed or idle streams by few long ones, each with one row and one read.
//!
//! It is local to a node, and as safe against crashes as [compaction](super::compaction):
//!
//! 1. Scan the rows for runs of short chunks, and read their bytes (`runs`).
//! 2. Append the bytes to the journal, and sync it.
//! 3. Replace the rows of each run under the group's lock, unless its stream was rewritten since the scan.
//!
//! The state machine reports the streams with new short appends. After a start or a Raft snapshot, all rows are
//! scanned. A joined chunk is never extended, so each byte is joined once.

mod runs;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use net::rt::{self, Instant};
use node_policy::config;
use storage::journal::Position;

use super::pacing::{Pacing, in_steps};
use crate::keys::KeyRange;
use crate::replication::{
    duties::{Duties, Duty},
    group::Group,
    state_machine::{
        GroupState, StateMachine,
        relocation::Run,
        short_appends::{STREAMS_MAX, ShortAppends},
    },
};

/// Joining pauses so many times as long as it works.
const PAUSE_FACTOR: u32 = 2;

/// A segment is left to joining until none of its chunks was joined for so many periods. Compaction would copy the
/// remaining ones row by row.
const SETTLE_PERIODS: u32 = 2;

/// The joining of all groups of a node.
pub(in crate::replication) struct Joiner {
    groups: Vec<GroupJoiner>,
    /// `journal.join_after`.
    period: Duration,
    next_pass: Instant,
    /// When chunks of each segment were last joined.
    joined_at: BTreeMap<u64, Instant>,
    /// Where it records its progress.
    pub(in crate::replication) duties: Duties,
}

impl Joiner {
    pub(in crate::replication) fn new(groups: &[Arc<Group>], settings: &config::Journal) -> Self {
        let period = settings.join_after;
        let of_group = |group: &Arc<Group>| GroupJoiner {
            machine: group.machine.clone(),
            parts_min: settings.join_min,
            generation: None,
            active: ShortAppends::default(),
            pending: VecDeque::new(),
            postponed: Vec::new(),
            unreadable: None,
        };
        Self {
            groups: groups.iter().map(of_group).collect(),
            period,
            next_pass: Instant::now() + period,
            joined_at: BTreeMap::new(),
            duties: Duties::default(),
        }
    }

    pub(super) fn next_pass(&self) -> Instant {
        self.next_pass
    }

    /// The segments from which chunks were joined, and for each whether that is still going on.
    pub(super) fn joined_segments(&self) -> BTreeMap<u64, bool> {
        let is_recent = |at: &Instant| at.elapsed() < self.period * SETTLE_PERIODS;
        self.joined_at.iter().map(|(id, at)| (*id, is_recent(at))).collect()
    }

    /// Joins the streams that were idle since the last pass, for up to one period.
    ///
    /// # Errors
    /// If the index or the journal fails.
    pub(in crate::replication) async fn pass(&mut self) -> io::Result<()> {
        self.next_pass = Instant::now() + self.period;
        for group in &mut self.groups {
            group.begin_period().await?;
        }
        let mut pacing = Pacing::with_factor(Instant::now(), PAUSE_FACTOR);
        let mut has_joined = false;
        while self.groups.iter().any(GroupJoiner::is_ready) {
            for group in &mut self.groups {
                if group.is_ready() {
                    let began = Instant::now();
                    let segments = group.join_batch().await?;
                    has_joined |= !segments.is_empty();
                    // Compaction shares the task, and waits for the end of the pass.
                    for duty in [Duty::Joining, Duty::Compaction] {
                        self.duties.of_node(duty).working();
                    }
                    self.joined_at.extend(segments.into_iter().map(|id| (id, began)));
                    pacing.record_work(began.elapsed());
                    pacing.pause(false).await;
                }
            }
            if Instant::now() >= self.next_pass {
                break;
            }
        }
        if let Some(group) = self.groups.first().filter(|_| !self.joined_at.is_empty()) {
            let segments = group.machine.journal.segments();
            let exists = |id: &u64| segments.binary_search_by_key(id, |segment| segment.id).is_ok();
            self.joined_at.retain(|id, _| exists(id));
        }
        self.record_pass(has_joined);
        Ok(())
    }

    fn record_pass(&self, has_joined: bool) {
        let duty = self.duties.of_node(Duty::Joining);
        let backlog = |group: &GroupJoiner| (group.pending.len() + group.postponed.len()) as u64;
        let is_full = |group: &GroupJoiner| backlog(group) > 0 && group.machine.index.is_full();
        match self.groups.iter().find_map(|group| group.unreadable) {
            Some(segment) => duty.blocked(format_args!("data in journal segment {segment:016x} cannot be read")),
            None if has_joined => duty.progressed(),
            None if self.groups.iter().any(is_full) => duty.blocked("the disk is full"),
            // Joining is optional: without spare space, or during an upgrade, it waits by design.
            None => duty.idle(),
        }
        duty.pending(self.groups.iter().map(backlog).sum());
    }
}

struct GroupJoiner {
    machine: Arc<StateMachine>,
    /// `journal.join_min`.
    parts_min: u64,
    /// The generation of the ranges below.
    generation: Option<u64>,
    /// The streams that were not idle during the last period.
    active: ShortAppends,
    /// Chunk rows to scan.
    pending: VecDeque<KeyRange>,
    /// Those to scan again in the next period.
    postponed: Vec<KeyRange>,
    /// A segment in which a run could not be read during this period.
    unreadable: Option<u64>,
}

impl GroupJoiner {
    async fn begin_period(&mut self) -> io::Result<()> {
        let (generation, has_chunks, appends) = {
            let mut state = self.machine.state();
            (state.generation(), state.hot_bytes() > 0, state.take_short_appends())
        };
        self.pending.extend(self.postponed.drain(..));
        self.unreadable = None;
        if self.generation.replace(generation) != Some(generation) || self.pending.len() > STREAMS_MAX.get() {
            let all = KeyRange::all_chunks(self.machine.group, generation);
            self.pending = has_chunks.then_some(all).into_iter().collect();
        }
        if self.active.is_empty() {
            self.active = appends;
            return Ok(());
        }
        let (machine, mut active) = (self.machine.clone(), std::mem::take(&mut self.active));
        let parts_min = self.parts_min;
        let advancing = rt::blocking(move || {
            let (rows, idle) = (
                machine.rows_of(generation),
                active.advance(appends, parts_min).into_iter(),
            );
            let idle: VecDeque<_> = idle
                .map(|(stream, range)| rows.chunks_ending_in(stream, range))
                .collect();
            (active, idle)
        });
        let mut idle;
        (self.active, idle) = advancing.await.map_err(io::Error::other)?;
        // These go first, because a scan of all rows may take long.
        idle.append(&mut self.pending);
        self.pending = idle;
        Ok(())
    }

    fn is_ready(&self) -> bool {
        let machine = &self.machine;
        !self.pending.is_empty() && machine.journal.has_spare_space() && !machine.index.is_full()
    }

    /// Joins the next runs. Returns the segments that held them.
    async fn join_batch(&mut self) -> io::Result<BTreeSet<u64>> {
        let (machine, generation) = (self.machine.clone(), self.generation.unwrap_or(0));
        let _copying = machine.copying.lock().await;
        let watch = machine.state().watch_rewrites();
        let (scanned, mut pending) = (machine.clone(), std::mem::take(&mut self.pending));
        let parts_min = self.parts_min as usize;
        let reading = rt::offload(async move {
            let runs = runs::find(&*scanned.index, &mut pending, parts_min)?;
            let bytes = runs::read(&scanned, &runs).await;
            io::Result::Ok((pending, runs, bytes))
        });
        let (pending, runs, bytes) = reading.await.map_err(io::Error::other)??;
        self.pending = pending;
        let mut postpone = |run: &Run| {
            let rows = machine.rows_of(generation);
            self.postponed.push(rows.chunks_ending_in(run.incarnation, run.range()));
        };
        let (mut readable, mut payloads) = (Vec::new(), Vec::new());
        for (run, bytes) in runs.into_iter().zip(bytes) {
            match bytes {
                Some(bytes) => {
                    readable.push(run);
                    payloads.push(bytes);
                }
                // The scrubber repairs it if it is corrupt.
                None => {
                    self.unreadable = run.parts.first().map(|part| part.at.segment);
                    postpone(&run);
                }
            }
        }
        let mut segments = BTreeSet::new();
        if readable.is_empty() {
            return Ok(segments);
        }
        let (copies, _pinned) = machine.write_copies(payloads.into_iter()).await?;
        let join = move |machine: &StateMachine, state: &mut GroupState, (mut run, copy): (Run, Position)| {
            Ok((machine.join_run(state, (generation, &watch), &mut run, copy)?, run))
        };
        for (is_joined, run) in in_steps(&machine, readable.into_iter().zip(copies).collect(), join).await? {
            match is_joined {
                true => segments.extend(run.parts.iter().map(|part| part.at.segment)),
                false => postpone(&run),
            }
        }
        Ok(segments)
    }
}
