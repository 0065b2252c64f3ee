//! A round of tiering: the leader of a group packs old bytes into objects, and commits where they are.
//!
//! Bytes are verified as for any reader before they move, so damage is found before it spreads. On a busy node every wait
//! ends behind the queued requests, so a round waits a few times per object, and never for a single stream.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use net::rt::{self, Instant, Quantum};
use node_dataplane::service::{Service, expect_outcome};
use node_model::ids::GroupId;
use node_model::stream::{Command, Op, Outcome, StreamName, Tiered, TieredRun};
use node_raftstore::objects::{ObjectBuilder, Put, Store, StoreError, key_of, upload_timeout};
use node_raftstore::replication::{Duty, DutyRecorder, FilledObjects, Leader, ProposeError, TieringLimits};

use super::error::TieringError;
use super::local_space::has_space_to_tier;
use super::setbacks::Setbacks;

/// Streams that are looked up at once.
const STREAMS: Quantum = Quantum::new(2..=4096);

/// Unreadable streams that are tried again in a round.
const RETRIES: Quantum = Quantum::new(2..=64);

/// Small objects are uploaded concurrently: up to this many, and up to this size in all.
const OBJECTS: Quantum = Quantum::new(1..=8);
const OBJECTS_BYTES: u64 = 8 << 20;

/// The most commands of one object in flight.
const WINDOW: Quantum = Quantum::new(1..=32);

/// Several times as long as a command takes to apply.
const LATENCY_PER_COMMAND: Duration = Duration::from_millis(4);

/// For how many rounds at least bytes that don't fill an object wait for more.
const ROUNDS_MIN: u32 = 12;

/// How long a command may take.
const DEADLINE: Duration = Duration::from_secs(10);

/// How long one group is worked on before the next has its turn.
pub(super) const TURN: Duration = Duration::from_secs(10);

/// One round on one group.
pub struct GroupRound<'a> {
    pub service: &'a Arc<Service>,
    pub store: &'a Arc<Store>,
    pub group: GroupId,
    /// The term in which this node leads the group.
    pub term: u64,
}

impl GroupRound<'_> {
    /// Moves what exceeds a limit, as long as this node leads. Returns whether there is more. Streams that cannot be read
    /// are set aside in `unreadable`, for later rounds.
    pub async fn run(&self, unreadable: &mut Setbacks<u64>) -> Result<bool, TieringError> {
        self.catch_up().await?;
        let began = Instant::now();
        let view = self.service.groups.view(self.group);
        let cold = &self.service.config.cold;
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let local_groups = self
            .service
            .groups
            .ids()
            .filter(|group| self.service.groups.is_local(*group));
        let bounds = TieringLimits {
            age_ms: ms(cold.hot_age),
            stream_bytes: cold.hot_stream,
            group_bytes: cold.hot_group,
            journal_bytes: cold.hot_group.saturating_mul(local_groups.count() as u64),
            object_bytes: cold.object,
            max_wait_ms: ms((cold.hot_age / 2).max(cold.every.saturating_mul(ROUNDS_MIN))),
        };
        let duty = self.duty(Duty::Tiering);
        // An upload is repeated for longer than the period of the duty before it fails.
        let on_failure = |error: &StoreError| duty.blocked(error);
        let most_objects = ((OBJECTS_BYTES / cold.object) as usize).clamp(1, OBJECTS.get());
        let (mut retries, mut objects) = (unreadable.next_retries(RETRIES.get()), 1);
        loop {
            let is_retry = !retries.is_empty();
            let due = if is_retry {
                std::mem::take(&mut retries)
            } else {
                let now_ms = self.service.groups.now_ms(self.group);
                view.streams_to_tier_except(now_ms, bounds, STREAMS.get(), |stream| unreadable.contains(stream))?
            };
            if due.is_empty() {
                match unreadable.summary() {
                    Some(cause) => duty.blocked(cause),
                    None => duty.idle(),
                }
                return Ok(false);
            }
            // An upper bound: to add up the streams that are due would take long under the lock of the group.
            duty.pending(view.hot_bytes());
            if !has_space_to_tier(self.service).await {
                return Err(TieringError::DiskFull);
            }
            if began.elapsed() >= TURN {
                return Ok(true);
            }
            let filled = view.fill_objects(due, cold.object, objects).await?;
            // The streams are being deleted or moved within the journal: the next round is soon enough.
            if filled.objects.is_empty() && filled.unreadable.is_empty() && !is_retry {
                return Ok(false);
            }
            self.set_aside(unreadable, &filled).await;
            // All uploads run to their end, because the name of an abandoned one would be doubtful.
            let upload = |builder| self.upload_observed(builder, &on_failure);
            let uploads = join_all(filled.objects.into_iter().map(upload)).await;
            if uploads.iter().any(Result::is_ok) {
                duty.progressed();
            }
            uploads.into_iter().collect::<Result<(), _>>()?;
            if self.service.groups.leader(self.group) != Leader::ThisNode {
                return Ok(false);
            }
            // It grows in steps, so that a group that is just above its limit does not lose much more hot data.
            objects = most_objects.min(objects * 2);
        }
    }

    async fn set_aside(&self, unreadable: &mut Setbacks<u64>, filled: &FilledObjects) {
        filled.readable.iter().for_each(|stream| unreadable.remove(*stream));
        let failed = filled.unreadable.iter().map(|(incarnation, _)| *incarnation);
        let new: BTreeSet<u64> = failed.filter(|stream| !unreadable.contains(*stream)).collect();
        let view = self.service.groups.view(self.group);
        let names = match new.is_empty() {
            true => BTreeMap::new(),
            false => view.names_of(new.clone()).await.unwrap_or_default(),
        };
        for (incarnation, error) in &filled.unreadable {
            // Only the log has the name: the permission to read the status does not include the names of streams.
            if new.contains(incarnation) {
                tracing::warn!(
                    event = "stream_unreadable",
                    group = self.group.0,
                    incarnation,
                    stream = names.get(incarnation).map(StreamName::path),
                    %error,
                    "cannot read a stream for tiering; will retry"
                );
            }
            let cause = format!("cannot tier the stream with incarnation {incarnation}: {error}");
            unreadable.record(*incarnation, cause);
        }
    }

    pub(super) fn duty(&self, duty: Duty) -> DutyRecorder {
        self.service.groups.duties().of(duty, self.group)
    }

    /// Waits until all earlier commands about objects have been applied here, from this leader or another. Bytes looked
    /// up sooner may be in an object already, and would be packed a second time in other runs.
    pub(super) async fn catch_up(&self) -> Result<(), TieringError> {
        self.resolve_doubtful().await?;
        let leaders = &self.service.leaders;
        leaders.barrier(self.group, Instant::now() + DEADLINE).await?;
        Ok(())
    }

    /// Uploads an object, and commits where its runs are.
    pub async fn upload(&self, builder: ObjectBuilder) -> Result<(), TieringError> {
        self.upload_observed(builder, &|_| {}).await
    }

    /// The same, and tells why each attempt to upload has failed.
    async fn upload_observed(
        &self,
        mut builder: ObjectBuilder,
        on_failure: &(dyn Fn(&StoreError) + Sync),
    ) -> Result<(), TieringError> {
        if builder.is_empty() {
            return Ok(());
        }
        let Some(cluster) = self.store.cluster() else {
            return Err(TieringError::NoCluster);
        };
        let (reachable, has_objects) = (self.service.leaders.reachable(), self.service.groups.has_objects());
        if let Some(node) = self.service.membership.member_without_store(&reachable, has_objects) {
            return Err(TieringError::MemberWithoutStore(node));
        }
        builder = rt::blocking(move || builder.compressed()).await?;
        let bytes = builder.bytes();
        let until = Instant::now() + upload_timeout(bytes);
        let (name, run_lists) = loop {
            let name = self.service.names.open(self.group, self.term);
            let name = name.ok_or(TieringError::LeadershipLost)?;
            let (packed, run_lists) = builder.packed(cluster, self.group, name.object, name.nonce);
            let key = key_of(cluster, self.group, name.object);
            match self.store.put_observed(&key, &packed, until, on_failure).await {
                Ok(Put::Stored) => break (name, run_lists),
                Ok(Put::Taken) => {
                    tracing::warn!(key, "object key already exists; retrying with the next key");
                    name.close();
                }
                Err(because) => {
                    name.close();
                    return Err(because.into());
                }
            }
        };
        // The rest would count as garbage, which compaction and erasure would rewrite for ever.
        debug_assert_eq!(
            run_lists.iter().flatten().map(|run| u64::from(run.len)).sum::<u64>(),
            bytes,
            "the runs of an object must cover its bytes"
        );
        let (object, mut run_lists, mut window) = (name.object, VecDeque::from(run_lists), 1);
        while !run_lists.is_empty() {
            let began = Instant::now();
            let commands = take_window(&mut run_lists, window).into_iter();
            let results = join_all(commands.map(|runs| self.commit(Tiered { object, bytes, runs }))).await;
            let errors = results.into_iter().filter_map(Result::err);
            let is_certain =
                |error: &TieringError| matches!(error, TieringError::LeadershipLost | TieringError::CommitRejected(_));
            // If any outcome is unknown, the name is doubtful from now on.
            if let Some(error) = errors.min_by_key(is_certain) {
                if is_certain(&error) {
                    name.close();
                }
                return Err(error);
            }
            window = window_after(began.elapsed());
        }
        name.close();
        Ok(())
    }

    /// Commits runs of an object; the answer resolves all names that were doubtful before.
    async fn commit(&self, moved: Tiered) -> Result<(), TieringError> {
        let doubtful = self.service.names.doubtful(self.group, self.term);
        let command = Command::new(Tiered::placeholder_stream(), Op::Tiered(moved), Bytes::new());
        let deadline = Instant::now() + DEADLINE;
        match self.service.groups.propose(self.group, command, deadline).await {
            Ok(outcome) => {
                let is_valid = expect_outcome!(outcome, Outcome::Tiered { is_valid } => is_valid)?;
                self.service.names.resolve(self.group, &doubtful);
                is_valid.then_some(()).ok_or(TieringError::LeadershipLost)
            }
            Err(error @ ProposeError::Unknown(_)) => Err(TieringError::CommitUnknown(error)),
            Err(error) => Err(TieringError::CommitRejected(error)),
        }
    }

    /// Resolves doubtful names with an empty command behind them.
    async fn resolve_doubtful(&self) -> Result<(), TieringError> {
        let Some(object) = self.service.names.doubtful(self.group, self.term).first().copied() else {
            return Ok(());
        };
        let nothing = Tiered {
            object,
            bytes: 0,
            runs: Vec::new(),
        };
        self.commit(nothing).await
    }
}

/// How many commands to propose at once, if the last ones took `latency`.
///
/// One at a time would limit tiering to a few streams per commit latency, which is long on a busy node. But appends wait
/// while the commands of a window are applied, so it grows only where that adds little to their latency.
fn window_after(latency: Duration) -> usize {
    let commands = latency.div_duration_f32(LATENCY_PER_COMMAND) as usize;
    commands.clamp(1, WINDOW.get())
}

/// Takes the next commands that may be in flight together: up to `count`, of different streams. A leader may reject a
/// command and accept the next one, and the hot data of a stream must be tiered in order.
fn take_window(run_lists: &mut VecDeque<Vec<TieredRun>>, count: usize) -> Vec<Vec<TieredRun>> {
    let (mut window, mut streams) = (Vec::new(), BTreeSet::new());
    while window.len() < count
        && let Some(runs) = run_lists.pop_front()
    {
        if runs.iter().any(|run| streams.contains(&run.incarnation)) {
            run_lists.push_front(runs);
            break;
        }
        streams.extend(runs.iter().map(|run| run.incarnation));
        window.push(runs);
    }
    window
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_model::stream::Offset;

    #[test]
    fn the_window_grows_with_the_commit_latency() {
        let windows = [0, 7, 8, 100, 60_000].map(|ms| window_after(Duration::from_millis(ms)));
        assert_eq!(windows, [1, 1, 2, 25, 32]);
    }

    #[test]
    fn a_stream_has_one_command_in_flight() {
        let run = |incarnation: &u64| TieredRun {
            incarnation: *incarnation,
            start: Offset(0),
            len: 1,
            at: 0,
            crc32c: 0,
            frame_len: None,
        };
        let commands: [&[u64]; 6] = [&[1, 1, 2], &[2], &[3], &[4], &[5], &[5, 6]];
        let mut run_lists = commands.iter().map(|runs| runs.iter().map(run).collect()).collect();
        let windows = [(); 5].map(|()| take_window(&mut run_lists, 3).len());
        assert_eq!(windows, [1, 3, 1, 1, 0]);
    }
}
